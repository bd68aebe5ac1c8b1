// `nodelink apply`: makes the cluster match configuration files.
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/json/yaml_write.h"
#include "common/term/escape.h"
#include "tools/config/diff.h"
#include "tools/config/mistakes.h"
#include "tools/config/plan.h"
#include "tools/core/commands.h"
#include "tools/core/warnings.h"

// A node accepts requests of up to 4 MiB.
enum { REQUEST_BYTES_MAX = (4 << 20) - 1024, MESSAGE_SIZE = 2048 };

struct options {
    struct nl_arg_list paths;
    bool dry_run, prune, skip_incomplete;
};

#define ARG(f) offsetof(struct options, f)
static const struct nl_arg ARGS[] = {
    {"file", 'f', NL_ARG_LIST, ARG(paths), "FILE", NULL,
     "A YAML file, a directory of them, or '-' for standard input"},
    {"dry-run", 0, NL_ARG_BOOL, ARG(dry_run), NULL, NULL,
     "Check the files, print the differences and change nothing"},
    {"prune", 0, NL_ARG_BOOL, ARG(prune), NULL, NULL,
     "Also remove the cluster's objects that the files do not define. This applies only to the "
     "kinds of objects, such as jobs, that have a list in the files"},
    {"skip-incomplete", 0, NL_ARG_BOOL, ARG(skip_incomplete), NULL, NULL,
     "Skip a new job or schedule if it needs secret values or an uploaded script, which the files "
     "do not contain"},
    {0},
};

#define NOTHING_CHANGED "nothing was changed; correct this and apply again"
#define SKIP_INCOMPLETE                                                                      \
    "nothing was changed; add --skip-incomplete to apply the rest without the new jobs and " \
    "schedules that need secrets or an uploaded script"

enum action { CREATE, UPDATE, REMOVE, ACTIONS };
static const char *const ACTION_NAMES[] = {"create", "update", "remove"};

static enum action get_step_action(const struct nl_step *step) {
    return step->before == NULL ? CREATE : step->after != NULL ? UPDATE : REMOVE;
}

static int report_no_memory(const struct nl_cli *cli) {
    return nl_cli_error(cli, "INTERNAL", NULL, "out of memory");
}

// ---- reading and checking ----------------------------------------------------

static int read_files(const struct nl_cli *cli, const struct options *o, struct nl_files *files) {
    static const struct nl_failure INVALID = {"INVALID_ARGUMENT", "failed", NOTHING_CHANGED, NULL};
    int rv = NL_OK;
    bool has_list = false;
    for (size_t i = 0; rv == NL_OK && i < o->paths.count; i++) {
        rv = nl_files_read(files, o->paths.items[i]);
    }
    for (int kind = 0; kind < NL_KINDS; kind++) {
        has_list = has_list || files->names[kind] != NULL;
    }
    if (rv == NL_EINVAL && files->error.line > 0) {
        nl_cli_fail(cli, &INVALID, "%s:%zu: %s", files->file, files->error.line, files->error.text);
    } else if (rv == NL_EINVAL) {
        nl_cli_fail(cli, &INVALID, "%s: %s", files->file, files->error.text);
    } else if (rv != NL_OK) {
        return report_no_memory(cli);
    } else if (!has_list) {
        nl_cli_fail(cli, &INVALID, "%s: the input is empty; nodelink export shows the format",
                    o->paths.items[0]);
    }
    return rv == NL_OK && has_list ? NL_EXIT_OK : NL_EXIT_USAGE;
}

// Formats a problem as "FILE:LINE: job backup: TEXT".
static void describe_problem(const struct nl_plan *plan, const Nodelink__V1__ChangeProblem *problem,
                             char out[MESSAGE_SIZE]) {
    static const char FAILED[] = "failed: ";
    const struct nl_step *step = problem->change < plan->n ? &plan->steps[problem->change] : NULL;
    const char *text = problem->text;
    text += strncmp(text, FAILED, strlen(FAILED)) == 0 ? strlen(FAILED) : 0;
    if (step == NULL) {
        snprintf(out, MESSAGE_SIZE, "%s", text);
    } else if (step->declared == NULL) {
        snprintf(out, MESSAGE_SIZE, "%s %s is not in the files, and --prune removes it: %s",
                 NL_KIND_INFO[step->kind].name, step->name, text);
    } else {
        snprintf(out, MESSAGE_SIZE, "%s:%zu: %s %s: %s", step->declared->file,
                 nl_declared_line(step->declared, problem->field), NL_KIND_INFO[step->kind].name,
                 step->name, text);
    }
}

