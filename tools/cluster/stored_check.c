#include "tools/cluster/stored_check.h"

#include <stdlib.h>
#include <string.h>

#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/base/text.h"
#include "common/json/definition.h"
#include "common/mistakes/command.h"
#include "common/mistakes/stored.h"
#include "common/proto/messages.h"
#include "common/proto/plan.h"
#include "common/proto/runs.h"
#include "common/shell/bash.h"
#include "common/shell/interpreter.h"
#include "common/term/escape.h"
#include "tools/select/agents.h"

typedef Nodelink__V1__Agent Agent;
typedef Nodelink__V1__JobSet Job;

static const enum nl_kind KINDS[] = {NL_KIND_GROUP, NL_KIND_JOB, NL_KIND_SCHEDULE};

struct cluster {
    ProtobufCMessage *lists[NL_KINDS];
    Agent **agents;  // sorted by id
    size_t n_agents;
};

// ---- what the cluster stores ---------------------------------------------------

static int keep_agent(void *user, const Agent *agent) {
    struct cluster *c = user;
    if ((c->n_agents & (c->n_agents - 1)) == 0) {
        Agent **more = reallocarray((void *)c->agents, (2 * c->n_agents) + 1, sizeof(Agent *));
        if (more == nullptr) {
            return NL_ENOMEM;
        }
        c->agents = more;
    }
    c->agents[c->n_agents] = (void *)nl_message_clone(&agent->base);
    return c->agents[c->n_agents++] != nullptr ? NL_OK : NL_ENOMEM;
}

static bool read_cluster(const struct nl_cli *cli, struct nl_client *client, struct cluster *c,
                         struct nl_client_error *error) {
    size_t total = 0, n;
    for (size_t i = 0; i < sizeof KINDS / sizeof *KINDS; i++) {
        const struct nl_kind_info *info = &NL_KIND_INFO[KINDS[i]];
        ProtobufCMessage *request = nl_message_new(info->list_request);
        const struct nl_client_call call = {.method = info->list_method, .request = request};
        c->lists[KINDS[i]] = request != nullptr ? nl_cli_try(cli, client, &call, error) : nullptr;
        free(request);
        if (c->lists[KINDS[i]] == nullptr) {
            return false;
        }
        nl_definition_records(KINDS[i], c->lists[KINDS[i]], &n);
        total += n;
    }
    const struct nl_agents_query query = {.timeout_ms = cli->timeout_ms};
    return total == 0 || nl_agents_each(client, &query, keep_agent, c, error);
}

static const Nodelink__V1__GroupSet *find_group(const void *user, const char *name) {
    const struct cluster *c = user;
    return (const void *)nl_definition_find(NL_KIND_GROUP, c->lists[NL_KIND_GROUP], name);
}

static const Job *find_job(const void *user, const char *name) {
    const struct cluster *c = user;
    return (const void *)nl_definition_find(NL_KIND_JOB, c->lists[NL_KIND_JOB], name);
}

static int compare_with_agent(const void *id, const void *agent) {
    return strcmp(id, (*(const Agent *const *)agent)->id);
}

static bool has_agent(const void *user, const char *id) {
    const struct cluster *c = user;
    return c->n_agents > 0 && bsearch(id, (const void *)c->agents, c->n_agents, sizeof(Agent *),
                                      compare_with_agent) != nullptr;
}

static struct nl_selector_agent get_host(const void *user, size_t index) {
    const Agent *agent = ((const struct cluster *)user)->agents[index];
    return (struct nl_selector_agent){.id = agent->id,
                                      .labels = agent->labels,
                                      .n_labels = agent->n_labels,
                                      .facts = agent->facts};
}

// ---- the entries ---------------------------------------------------------------

// Returns the command that gives the object this flag and value.
static json_t *edit_command(const struct nl_stored *s, const char *flag, const char *value) {
    char *quoted = nl_text_shell_quote(value);
    json_t *command =
        json_sprintf("nodelink %s edit %s %s %s", s->kind, s->name, flag, nl_message_text(quoted));
    free(quoted);
    return command;
}

