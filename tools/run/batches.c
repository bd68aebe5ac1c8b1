#include "tools/run/batches.h"

#include <string.h>

#include "common/base/buf.h"
#include "common/base/err.h"
#include "common/base/text.h"
#include "common/config/value.h"
#include "common/proto/messages.h"
#include "common/proto/plan.h"
#include "common/proto/runs.h"

// Returns true if a flag has set this field of o->rules. An empty string counts as set, because it
// removes a setting.
static bool is_field_set_by_flag(const struct nl_run_options *o,
                                 const struct nl_plan_field *field) {
    const ProtobufCFieldDescriptor *member = nl_plan_member(field);
    Nodelink__V1__RunPlan rules = o->rules;
    size_t n;
    rules.base.descriptor = &nodelink__v1__run_plan__descriptor;
    if (member->type != PROTOBUF_C_TYPE_STRING) {
        return nl_message_has(&rules.base, field->name);
    }
    char *const *texts = nl_message_values(&rules.base, member, &n);
    return n > 0 && texts[0] != NULL;
}

bool nl_run_has_batches(const struct nl_run_options *o) {
    for (const struct nl_plan_field *f = NL_PLAN_FIELDS; f->name != NULL; f++) {
        if (is_field_set_by_flag(o, f)) {
            return true;
        }
    }
    return o->batch != NULL || o->pause != NULL || o->stop_after != NULL || o->check != NULL ||
           o->verify != NULL || o->check_ms != 0 || o->notify.count > 0 || o->notify_no_recovery ||
           o->notify_output || o->pick != NULL || o->before != NULL || o->after != NULL ||
           o->hooks_on != NULL || o->hook_ms != 0 || o->reboot_if != NULL;
}

static const Nodelink__V1__RunPlan *get_job_rollout(const struct nl_run_plan *of) {
    return of->job != NULL ? of->job->rollout : NULL;
}

static bool has_rules(const struct nl_run_plan *plan) {
    return plan->retried != NULL || get_job_rollout(plan) != NULL ||
           nl_run_has_batches(plan->options);
}

bool nl_run_is_rollout(const struct nl_run_plan *plan) {
    return has_rules(plan) || plan->options->if_plan != NULL;
}

// ---- reading -----------------------------------------------------------------

bool nl_run_parse_count(const char *text, size_t len, uint32_t *ret) {
    char digits[16] = "";
    uint64_t value;
    bool percent = len > 0 && text[len - 1] == '%';
    len -= percent;
    if (len == 0 || len >= sizeof digits) {
        return false;
    }
    memcpy(digits, text, len);
    if (nl_parse_u64(digits, &value) != NL_OK || value == 0 || value > (percent ? 100 : 1000000)) {
        return false;
    }
    *ret = (uint32_t)value | (percent ? NL_RUN_PERCENT : 0);
    return true;
}

size_t nl_run_parse_sizes(const char *text, uint32_t ret[NL_RUN_BATCHES_MAX]) {
    for (size_t n = 0; n < NL_RUN_BATCHES_MAX; n++) {
        size_t len = strcspn(text, ",");
        if (!nl_run_parse_count(text, len, &ret[n])) {
            return 0;
        }
        if (text[len] == '\0') {
            return n + 1;
        }
        text += len + 1;
    }
    return 0;
}

static int parse_batch_sizes(const struct nl_cli *cli, const char *text,
                             struct nl_run_batches *ret) {
    ret->plan.batches = ret->sizes;
    ret->plan.n_batches = nl_run_parse_sizes(text, ret->sizes);
    if (ret->plan.n_batches > 0) {
        return NL_EXIT_OK;
    }
    size_t n = 1;
    for (const char *at = text; (at = strchr(at, ',')) != NULL; at++) {
        n++;
    }
    if (n > NL_RUN_BATCHES_MAX) {
        return nl_cli_usage(cli,
                            "--batch takes at most %d sizes; the last one repeats, so list fewer",
                            NL_RUN_BATCHES_MAX);
    }
    return nl_cli_usage(
        cli, "--batch %s: expected batch sizes such as 1,10%%,50%%; the last one repeats", text);
}