// Prints the errors, and adds the warnings to the plan.
static int report_problems(const struct nl_cli *cli, const struct nl_plan *plan,
                           const Nodelink__V1__ListChangeProblemsReply *reply) {
    enum { NODE_ERRORS_MAX = 100 };  // see ListChangeProblemsReply.problems
    const char *next = plan->has_incomplete ? SKIP_INCOMPLETE : NOTHING_CHANGED;
    size_t errors = 0;
    int rc = NL_EXIT_OK;
    for (size_t i = 0; i < reply->n_problems; i++) {
        errors += reply->problems[i]->code != NL_RPC_OK;
    }
    if (errors >= NODE_ERRORS_MAX) {
        nl_output_notice(cli, "validation stopped after %zu errors, so there may be more", errors);
    }
    for (size_t i = 0; i < reply->n_problems; i++) {
        enum nl_rpc_code code = (enum nl_rpc_code)reply->problems[i]->code;
        char text[MESSAGE_SIZE];
        describe_problem(plan, reply->problems[i], text);
        if (code == NL_RPC_OK) {
            json_array_append_new(plan->warnings, nl_output_string(text));
            continue;
        }
        nl_cli_error(cli, nl_rpc_code_name(code), --errors == 0 ? next : NULL, "%s", text);
        rc = code == NL_RPC_PERMISSION_DENIED || rc == NL_EXIT_FAILED ? NL_EXIT_FAILED
                                                                      : NL_EXIT_USAGE;
    }
    return rc;
}

static void add_effects(const struct nl_plan *plan,
                        const Nodelink__V1__ListChangeProblemsReply *reply) {
    for (size_t i = 0; i < reply->n_effects; i++) {
        const Nodelink__V1__ChangeEffect *effect = reply->effects[i];
        json_array_append_new(
            plan->effects,
            json_pack("{s:o, s:o, s:o}", "kind", nl_output_string(effect->kind), "name",
                      nl_output_string(effect->name), "text", nl_output_string(effect->text)));
    }
    if (reply->effects_omitted + reply->warnings_omitted > 0) {
        json_array_append_new(plan->warnings,
                              json_sprintf("%u more warnings and %u more effects are not shown; "
                                           "apply fewer files at once to see them",
                                           reply->warnings_omitted, reply->effects_omitted));
    }
}

static int validate_changes(const struct nl_plan *plan, struct nl_current *current,
                            const Nodelink__V1__ListChangeProblemsRequest *request) {
    const struct nl_client_call call = {
        .method = "ListChangeProblems", .request = &request->base, .repeat = NL_CLIENT_READ};
    ProtobufCMessage *reply = NULL;
    int rc;
    if (protobuf_c_message_get_packed_size(&request->base) > REQUEST_BYTES_MAX) {
        rc = nl_cli_usage(current->cli,
                          "the changes are larger than 4 MiB; nothing was changed. Apply some of "
                          "the files first, without --prune");
    } else if (nl_current_call(current, call, &reply)) {
        rc = report_problems(current->cli, plan, (const void *)reply);
        add_effects(plan, (const void *)reply);
    } else {
        rc = nl_cli_fail_call(current->cli, &current->error, "check the changes");
    }
    nl_rpc_message_free(reply);
    return rc;
}

// ---- output ------------------------------------------------------------------

static void print_step(const char *prefix, const struct nl_step *step, bool done, bool with_place) {
    printf("%s%s%s %s ", prefix, ACTION_NAMES[get_step_action(step)], done ? "d" : "",
           NL_KIND_INFO[step->kind].name);
    nl_print_escaped(stdout, step->name, 0);
    if (with_place && step->declared != NULL) {
        fputs(" (", stdout);
        nl_print_escaped(stdout, step->declared->file, 0);
        printf(":%zu)", nl_declared_line(step->declared, ""));
    }
    putchar('\n');
    fflush(stdout);
}

static int print_diff(const struct nl_cli *cli, const struct nl_step *step) {
    char *before = nl_yaml_write(step->before), *after = nl_yaml_write(step->after);
    print_step("", step, false, true);
    int rv = before != NULL && after != NULL ? nl_diff_print(stdout, before, after, cli->color)
                                             : NL_ENOMEM;
    free(before);
    free(after);
    return rv == NL_OK ? NL_EXIT_OK : report_no_memory(cli);
}

