// Prints the plan of a run, a schedule or a job as text.
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/json/message.h"
#include "common/proto/context_env.h"
#include "common/proto/display.h"
#include "common/proto/messages.h"
#include "common/proto/runs.h"
#include "common/selector/selector.h"
#include "common/term/escape.h"
#include "tools/run/batches.h"

void nl_run_print_field(FILE *out, const char *name, const char *text) {
    if (text != NULL && text[0] != '\0') {
        fprintf(out, "%-13s ", name);
        nl_print_escaped(out, text, 0);
        fputc('\n', out);
    }
}

static void print_counts(FILE *out, const char *name, const uint32_t *counts, size_t n) {
    for (size_t i = 0; i < n; i++) {
        fprintf(out, "%-*s%" PRIu32 "%s%s", i == 0 ? 14 : 0, i == 0 ? name : ",",
                counts[i] & ~NL_RUN_PERCENT, (counts[i] & NL_RUN_PERCENT) != 0 ? "%" : "",
                i + 1 == n ? "\n" : "");
    }
}

static void print_duration(FILE *out, const char *name, uint64_t ms) {
    char text[32];
    nl_text_duration(text, ms);
    nl_run_print_field(out, name, ms != 0 ? text : "");
}

static void print_notify(FILE *out, const Nodelink__V1__Notify *notify) {
    for (size_t i = 0; i < notify->n_targets; i++) {
        fprintf(out, "%-*s", i == 0 ? 14 : 0, i == 0 ? "notify" : ",");
        nl_print_escaped(out, notify->targets[i], 0);
    }
    if (notify->after > 1) {
        fprintf(out, "; after %" PRIu32 " failures in a row", notify->after);
    }
    fprintf(out, "%s%s%s\n", notify->once ? "; once" : "",
            notify->no_recovery ? "; no recovery" : "", notify->output ? "; with output" : "");
    print_duration(out, "stuck after", notify->stuck_ms);
}

// Prints the newer rollout settings under their API names, so that a new setting needs no printing
// code.
static void print_generic_settings(FILE *out, const Nodelink__V1__RunPlan *plan) {
    for (const struct nl_plan_field *f = NL_PLAN_FIELDS; f->name != NULL; f++) {
        if (f->version < NL_PLAN_VERSION || !nl_plan_is_rule(f) || strcmp(f->name, "steps") == 0 ||
            nl_plan_member(f)->type == PROTOBUF_C_TYPE_MESSAGE ||
            !nl_message_has(&plan->base, f->name)) {
            continue;
        }
        json_t *value = nl_json_value(&plan->base, nl_plan_member(f));
        char *text = json_dumps(value, JSON_ENCODE_ANY), name[64];
        snprintf(name, sizeof name, "%s", f->api_name);
        for (char *at = name; (at = strchr(at, '_')) != NULL;) {
            *at = ' ';
        }
        nl_run_print_field(out, name, json_is_string(value) ? json_string_value(value) : text);
        free(text);
        json_decref(value);
    }
}

static void print_hook(FILE *out, const Nodelink__V1__RunPlan *plan, enum nl_plan_extra which) {
    const Nodelink__V1__TaskSpec *hook = nl_plan_extra(plan, which);
    char name[16];
    if (hook == NULL) {
        return;
    }
    nl_run_print_field(out, NL_PLAN_EXTRA_NAMES[which], hook->cmd);
    snprintf(name, sizeof name, "%s on", NL_PLAN_EXTRA_NAMES[which]);
    nl_run_print_field(out, name, hook->agent_id);
    snprintf(name, sizeof name, "%s as", NL_PLAN_EXTRA_NAMES[which]);
    nl_run_print_field(out, name, hook->as_user);
}