static int parse_pause(const struct nl_cli *cli, const char *text, Nodelink__V1__RunPlan *plan) {
    plan->ask = strcmp(text, "ask") == 0;
    plan->pause_ms = 0;
    if (plan->ask || nl_parse_duration_ms(text, &plan->pause_ms) == NL_OK) {
        return NL_EXIT_OK;
    }
    return nl_cli_usage(cli, "--pause %s: expected a duration such as 5m, or 'ask'", text);
}

// Sets the command of a flag such as --check. An empty command removes the one inherited from the
// run being retried.
static void set_command(const char *text, Nodelink__V1__TaskSpec *spec,
                        Nodelink__V1__TaskSpec **field) {
    if (text != NULL) {
        // Secrets are encrypted for one command, so drop them if the command changes.
        spec->secrets = spec->n_argv == 0 && strcmp(spec->cmd, text) == 0 ? spec->secrets : NULL;
        spec->cmd = nl_message_text(text);
        spec->n_argv = 0;
        *field = text[0] != '\0' ? spec : NULL;
    }
}

static int read_check_flags(const struct nl_cli *cli, const struct nl_run_plan *of,
                            struct nl_run_batches *ret) {
    const struct nl_run_options *o = of->options;
    set_command(o->check, &ret->check, &ret->plan.check);
    if ((o->check_on != NULL || o->check_ms != 0) && ret->plan.check == NULL) {
        return nl_cli_usage(cli, "--check-on and --check-timeout need --check");
    }
    ret->check.agent_id = o->check_on != NULL ? nl_message_text(o->check_on) : ret->check.agent_id;
    ret->check.timeout_ms = o->check_ms != 0 ? o->check_ms : ret->check.timeout_ms;
    return NL_EXIT_OK;
}

static int read_hook_flags(const struct nl_cli *cli, const struct nl_run_plan *of,
                           struct nl_run_batches *ret) {
    const struct nl_run_options *o = of->options;
    Nodelink__V1__TaskSpec *hooks[] = {&ret->before, &ret->after};
    set_command(o->before, &ret->before, &ret->plan.before);
    set_command(o->after, &ret->after, &ret->plan.after);
    set_command(o->reboot_if, &ret->reboot_if, &ret->plan.reboot_if);
    // Without its condition, the command still reboots the host.
    ret->plan.reboot = ret->plan.reboot || (o->reboot_if != NULL && o->reboot_if[0] == '\0' &&
                                            of->retried != NULL && of->retried->plan->reboot);
    if ((o->hooks_on != NULL || o->hook_ms != 0) && ret->plan.before == NULL &&
        ret->plan.after == NULL) {
        return nl_cli_usage(cli, "--hooks-on and --hook-timeout need --before or --after");
    }
    for (size_t i = 0; i < sizeof hooks / sizeof(Nodelink__V1__TaskSpec *); i++) {
        hooks[i]->agent_id =
            o->hooks_on != NULL ? nl_message_text(o->hooks_on) : hooks[i]->agent_id;
        hooks[i]->timeout_ms = o->hook_ms != 0 ? o->hook_ms : hooks[i]->timeout_ms;
    }
    return NL_EXIT_OK;
}

static int read_pick(const struct nl_cli *cli, const char *text, Nodelink__V1__RunPlan *plan) {
    if (text == NULL || (nl_run_parse_count(text, strlen(text), &plan->pick) &&
                         (plan->pick & NL_RUN_PERCENT) == 0)) {
        return NL_EXIT_OK;
    }
    return nl_cli_usage(cli, "--pick %s: expected a number of hosts such as 1", text);
}

static void copy_generic_plan_flags(const struct nl_run_options *o, Nodelink__V1__RunPlan *plan) {
    Nodelink__V1__RunPlan rules = o->rules;
    rules.base.descriptor = plan->base.descriptor;
    for (const struct nl_plan_field *f = NL_PLAN_FIELDS; f->name != NULL; f++) {
        if (is_field_set_by_flag(o, f)) {
            nl_message_copy_field(&plan->base, &rules.base, f->name);
        }
    }
}

