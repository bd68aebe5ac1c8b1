#include "tools/run/batches.h"

#include <assert.h>
#include <inttypes.h>
#include <string.h>

#include "common/base/buf.h"
#include "common/base/err.h"
#include "common/base/text.h"
#include "common/config/value.h"
#include "common/json/plan.h"
#include "common/proto/messages.h"
#include "common/proto/plan.h"
#include "common/proto/runs.h"

typedef Nodelink__V1__RunPlan Plan;
typedef Nodelink__V1__TaskSpec Spec;
typedef struct nl_rollout_flag Flag;

// clang-format off
#define AS_FLAG(member, flag, type, value, run, job, schedule, cp, upgrade, help, form, path, ...) \
    {(flag), NL_RUN_OPTION(member), NL_ARG_##type, NL_ROLLOUT_##form, .field = (path), __VA_ARGS__},
static const Flag FLAGS[] = {NL_ROLLOUT_FLAGS(AS_FLAG) {0}};
// clang-format on

const Flag *nl_rollout_find(const char *name) {
    for (const Flag *flag = FLAGS; flag->name != nullptr; flag++) {
        if (strcmp(flag->name, name) == 0) {
            return flag;
        }
    }
    return nullptr;
}

static const void *option_of(const struct nl_run_options *o, const Flag *flag) {
    return (const char *)o + flag->offset;
}

// An empty text counts as given, because it removes a setting from a retry.
static bool is_given(const struct nl_run_options *o, const Flag *flag) {
    const void *option = option_of(o, flag);
    switch (flag->type) {
        case NL_ARG_BOOL:
            return *(const bool *)option;
        case NL_ARG_STRING:
            return *(const char *const *)option != nullptr;
        case NL_ARG_LIST:
            return ((const struct nl_arg_list *)option)->count > 0;
        default:
            return *(const uint64_t *)option != 0;
    }
}

bool nl_run_has_batches(const struct nl_run_options *o) {
    for (const Flag *flag = FLAGS; flag->name != nullptr; flag++) {
        if (!flag->is_passive && is_given(o, flag)) {
            return true;
        }
    }
    return false;
}

static const Plan *get_job_rollout(const struct nl_run_plan *of) {
    return of->job != NULL ? of->job->rollout : NULL;
}

static bool has_rules(const struct nl_run_plan *plan) {
    return plan->retried != NULL || get_job_rollout(plan) != NULL ||
           nl_run_has_batches(plan->options);
}

bool nl_run_is_rollout(const struct nl_run_plan *plan) {
    return has_rules(plan) || plan->options->if_plan != NULL;
}

// ---- from text to value ------------------------------------------------------

static bool refuse(const Flag *flag, const char *text, const char *expected, char *why) {
    nl_text_format(why, NL_ROLLOUT_WHY_SIZE, "--%s %.200s: expected %s", flag->name, text,
                   expected);
    return false;
}

static bool check_number(const Flag *flag, uint64_t number, char *why) {
    if (flag->form != NL_ROLLOUT_NUMBER || number <= flag->max) {
        return true;
    }
    nl_text_format(why, NL_ROLLOUT_WHY_SIZE, "--%s must be at most %" PRIu64, flag->name,
                   flag->max);
    return false;
}

static bool add_counts(const Flag *flag, const char *text, struct nl_rollout_value *value,
                       char *why) {
    for (const char *at = text;; at++) {
        size_t len = strcspn(at, ",");
        if (value->n == NL_PLAN_BATCHES_MAX) {
            nl_text_format(why, NL_ROLLOUT_WHY_SIZE,
                           "--%s takes at most %d sizes; the last one repeats, so list fewer",
                           flag->name, NL_PLAN_BATCHES_MAX);
            return false;
        }
        if (!nl_json_plan_parse_count(at, len, &value->counts[value->n++])) {
            return refuse(flag, text, "batch sizes such as 1,10%,50%; the last one repeats", why);
        }
        at += len;
        if (*at == '\0') {
            return true;
        }
    }
}

static bool add_names(const Flag *flag, const char *text, struct nl_rollout_value *value,
                      char *why) {
    size_t size = strlen(text) + 1;
    if (size > sizeof value->text - value->text_len) {
        return refuse(flag, text, "fewer or shorter names", why);
    }
    char *rest = memcpy(value->text + value->text_len, text, size);
    value->text_len += size;
    for (char *name; (name = strsep(&rest, ",")) != nullptr;) {
        if (value->n == NL_ROLLOUT_NAMES_MAX) {
            return refuse(flag, text, "fewer names", why);
        }
        if (name[0] == '\0' || !nl_text_utf8_ok(name, strlen(name))) {
            return refuse(flag, text, "a list such as a,b in UTF-8", why);
        }
        value->names[value->n++] = name;
    }
    return true;
}

bool nl_rollout_convert(const Flag *flag, const char *text, struct nl_rollout_value *value,
                        char why[NL_ROLLOUT_WHY_SIZE]) {
    uint32_t count = 0;
    switch (flag->form) {
        case NL_ROLLOUT_NAMES:
            return add_names(flag, text, value, why);
        case NL_ROLLOUT_COUNTS:
            return add_counts(flag, text, value, why);
        case NL_ROLLOUT_COUNT:
            if (!nl_json_plan_parse_count(text, strlen(text), &count)) {
                return refuse(flag, text, "a number of hosts such as 1 or 10%", why);
            }
            value->number = count;
            return true;
        case NL_ROLLOUT_NUMBER:
            if (nl_parse_u64(text, &value->number) != NL_OK ||
                (value->number == 0 && flag->refuses_zero)) {
                return refuse(flag, text, "a number such as 1", why);
            }
            return check_number(flag, value->number, why);
        case NL_ROLLOUT_DURATION:
            return nl_parse_duration_ms(text, &value->number) == NL_OK ||
                   refuse(flag, text, "a duration such as 90s or 10m", why);
        case NL_ROLLOUT_PAUSE:
            value->ask = strcmp(text, "ask") == 0;
            return value->ask || nl_parse_duration_ms(text, &value->number) == NL_OK ||
                   refuse(flag, text, "a duration such as 5m, or 'ask'", why);
        default:
            return true;
    }
}

// ---- from value to plan ------------------------------------------------------

// Returns the plan's field for a path such as "stop_after" or "check.agent".
static const ProtobufCFieldDescriptor *plan_member(const char *path) {
    size_t len = strcspn(path, ".");
    const struct nl_plan_field *f = NL_PLAN_FIELDS;
    while (f->api_name == nullptr || strlen(f->api_name) != len ||
           memcmp(f->api_name, path, len) != 0) {
        assert(f->name != nullptr);
        f++;
    }
    return nl_plan_member(f);
}

// Returns the storage for a message of the plan. It exists even if the plan does not point to it.
static ProtobufCMessage *storage_of(struct nl_run_batches *b, const char *name) {
    for (size_t i = 0; i < NL_PLAN_EXTRAS; i++) {
        if (strcmp(name, NL_PLAN_EXTRA_NAMES[i]) == 0) {
            return &b->extras[i].base;
        }
    }
    assert(strcmp(name, "notify") == 0);
    return &b->notify.base;
}

// Sets a field with a single value. `key` is its name in a definition.
static void set_field(ProtobufCMessage *message, const char *key, const char *text,
                      uint64_t number) {
    const ProtobufCFieldDescriptor *member =
        nl_message_member(message->descriptor, strcmp(key, "agent") == 0 ? "agent_id" : key);
    assert(member != nullptr && member->label != PROTOBUF_C_LABEL_REPEATED);
    void *place = (char *)message + member->offset;
    switch (member->type) {
        case PROTOBUF_C_TYPE_STRING:
            *(char **)place = nl_message_text(text);
            break;
        case PROTOBUF_C_TYPE_BOOL:
            *(protobuf_c_boolean *)place = true;
            break;
        case PROTOBUF_C_TYPE_UINT32:
            assert(number <= UINT32_MAX);
            *(uint32_t *)place = (uint32_t)number;
            break;
        default:
            assert(member->type == PROTOBUF_C_TYPE_UINT64);
            *(uint64_t *)place = number;
            break;
    }
}

// An empty command removes the one that a retry inherits.
static void set_command(struct nl_run_batches *b, const char *name, const char *text) {
    Spec *spec = (Spec *)storage_of(b, name);
    // Secrets are encrypted for one command, so drop them if the command changes.
    spec->secrets = spec->n_argv == 0 && strcmp(spec->cmd, text) == 0 ? spec->secrets : nullptr;
    spec->cmd = nl_message_text(text);
    spec->n_argv = 0;
    *(Spec **)nl_message_field(&b->plan.base, name) = text[0] != '\0' ? spec : nullptr;
}

static void set_value(struct nl_run_batches *b, const Flag *flag, const char *text,
                      uint64_t number) {
    if (flag->of_hooks) {
        set_field(&b->before.base, flag->field, text, number);
        set_field(&b->after.base, flag->field, text, number);
        return;
    }
    const char *name = plan_member(flag->field)->name, *dot = strchr(flag->field, '.');
    if (flag->form == NL_ROLLOUT_COMMAND) {
        set_command(b, name, text);
    } else if (dot != nullptr) {
        set_field(storage_of(b, name), dot + 1, text, number);
    } else {
        set_field(&b->plan.base, name, text, number);
    }
}

// The targets replace all inherited notification settings, so their row must precede the rows of
// those settings. A single empty name only removes them.
static bool set_targets(struct nl_run_batches *b, const Flag *flag, const struct nl_arg_list *names,
                        char *why) {
    assert(strcmp(flag->field, "notify.targets") == 0);  // another list needs its own storage
    bool removes = names->count == 1 && names->items[0][0] == '\0';
    for (size_t i = 0; !removes && i < names->count; i++) {
        if (!nl_rollout_convert(flag, names->items[i], &b->targets, why)) {
            return false;
        }
    }
    nodelink__v1__notify__init(&b->notify);
    b->notify.targets = b->targets.names;
    b->notify.n_targets = b->targets.n;
    b->plan.notify = removes ? nullptr : &b->notify;
    return true;
}

static bool set_sizes(struct nl_run_batches *b, const Flag *flag, const char *text, char *why) {
    assert(strcmp(flag->field, "batches") == 0);  // another list needs its own storage
    bool ok = nl_rollout_convert(flag, text, &b->sizes, why);
    b->plan.batches = b->sizes.counts;
    b->plan.n_batches = b->sizes.n;
    return ok;
}

static bool apply_flag(struct nl_run_batches *b, const Flag *flag, const void *option, char *why) {
    const char *text = flag->type == NL_ARG_STRING ? *(const char *const *)option : "";
    struct nl_rollout_value value = {};
    if (flag->form == NL_ROLLOUT_NAMES) {
        return set_targets(b, flag, option, why);
    }
    if (flag->form == NL_ROLLOUT_COUNTS) {
        return set_sizes(b, flag, text, why);
    }
    if (flag->type == NL_ARG_U64 || flag->type == NL_ARG_DURATION) {
        value.number = *(const uint64_t *)option;  // the argument parser has converted it
    } else if (!nl_rollout_convert(flag, text, &value, why)) {
        return false;
    }
    if (!check_number(flag, value.number, why)) {
        return false;
    }
    if (flag->form == NL_ROLLOUT_PAUSE) {
        b->plan.ask = value.ask;
    }
    set_value(b, flag, text, value.number);
    return true;
}

static void inherit_rules(const Plan *inherited, struct nl_run_batches *ret) {
    static const Plan NONE = NODELINK__V1__RUN_PLAN__INIT;
    struct nl_plan_copy copy;
    nl_plan_copy(inherited != nullptr ? inherited : &NONE, &copy);
    *ret = (struct nl_run_batches){.plan = copy.plan, .notify = NODELINK__V1__NOTIFY__INIT};
    ret->plan.spec = nullptr;
    for (size_t i = 0; i < NL_PLAN_EXTRAS; i++) {
        Spec **field = nl_message_field(&ret->plan.base, NL_PLAN_EXTRA_NAMES[i]);
        ret->extras[i] = copy.extras[i];
        *field = *field != nullptr ? &ret->extras[i] : nullptr;
    }
    if (ret->plan.notify != nullptr) {
        ret->notify = *ret->plan.notify;
        ret->notify.after = 0;  // only a schedule counts failures in a row
        ret->notify.once = false;
        ret->plan.notify = ret->notify.n_targets > 0 ? &ret->notify : nullptr;
    }
}

bool nl_run_apply_flags(const struct nl_run_options *o, const Plan *inherited,
                        struct nl_run_batches *ret, char why[NL_ROLLOUT_WHY_SIZE]) {
    inherit_rules(inherited, ret);
    for (const Flag *flag = FLAGS; flag->name != nullptr; flag++) {
        if (is_given(o, flag) && !apply_flag(ret, flag, option_of(o, flag), why)) {
            return false;
        }
    }
    return true;
}

// ---- the whole request -------------------------------------------------------

static int check_needs(const struct nl_cli *cli, const struct nl_run_options *o, const Plan *plan) {
    for (const Flag *flag = FLAGS; flag->name != nullptr; flag++) {
        if (!is_given(o, flag)) {
            continue;
        }
        if (flag->of_hooks && plan->before == nullptr && plan->after == nullptr) {
            return nl_cli_usage(cli, "--%s needs --before or --after", flag->name);
        }
        if (flag->needs != nullptr && !nl_message_has(&plan->base, flag->needs)) {
            return nl_cli_usage(cli, "--%s is missing; --%s needs it", flag->needs, flag->name);
        }
    }
    return NL_EXIT_OK;
}

int nl_run_check_timeouts(const struct nl_cli *cli, const Plan *given, const Plan *plan) {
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
                                 const Plan *plan) {
    const struct nl_run_options *o = of->options;
    bool of_job = nl_message_text(of->spec.job)[0] != '\0';
    if (of_job && (of->job == NULL || get_job_rollout(of) != NULL)) {
        return NL_EXIT_OK;
    }
    const Plan given = {.verify_ms = o->verify_ms, .reboot_ms = o->reboot_ms};
    if (nl_run_check_timeouts(cli, &given, plan) != NL_EXIT_OK) {
        return NL_EXIT_USAGE;
    }
    if ((o->pause != NULL || (o->check != NULL && plan->check != NULL)) &&
        !nl_plan_has_batches(plan)) {
        return nl_cli_usage(cli, "--pause and --check apply between batches: --batch is missing");
    }
    return NL_EXIT_OK;
}

// An explicit --parallel always applies. Its default value does not apply to retries, runs with
// batches, jobs with their own limit, or detached runs without rollout settings.
static void set_parallel_limit(const struct nl_run_plan *of, struct nl_run_batches *request) {
    Plan *plan = &request->plan;
    const Plan *rules = get_job_rollout(of);
    bool decided = of->retried != NULL || nl_plan_has_batches(plan) ||
                   (rules != NULL && (nl_plan_has_batches(rules) || rules->parallel != 0));
    if (of->parallel_given || (!decided && (!of->options->detach || has_rules(of)))) {
        request->parallel_is_default = !of->parallel_given;
    } else {
        plan->parallel = of->inherited != NULL ? of->inherited->parallel : 0;
    }
}

int nl_run_read_batches(const struct nl_cli *cli, const struct nl_run_plan *of,
                        struct nl_run_batches *ret) {
    const struct nl_run_options *o = of->options;
    Plan *plan = &ret->plan;
    char why[NL_ROLLOUT_WHY_SIZE];
    if (!nl_run_apply_flags(o, of->inherited, ret, why)) {
        return nl_cli_usage(cli, "%s", why);
    }
    if (check_needs(cli, o, plan) != NL_EXIT_OK) {
        return NL_EXIT_USAGE;
    }
    // A retry that removes --verify also loses its time limit.
    plan->verify_ms = o->verify != NULL && plan->verify == NULL ? o->verify_ms : plan->verify_ms;
    plan->n_verify_sealed = ret->verify.secrets != NULL ? plan->n_verify_sealed : 0;
    // Without its condition, the command still reboots the host.
    plan->reboot = plan->reboot || (o->reboot_if != NULL && o->reboot_if[0] == '\0' &&
                                    of->retried != NULL && of->retried->plan->reboot);
    set_parallel_limit(of, ret);
    plan->no_wait = of->no_wait;
    plan->wait_paused = plan->wait_paused && !(of->no_wait && o->wait_for_agent != NULL);
    return check_dependent_flags(cli, of, plan);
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
