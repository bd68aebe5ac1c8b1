// Converts a RunPlan, which says what runs on many agents and in which batches, from and to JSON. A
// plan has no JSON object of its own. Its fields are part of a run or a schedule. Any thread.
#ifndef NODELINK_COMMON_JSON_PLAN_H
#define NODELINK_COMMON_JSON_PLAN_H

#include <jansson.h>
#include <nodelink/v1/command.pb-c.h>

// Parses a batch size or a stop rule, such as "7" or "20%". A percentage gets NL_RUN_PERCENT.
[[nodiscard]] bool nl_json_plan_parse_count(const char *text, size_t len, uint32_t *ret);
// Converts such a count to JSON, capped at NL_PLAN_AGENTS_MAX. A run has no more agents than that,
// so a larger count has the same effect.
json_t *nl_json_plan_count(uint32_t count);

// Sets one field of a plan that was created with nl_message_new. Returns NL_ENOMEM, or NL_EINVAL
// with a message for an invalid value or unknown key. Values set before an error are kept.
int nl_json_plan_take(Nodelink__V1__RunPlan *plan, const char *key, json_t *value, char *error_text,
                      size_t error_size);
// Adds the fields that do not have their default value.
void nl_json_plan_put(json_t *object, const Nodelink__V1__RunPlan *plan);
// Converts `definition`, which was made from a request with this plan, into what the cluster would
// store, so that it can be compared with `stored` (or NULL). Returns true if it already equals the
// stored definition. No defaults are added then, so that the stored object keeps its behavior.
bool nl_json_plan_as_stored(json_t *definition, const Nodelink__V1__RunPlan *plan,
                            const json_t *stored);
// Adds the JSON schema of each field except `agents`. With `only_rules`, adds only the rollout
// rules.
void nl_json_plan_schema(json_t *properties, bool only_rules);

#endif