int nl_run_check_timeouts(const struct nl_cli *cli, const Nodelink__V1__RunPlan *given,
                          const Nodelink__V1__RunPlan *plan) {
    if (given->verify_ms != 0 && plan->verify == NULL) {
        return nl_cli_usage(cli, "--verify-timeout needs --verify");
    }
    if (given->reboot_ms != 0 && !plan->reboot && plan->reboot_if == NULL) {
        return nl_cli_usage(cli, "--reboot-timeout needs --reboot");
    }
    return NL_EXIT_OK;
}

// Rejects flags that need another flag, such as --verify-timeout without --verify. Skips the check
// if the job may supply the other setting.
static int check_dependent_flags(const struct nl_cli *cli, const struct nl_run_plan *of,
                                 const Nodelink__V1__RunPlan *plan) {
    const struct nl_run_options *o = of->options;
    bool of_job = nl_message_text(of->spec.job)[0] != '\0';
    if (of_job && (of->job == NULL || get_job_rollout(of) != NULL)) {
        return NL_EXIT_OK;
    }
    if (nl_run_check_timeouts(cli, &o->rules, plan) != NL_EXIT_OK) {
        return NL_EXIT_USAGE;
    }
    if ((o->pause != NULL || (o->check != NULL && plan->check != NULL)) &&
        !nl_plan_has_batches(plan)) {
        return nl_cli_usage(cli, "--pause and --check apply between batches: --batch is missing");
    }
    return NL_EXIT_OK;
}

// Sets the limit on concurrent tasks. An explicit --parallel always applies. Its default value does
// not apply to retries, runs with batches, jobs with their own limit, or detached runs without
// rollout settings.
static void set_parallel_limit(const struct nl_run_plan *of, struct nl_run_batches *request) {
    Nodelink__V1__RunPlan *plan = &request->plan;
    const Nodelink__V1__RunPlan *rules = get_job_rollout(of);
    uint64_t parallel = of->options->parallel;
    bool decided = of->retried != NULL || nl_plan_has_batches(plan) ||
                   (rules != NULL && (nl_plan_has_batches(rules) || rules->parallel != 0));
    if (of->parallel_given || (!decided && (!of->options->detach || has_rules(of)))) {
        plan->parallel = parallel < UINT32_MAX ? (uint32_t)parallel : UINT32_MAX;
        request->parallel_is_default = !of->parallel_given;
    }
}

// Reads the notification targets. An empty name removes the targets inherited from the run being
// retried.
static int read_notify_flags(const struct nl_cli *cli, const struct nl_run_plan *of,
                             struct nl_run_batches *ret) {
    const struct nl_run_options *o = of->options;
    const Nodelink__V1__Notify *old = ret->plan.notify;
    Nodelink__V1__Notify *notify = &ret->notify;
    nodelink__v1__notify__init(notify);
    if (o->notify.count == 0 && old != NULL) {
        *notify = *old;
    } else if (o->notify.count != 1 || o->notify.items[0][0] != '\0' || of->retried == NULL) {
        notify->targets = (char **)(uintptr_t)o->notify.items;
        notify->n_targets = o->notify.count;
    }
    notify->after = 0;  // only a schedule counts failures in a row
    notify->once = false;
    notify->stuck_ms = o->notify_stuck_ms != 0 ? o->notify_stuck_ms : notify->stuck_ms;
    notify->no_recovery = notify->no_recovery || o->notify_no_recovery;
    notify->output = notify->output || o->notify_output;
    ret->plan.notify = notify->n_targets > 0 ? notify : NULL;
    return notify->n_targets == 0 &&
                   (notify->no_recovery || notify->stuck_ms != 0 || notify->output)
               ? nl_cli_usage(cli, "--notify is missing; the other notification flags need it")
               : NL_EXIT_OK;
}