void nl_run_print_plan(FILE *out, const Nodelink__V1__RunPlan *plan) {
    const Nodelink__V1__TaskSpec *spec = plan->spec;
    char readable[NL_READABLE_CMD_SIZE];
    nl_run_print_field(out, "job", plan->step == 0 ? spec->job : "");
    nl_run_print_field(out, "command", nl_readable_cmd(spec->cmd, readable));
    nl_run_print_field(out, "as user", spec->as_user);
    nl_run_print_field(out, "shell", spec->shell);
    nl_run_print_field(out, "login", spec->login ? "yes" : "");
    nl_run_print_field(out, "override", spec->allow_paused ? "starts on paused agents too" : "");
    nl_run_print_field(out, "directory", spec->working_dir);
    for (size_t i = 0; i < spec->n_env; i++) {  // other values than parameters may be confidential
        fprintf(out, "%-14s", i == 0 ? "environment" : "");
        char name[128];
        snprintf(name, sizeof name, "%.*s", (int)strcspn(spec->env[i], "="), spec->env[i]);
        nl_print_escaped(out, nl_context_is_parameter(spec, i) ? spec->env[i] : name, 0);
        fputc('\n', out);
    }
    print_duration(out, "timeout", spec->timeout_ms);
    print_counts(out, "batches", plan->batches, plan->n_batches);
    print_generic_settings(out, plan);
    if (plan->parallel != 0) {
        fprintf(out, "%-14s%" PRIu32 "\n", "parallel", plan->parallel);
    }
    const char *pause = plan->n_steps > 0 ? "pause first" : "pause";
    nl_run_print_field(out, pause, plan->ask ? "until it is resumed" : "");
    print_duration(out, pause, plan->pause_ms);
    print_counts(out, "stop after", &plan->failures_max, plan->failures_max != 0);
    print_hook(out, plan, NL_PLAN_BEFORE);
    print_hook(out, plan, NL_PLAN_AFTER);
    print_hook(out, plan, NL_PLAN_CHECK);
    nl_run_print_field(out, "reboot if", plan->reboot_if != NULL ? plan->reboot_if->cmd : "");
    print_duration(out, "reboot within", plan->reboot ? nl_run_reboot_ms(plan) : 0);
    if (plan->verify != NULL) {
        nl_run_print_field(out, "verify", plan->verify->cmd);
        nl_run_print_field(out, "verify as", plan->verify->as_user);
        print_duration(out, "verify within", nl_run_verify_ms(plan));
    }
    if (plan->notify != NULL) {
        print_notify(out, plan->notify);
    }
    nl_run_print_recovery(out, plan);
}

void nl_run_print_step(FILE *out, const Nodelink__V1__RunPlan *plan, uint32_t host) {
    char text[128];
    snprintf(text, sizeof text, "%" PRIu32 " of %zu: %.64s", nl_run_part_at(plan, host).plan->step,
             plan->n_steps, nl_run_step_name(plan, host));
    fputc('\n', out);
    nl_run_print_field(out, "step", text);
    nl_run_print_plan(out, nl_run_part_at(plan, host).plan);
}

static const Nodelink__V1__RunPlan *find_step(const Nodelink__V1__RunPlan *plan, uint32_t step) {
    for (size_t i = 0; i < plan->n_step_plans; i++) {
        if (plan->step_plans[i]->step == step) {
            return plan->step_plans[i];
        }
    }
    return plan;
}

// Whether the variable "NODELINK_PARAM_NAME=value" is that of a parameter which the retry keeps.
static bool is_kept(const Nodelink__V1__RunPlan *plan, const char *variable) {
    const char *name = variable + strlen(NL_PARAM_PREFIX);
    for (size_t i = 0; i < plan->n_kept_parameters; i++) {
        const char *key = plan->kept_parameters[i]->key;
        if (strncasecmp(name, key, strlen(key)) == 0 && name[strlen(key)] == '=') {
            return true;
        }
    }
    return false;
}

static void warn_of_changed_parameters(const Nodelink__V1__RunPlan *plan,
                                       const Nodelink__V1__TaskSpec *old,
                                       const Nodelink__V1__TaskSpec *spec) {
    for (size_t i = 0; i < spec->n_env; i++) {
        size_t len = strcspn(spec->env[i], "=") + 1;
        if (strncmp(spec->env[i], NL_PARAM_PREFIX, strlen(NL_PARAM_PREFIX)) != 0 ||
            is_kept(plan, spec->env[i])) {
            continue;
        }
        for (size_t k = 0; k < old->n_env; k++) {
            if (strncmp(old->env[k], spec->env[i], len) == 0 &&
                strcmp(old->env[k], spec->env[i]) != 0) {
                fputs("nodelink: note: a default of the job has changed: the run had ", stderr);
                nl_print_escaped(stderr, old->env[k], 0);
                fputs(", and the retry has ", stderr);
                nl_print_escaped(stderr, spec->env[i], 0);
                fputc('\n', stderr);
            }
        }
    }
}

static void print_excerpt(const char *text) {
    char excerpt[100];
    nl_text_format(excerpt, sizeof excerpt, "%s", text);
    fputc('\'', stderr);
    nl_print_escaped(stderr, excerpt, 0);
    fputs(strlen(excerpt) < strlen(text) ? "...'" : "'", stderr);
}

