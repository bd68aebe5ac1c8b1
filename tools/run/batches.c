#include "tools/run/batches.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/buf.h"
#include "common/base/err.h"
#include "common/base/text.h"
#include "common/config/value.h"
#include "common/proto/messages.h"
#include "common/proto/rerun.h"
#include "common/proto/runs.h"
#include "common/selector/selector.h"
#include "common/term/escape.h"

bool nl_run_has_batches(const struct nl_run_options *o) {
    return o->batch != NULL || o->pause != NULL || o->stop_after != NULL || o->check != NULL ||
           o->verify != NULL || o->reboot || o->check_ms != 0 || o->verify_ms != 0 ||
           o->reboot_ms != 0 || o->notify.count > 0 || o->notify_no_recovery;
}

// ---- reading -----------------------------------------------------------------

// "7" or "20%".
static bool read_count(const char *text, size_t len, uint32_t *ret) {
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

static int read_sizes(const struct nl_cli *cli, const char *text, struct nl_run_batches *ret) {
    const char *at = text;
    ret->plan.batches = ret->sizes;
    for (size_t n = 0; at != NULL && n < NL_RUN_BATCHES_MAX; n++) {
        if (!read_count(at, strcspn(at, ","), &ret->sizes[n])) {
            break;
        }
        ret->plan.n_batches = n + 1;
        at = strchr(at, ',');
        at += at != NULL;
    }
    return at == NULL
               ? NL_EXIT_OK
               : nl_cli_usage(
                     cli,
                     "--batch %s: expected batch sizes such as 1,10%%,50%%; the last one repeats",
                     text);
}

static int read_pause(const struct nl_cli *cli, const char *text, Nodelink__V1__RunPlan *plan) {
    plan->ask = strcmp(text, "ask") == 0;
    plan->pause_ms = 0;
    if (plan->ask || nl_parse_duration_ms(text, &plan->pause_ms) == NL_OK) {
        return NL_EXIT_OK;
    }
    return nl_cli_usage(cli, "--pause %s: expected a duration such as 5m, or 'ask'", text);
}

// An empty command removes the one of a run that is retried.
static void set_command(const char *text, Nodelink__V1__TaskSpec *spec,
                        Nodelink__V1__TaskSpec **field) {
    if (text != NULL) {
        spec->cmd = nl_message_text(text);
        spec->n_argv = 0;
        *field = text[0] != '\0' ? spec : NULL;
    }
}

// Neither the check nor the verify command gets more rights than the command that it looks at.
static int read_check(const struct nl_cli *cli, const struct nl_run_plan *of,
                      struct nl_run_batches *ret) {
    const struct nl_run_options *o = of->options;
    set_command(o->check, &ret->check, &ret->plan.check);
    if ((o->check_on != NULL || o->check_ms != 0) && ret->plan.check == NULL) {
        return nl_cli_usage(cli, "--check-on and --check-timeout need --check");
    }
    ret->check.agent_id = o->check_on != NULL ? nl_message_text(o->check_on) : ret->check.agent_id;
    ret->check.timeout_ms = o->check_ms != 0 ? o->check_ms : ret->check.timeout_ms;
    ret->check.as_user = of->spec.as_user;
    return NL_EXIT_OK;
}

static int read_verify(const struct nl_cli *cli, const struct nl_run_plan *of,
                       struct nl_run_batches *ret) {
    const struct nl_run_options *o = of->options;
    Nodelink__V1__RunPlan *plan = &ret->plan;
    set_command(o->verify, &ret->verify, &plan->verify);
    plan->reboot = plan->reboot || o->reboot;
    if (o->verify_ms != 0 && plan->verify == NULL) {
        return nl_cli_usage(cli, "--verify-timeout needs --verify");
    }
    if (o->reboot_ms != 0 && !plan->reboot) {
        return nl_cli_usage(cli, "--reboot-timeout needs --reboot");
    }
    plan->verify_ms = plan->verify == NULL ? 0 : o->verify_ms != 0 ? o->verify_ms : plan->verify_ms;
    plan->reboot_ms = o->reboot_ms != 0 ? o->reboot_ms : plan->reboot_ms;
    ret->verify.as_user = of->spec.as_user;
    ret->verify.working_dir = of->spec.working_dir;
    ret->verify.env = of->spec.env;
    ret->verify.n_env = of->spec.n_env;
    ret->verify.private_output = of->spec.private_output;
    // Whoever asks for these does not want the next host taken down after one has stayed down.
    if (plan->failures_max == 0 && (o->reboot || (o->verify != NULL && plan->verify != NULL))) {
        plan->failures_max = 1;
    }
    if (plan->n_batches == 0 && o->reboot) {
        ret->sizes[0] = 1;
        plan->batches = ret->sizes;
        plan->n_batches = 1;
    }
    return NL_EXIT_OK;
}

// An empty name removes the targets of a run that is retried.
static int read_notify(const struct nl_cli *cli, const struct nl_run_plan *of,
                       struct nl_run_batches *ret) {
    const struct nl_run_options *o = of->options;
    const Nodelink__V1__Notify *old = of->retried != NULL ? of->retried->plan->notify : NULL;
    Nodelink__V1__Notify *notify = &ret->notify;
    nodelink__v1__notify__init(notify);
    if (o->notify.count == 0 && old != NULL) {
        *notify = *old;
    } else if (o->notify.count != 1 || o->notify.items[0][0] != '\0' || of->retried == NULL) {
        notify->targets = (char **)(uintptr_t)o->notify.items;
        notify->n_targets = o->notify.count;
    }
    notify->after = o->notify_after < UINT32_MAX ? (uint32_t)o->notify_after : UINT32_MAX;
    notify->once = o->notify_once;
    notify->no_recovery = notify->no_recovery || o->notify_no_recovery;
    ret->plan.notify = notify->n_targets > 0 ? notify : NULL;
    return notify->n_targets == 0 && (notify->after != 0 || notify->once || notify->no_recovery)
               ? nl_cli_usage(cli, "--notify is missing; the other notification flags need it")
               : NL_EXIT_OK;
}

int nl_run_read_batches(const struct nl_cli *cli, const struct nl_run_plan *of,
                        struct nl_run_batches *ret) {
    const struct nl_run_options *o = of->options;
    Nodelink__V1__RunPlan *plan = &ret->plan;
    nodelink__v1__run_plan__init(plan);
    nodelink__v1__task_spec__init(&ret->check);
    nodelink__v1__task_spec__init(&ret->verify);
    if (of->retried != NULL) {
        nl_run_inherit_rollout(of->retried->plan, plan, &ret->check, &ret->verify);
    }
    if ((o->batch != NULL && read_sizes(cli, o->batch, ret) != NL_EXIT_OK) ||
        (o->pause != NULL && read_pause(cli, o->pause, plan) != NL_EXIT_OK)) {
        return NL_EXIT_USAGE;
    }
    if (o->stop_after != NULL &&
        !read_count(o->stop_after, strlen(o->stop_after), &plan->failures_max)) {
        return nl_cli_usage(cli, "--stop-after %s: expected a number of failures such as 1 or 10%%",
                            o->stop_after);
    }
    if (read_check(cli, of, ret) != NL_EXIT_OK || read_verify(cli, of, ret) != NL_EXIT_OK ||
        read_notify(cli, of, ret) != NL_EXIT_OK) {
        return NL_EXIT_USAGE;
    }
    if ((o->pause != NULL || (o->check != NULL && plan->check != NULL)) && plan->n_batches == 0) {
        return nl_cli_usage(cli, "--pause and --check apply between batches: --batch is missing");
    }
    // The default of --parallel limits a run without batches whose client waits for it.
    bool limited =
        plan->n_batches == 0 && of->retried == NULL && (!o->detach || nl_run_has_batches(o));
    plan->parallel = of->parallel_given || limited ? (uint32_t)o->parallel : plan->parallel;
    plan->no_wait = of->no_wait;
    return NL_EXIT_OK;
}

// ---- showing -----------------------------------------------------------------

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
    fprintf(out, "%s%s\n", notify->once ? "; once" : "",
            notify->no_recovery ? "; no recovery" : "");
}

