#include "common/json/plan.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/json/message.h"
#include "common/json/spec.h"

typedef Nodelink__V1__RunPlan Plan;

#define PERCENT 0x80000000u  // see RunPlan
#define COUNT "a number of agents, or \"1%\" to \"100%\""

enum { AGENTS_MAX = 50000, BATCHES_MAX = 1000 };

// The fields that have the same name and value in the message.
static const char *const SAME[] = {"parallel", "pause_ms",  "ask",     "verify_ms",
                                   "reboot",   "reboot_ms", "no_wait", "wait_paused",
                                   "retry_of", "notify",    NULL};

static const ProtobufCFieldDescriptor *member_of(const char *name) {
    return protobuf_c_message_descriptor_get_field_by_name(&nodelink__v1__run_plan__descriptor,
                                                           name);
}

// ---- from JSON ---------------------------------------------------------------

// 7, "7" or "10%".
static bool read_count(const json_t *value, uint32_t *ret) {
    const char *text = json_string_value(value);
    size_t len = text != NULL ? strlen(text) : 0;
    char digits[16] = "";
    uint64_t number = json_is_integer(value) && json_integer_value(value) > 0
                          ? (uint64_t)json_integer_value(value)
                          : 0;
    bool percent = len > 0 && text[len - 1] == '%';
    len -= percent;
    if (len > 0 && len < sizeof digits) {
        snprintf(digits, sizeof digits, "%.*s", (int)len, text);
        number = nl_parse_u64(digits, &number) == NL_OK ? number : 0;
    }
    *ret = (uint32_t)number | (percent ? PERCENT : 0);
    return number > 0 && number <= (percent ? 100 : AGENTS_MAX);
}

static int take_batches(Plan *plan, const json_t *value, char *error_text, size_t error_size) {
    size_t n = json_array_size(value);
    if (!json_is_array(value) || n > BATCHES_MAX) {
        return nl_json_refuse(error_text, error_size, "batches: an array whose items are each %s",
                              COUNT);
    }
    plan->batches = calloc(n + 1, sizeof *plan->batches);
    if (plan->batches == NULL) {
        return NL_ENOMEM;
    }
    for (; plan->n_batches < n; plan->n_batches++) {
        if (!read_count(json_array_get(value, plan->n_batches), &plan->batches[plan->n_batches])) {
            return nl_json_refuse(error_text, error_size, "batches: %s", COUNT);
        }
    }
    return NL_OK;
}

static bool is_same(const char *key) {
    const char *const *name = SAME;
    while (*name != NULL && strcmp(key, *name) != 0) {
        name++;
    }
    return *name != NULL || strcmp(key, "agents") == 0;
}

int nl_json_plan_take(Plan *plan, const char *key, json_t *value, char *error_text,
                      size_t error_size) {
    bool check = strcmp(key, "check") == 0, verify = strcmp(key, "verify") == 0;
    if (check || verify || strcmp(key, "spec") == 0) {
        Nodelink__V1__TaskSpec **spec = check ? &plan->check : verify ? &plan->verify : &plan->spec;
        char why[256] = "";
        int rv =
            nl_json_spec_take(value, check ? NL_SPEC_CHECK : NL_SPEC_OF_RUN, spec, why, sizeof why);
        return rv == NL_EINVAL ? nl_json_refuse(error_text, error_size, "%s: %s", key, why) : rv;
    }
    if (is_same(key)) {
        return nl_json_take(&plan->base, member_of(key), key, value, error_text, error_size);
    }
    if (strcmp(key, "batches") == 0) {
        return take_batches(plan, value, error_text, error_size);
    }
    if (strcmp(key, "stop_after") == 0) {
        return read_count(value, &plan->failures_max)
                   ? NL_OK
                   : nl_json_refuse(error_text, error_size, "stop_after: %s", COUNT);
    }
    return nl_json_refuse(error_text, error_size, "unknown field '%.64s'", key);
}

// ---- to JSON -----------------------------------------------------------------

// A run has at most AGENTS_MAX agents, so a larger number means the same.
static json_t *count_value(uint32_t count) {
    if ((count & PERCENT) != 0) {
        return json_sprintf("%" PRIu32 "%%", count & ~PERCENT);
    }
    return json_integer(count < AGENTS_MAX ? count : AGENTS_MAX);
}

// The cluster fills in the rest of a spec that names a saved job.
static json_t *spec_value(const Nodelink__V1__TaskSpec *spec) {
    if (spec->job[0] == '\0') {
        return nl_json_spec(spec, NL_SPEC_OF_RUN);
    }
    json_t *object = json_object();
    nl_json_put(object, "job", &spec->base, "job");
    nl_json_put(object, "parameters", &spec->base, "job_parameters");
    return object;
}

void nl_json_plan_put(json_t *object, const Plan *plan) {
    json_object_set_new(object, "spec", spec_value(plan->spec));
    if (plan->n_batches > 0) {
        json_t *batches = json_array();
        for (size_t i = 0; i < plan->n_batches; i++) {
            json_array_append_new(batches, count_value(plan->batches[i]));
        }
        json_object_set_new(object, "batches", batches);
    }
    if (plan->failures_max != 0) {
        json_object_set_new(object, "stop_after", count_value(plan->failures_max));
    }
    if (plan->check != NULL) {
        json_object_set_new(object, "check", nl_json_spec(plan->check, NL_SPEC_CHECK));
    }
    if (plan->verify != NULL) {
        json_object_set_new(object, "verify", nl_json_spec(plan->verify, NL_SPEC_OF_RUN));
    }
    for (const char *const *name = SAME; *name != NULL; name++) {
        nl_json_put(object, *name, &plan->base, *name);
    }
}

static json_t *count_schema(void) {
    return json_pack("{s:[s, s]}", "type", "string", "integer");
}

void nl_json_plan_schema(json_t *properties) {
    json_object_set_new(properties, "spec", nl_json_spec_schema(NL_SPEC_OF_RUN));
    json_object_set_new(properties, "batches",
                        json_pack("{s:s, s:o}", "type", "array", "items", count_schema()));
    json_object_set_new(properties, "stop_after", count_schema());
    json_object_set_new(properties, "check", nl_json_spec_schema(NL_SPEC_CHECK));
    json_object_set_new(properties, "verify", nl_json_spec_schema(NL_SPEC_OF_RUN));
    for (const char *const *name = SAME; *name != NULL; name++) {
        json_object_set_new(properties, *name, nl_json_schema(member_of(*name)));
    }
}
