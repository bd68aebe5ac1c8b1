// Field-by-field comparison of definitions (definition.h). Any thread.
#ifndef NODELINK_COMMON_JSON_CHANGES_H
#define NODELINK_COMMON_JSON_CHANGES_H

#include <jansson.h>
#include <nodelink/v1/control.pb-c.h>

// Returns the definition without nesting: {"spec": {"cmd": "id"}} becomes {"spec.cmd": "id"}. Lists
// stay whole. `definition` may be NULL. The caller owns the result, which is NULL if out of memory.
json_t *nl_definition_flat(json_t *definition);

// Records in the report that a secret gets a new value, without the value itself. For this function
// and the next, the report must have been created with nl_message_new. May return NL_ENOMEM.
int nl_report_add_secret(Nodelink__V1__EditReport *report, const char *field);
// Adds every field that differs to the report. `before` may be NULL. May return NL_ENOMEM.
int nl_report_compare(Nodelink__V1__EditReport *report, json_t *before, json_t *after);

// Adds `result`, `changes`, `notes` and any `warnings` to `object`, and returns it. Adds nothing if
// `report` is NULL.
json_t *nl_json_report(json_t *object, const Nodelink__V1__EditReport *report);

#endif
