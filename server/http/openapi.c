#include "server/http/openapi.h"

#include <jansson.h>

#include "common/json/definition.h"
#include "common/json/fields.h"
#include "common/json/plan.h"
#include "common/json/spec.h"
#include "common/proto/names.h"
#include "server/http/spec.h"

static const unsigned char OPENAPI_JSON[] = {
#embed "openapi.json"
};

static json_t *make_enum_schema(const char *const *names) {
    json_t *list = json_array();
    for (; *names != NULL; names++) {
        json_array_append_new(list, json_string(*names));
    }
    return json_pack("{s:s, s:o}", "type", "string", "enum", list);
}

// Adds a 429 (Too Many Requests) response to every operation that requires a token, because those
// are rate limited.
static void add_rate_limit_responses(json_t *paths) {
    const char *path, *method;
    json_t *item, *operation;
    json_object_foreach(paths, path, item) {
        json_object_foreach(item, method, operation) {
            json_t *responses = json_object_get(operation, "responses");
            if (responses != NULL && json_object_get(operation, "security") == NULL) {
                json_object_set_new(responses, "429",
                                    json_pack("{s:s}", "$ref", "#/components/responses/TooMany"));
            }
        }
    }
}

static json_t *schema_properties(const json_t *schema) {
    return json_object_get(schema, "properties");
}

// Adds the generated fields that the schemas in openapi.json do not list. Listed fields are kept,
// because they have descriptions.
static void add_definition_fields(json_t *schemas) {
    static const char *const NAMES[NL_KINDS] = {
        [NL_KIND_GROUP] = "GroupDefinition",     [NL_KIND_JOB] = "JobDefinition",
        [NL_KIND_ROLE] = "RoleDefinition",       [NL_KIND_USER] = "UserDefinition",
        [NL_KIND_MAPPING] = "MappingDefinition", [NL_KIND_SCHEDULE] = "ScheduleRequest",
        [NL_KIND_TARGET] = "NotifyTargetRequest"};
    for (int kind = 0; kind < NL_KINDS; kind++) {
        json_t *generated = nl_definition_schema((enum nl_kind)kind);
        json_object_update_missing(schema_properties(json_object_get(schemas, NAMES[kind])),
                                   schema_properties(generated));
        json_decref(generated);
    }
    json_t *plan = json_object();
    nl_json_plan_schema(plan, true);
    json_object_update_missing(schema_properties(json_object_get(schemas, "RunPlan")), plan);
    json_object_update_missing(schema_properties(json_object_get(schemas, "JobRunRequest")), plan);
    nl_json_plan_schema(plan, false);
    json_object_update_missing(schema_properties(json_object_get(schemas, "RunRequest")), plan);
    json_decref(plan);
    json_object_update_missing(schema_properties(json_object_get(schemas, "Schedule")),
                               schema_properties(json_object_get(schemas, "ScheduleRequest")));
}

const char *nl_openapi_text(void) {
    static char *text;
    if (text != NULL) {
        return text;
    }
    json_t *document = json_loadb((const char *)OPENAPI_JSON, sizeof OPENAPI_JSON, 0, nullptr);
    json_t *schemas = json_object_get(json_object_get(document, "components"), "schemas");
    json_object_set_new(schemas, "TaskState", make_enum_schema(nl_task_state_names));
    json_object_set_new(schemas, "AgentState", make_enum_schema(nl_connection_names));
    json_object_set_new(schemas, "Task", nl_fields_schema(nl_task_fields));
    json_object_set_new(schemas, "Agent", nl_fields_schema(nl_agent_fields));
    json_object_set_new(schemas, "Submit", nl_http_submit_schema());
    json_object_set_new(schemas, "TaskOfRun", nl_json_spec_schema(NL_SPEC_OF_RUN));
    json_object_set_new(schemas, "Check", nl_json_spec_schema(NL_SPEC_CHECK));
    add_definition_fields(schemas);
    add_rate_limit_responses(json_object_get(document, "paths"));
    text = json_dumps(document, JSON_COMPACT);
    json_decref(document);
    return text;
}
