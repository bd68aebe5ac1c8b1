#include "server/base/shared_settings.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/net/issuer_entry.h"

bool nl_settings_is_node_specific(const char *key) {
    static const char *const KEYS[] = {"cluster-name",
                                       "node-id",
                                       "node-name",
                                       "data-dir",
                                       "members",
                                       "bootstrap",
                                       "cluster-secret-file",
                                       "grpc-address",
                                       "raft-address",
                                       "http-listen",
                                       "http-advertise-host",
                                       "http-tls-cert-file",
                                       "http-tls-key-file",
                                       "tls-ca-file",
                                       "tls-cert-file",
                                       "tls-key-file",
                                       "tls-issuer-cert-file",
                                       "tls-issuer-key-file",
                                       "insecure",
                                       "dev",
                                       "pid-file",
                                       "log-level",
                                       NULL};
    return nl_text_is_listed(key, KEYS);
}

static bool other_issuers_use_files(const struct nl_config_list *issuers) {
    struct nl_issuer_entry entry;
    char why[NL_ISSUER_WHY];
    for (size_t i = 0; i < issuers->count; i++) {
        if (nl_issuer_entry_parse(issuers->items[i], &entry, why) &&
            (entry.keys_file != NULL || entry.ca_file != NULL)) {
            return true;
        }
    }
    return false;
}

// Returns whether the setting depends on a file on this host. A new node that copied it would not
// start.
static bool needs_local_file(const struct nl_settings *s, const char *key) {
    if (strcmp(key, "jwt-other-issuers") == 0) {
        return other_issuers_use_files(&s->jwt_other_issuers);
    }
    if (strncmp(key, "jwt-web-", 8) == 0 && s->jwt_web_client_secret_file != NULL) {
        return true;
    }
    if (strncmp(key, "jwt-", 4) == 0) {
        return s->jwt_keys_file != NULL || s->jwt_keys_ca_file != NULL;
    }
    return strncmp(key, "trace-", 6) == 0 && s->trace_headers_file != NULL;
}

static void print_number(FILE *out, const struct nl_config_key *key, uint64_t value) {
    static const struct {
        uint64_t ms;
        const char *name;
    } UNITS[] = {{3600000, "h"}, {60000, "m"}, {1000, "s"}, {1, "ms"}};
    bool is_duration = key->type == NL_CONFIG_DURATION;
    uint64_t fallback = 0;
    if (key->fallback != NULL) {
        (void)(is_duration ? nl_parse_duration_ms : nl_parse_size)(key->fallback, &fallback);
    }
    if (value != fallback && is_duration) {
        size_t i = 0;
        while (value % UNITS[i].ms != 0) {
            i++;
        }
        fprintf(out, "%" PRIu64 "%s", value / UNITS[i].ms, UNITS[i].name);
    } else if (value != fallback) {
        fprintf(out, "%" PRIu64, value);
    }
}

// Prints the items in sorted order, so that lists that differ only in order compare equal.
static void print_list(FILE *out, const struct nl_config_list *list) {
    for (const char *last = "";;) {
        const char *next = NULL;
        for (size_t i = 0; i < list->count; i++) {
            const char *item = list->items[i];
            if (strcmp(item, last) > 0 && (next == NULL || strcmp(item, next) < 0)) {
                next = item;
            }
        }
        if (next == NULL) {
            return;
        }
        fprintf(out, "%s%s", *last != '\0' ? ", " : "", next);
        last = next;
    }
}

// Returns the value as it is written in a configuration file, or "" for the default. The caller
// frees it. Returns NULL if memory runs out.
static char *format_setting_value(const struct nl_settings *s, const struct nl_config_key *key) {
    const void *field = (const char *)s + key->offset;
    const char *text = NULL, *fallback = key->fallback != NULL ? key->fallback : "";
    char *value = NULL;
    size_t size = 0;
    FILE *out = open_memstream(&value, &size);
    if (out == NULL) {
        return NULL;
    }
    if (key->type == NL_CONFIG_LIST) {
        print_list(out, field);
    } else if (key->type == NL_CONFIG_STRING) {
        text = *(char *const *)field;
    } else if (key->type == NL_CONFIG_BOOL) {
        text = *(const bool *)field ? "true" : "false";
        fallback = *fallback != '\0' ? fallback : "false";
    } else {
        print_number(out, key, *(const uint64_t *)field);
    }
    if (text != NULL && strcmp(text, fallback) != 0) {
        const char *quote = "";
        if (*text == '\0' || strpbrk(text, " \t#") != NULL) {
            quote = strchr(text, '"') != NULL ? "'" : "\"";
        }
        fprintf(out, "%s%.*s%s", quote, (int)strcspn(text, "\r\n"), text, quote);
    }
    return fclose(out) == 0 ? value : NULL;
}

static void print_setting(FILE *out, enum nl_settings_form form, const char *key, const char *value,
                          bool local) {
    if (form == NL_SETTINGS_DIGESTS && strstr(key, "-file") == NULL) {
        uint8_t hash[NL_SHA256_LEN];
        char hex[9];
        nl_sha256_of(value, strlen(value), hash);
        nl_hex_encode(hash, 4, hex);
        fprintf(out, "%s = %s\n", key, hex);
    } else if (form == (local ? NL_SETTINGS_LOCAL_VALUES : NL_SETTINGS_VALUES)) {
        fprintf(out, "%s = %s\n", key, value);
    } else if (form == NL_SETTINGS_LOCAL && local) {
        fprintf(out, "%s%s", ftell(out) > 0 ? ", " : "", key);
    }
}

// Any explicit ping interval turns slow heartbeats off, so a new node must inherit even the
// default.
static bool is_explicit_ping_interval(const struct nl_settings *s, const char *key) {
    return strcmp(key, "agent-ping-interval") == 0 && nl_config_is_given(&s->origins, key);
}

char *nl_settings_list(const struct nl_settings *settings, enum nl_settings_form form) {
    char *text = NULL;
    size_t size = 0;
    FILE *out = open_memstream(&text, &size);
    bool ok = out != NULL;
    for (const struct nl_config_key *key = nl_settings_keys; ok && key->key != NULL; key++) {
        char *value = format_setting_value(settings, key);
        ok = value != NULL;
        if (ok && *value != '\0' && !nl_settings_is_node_specific(key->key)) {
            print_setting(out, form, key->key, value, needs_local_file(settings, key->key));
        } else if (ok && *value != '\0' && form == NL_SETTINGS_LOCAL &&
                   strcmp(key->key, "http-tls-cert-file") == 0) {
            print_setting(out, form, key->key, value, true);  // browsers expect one at every node
        } else if (ok && form == NL_SETTINGS_VALUES &&
                   is_explicit_ping_interval(settings, key->key)) {
            print_setting(out, form, key->key, key->fallback, false);
        }
        free(value);
    }
    if (out != NULL && (fclose(out) != 0 || !ok)) {
        free(text);
        return NULL;
    }
    return text;
}
