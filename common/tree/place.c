#include "common/tree/place.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "common/base/err.h"
#include "common/config/value.h"

enum { NUMBERS_LEN = 1 + 4 * 8 };

void nl_tree_place_add(struct nl_tree_place *place, const struct nl_tree_entry *e) {
    uint8_t said[NL_SHA256_LEN + NUMBERS_LEN + 2 * (NL_TREE_NAME_MAX + 1)];
    size_t at = NL_SHA256_LEN + NUMBERS_LEN;
    memset(said, 0, at);
    memcpy(said, place->digest, NL_SHA256_LEN);
    said[NL_SHA256_LEN] = (uint8_t)e->type;
    if (e->type == NL_TREE_FILE) {  // skip directories: their metadata changes with each new file
        uint8_t *numbers = said + NL_SHA256_LEN + 1;
        nl_tree_put_u64(numbers, (uint64_t)e->seconds);
        nl_tree_put_u64(numbers + 8, e->nanoseconds);
        nl_tree_put_u64(numbers + 16, e->size);
        nl_tree_put_u64(numbers + 24, e->stamp);
    }
    const char *const texts[] = {e->name, e->target};
    for (size_t i = 0; i < 2; i++) {
        size_t len = strnlen(texts[i], NL_TREE_NAME_MAX);
        memcpy(said + at, texts[i], len);
        said[at + len] = '\0';
        at += len + 1;
    }
    nl_sha256_of(said, at, place->digest);
    place->entries++;
}

void nl_tree_place_print(const struct nl_tree_place *place, char out[NL_TREE_PLACE_TEXT_MAX]) {
    char hex[2 * NL_SHA256_LEN + 1];
    nl_hex_encode(place->digest, sizeof place->digest, hex);
    snprintf(out, NL_TREE_PLACE_TEXT_MAX, "%" PRIu64 ":%" PRIu64 ":%s", place->entries,
             place->offset, hex);
}

bool nl_tree_place_parse(const char *text, struct nl_tree_place *ret) {
    char copy[NL_TREE_PLACE_TEXT_MAX];
    struct nl_tree_place place;
    size_t len = strnlen(text, sizeof copy);
    *ret = (struct nl_tree_place){0};
    if (len == sizeof copy) {
        return false;
    }
    memcpy(copy, text, len + 1);
    char *offset = strchr(copy, ':');
    char *digest = offset != NULL ? strchr(offset + 1, ':') : NULL;
    if (digest == NULL) {
        return false;
    }
    *offset = *digest = '\0';
    bool ok = nl_parse_u64(copy, &place.entries) == NL_OK &&
              nl_parse_u64(offset + 1, &place.offset) == NL_OK && place.offset <= INT64_MAX &&
              nl_hex_decode(digest + 1, place.digest, sizeof place.digest) == NL_OK;
    if (ok) {
        *ret = place;
    }
    return ok;
}
