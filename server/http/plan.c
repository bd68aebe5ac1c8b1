#include "server/http/plan.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cluster/state/state.h"
#include "common/base/err.h"
#include "common/config/value.h"
#include "common/json/message.h"
#include "common/proto/messages.h"
#include "server/http/spec.h"

#define PLAN (&nodelink__v1__run_plan__descriptor)

struct take {
    char *error_text;
    size_t error_size;
};

static int refuse(const struct take *t, const char *name, const char *why) {
    snprintf(t->error_text, t->error_size, "%s: %s", name, why);
    return NL_EINVAL;
}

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
    *ret = (uint32_t)number | (percent ? NL_STATE_PERCENT : 0);
    return number > 0 && number <= (percent ? 100 : NL_STATE_RUN_AGENTS_MAX);
}

#define COUNT "a number of agents, or \"1%\" to \"100%\""

static int take_batches(const struct take *t, Nodelink__V1__RunPlan *plan, const json_t *value) {
    size_t n = json_array_size(value);
    if (!json_is_array(value) || n > NL_STATE_RUN_BATCHES_MAX) {
        return refuse(t, "batches", "an array whose items are each " COUNT);
    }
    plan->batches = calloc(n + 1, sizeof *plan->batches);
    if (plan->batches == NULL) {
        return NL_ENOMEM;
    }
    for (; plan->n_batches < n; plan->n_batches++) {
        if (!read_count(json_array_get(value, plan->n_batches), &plan->batches[plan->n_batches])) {
            return refuse(t, "batches", COUNT);
        }
    }
    return NL_OK;
}

static int take_spec(const struct take *t, const char *name, json_t *value, enum nl_spec_kind kind,
                     Nodelink__V1__TaskSpec **ret) {
    char why[256] = "";
    int rv = nl_http_spec_take(value, kind, ret, why, sizeof why);
    return rv == NL_EINVAL ? refuse(t, name, why) : rv;
}

// The fields that are as they are in the message.
static const char *const SAME[] = {"agents",    "parallel", "pause_ms",  "ask", "retry_of",
                                   "verify_ms", "reboot",   "reboot_ms", NULL};

static int take_plan(const struct take *t, Nodelink__V1__RunPlan *plan, const char *key,
                     json_t *value) {
    for (const char *const *name = SAME; *name != NULL; name++) {
        if (strcmp(key, *name) == 0) {
            return nl_json_take(&plan->base,
                                protobuf_c_message_descriptor_get_field_by_name(PLAN, key), key,
                                value, t->error_text, t->error_size);
        }
    }
    if (strcmp(key, "spec") == 0) {
        return take_spec(t, key, value, NL_SPEC_OF_RUN, &plan->spec);
    }
    if (strcmp(key, "check") == 0) {
        return take_spec(t, key, value, NL_SPEC_CHECK, &plan->check);
    }
    if (strcmp(key, "verify") == 0) {
        return take_spec(t, key, value, NL_SPEC_OF_RUN, &plan->verify);
    }
    if (strcmp(key, "batches") == 0) {
        return take_batches(t, plan, value);
    }
    if (strcmp(key, "stop_after") == 0) {
        return read_count(value, &plan->failures_max) ? NL_OK : refuse(t, key, COUNT);
    }
    snprintf(t->error_text, t->error_size, "unknown field '%.64s'", key);
    return NL_EINVAL;
}

static int take_field(const struct take *t, const struct nl_plan_body *body, const char *key,
                      json_t *value) {
    for (size_t i = 0; body->fields[i][0] != NULL; i++) {
        if (strcmp(key, body->fields[i][0]) == 0) {
            const ProtobufCFieldDescriptor *field = protobuf_c_message_descriptor_get_field_by_name(
                body->message->descriptor, body->fields[i][1]);
            return nl_json_take(body->message, field, key, value, t->error_text, t->error_size);
        }
    }
    return take_plan(t, *body->ret_plan, key, value);
}

int nl_http_plan_parse(const char *text, size_t len, const struct nl_plan_body *body,
                       char *error_text, size_t error_size) {
    const struct take t = {error_text, error_size};
    const char *key;
    json_t *value, *object = nl_http_body_parse(text, len, error_text, error_size);
    if (object == NULL) {
        return NL_EINVAL;
    }
    *body->ret_plan = (void *)nl_message_new(PLAN);
    int rv = *body->ret_plan != NULL ? NL_OK : NL_ENOMEM;
    json_object_foreach(object, key, value) {
        rv = rv == NL_OK ? take_field(&t, body, key, value) : rv;
    }
    if (rv == NL_OK && (*body->ret_plan)->spec == NULL) {
        rv = refuse(&t, "spec", "the command to run is missing");
    }
    json_decref(object);
    return rv;
}
