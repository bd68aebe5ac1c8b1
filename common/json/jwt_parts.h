// Decodes the parts of a JSON Web Token without verifying them. Pure; any thread.
#ifndef NODELINK_COMMON_JSON_JWT_PARTS_H
#define NODELINK_COMMON_JSON_JWT_PARTS_H

#include <jansson.h>
#include <stddef.h>

enum { NL_JWT_TOKEN_MAX = 15000 };  // a token must fit into 16 KiB of request headers

// These two return a JSON object, which the caller owns, or NULL if the text is malformed.
json_t *nl_jwt_decode_part(const char *text, size_t len);
json_t *nl_jwt_unverified_claims(const char *token);

#endif
