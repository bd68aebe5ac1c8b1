#include "server/notify/job.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/json/notify.h"
#include "common/proto/messages.h"
#include "server/jobs/saved_job.h"
#include "server/jobs/selection.h"

static_assert((int)NL_NOTIFY_JOB_WHY >= (int)NL_SAVED_JOB_WHY &&
                  (int)NL_NOTIFY_JOB_WHY >= (int)NL_SELECTOR_TRUST_WHY,
              "their messages are passed on");

enum { CANDIDATES_MAX = 8, TIMEOUT_MS = 300000, START_WITHIN_MS = 60000 };
// The variables that contain output are the last ones of the environment.
enum { VARIABLES = 5, WITH_OUTPUT = 2 };
#define OUTPUT_VARIABLE "NODELINK_EVENT_OUTPUT"

// The current definition of the saved job that a notification target runs.
struct job {
    Nodelink__V1__TaskSpec *spec;
    // The selectors of the target and of the job. `of_job` is NULL if the job may run on any agent.
    struct nl_selector *of_target, *of_job;
};

static void job_close(struct job *job) {
    if (job->spec != NULL) {
        protobuf_c_message_free_unpacked(&job->spec->base, NULL);
    }
    nl_selector_free(job->of_target);
    nl_selector_free(job->of_job);
}

static int job_open(const struct nl_state *state, const Nodelink__V1__NotifyTarget *target,
                    struct job *ret, char why[NL_NOTIFY_JOB_WHY]) {
    const Nodelink__V1__JobSet *saved = nl_state_job(state, target->job);
    Nodelink__V1__TaskSpec asked = NODELINK__V1__TASK_SPEC__INIT;
    asked.job = target->job;
    *ret = (struct job){0};
    int rv = NL_EINVAL;
    if (saved == NULL) {
        nl_text_format(why, NL_NOTIFY_JOB_WHY, "no job is called %.64s; see nodelink job list",
                       target->job);
    } else if (saved->rollout != NULL) {
        snprintf(
            why, NL_NOTIFY_JOB_WHY,
            "job %s has rollout rules, which a notification cannot follow; use a job without them",
            saved->name);
    } else if (saved->spec->secrets != NULL) {
        // Refuse a job with secrets. Secrets are encrypted for one exact set of environment
        // variables, and a notification adds variables that describe the event.
        snprintf(why, NL_NOTIFY_JOB_WHY,
                 "job %s has secrets, which a notification job cannot open; read them from a file "
                 "on the host",
                 saved->name);
    } else {
        rv = nl_saved_job_fill(saved, &asked, &ret->spec, why);
    }
    if (rv == NL_OK) {
        rv = nl_selection_read(state, target->selection, &ret->of_target, why, NL_NOTIFY_JOB_WHY);
    }
    if (rv == NL_OK && saved->selection[0] != '\0') {
        rv = nl_selection_read(state, saved->selection, &ret->of_job, why, NL_NOTIFY_JOB_WHY);
    }
    if (rv == NL_EINVAL) {
        nl_text_utf8_mend(why);
    }
    return rv;
}

int nl_notify_job_check(const struct nl_state *state, const Nodelink__V1__NotifyTarget *target,
                        char why[NL_NOTIFY_JOB_WHY]) {
    struct job job;
    int rv = job_open(state, target, &job, why);
    job_close(&job);
    return rv;
}

// Returns whether the selector matches the agent by name or by labels that the cluster assigned.
// Labels that a host declares itself do not count, because the host could use them to attract
// notifications and discard them.
static bool is_trusted_match(struct nl_selector *selector, const struct nl_agent *agent,
                             char why[NL_NOTIFY_JOB_WHY]) {
    struct nl_selector_agent described = {.id = agent->id};
    described.labels = nl_agent_labels(agent, &described.n_labels);
    return nl_selector_trusts(selector, &described, agent->set_labels, agent->n_set_labels,
                              "notifications", why);
}

