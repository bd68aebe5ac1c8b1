#include "common/net/issuer_entry.h"

#include <stdio.h>
#include <string.h>

#include "common/net/url.h"

static bool refuse(char why[NL_ISSUER_WHY], const char *problem) {
    snprintf(why, NL_ISSUER_WHY, "%s", problem);
    return false;
}

static bool is_secure_url(const char *text) {
    struct nl_url url;
    return nl_url_parse(text, &url) && (url.https || nl_url_is_loopback(&url));
}

static bool parse_option(const char *word, struct nl_issuer_entry *entry, char why[NL_ISSUER_WHY]) {
    const struct {
        const char *start;
        const char **value;
    } options[] = {{"audience=", &entry->audience},
                   {"groups-claim=", &entry->groups_claim},
                   {"keys-url=", &entry->keys_url},
                   {"keys-file=", &entry->keys_file},
                   {"ca-file=", &entry->ca_file}};
    for (size_t i = 0; i < sizeof options / sizeof *options; i++) {
        size_t len = strlen(options[i].start);
        if (strncmp(word, options[i].start, len) != 0) {
            continue;
        }
        if (*options[i].value != NULL) {
            snprintf(why, NL_ISSUER_WHY, "repeats the option %s; separate issuers with commas",
                     options[i].start);
            return false;
        }
        *options[i].value = word + len;
        if (word[len] == '\0') {
            snprintf(why, NL_ISSUER_WHY, "has no value after %s", options[i].start);
        }
        return word[len] != '\0';
    }
    return refuse(why,
                  "has a word that is not one of audience=, groups-claim=, keys-url=, keys-file= "
                  "and ca-file=; "
                  "separate issuers with commas");
}

bool nl_issuer_entry_parse(const char *text, struct nl_issuer_entry *ret, char why[NL_ISSUER_WHY]) {
    char *rest = NULL;
    *ret = (struct nl_issuer_entry){0};
    if ((size_t)snprintf(ret->storage, sizeof ret->storage, "%s", text) >= sizeof ret->storage) {
        return refuse(why, "is too long");
    }
    ret->url = strtok_r(ret->storage, " \t", &rest);
    if (ret->url == NULL || !is_secure_url(ret->url) || strpbrk(ret->url, "?\"\\") != NULL ||
        strlen(ret->url) > NL_ISSUER_URL_MAX) {
        return refuse(why, "must start with the issuer's https:// URL, of at most 200 bytes");
    }
    for (const char *word; (word = strtok_r(NULL, " \t", &rest)) != NULL;) {
        if (!parse_option(word, ret, why)) {
            return false;
        }
    }
    if (ret->audience == NULL) {
        return refuse(why, "needs audience=VALUE, which its tokens must have in aud");
    }
    if (ret->keys_url != NULL && ret->keys_file != NULL) {
        return refuse(why, "has both keys-url and keys-file; set only one of them");
    }
    return ret->keys_url == NULL || is_secure_url(ret->keys_url) ||
           refuse(why, "has a keys-url that is not an https:// URL");
}