int nl_run_read_batches(const struct nl_cli *cli, const struct nl_run_plan *of,
                        struct nl_run_batches *ret) {
    const struct nl_run_options *o = of->options;
    Nodelink__V1__RunPlan *plan = &ret->plan;
    struct nl_plan_copy start;
    nodelink__v1__run_plan__init(plan);
    nl_plan_copy(of->inherited != NULL ? of->inherited : plan, &start);
    *ret = (struct nl_run_batches){.plan = start.plan,
                                   .check = start.check,
                                   .verify = start.verify,
                                   .before = start.before,
                                   .after = start.after,
                                   .reboot_if = start.reboot_if};
    plan->spec = NULL;
    plan->check = plan->check != NULL ? &ret->check : NULL;
    plan->verify = plan->verify != NULL ? &ret->verify : NULL;
    plan->before = plan->before != NULL ? &ret->before : NULL;
    plan->after = plan->after != NULL ? &ret->after : NULL;
    plan->reboot_if = plan->reboot_if != NULL ? &ret->reboot_if : NULL;
    set_command(o->verify, &ret->verify, &plan->verify);
    plan->verify_ms = o->verify != NULL && plan->verify == NULL ? 0 : plan->verify_ms;
    plan->n_verify_sealed = ret->verify.secrets != NULL ? plan->n_verify_sealed : 0;
    if ((o->batch != NULL && parse_batch_sizes(cli, o->batch, ret) != NL_EXIT_OK) ||
        (o->pause != NULL && parse_pause(cli, o->pause, plan) != NL_EXIT_OK)) {
        return NL_EXIT_USAGE;
    }
    if (o->stop_after != NULL &&
        !nl_run_parse_count(o->stop_after, strlen(o->stop_after), &plan->failures_max)) {
        return nl_cli_usage(cli, "--stop-after %s: expected a number of failures such as 1 or 10%%",
                            o->stop_after);
    }
    if (read_check_flags(cli, of, ret) != NL_EXIT_OK ||
        read_hook_flags(cli, of, ret) != NL_EXIT_OK ||
        read_pick(cli, o->pick, plan) != NL_EXIT_OK ||
        read_notify_flags(cli, of, ret) != NL_EXIT_OK) {
        return NL_EXIT_USAGE;
    }
    copy_generic_plan_flags(o, plan);
    set_parallel_limit(of, ret);
    plan->no_wait = of->no_wait;
    plan->wait_paused = plan->wait_paused && !(of->no_wait && o->wait_for_agent != NULL);
    return check_dependent_flags(cli, of, plan);
}

int nl_run_fit_nodes(const struct nl_cli *cli, struct nl_client *client,
                     struct nl_run_batches *request) {
    Nodelink__V1__RunPlan *plan = &request->plan;
    // Only options introduced in feature version 15 or later need a version check. Requests with
    // older options use the extended RPC methods, such as CreateExtendedRun, which a node that is
    // too old rejects.
    uint32_t needed = nl_plan_version(plan) >= NL_PLAN_VERSION ? nl_plan_version(plan) : 0;
    uint32_t version = 0;
    if (needed == 0 && plan->check == NULL && plan->verify == NULL && !plan->reboot) {
        return NL_EXIT_OK;
    }
    int rc = nl_run_need_version(cli, client, needed, "these rollout options", &version);
    request->older_nodes = version < NL_PLAN_VERSION;
    if (request->older_nodes) {
        nl_plan_complete(plan);
    }
    return rc;
}

int nl_run_selector(const struct nl_cli *cli, const struct nl_arg_list *given_labels,
                    const char *given, struct nl_buf *out) {
    struct nl_labels labels;
    const char *bad = "";
    int rv = nl_labels_parse_lists(given_labels->items, given_labels->count, &labels, &bad);
    rv = rv == NL_OK ? nl_buf_printf(out, "%s", given != NULL ? given : "*") : rv;
    for (size_t i = 0; rv == NL_OK && i < labels.count; i++) {
        rv = nl_buf_printf(out, ",&%s=%s", labels.list[i].key, labels.list[i].value);
    }
    nl_labels_close(&labels);
    if (rv == NL_EINVAL) {
        return nl_cli_usage(cli, "--label %s is not KEY=VALUE", bad);
    }
    return rv == NL_OK ? NL_EXIT_OK : nl_cli_usage(cli, "out of memory");
}