// Returns a command that removes the backslashes of cron-escape, or NULL if that is not all.
static json_t *remove_cron_escapes(const struct nl_stored *s) {
    char *text =
        s->spec->n_argv == 0 && s->spec->secrets == nullptr ? strdup(s->spec->cmd) : nullptr;
    char *at = text != nullptr ? strstr(text, "\\%") : nullptr;
    json_t *command = nullptr;
    if (at != nullptr && strstr(text, "\\\\%") == nullptr) {
        for (; at != nullptr; at = strstr(at, "\\%")) {
            memmove(at, at + 1, strlen(at));
        }
        command = edit_command(s, "--", text);
    }
    free(text);
    return command;
}

// Returns NULL if only a person can tell what was meant.
static json_t *correcting_command(const struct nl_stored *s, const struct nl_mistake *m) {
    if (strcmp(m->field, "selection") == 0 && s->corrected[0] != '\0') {
        return edit_command(s, "--on", s->corrected);
    }
    bool is_escape = m->rule == NL_RULE_CRON_ESCAPE && strcmp(m->field, "cmd") == 0;
    return is_escape ? remove_cron_escapes(s) : nullptr;
}

// `cause` is the object itself, or one that it uses. Takes ownership of the commands.
static void add_entry(json_t *entries, const struct nl_stored *object,
                      const struct nl_stored *cause, bool refused, const char *text,
                      json_t *correct, json_t *keep) {
    bool is_own = strcmp(object->kind, cause->kind) == 0 && strcmp(object->name, cause->name) == 0;
    json_array_append_new(
        entries, json_pack("{s:s, s:s, s:b, s:o?, s:s, s:o?, s:o?}", "kind", object->kind, "name",
                           object->name, "refused", (int)refused, "cause",
                           is_own ? nullptr : json_sprintf("%s %s", cause->kind, cause->name),
                           "text", text, "correct", correct, "keep", keep));
}

static void add_refusals(const struct nl_stored_view *view, const ProtobufCMessage *definition,
                         json_t *entries) {
    const struct nl_stored object = nl_stored_describe(definition);
    struct nl_stored cause;
    if (!nl_stored_is_refused(view, definition, &cause)) {
        return;
    }
    // An object that is used has entries of its own.
    size_t n = cause.name == object.name ? cause.found.count : 1;
    for (size_t i = 0; i < n; i++) {
        const struct nl_mistake *m = &cause.found.items[i];
        const char *rule = nl_mistake_rule_name(m->rule);
        char line[NL_MISTAKE_LINE_SIZE];
        nl_mistake_format(m, line);
        add_entry(
            entries, &object, &cause, true, line, correcting_command(&cause, m),
            nl_stored_takes_no_warn(&cause) ? edit_command(&cause, "--no-warn", rule) : nullptr);
    }
}

// Returns the command that keeps /bin/sh, or NULL. An edit needs the values of the secrets again,
// and nobody wants to keep a shell that misreads bash syntax.
static json_t *keeping_command(const struct nl_stored *s) {
    struct nl_interpreter line;
    if (s->spec->n_argv > 0 || s->spec->secrets != nullptr ||
        nl_shell_bash_syntax(s->spec->cmd) != nullptr) {
        return nullptr;
    }
    if (!nl_interpreter_of(s->spec->cmd, &line)) {
        return edit_command(s, "--shell", "sh");
    }
    const char *rest = strchr(line.script, '\n');
    return rest != nullptr ? edit_command(s, "--", rest + 1) : nullptr;
}

// Health checks and hooks with bash syntax already run in bash.
static void add_changed_checks(const struct nl_stored *object, const struct nl_stored *s,
                               json_t *entries) {
    for (enum nl_plan_extra i = 0; s->rules != nullptr && i < NL_PLAN_EXTRAS; i++) {
        const Nodelink__V1__TaskSpec *check = nl_plan_extra(s->rules, i);
        const char *change = check != nullptr ? nl_command_shell_change(check) : nullptr;
        struct nl_interpreter line;
        char text[NL_MISTAKE_TEXT_SIZE];
        if (change != nullptr &&
            (nl_interpreter_of(check->cmd, &line) || nl_shell_bash_syntax(check->cmd) == nullptr)) {
            nl_text_format(text, sizeof text, "%s: %s", NL_PLAN_EXTRA_NAMES[i], change);
            add_entry(entries, object, s, false, text, nullptr, nullptr);
        }
    }
}

