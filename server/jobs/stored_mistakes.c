#include "server/jobs/stored_mistakes.h"

#include <string.h>

#include "common/base/text.h"
#include "common/proto/plan.h"
#include "common/proto/task_features.h"

struct work {
    const struct nl_state *state;
    char *const *hosts;
    size_t n_hosts;
};

static const Nodelink__V1__GroupSet *find_group(const void *user, const char *name) {
    return nl_state_group(((const struct work *)user)->state, name);
}

static const Nodelink__V1__JobSet *find_job(const void *user, const char *name) {
    return nl_state_job(((const struct work *)user)->state, name);
}

// The record of a deleted agent also proves that the name is no typo.
static bool has_agent(const void *user, const char *id) {
    return nl_state_agent(((const struct work *)user)->state, id) != nullptr;
}

static struct nl_selector_agent get_host(const void *user, size_t index) {
    const struct work *work = user;
    const struct nl_agent *agent = nl_state_agent(work->state, work->hosts[index]);
    struct nl_selector_agent host = {};
    if (agent != nullptr) {
        host.id = agent->id;
        host.facts = agent->facts;
        host.labels = nl_agent_labels(agent, &host.n_labels);
    }
    return host;
}

// `definition` may be NULL. `selector` is that of a request, which `silenced` applies to.
static bool is_refused(const struct work *work, const ProtobufCMessage *definition,
                       const char *selector, uint64_t silenced, char why[NL_STORED_REFUSAL_SIZE]) {
    const struct nl_stored_view view = {.user = work,
                                        .group = find_group,
                                        .job = find_job,
                                        .has_agent = has_agent,
                                        .n_hosts = work->n_hosts,
                                        .host = get_host};
    struct nl_stored stored;
    if ((definition != nullptr && nl_stored_is_refused(&view, definition, &stored)) ||
        nl_stored_group_is_refused(&view, selector, silenced, &stored)) {
        nl_stored_refusal(&stored, why);
        return true;
    }
    return false;
}

bool nl_schedule_has_stored_mistake(const struct nl_state *state,
                                    const Nodelink__V1__Schedule *schedule, char *const *hosts,
                                    size_t n_hosts, char why[NL_STORED_REFUSAL_SIZE]) {
    return is_refused(&(struct work){state, hosts, n_hosts}, &schedule->base, "", 0, why);
}

static bool continues_run(const struct nl_state *state, const Nodelink__V1__RunPlan *plan) {
    const struct nl_run *run = nl_state_run(state, plan->retry_of);
    return run != nullptr && strcmp(run->plan->spec->job, plan->spec->job) == 0;
}

bool nl_request_has_stored_mistake(const struct nl_state *state, const ProtobufCMessage *request,
                                   char why[NL_STORED_REFUSAL_SIZE]) {
    if (request->descriptor == &nodelink__v1__submit_task_request__descriptor) {
        const Nodelink__V1__SubmitTaskRequest *submit = (const void *)request;
        const Nodelink__V1__JobSet *job = nl_state_job(state, submit->spec->job);
        return job != nullptr && nl_state_task(state, submit->task_id) == nullptr &&
               is_refused(&(struct work){state, &submit->spec->agent_id, 1}, &job->base, "", 0,
                          why);
    }
    const Nodelink__V1__CreateRunRequest *create = (const void *)request;
    const Nodelink__V1__RunPlan *plan = create->plan;
    const Nodelink__V1__JobSet *job = nl_state_job(state, plan->spec->job);
    struct nl_mistakes rules = {};
    nl_mistakes_silence(&rules, plan->spec->no_warn, plan->spec->n_no_warn);
    if (job != nullptr) {
        nl_mistakes_silence(&rules, job->spec->no_warn, job->spec->n_no_warn);
    }
    return nl_state_run(state, create->run_id) == nullptr && !continues_run(state, plan) &&
           is_refused(&(struct work){state, plan->agents, plan->n_agents},
                      job != nullptr ? &job->base : nullptr, create->selection, rules.silenced,
                      why);
}

static bool is_too_new(const struct work *work, const Nodelink__V1__TaskSpec *spec,
                       const char *role, char why[NL_STORED_REFUSAL_SIZE]) {
    bool parsed[2][2] = {};  // once for each kind of agent, however many hosts there are
    for (size_t i = 0; i < work->n_hosts; i++) {
        const struct nl_agent *agent = nl_state_agent(work->state, work->hosts[i]);
        // A host that may never connect must not block the others.
        if (agent == nullptr || agent->connection == NL_AGENT_NEVER_CONNECTED ||
            agent->connection >= NL_AGENT_LOST) {
            continue;
        }
        struct nl_agent_features has = nl_task_shell_features(agent->version, agent->facts);
        if (has.chooses_shell || parsed[has.bash_for_checks][has.busybox]) {
            continue;
        }
        parsed[has.bash_for_checks][has.busybox] = true;
        const char *part = nl_task_misread_part(spec, has);
        if (part != nullptr) {
            nl_text_format(why, NL_STORED_REFUSAL_SIZE,
                           "the version of agent %s does not support %s, which %s of this run "
                           "uses; upgrade the agent, or use --shell bash without a #! line",
                           agent->id, part, role);
            return true;
        }
    }
    return false;
}

bool nl_plan_needs_newer_agent(const struct nl_state *state, const Nodelink__V1__RunPlan *plan,
                               char why[NL_STORED_REFUSAL_SIZE]) {
    for (struct nl_plan_command c = {.plan = plan}; nl_plan_next_command(&c);) {
        const struct work work = c.is_hook && c.spec->agent_id[0] != '\0'
                                     ? (struct work){state, &c.spec->agent_id, 1}
                                     : (struct work){state, c.part->agents, c.part->n_agents};
        // Without `before`, a main command that does not start leaves its host unchanged.
        if ((!c.is_main || c.part->before != nullptr) &&
            is_too_new(&work, c.spec, c.is_main ? "the command" : "a hook or check", why)) {
            return true;
        }
    }
    return false;
}
