#include "common/json/plan.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/json/message.h"
#include "common/json/spec.h"
#include "common/proto/messages.h"
#include "common/proto/plan.h"
#include "common/proto/runs.h"

typedef Nodelink__V1__RunPlan Plan;
typedef Nodelink__V1__TaskSpec Spec;
typedef struct nl_plan_field Field;

#define COUNT "a number of agents, or \"1%\" to \"100%\""

static bool is_spec_field(const Field *field) {
    return nl_plan_member(field)->descriptor == &nodelink__v1__task_spec__descriptor;
}

static enum nl_spec_kind spec_kind(const Field *field) {
    for (size_t i = 0; i < NL_PLAN_HOOKS; i++) {
        if (strcmp(field->name, NL_PLAN_EXTRA_NAMES[i]) == 0) {
            return NL_SPEC_CHECK;
        }
    }
    return NL_SPEC_OF_RUN;
}

static bool is_list_field(const Field *field) {
    return nl_plan_member(field)->label == PROTOBUF_C_LABEL_REPEATED;
}

// ---- from JSON ---------------------------------------------------------------

bool nl_json_plan_parse_count(const char *text, size_t len, uint32_t *ret) {
    char digits[16] = "";
    uint64_t value;
    bool percent = len > 0 && text[len - 1] == '%';
    len -= percent;
    if (len == 0 || len >= sizeof digits) {
        return false;
    }
    memcpy(digits, text, len);
    if (nl_parse_u64(digits, &value) != NL_OK || value == 0 ||
        value > (percent ? 100 : NL_RUN_PERCENT - 1)) {
        return false;
    }
    *ret = (uint32_t)value | (percent ? NL_RUN_PERCENT : 0);
    return true;
}

// Parses a number of agents, written as 7, "7" or "10%".
static bool parse_agent_count(const json_t *value, uint32_t *ret) {
    const char *text = json_string_value(value);
    if (text != nullptr) {
        return nl_json_plan_parse_count(text, strlen(text), ret) &&
               (*ret & ~NL_RUN_PERCENT) <= NL_PLAN_AGENTS_MAX;
    }
    json_int_t number = json_integer_value(value);
    *ret = (uint32_t)number;
    return number > 0 && number <= NL_PLAN_AGENTS_MAX;
}

static int parse_batches(Plan *plan, const json_t *value, char *error_text, size_t error_size) {
    size_t n = json_array_size(value);
    if (!json_is_array(value) || n > NL_PLAN_BATCHES_MAX) {
        return nl_json_refuse(error_text, error_size, "batches: an array whose items are each %s",
                              COUNT);
    }
    plan->batches = calloc(n + 1, sizeof *plan->batches);
    if (plan->batches == NULL) {
        return NL_ENOMEM;
    }
    for (; plan->n_batches < n; plan->n_batches++) {
        if (!parse_agent_count(json_array_get(value, plan->n_batches),
                               &plan->batches[plan->n_batches])) {
            return nl_json_refuse(error_text, error_size, "batches: %s", COUNT);
        }
    }
    return NL_OK;
}

static int parse_plan_field(Plan *plan, const Field *field, json_t *value, char *error_text,
                            size_t error_size) {
    const char *key = field->api_name;
    void *place = (char *)plan + nl_plan_member(field)->offset;
    if (is_spec_field(field)) {
        char why[256] = "";
        int rv = nl_json_spec_take(value, spec_kind(field), place, why, sizeof why);
        return rv == NL_EINVAL ? nl_json_refuse(error_text, error_size, "%s: %s", key, why) : rv;
    }
    if (field->kind != NL_PLAN_HOSTS) {
        int rv = nl_json_refuse_empty(key, value, error_text, error_size);
        return rv == NL_OK ? nl_json_take(&plan->base, nl_plan_member(field), key, value,
                                          error_text, error_size)
                           : rv;
    }
    if (place == &plan->batches) {
        return parse_batches(plan, value, error_text, error_size);
    }
    return parse_agent_count(value, place)
               ? NL_OK
               : nl_json_refuse(error_text, error_size, "%s: %s", key, COUNT);
}

int nl_json_plan_take(Plan *plan, const char *key, json_t *value, char *error_text,
                      size_t error_size) {
    for (const Field *f = NL_PLAN_FIELDS; f->name != NULL; f++) {
        if (f->api_name != NULL && strcmp(key, f->api_name) == 0) {
            return parse_plan_field(plan, f, value, error_text, error_size);
        }
    }
    return nl_json_refuse(error_text, error_size, "unknown field '%.64s'", key);
}