// Follows the references from a schedule to its job, and from that to its steps.
static void add_shell_changes(const struct cluster *c, const struct nl_stored *object,
                              const ProtobufCMessage *definition, int depth, json_t *entries) {
    const struct nl_stored s = nl_stored_describe(definition);
    if (s.spec == nullptr || depth > 2) {
        return;
    }
    const char *text = s.spec->job[0] == '\0' ? nl_command_shell_change(s.spec) : nullptr;
    if (text != nullptr) {
        add_entry(entries, object, &s, false, text, nullptr, keeping_command(&s));
    }
    add_changed_checks(object, &s, entries);
    bool has_steps = s.spec->job[0] == '\0' && s.rules != nullptr;
    char *const *used = has_steps ? s.rules->steps : &s.spec->job;
    for (size_t i = 0; i < (has_steps ? s.rules->n_steps : 1); i++) {
        const Job *job = find_job(c, used[i]);
        if (job != nullptr) {
            add_shell_changes(c, object, &job->base, depth + 1, entries);
        }
    }
}

// A one-time schedule whose time passes during a pause or hold needs a new time to become due
// again.
static bool is_never_due(const Nodelink__V1__ScheduleRecord *record) {
    uint64_t at_ms = record->schedule->at_ms;
    return nl_schedule_is_over(record) ||
           (record->paused && at_ms != 0 && at_ms <= nl_clock_wall_ms());
}

static void add_entries(const struct cluster *c, enum nl_kind kind, json_t *entries) {
    const struct nl_stored_view view = {.user = c,
                                        .group = find_group,
                                        .job = find_job,
                                        .has_agent = has_agent,
                                        .n_hosts = c->n_agents,
                                        .host = get_host};
    size_t n = 0;
    ProtobufCMessage *const *records = nl_definition_records(kind, c->lists[kind], &n);
    for (size_t i = 0; i < n; i++) {
        const ProtobufCMessage *definition = records[i];
        if (kind == NL_KIND_SCHEDULE) {
            const Nodelink__V1__ScheduleRecord *record = (const void *)definition;
            if (is_never_due(record)) {
                continue;
            }
            definition = &record->schedule->base;
        }
        const struct nl_stored object = nl_stored_describe(definition);
        add_refusals(&view, definition, entries);
        add_shell_changes(c, &object, definition, 0, entries);
    }
}

json_t *nl_stored_check(const struct nl_cli *cli, struct nl_client *client,
                        struct nl_client_error *ret_error) {
    struct cluster c = {};
    *ret_error = (struct nl_client_error){.text = "out of memory"};
    json_t *entries = read_cluster(cli, client, &c, ret_error) ? json_array() : nullptr;
    for (size_t i = 0; entries != nullptr && i < sizeof KINDS / sizeof *KINDS; i++) {
        add_entries(&c, KINDS[i], entries);
    }
    for (size_t i = 0; i < NL_KINDS; i++) {
        nl_rpc_message_free(c.lists[i]);
    }
    for (size_t i = 0; i < c.n_agents; i++) {
        nl_rpc_message_free((ProtobufCMessage *)c.agents[i]);
    }
    free((void *)c.agents);
    return entries;
}

bool nl_stored_check_has_refusal(const json_t *entries) {
    for (size_t i = 0; i < json_array_size(entries); i++) {
        if (json_is_true(json_object_get(json_array_get(entries, i), "refused"))) {
            return true;
        }
    }
    return false;
}

static void print_field(const json_t *entry, const char *key, const char *before,
                        const char *after) {
    const char *text = json_string_value(json_object_get(entry, key));
    if (text != nullptr) {
        fputs(before, stdout);
        nl_print_escaped(stdout, text, 0);
        fputs(after, stdout);
    }
}

void nl_stored_check_print(const json_t *entries) {
    for (size_t i = 0; i < json_array_size(entries); i++) {
        const json_t *entry = json_array_get(entries, i);
        print_field(entry, "kind", "", " ");
        print_field(
            entry, "name", "",
            json_is_true(json_object_get(entry, "refused")) ? " will be refused" : " will change");
        if (json_is_string(json_object_get(entry, "cause"))) {
            print_field(entry, "cause", ", because it uses ", "\n");
            continue;
        }
        print_field(entry, "text", ": ", "\n");
        print_field(entry, "correct", "  to correct it: ", "\n");
        print_field(entry, "keep", "  to keep it as it is: ", "\n");
    }
}
