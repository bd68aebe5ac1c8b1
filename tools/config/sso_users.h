// Handles the single sign-on users that own schedules. A configuration file lists such users with
// `sso_groups` instead of `roles`. The file's schedules can then be applied to a cluster where
// their owners have not logged in yet.
#ifndef NODELINK_TOOLS_CONFIG_SSO_USERS_H
#define NODELINK_TOOLS_CONFIG_SSO_USERS_H

#include "common/json/definition.h"

// Adds the fields of a single sign-on user to the `properties` of the user schema.
void nl_sso_user_schema(json_t *properties);
bool nl_is_sso_user_definition(enum nl_kind kind, const json_t *object);
// Parses a single sign-on user. The arguments and results are those of nl_definition_parse.
int nl_sso_user_parse(json_t *object, Nodelink__V1__ConfigChange **ret, char *error_text,
                      size_t error_size);
bool nl_is_sso_user_change(const Nodelink__V1__ConfigChange *change);

#endif