static void print_warnings(const struct nl_plan *plan) {
    for (size_t i = 0; i < json_array_size(plan->warnings); i++) {
        nl_warnings_print_message(json_string_value(json_array_get(plan->warnings, i)));
    }
}

static void print_effects(const struct nl_plan *plan) {
    for (size_t i = 0; i < json_array_size(plan->effects); i++) {
        static const char *const PARTS[] = {"kind", "name", "text"};
        const json_t *effect = json_array_get(plan->effects, i);
        fputs(i == 0 ? "Effects:\n " : " ", stdout);
        for (size_t k = 0; k < sizeof PARTS / sizeof *PARTS; k++) {
            putchar(' ');
            nl_print_escaped(stdout, json_string_value(json_object_get(effect, PARTS[k])), 0);
        }
        putchar('\n');
    }
}

static void print_summary(const struct nl_plan *plan, bool dry_run) {
    size_t counts[ACTIONS] = {0}, left = 0, unknown = 0;
    for (size_t i = 0; i < plan->n; i++) {
        const struct nl_step *step = &plan->steps[i];
        if (dry_run || step->result == NL_STEP_APPLIED) {
            counts[get_step_action(step)]++;
            continue;
        }
        print_step(step->result == NL_STEP_UNKNOWN ? "outcome unknown: " : "not applied: ", step,
                   false, false);
        unknown += step->result == NL_STEP_UNKNOWN;
        left += step->result != NL_STEP_UNKNOWN;
    }
    printf(dry_run ? "Dry run: %zu to create, %zu to update, %zu to remove, %zu unchanged"
                   : "%zu created, %zu updated, %zu removed, %zu unchanged",
           counts[CREATE], counts[UPDATE], counts[REMOVE], plan->unchanged);
    if (unknown > 0) {
        printf(", %zu unknown", unknown);
    }
    if (left > 0) {
        printf(", %zu not applied", left);
    }
    puts(".");
}

static json_t *plan_json(const struct nl_plan *plan, bool dry_run) {
    static const char *const RESULTS[] = {[NL_STEP_NOT_APPLIED] = "not_applied",
                                          [NL_STEP_APPLIED] = "applied",
                                          [NL_STEP_UNKNOWN] = "unknown"};
    json_t *changes = json_array();
    for (size_t i = 0; i < plan->n; i++) {
        const struct nl_step *step = &plan->steps[i];
        const struct nl_declared *declared = step->declared;
        json_array_append_new(
            changes,
            json_pack("{s:s, s:s, s:s, s:s, s:o, s:I, s:O?, s:O?}", "kind",
                      NL_KIND_INFO[step->kind].name, "name", step->name, "action",
                      ACTION_NAMES[get_step_action(step)], "result", RESULTS[step->result], "file",
                      nl_output_string(declared != NULL ? declared->file : ""), "line",
                      (json_int_t)(declared != NULL ? nl_declared_line(declared, "") : 0), "before",
                      step->before, "after", step->after));
    }
    return json_pack("{s:b, s:o, s:I, s:O, s:O}", "dry_run", (int)dry_run, "changes", changes,
                     "unchanged", (json_int_t)plan->unchanged, "warnings", plan->warnings,
                     "effects", plan->effects);
}

// ---- applying ----------------------------------------------------------------

static int report_write_failure(struct nl_current *current, const char *what) {
    // Replace the node's error text, because it describes only the last attempt.
    if (current->error.outcome == NL_CLIENT_UNKNOWN) {
        snprintf(current->error.text, sizeof current->error.text,
                 "the request was sent, but the cluster has not confirmed it; see nodelink status");
    }
    nl_cli_fail_call(current->cli, &current->error, what);
    return NL_EXIT_FAILED;
}

static int apply_changes(const struct nl_cli *cli, const struct nl_plan *plan,
                         struct nl_current *current,
                         const Nodelink__V1__ListChangeProblemsRequest *request) {
    const struct nl_client_call call = {
        .method = "ApplyChanges", .request = &request->base, .repeat = NL_CLIENT_IDEMPOTENT};
    bool ok = nl_current_call(current, call, NULL);
    // ABORTED means that a concurrent request changed the objects. That request may have been an
    // earlier attempt of this one, so the outcome is unknown.
    bool unknown = !ok && (current->error.outcome == NL_CLIENT_UNKNOWN ||
                           current->error.code == NL_RPC_ABORTED);
    for (size_t i = 0; i < plan->n && (ok || unknown); i++) {
        plan->steps[i].result = ok ? NL_STEP_APPLIED : NL_STEP_UNKNOWN;
        if (ok && nl_output_is_text(cli)) {
            print_step("", &plan->steps[i], true, false);
        }
    }
    if (ok) {
        return NL_EXIT_OK;
    }
    snprintf(current->error.next, sizeof current->error.next, "%s; run the same command again",
             unknown ? "either all changes were applied or none" : "nothing was changed");
    return report_write_failure(current, "apply the changes");
}