void nl_run_print_plan(FILE *out, const Nodelink__V1__RunPlan *plan) {
    const Nodelink__V1__TaskSpec *spec = plan->spec;
    nl_run_print_field(out, "job", spec->job);
    nl_run_print_field(out, "command", spec->cmd);
    nl_run_print_field(out, "as user", spec->as_user);
    nl_run_print_field(out, "directory", spec->working_dir);
    for (size_t i = 0; i < spec->n_env; i++) {  // values may be confidential
        fprintf(out, "%-14s", i == 0 ? "environment" : "");
        char name[128];
        snprintf(name, sizeof name, "%.*s", (int)strcspn(spec->env[i], "="), spec->env[i]);
        nl_print_escaped(out, name, 0);
        fputc('\n', out);
    }
    print_duration(out, "timeout", spec->timeout_ms);
    print_counts(out, "batches", plan->batches, plan->n_batches);
    print_counts(out, "parallel", &plan->parallel, plan->parallel != 0);
    nl_run_print_field(out, "pause", plan->ask ? "until it is resumed" : "");
    print_duration(out, "pause", plan->pause_ms);
    print_counts(out, "stop after", &plan->failures_max, plan->failures_max != 0);
    if (plan->check != NULL) {
        nl_run_print_field(out, "check", plan->check->cmd);
        nl_run_print_field(out, "check on", plan->check->agent_id);
    }
    print_duration(out, "reboot within", plan->reboot ? nl_run_reboot_ms(plan) : 0);
    if (plan->verify != NULL) {
        nl_run_print_field(out, "verify", plan->verify->cmd);
        print_duration(out, "verify within", nl_run_verify_ms(plan));
    }
    if (plan->notify != NULL) {
        print_notify(out, plan->notify);
    }
}

char *nl_run_fold(const char **agents, size_t n) {
    struct nl_buf text;
    nl_buf_init(&text, 0);
    bool ok = nl_selector_fold(agents, n, &text) == NL_OK && nl_buf_append(&text, "", 1) == NL_OK;
    char *folded = ok ? strdup((const char *)text.data) : NULL;
    nl_buf_close(&text);
    return folded;
}
