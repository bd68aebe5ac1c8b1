// Field-by-field comparison of definitions (definition.h). Any thread.
#ifndef NODELINK_COMMON_JSON_CHANGES_H
#define NODELINK_COMMON_JSON_CHANGES_H

#include <jansson.h>
#include <nodelink/v1/control.pb-c.h>

// The same fields without nesting: {"spec": {"cmd": "id"}} becomes {"spec.cmd": "id"}. Lists stay
// whole. `definition` may be NULL. Owned; NULL: no memory.
json_t *nl_definition_flat(json_t *definition);

// The report is one of nl_message_new.
// Adds a secret that gets a new value, without the value. NL_ENOMEM.
int nl_report_add_secret(Nodelink__V1__EditReport *report, const char *field);
// Adds every field that differs. `before` may be NULL. NL_ENOMEM.
int nl_report_compare(Nodelink__V1__EditReport *report, json_t *before, json_t *after);

// Adds `result`, `changes` and `notes` to `object`, and returns it. An older node sends no report:
// for NULL, nothing is added.
json_t *nl_json_report(json_t *object, const Nodelink__V1__EditReport *report);

#endif
