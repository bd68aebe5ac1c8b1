// `nodelink cp --dry-run`: reports what a copy would change on each agent.
#include <errno.h>
#include <inttypes.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "common/base/err.h"
#include "common/json/view.h"
#include "common/term/escape.h"
#include "common/tree/target.h"
#include "tools/copy/copy.h"
#include "tools/copy/probe.h"
#include "tools/copy/task.h"
#include "tools/copy/upload.h"
#include "tools/core/format.h"

static int64_t get_integer_field(const json_t *check, const char *key) {
    return json_integer_value(json_object_get(check, key));
}

json_t *nl_copy_dry_run_check(const char *agent, json_t *totals, bool succeeded,
                              const char *reason) {
    static const char *const KEYS[] = {"files",   "folders",   "links",           "bytes",
                                       "changed", "unchanged", "changed_folders", "changes"};
    const char *outcome = reason != NULL ? "not_checked" : succeeded ? "checked" : "failed";
    json_t *check = json_pack("{s:s, s:s}", "agent", agent, "outcome", outcome);
    for (size_t i = 0; reason == NULL && i < sizeof KEYS / sizeof KEYS[0]; i++) {
        json_object_set(check, KEYS[i], json_object_get(totals, KEYS[i]));
    }
    if (reason != NULL) {
        json_object_set_new(check, "reason", nl_output_string(reason));
    }
    return check;
}

// ---- to agents -------------------------------------------------------------

struct checks {
    const struct nl_selected *agents;
    json_t *list;
};

static bool on_result(void *user, const struct nl_copy_probe_result *result) {
    const struct checks *checks = user;
    json_t *check = nl_copy_dry_run_check(checks->agents->ids[result->index], result->output,
                                          result->succeeded, result->reason);
    if (result->refused) {
        json_object_set_new(check, "outcome", json_string("failed"));
    }
    if (result->errors[0] != '\0') {
        json_object_set_new(check, "stderr", nl_output_string(result->errors));
    }
    json_array_set_new(checks->list, result->index, check);
    return true;
}

static int check_agents(struct nl_cli *cli, const struct nl_copy *copy,
                        const struct nl_selected *agents, json_t *list) {
    struct checks checks = {.agents = agents, .list = list};
    struct nl_uploaded *digests = NULL;
    int rc = nl_copy_check(cli, copy);
    rc = rc == NL_EXIT_OK ? nl_copy_upload_digests(cli, copy, &digests) : rc;
    if (rc != NL_EXIT_OK) {
        return rc;
    }
    for (size_t i = 0; i < agents->n; i++) {
        json_array_append_new(list,
                              nl_copy_dry_run_check(agents->ids[i], NULL, false, "not asked"));
    }
    const struct nl_copy_probe probe = {.copy = copy,
                                        .agents = agents,
                                        .upload = nl_uploaded_id(digests),
                                        .on_result = on_result,
                                        .user = &checks};
    int rv = nl_copy_probe(cli, &probe);
    nl_uploaded_free(digests);
    return rv == NL_OK ? NL_EXIT_OK : rv == NL_ECANCELED ? 128 + SIGINT : NL_EXIT_FAILED;
}

// ---- the report ------------------------------------------------------------

static void print_agent_line(const json_t *check, const char *prefix, const char *text) {
    fprintf(stderr, "%s | %s", nl_member_text(check, "agent"), prefix);
    char *escaped = nl_text_escaped(text);
    fprintf(stderr, "%s\n", escaped != NULL ? escaped : "");
    free(escaped);
}

static void print_details(const json_t *check) {
    const json_t *changes = json_object_get(check, "changes"), *path;
    size_t i;
    json_array_foreach(changes, i, path) {
        print_agent_line(check, "would change ",
                         json_is_string(path) ? json_string_value(path) : "");
    }
    int64_t more = get_integer_field(check, "changed") +
                   get_integer_field(check, "changed_folders") - (int64_t)json_array_size(changes);
    if (more > 0) {
        fprintf(stderr, "%s | would change %" PRId64 " more\n", nl_member_text(check, "agent"),
                more);
    }
    char *errors = strdup(nl_member_text(check, "stderr")), *rest = errors;
    for (const char *line; (line = strsep(&rest, "\n")) != NULL;) {
        if (*line != '\0') {
            print_agent_line(check, "", line);
        }
    }
    free(errors);
}

static void print_table(const json_t *list) {
    static const char *const TITLES[] = {"AGENT", "STATE", "CHANGED", "UNCHANGED", "NOTE", NULL};
    struct nl_table table;
    const json_t *check;
    size_t i;
    nl_table_init(&table, TITLES);
    json_array_foreach(list, i, check) {
        const char *outcome = nl_member_text(check, "outcome");
        bool changes =
            get_integer_field(check, "changed") + get_integer_field(check, "changed_folders") > 0;
        print_details(check);
        nl_table_add(&table, "%s", nl_member_text(check, "agent"));
        nl_table_add(&table, strcmp(outcome, "not_checked") == 0 ? "not checked"
                             : strcmp(outcome, "checked") != 0   ? "would fail"
                             : changes                           ? "would change"
                                                                 : "up to date");
        nl_copy_add_counts(&table, check);
        nl_table_add(&table, "%s", nl_member_text(check, "reason"));
    }
    nl_table_print(&table, stderr);
    nl_table_close(&table);
}

// A download from many agents starts one process for each agent.
static bool is_child_process(void) {
    return getenv(NL_COPY_TELL) != NULL;
}

// Prints the results. As with every --dry-run, standard output lists only the agents' names.
static int report_dry_run(const struct nl_cli *cli, const struct nl_selected *agents,
                          json_t *list) {
    const json_t *check;
    size_t i;
    bool failed = false, checked = false;
    json_t *ids = json_array();
    json_array_foreach(list, i, check) {
        failed = failed || strcmp(nl_member_text(check, "outcome"), "failed") == 0;
        checked = checked || strcmp(nl_member_text(check, "outcome"), "checked") == 0;
        json_array_append_new(ids, json_string(nl_member_text(check, "agent")));
    }
    if (!nl_output_value(cli, json_pack("{s:s, s:O, s:O}", "outcome", "dry_run", "agents", ids,
                                        "copies", list))) {
        print_table(list);
        nl_selected_print(cli, agents);
    }
    json_decref(ids);
    bool none_checked = !failed && !checked && !is_child_process();
    if (none_checked && nl_output_is_text(cli)) {
        fputs("nodelink: the dry run could not check any host; see nodelink agent list\n", stderr);
    }
    return failed || none_checked ? NL_EXIT_FAILED : NL_EXIT_OK;
}

int nl_copy_dry_run(struct nl_cli *cli, const struct nl_copy *copy,
                    const struct nl_selected *agents, bool many) {
    const char *last_slash = strrchr(copy->target, '/');
    bool creates_dir = many || (last_slash != NULL && last_slash[1] == '\0');
    if (!copy->put && creates_dir && !is_child_process() && access(copy->target, F_OK) != 0 &&
        !nl_tree_could_create_dir(copy->target)) {
        return nl_cli_error(cli, "IO", NULL, "the copy would fail: can't create %s: %s",
                            copy->target, strerror(errno));
    }
    json_t *list = json_array();
    int rc = copy->put ? check_agents(cli, copy, agents, list)
             : many    ? nl_copy_check_from_many(cli, copy, agents, list)
                       : nl_copy_check_from_one(cli, copy, agents->ids[0], list);
    rc = rc == NL_EXIT_OK ? report_dry_run(cli, agents, list) : rc;
    json_decref(list);
    return rc;
}