static int execute_plan(const struct nl_cli *cli, const struct nl_plan *plan,
                        struct nl_current *current, bool dry_run) {
    Nodelink__V1__ListChangeProblemsRequest request =
        NODELINK__V1__LIST_CHANGE_PROBLEMS_REQUEST__INIT;
    char *silenced[NL_RULE_COUNT];
    request.with_effects = true;
    request.strict = cli->strict;
    request.no_warn = silenced;
    request.n_no_warn = nl_warnings_list_silenced(cli, silenced);
    request.changes = calloc(plan->n + 1, sizeof(Nodelink__V1__ConfigChange *));
    if (request.changes == NULL) {
        return report_no_memory(cli);
    }
    for (; request.n_changes < plan->n; request.n_changes++) {
        request.changes[request.n_changes] = plan->steps[request.n_changes].change;
    }
    int rc = plan->n > 0 ? validate_changes(plan, current, &request) : NL_EXIT_OK;
    if (rc != NL_EXIT_OK) {
        free((void *)request.changes);
        return rc;
    }
    if (nl_output_is_text(cli)) {
        print_warnings(plan);
    }
    for (size_t i = 0; dry_run && nl_output_is_text(cli) && rc == NL_EXIT_OK && i < plan->n; i++) {
        rc = print_diff(cli, &plan->steps[i]);
    }
    if (!dry_run && plan->n > 0) {
        rc = apply_changes(cli, plan, current, &request);
    }
    free((void *)request.changes);
    if (nl_output_is_text(cli) && rc == NL_EXIT_OK) {
        print_effects(plan);
    }
    if (nl_output_is_text(cli)) {
        print_summary(plan, dry_run);
    } else {
        nl_output_print(plan_json(plan, dry_run));
    }
    return rc;
}

static int run_apply(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    const struct options *o = options;
    struct nl_files files = {0};
    struct nl_current current = {0};
    struct nl_plan plan = {.skips_incomplete = o->skip_incomplete};
    (void)operands;
    if (o->paths.count == 0) {
        return nl_cli_usage(cli, "name the files with -f, as in: nodelink apply -f config/");
    }
    int rc = read_files(cli, o, &files);
    const char *what = "read the cluster's configuration";
    if (rc == NL_EXIT_OK) {
        rc = nl_current_open(&current, cli, what);
    }
    if (rc == NL_EXIT_OK && !nl_plan_make(&plan, &files, &current, o->prune)) {
        rc = nl_cli_fail_call(cli, &current.error, what);
    }
    rc = rc == NL_EXIT_OK ? nl_plan_check_mistakes(cli, &plan, &files, &current) : rc;
    rc = rc == NL_EXIT_OK ? execute_plan(cli, &plan, &current, o->dry_run) : rc;
    nl_plan_close(&plan);
    nl_current_close(&current);
    nl_files_close(&files);
    return rc;
}

const struct nl_command NL_CMD_APPLY = {
    .name = "apply",
    .operands = "",
    .required_flags = "-f FILE",
    .summary = "Apply users, roles, jobs and schedules from YAML files",
    .details =
        "A file can contain these lists: groups, jobs, targets (for notifications), roles, users, "
        "mappings (roles of single sign-on groups) and schedules. 'nodelink export' prints the "
        "cluster's objects in this format.\n"
        "\n"
        "All changes take effect together, or none does. If a file is invalid, nothing changes, "
        "and the error names the file and, if possible, the line. Unchanged objects are not "
        "touched. A schedule keeps its owner and paused state unless the file sets them.\n"
        "\n"
        "The output lists the effects: the permissions that users gain, and the hosts that jobs "
        "and schedules gain or lose. Warnings and notes name the secrets that are deleted, the "
        "schedules "
        "that can no longer run, and the files that this command skipped.\n"
        "\n"
        "--prune never removes built-in roles or users that single sign-on created, and refuses to "
        "remove your own admin permission.\n",
    .examples =
        "nodelink apply -f config/ --dry-run\n"
        "nodelink apply -f config/ --prune\n",
    .args = ARGS,
    .options_size = sizeof(struct options),
    .run = run_apply,
};