// The default of a parameter that is used as {NAME} is recorded only in the arguments.
static void warn_of_changed_command(const Nodelink__V1__TaskSpec *old,
                                    const Nodelink__V1__TaskSpec *spec) {
    if (strcmp(old->job, spec->job) != 0 || strcmp(old->cmd, spec->cmd) == 0) {
        return;
    }
    const char *before = old->cmd, *now = spec->cmd;
    for (size_t i = 0; old->n_argv == spec->n_argv && i < spec->n_argv; i++) {
        if (strcmp(old->argv[i], spec->argv[i]) != 0) {
            before = old->argv[i];
            now = spec->argv[i];
            break;
        }
    }
    fputs("nodelink: note: the command or a default of the job has changed: the run had ", stderr);
    print_excerpt(before);
    fputs(", and the retry has ", stderr);
    print_excerpt(now);
    fputc('\n', stderr);
}

void nl_run_print_retry_notes(const Nodelink__V1__Run *retried, const Nodelink__V1__RunPlan *plan) {
    bool picks = false;
    if (plan->spec->job[0] == '\0') {
        return;
    }
    for (uint32_t start = 0; start < plan->n_agents; start = nl_run_part_at(plan, start).end) {
        const Nodelink__V1__RunPlan *part = nl_run_part_at(plan, start).plan;
        const Nodelink__V1__TaskSpec *old = find_step(retried->plan, part->step)->spec;
        warn_of_changed_parameters(plan, old, part->spec);
        warn_of_changed_command(old, part->spec);
        picks = picks || part->pick != 0;
    }
    if (picks || plan->n_step_plans > 0) {
        fprintf(stderr,
                "nodelink: note: a retry only completes run %s; if the job now %s more hosts, "
                "start it again to reach them\n",
                retried->id, picks ? "selects or picks" : "selects");
    }
}

static void print_batch(const Nodelink__V1__RunPlan *plan, uint32_t number, uint32_t start,
                        uint32_t end) {
    const Nodelink__V1__BatchGroup *group = nl_run_group_at(plan, start);
    char *agents = nl_run_fold_copy(plan->agents + start, end - start);
    fprintf(stderr, "batch %-7" PRIu32 " ", number);
    nl_print_escaped(stderr, agents != NULL ? agents : "(out of memory)", 0);
    if (group != NULL && group->value[0] != '\0') {
        fprintf(stderr, " (%s=", nl_run_part_at(plan, start).plan->batch_by);
        nl_print_escaped(stderr, group->value, 0);
        fputc(')', stderr);
    }
    fputc('\n', stderr);
    free(agents);
}

// Returns the number of the last batch so far.
static uint32_t preview_part(const Nodelink__V1__RunPlan *plan, struct nl_run_part part,
                             uint32_t batch) {
    nl_run_print_field(stderr, "as user",
                       part.plan->spec->as_user[0] == '\0' ? "the agent's user" : "");
    nl_run_print_field(stderr, "stop after", part.plan->failures_max == 0 ? "never" : "");
    if (part.plan->pick != 0 && part.end > part.start) {
        char *agents = nl_run_fold_copy(plan->agents + part.start, part.end - part.start);
        nl_run_print_field(stderr, "pick from", agents);
        free(agents);
        return batch + 1;
    }
    for (uint32_t stage = 0, start = part.start; start < part.end; stage++) {
        uint32_t end = nl_run_expected_batch_end(plan, stage, start);
        print_batch(plan, ++batch, start, end);
        start = end;
    }
    return batch;
}

void nl_run_print_preview(const Nodelink__V1__RunPlan *plan) {
    fflush(stdout);
    nl_run_print_plan(stderr, plan);
    if (plan->n_steps == 0) {
        preview_part(plan, nl_run_part_at(plan, 0), 0);
    }
    for (uint32_t i = 0, start = 0, batch = 0; i < plan->n_step_plans; i++) {
        nl_run_print_step(stderr, plan, start);
        batch = preview_part(plan, nl_run_part_at(plan, start), batch);
        start += (uint32_t)plan->step_plans[i]->n_agents;
    }
}

char *nl_run_fold_copy(char *const *agents, size_t n) {
    return nl_run_fold((const char *const *)agents, n);
}

char *nl_run_fold(const char *const *agents, size_t n) {
    struct nl_buf text = {0};
    return nl_buf_take_text(&text, nl_selector_fold(agents, n, &text));
}

char *nl_run_fold_set(json_t *set) {
    const char **names = calloc(json_object_size(set) + 1, sizeof *names);
    size_t n = 0;
    for (void *at = json_object_iter(set); names != NULL && at != NULL;
         at = json_object_iter_next(set, at)) {
        names[n++] = json_object_iter_key(at);
    }
    char *folded = n > 0 ? nl_run_fold(names, n) : NULL;
    free((void *)names);
    return folded;
}