// ---- to JSON -----------------------------------------------------------------

json_t *nl_json_plan_count(uint32_t count) {
    if ((count & NL_RUN_PERCENT) != 0) {
        return json_sprintf("%" PRIu32 "%%", count & ~NL_RUN_PERCENT);
    }
    return json_integer(count < NL_PLAN_AGENTS_MAX ? count : NL_PLAN_AGENTS_MAX);
}

// For a spec that names a saved job, only the job reference is written, because the cluster fills
// in the rest.
static json_t *spec_to_json(const Spec *spec, enum nl_spec_kind kind) {
    if (spec->job[0] == '\0') {
        return nl_json_spec(spec, kind);
    }
    json_t *object = json_object();
    nl_json_put(object, "job", &spec->base, "job");
    nl_json_put(object, "parameters", &spec->base, "job_parameters");
    nl_json_put(object, "no_warn", &spec->base, "no_warn");
    return object;
}

static json_t *plan_field_to_json(const Plan *plan, const Field *field) {
    size_t n;
    const void *values = nl_message_values(&plan->base, nl_plan_member(field), &n);
    const uint32_t *counts = values;
    if (is_spec_field(field)) {
        return spec_to_json(*(Spec *const *)values, spec_kind(field));
    }
    if (field->kind != NL_PLAN_HOSTS) {
        return nl_json_value(&plan->base, nl_plan_member(field));
    }
    if (!is_list_field(field)) {
        return nl_json_plan_count(counts[0]);
    }
    json_t *list = json_array();
    for (size_t i = 0; i < n; i++) {
        json_array_append_new(list, nl_json_plan_count(counts[i]));
    }
    return list;
}

void nl_json_plan_put(json_t *object, const Plan *plan) {
    for (const Field *f = NL_PLAN_FIELDS; f->name != NULL; f++) {
        if (f->api_name != NULL && nl_message_has(&plan->base, f->name)) {
            json_object_set_new(object, f->api_name, plan_field_to_json(plan, f));
        }
    }
}

static bool equal_ignoring_pause(const json_t *a, const json_t *b) {
    json_t *x = json_deep_copy(a), *y = json_deep_copy(b);
    json_object_del(x, "paused");
    json_object_del(y, "paused");
    bool same = json_equal(x, y) != 0;
    json_decref(x);
    json_decref(y);
    return same;
}

bool nl_json_plan_as_stored(json_t *definition, const Plan *plan, const json_t *stored) {
    struct nl_plan_copy copy;
    if (plan->spec->job[0] != '\0') {
        // The plan names a saved job, but compare the whole spec and not only the job name. Setting
        // other fields next to a job name is an error, which must not be reported as "unchanged".
        json_object_set_new(definition, "spec", nl_json_spec(plan->spec, NL_SPEC_OF_RUN));
        return false;
    }
    if (equal_ignoring_pause(definition, stored)) {
        return true;
    }
    nl_plan_copy(plan, &copy);
    if (copy.verify.secrets == NULL &&
        json_object_get(json_object_get(stored, "verify"), "secrets") != NULL) {
        copy.verify.secrets = copy.spec.secrets;
    }
    nl_json_plan_put(definition, &copy.plan);
    // Before feature version 17, the cluster stored a schedule with its defaults.
    json_t *completed = json_deep_copy(definition);
    nl_plan_complete(&copy.plan);
    nl_json_plan_put(completed, &copy.plan);
    if (equal_ignoring_pause(completed, stored)) {
        json_object_update(definition, completed);
    }
    json_decref(completed);
    return false;
}

static json_t *field_schema(const Field *field) {
    if (is_spec_field(field)) {
        return nl_json_spec_schema(spec_kind(field));
    }
    if (field->kind != NL_PLAN_HOSTS) {
        return nl_json_schema(nl_plan_member(field));
    }
    json_t *count = json_pack("{s:[s, s], s:s}", "type", "string", "integer", "format", "int64");
    return is_list_field(field) ? json_pack("{s:s, s:o}", "type", "array", "items", count) : count;
}

void nl_json_plan_schema(json_t *properties, bool only_rules) {
    for (const Field *f = NL_PLAN_FIELDS; f->name != NULL; f++) {
        if (f->api_name != NULL && strcmp(f->name, "agents") != 0 &&
            (!only_rules || nl_plan_is_rule(f))) {
            json_object_set_new(properties, f->api_name, field_schema(f));
        }
    }
}
