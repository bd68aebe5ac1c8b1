#include "common/json/jwt_parts.h"

#include <string.h>

static int base64url_digit_value(char c) {
    static const char digits[] = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    const char *at = c != '\0' ? strchr(digits, c) : NULL;
    return at != NULL ? (int)(at - digits) : -1;
}

size_t nl_base64url_decode(const char *text, size_t len, uint8_t *out, size_t size) {
    uint32_t bits = 0;
    unsigned n_bits = 0;
    size_t n = 0;
    for (size_t i = 0; i < len; i++) {
        int value = base64url_digit_value(text[i]);
        if (value < 0) {
            return SIZE_MAX;
        }
        bits = bits << 6 | (uint32_t)value;
        n_bits += 6;
        if (n_bits >= 8) {
            n_bits -= 8;
            if (n == size) {
                return SIZE_MAX;
            }
            out[n++] = (uint8_t)(bits >> n_bits);
        }
    }
    return len % 4 == 1 || (bits & ((1u << n_bits) - 1)) != 0 ? SIZE_MAX : n;
}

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