static const struct nl_agent *choose_agent(const struct nl_state *state, const struct job *job,
                                           uint32_t attempts, char why[NL_NOTIFY_JOB_WHY]) {
    const struct nl_agent *ready[CANDIDATES_MAX], *agent = nl_state_agent_next(state, NULL);
    char untrusted[NL_NOTIFY_JOB_WHY] = "";
    uint32_t n = 0;
    for (; agent != NULL && n < CANDIDATES_MAX; agent = nl_state_agent_after(state, agent)) {
        if (agent->connection == NL_AGENT_CONNECTED && agent->paused == NULL &&
            nl_selection_takes(job->of_target, agent) &&
            (job->of_job == NULL || nl_selection_takes(job->of_job, agent)) &&
            is_trusted_match(job->of_target, agent, untrusted)) {
            ready[n++] = agent;
        }
    }
    if (n > 0) {
        return ready[attempts % n];
    }
    snprintf(why, NL_NOTIFY_JOB_WHY, "%s",
             untrusted[0] != '\0' ? untrusted
                                  : "no agent that may run the job is connected and not paused");
    nl_text_utf8_mend(why);
    return NULL;
}

static char *format_env_variable(const char *name, const char *value) {
    char *text;
    return value != NULL && asprintf(&text, "%s=%s", name, value) >= 0 ? text : NULL;
}

// Returns a copy of `spec` with the event in its environment variables, or NULL if out of memory.
static Nodelink__V1__TaskSpec *clone_spec_with_event(Nodelink__V1__TaskSpec spec,
                                                     const Nodelink__V1__Notification *n,
                                                     const char *cluster) {
    char *body = nl_notification_body(n, cluster), *text = nl_notification_text(n);
    char *output = nl_notification_output(n);
    char *added[VARIABLES] = {format_env_variable("NODELINK_EVENT_ID", n->id),
                              format_env_variable("NODELINK_EVENT_TYPE", n->type),
                              format_env_variable("NODELINK_EVENT_TEXT", text),
                              format_env_variable("NODELINK_EVENT", body),
                              format_env_variable(OUTPUT_VARIABLE, output)};
    size_t n_env = spec.n_env + (n->n_outputs > 0 ? VARIABLES : VARIABLES - 1);
    char **env = calloc(n_env, sizeof *env);
    bool ok = env != NULL;
    for (size_t i = 0; ok && i < n_env; i++) {
        env[i] = i < spec.n_env ? spec.env[i] : added[i - spec.n_env];
        ok = env[i] != NULL;
    }
    spec.env = env;
    spec.n_env = n_env;
    Nodelink__V1__TaskSpec *copy = ok ? (void *)nl_message_clone(&spec.base) : NULL;
    for (size_t i = 0; i < VARIABLES; i++) {
        free(added[i]);
    }
    free(env);
    free(output);
    free(text);
    free(body);
    return copy;
}

int nl_notify_job_task(const struct nl_state *state, const Nodelink__V1__NotifyTarget *target,
                       const Nodelink__V1__Notification *n, const char *cluster,
                       Nodelink__V1__TaskSpec **ret, char why[NL_NOTIFY_JOB_WHY]) {
    struct job job;
    int rv = job_open(state, target, &job, why);
    const struct nl_agent *agent = rv == NL_OK ? choose_agent(state, &job, n->attempts, why) : NULL;
    *ret = NULL;
    if (agent != NULL) {
        // The task belongs to no user, because notification targets have no owner. The task always
        // gets a timeout, because the target's later notifications wait until it ends.
        Nodelink__V1__TaskSpec spec = *job.spec;
        spec.agent_id = agent->id;
        spec.submitted_by = spec.submitted_as = nl_message_text(NULL);
        spec.submitter_id = 0;
        spec.timeout_ms = spec.timeout_ms != 0 ? spec.timeout_ms : TIMEOUT_MS;
        spec.start_within_ms = spec.start_within_ms != 0 ? spec.start_within_ms : START_WITHIN_MS;
        *ret = clone_spec_with_event(spec, n, cluster);
        rv = *ret != NULL ? NL_OK : NL_ENOMEM;
    }
    job_close(&job);
    return rv == NL_OK && agent == NULL ? NL_EINVAL : rv;
}

void nl_notify_job_hide_output(Nodelink__V1__Task *record, Nodelink__V1__TaskSpec *storage) {
    const Nodelink__V1__TaskSpec *spec = record->spec;
    if (spec->n_env >= VARIABLES && spec->job[0] != '\0' &&
        strncmp(spec->env[spec->n_env - 1], OUTPUT_VARIABLE "=", sizeof OUTPUT_VARIABLE) == 0) {
        *storage = *spec;
        storage->n_env -= WITH_OUTPUT;
        record->spec = storage;
    }
}
