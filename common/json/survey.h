// Reads the report about the target of a copy (common/tree/survey.h). Any thread.
#ifndef NODELINK_COMMON_JSON_SURVEY_H
#define NODELINK_COMMON_JSON_SURVEY_H

#include <jansson.h>

#include "common/mistakes/copy.h"

// Adds the mistakes that the report of `host` shows. `report` is NULL if the host has not
// answered.
void nl_json_survey_mistakes(const json_t *report, const char *host,
                             const struct nl_copy_intent *intent, struct nl_mistakes *found);

#endif
