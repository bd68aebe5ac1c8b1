#include "common/tls/join_token.h"

#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/config/value.h"

static const char JOIN[] = "nlj_", INVITATION[] = "nli_";

static void format_token(const char *prefix, const struct nl_join_token_parts *parts,
                         char out[NL_JOIN_TOKEN_SIZE]) {
    char ca[2 * NL_SHA256_LEN + 1] = "";
    if (parts->tls) {
        nl_hex_encode(parts->ca_sha256, NL_SHA256_LEN, ca);
    }
    snprintf(out, NL_JOIN_TOKEN_SIZE, "%s%s_%s%s%s", prefix, parts->id, parts->secret,
             parts->tls ? "_" : "", ca);
}

// Copies the part up to the next '_' or the end, and advances *at past it.
static bool read_token_part(const char **at, char out[NL_JOIN_TOKEN_PART]) {
    size_t n = strspn(*at, "abcdefghijklmnopqrstuvwxyz0123456789");
    if (n != NL_JOIN_TOKEN_PART - 1 || ((*at)[n] != '_' && (*at)[n] != '\0')) {
        return false;
    }
    memcpy(out, *at, n);
    out[n] = '\0';
    *at += n + ((*at)[n] == '_');
    return true;
}

static int parse_token(const char *prefix, const char *text, struct nl_join_token_parts *ret) {
    const char *at = text + strnlen(text, strlen(prefix));
    *ret = (struct nl_join_token_parts){0};
    if (strncmp(text, prefix, strlen(prefix)) != 0 || !read_token_part(&at, ret->id) ||
        *at == '\0' || !read_token_part(&at, ret->secret)) {
        return NL_EINVAL;
    }
    ret->tls = at[-1] == '_';
    return ret->tls ? nl_hex_decode(at, ret->ca_sha256, NL_SHA256_LEN) : NL_OK;
}

// The ID is not confidential. It does not reveal the secret, which is the key of the HMAC.
static int derive_id(const char *secret, const char *address, char out[NL_JOIN_TOKEN_PART]) {
    static const char ALPHABET[] = "abcdefghijklmnopqrstuvwxyz234567";
    uint8_t mac[NL_SHA256_LEN];
    char *host = NULL;
    uint16_t port;
    int rv = nl_parse_address(address, &host, &port);
    if (rv != NL_OK) {
        return rv;
    }
    for (char *at = host; *at != '\0'; at++) {
        *at = (char)tolower((unsigned char)*at);
    }
    nl_hmac_sha256(secret, strlen(secret), host, strlen(host), mac);
    free(host);
    for (size_t i = 0; i < NL_JOIN_TOKEN_PART - 1; i++) {
        out[i] = ALPHABET[mac[i] & 31];
    }
    out[NL_JOIN_TOKEN_PART - 1] = '\0';
    return NL_OK;
}

int nl_join_token_allow_public(struct nl_join_token_parts *parts, const char *address) {
    return derive_id(parts->secret, address, parts->id);
}

bool nl_join_token_allows_public(const struct nl_join_token_parts *parts, const char *address) {
    char id[NL_JOIN_TOKEN_PART];
    return parts->tls && derive_id(parts->secret, address, id) == NL_OK &&
           strcmp(id, parts->id) == 0;
}

void nl_join_token_text(const struct nl_join_token_parts *parts, char out[NL_JOIN_TOKEN_SIZE]) {
    format_token(JOIN, parts, out);
}

int nl_join_token_parse(const char *text, struct nl_join_token_parts *ret) {
    return parse_token(JOIN, text, ret);
}

void nl_invitation_text(const struct nl_join_token_parts *parts, char out[NL_JOIN_TOKEN_SIZE]) {
    format_token(INVITATION, parts, out);
}

int nl_invitation_parse(const char *text, struct nl_join_token_parts *ret) {
    return parse_token(INVITATION, text, ret);
}