// ---- unfinished hosts --------------------------------------------------------

static char *fold_first(const Nodelink__V1__RunPlan *plan, uint32_t n) {
    return n > 0 && n <= plan->n_agents ? nl_run_fold_copy(plan->agents, n) : NULL;
}

// Frees `hosts`, which may be NULL.
static void print_hosts(FILE *out, const char *name, char *hosts, const char *why) {
    if (hosts != NULL) {
        fprintf(out, "%-13s ", name);
        nl_print_escaped(out, hosts, 0);
        fprintf(out, " (%s)\n", why);
    }
    free(hosts);
}

void nl_run_print_recovery(FILE *out, const Nodelink__V1__RunPlan *plan) {
    char text[1200];
    print_hosts(out, "unfinished", fold_first(plan, plan->unfinished),
                "first, because an earlier run did not finish there");
    print_hosts(out, "continued", fold_first(plan, plan->resumed),
                "the command has succeeded there and is not repeated");
    if (plan->unavailable > 0) {
        snprintf(text, sizeof text,
                 "%u other host%s out of service, so batches are that much smaller; see nodelink "
                 "unfinished list",
                 plan->unavailable, plan->unavailable == 1 ? " is" : "s are");
        nl_run_print_field(out, "unavailable", text);
    }
    if (plan->n_departed > 0) {
        snprintf(text, sizeof text, "deleted, replaced or relabelled; %u in total",
                 plan->departed_count);
        print_hosts(out, "dropped", nl_run_fold_copy(plan->departed, plan->n_departed), text);
    }
    if (plan->check_step > 0 && plan->check_step <= plan->n_steps) {
        nl_text_format(text, sizeof text, "repeat the check of step %s",
                       plan->steps[plan->check_step - 1]);
        nl_run_print_field(out, "first", text);
    }
    for (size_t i = 0; i < plan->n_kept_parameters; i++) {
        nl_text_format(text, sizeof text, "%s=%s (as in the finished steps)",
                       plan->kept_parameters[i]->key, plan->kept_parameters[i]->value);
        nl_run_print_field(out, i == 0 ? "kept" : "", text);
    }
}

void nl_run_note_first_hosts(const struct nl_cli *cli, const Nodelink__V1__RunPlan *plan) {
    for (uint32_t start = 0; start < plan->n_agents; start = nl_run_part_at(plan, start).end) {
        const Nodelink__V1__RunPlan *part = nl_run_part_at(plan, start).plan;
        const char *step = nl_run_step_name(plan, start), *in = step[0] != '\0' ? " in step " : "";
        char *first = fold_first(part, part->unfinished),
             *resumed = fold_first(part, part->resumed);
        if (first != NULL) {
            nl_output_notice(cli, "unfinished hosts start first%s%s: %s", in, step, first);
        }
        if (resumed != NULL) {
            nl_output_notice(cli, "the command%s%s has succeeded on %s and is not repeated", in,
                             step, resumed);
        }
        free(first);
        free(resumed);
    }
}

// Whether the plan has the record's host: in any step, or in that of the record's job if it has
// one.
static bool is_selected(const Nodelink__V1__RunPlan *plan,
                        const Nodelink__V1__UnfinishedHost *host) {
    bool any_step = true;
    for (size_t i = 0; strncmp(host->service, "job:", 4) == 0 && i < plan->n_steps; i++) {
        any_step = any_step && strcmp(plan->steps[i], host->service + 4) != 0;
    }
    for (uint32_t i = 0; i < plan->n_agents; i++) {
        if (strcmp(plan->agents[i], host->agent) == 0 &&
            (any_step || strcmp(nl_run_step_name(plan, i), host->service + 4) == 0)) {
            return true;
        }
    }
    return false;
}

void nl_run_note_unselected(const struct nl_cli *cli, const Nodelink__V1__CreateRunReply *reply,
                            const Nodelink__V1__RunPlan *plan) {
    json_t *others = json_object();
    for (size_t i = 0; i < reply->n_unfinished; i++) {
        if (!is_selected(plan, reply->unfinished[i])) {
            json_object_set_new(others, reply->unfinished[i]->agent, json_true());
        }
    }
    char *names = nl_run_fold_set(others);
    if (names != NULL) {
        nl_output_notice(cli,
                         "this run does not select these unfinished hosts, which may be out of "
                         "service: %s; see nodelink unfinished list",
                         names);
    }
    free(names);
    json_decref(others);
}
