#include "common/json/survey.h"

#include "common/json/view.h"

static uint64_t get_number(const json_t *report, const char *key) {
    return (uint64_t)json_integer_value(json_object_get(report, key));
}

void nl_json_survey_mistakes(const json_t *report, const char *host,
                             const struct nl_copy_intent *intent, struct nl_mistakes *found) {
    const struct nl_copy_effects effects = {
        .host = host,
        .unknown = !json_is_object(report),
        .creates_directory = json_is_true(json_object_get(report, "creates_directory")),
        .nested = nl_member_text(report, "nested"),
        .replaced = nl_member_text(report, "replaced"),
        .replaced_bytes = get_number(report, "replaced_bytes")};
    nl_mistakes_of_copy(intent, &effects, found);
}
