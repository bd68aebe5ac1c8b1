#include "common/json/jwt_parts.h"

#include <string.h>

#include "common/base/crypto.h"

json_t *nl_jwt_decode_part(const char *text, size_t len) {
    uint8_t data[NL_JWT_TOKEN_MAX];
    size_t n = nl_base64url_decode(text, len, data, sizeof data);
    json_t *object =
        n != SIZE_MAX ? json_loadb((const char *)data, n, JSON_REJECT_DUPLICATES, NULL) : NULL;
    if (!json_is_object(object)) {
        json_decref(object);
        return NULL;
    }
    return object;
}

json_t *nl_jwt_unverified_claims(const char *token) {
    const char *start = strchr(token, '.');
    const char *end = start != NULL ? strchr(start + 1, '.') : NULL;
    return end != NULL ? nl_jwt_decode_part(start + 1, (size_t)(end - start - 1)) : NULL;
}
