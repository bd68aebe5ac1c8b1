#include "common/contexts/node_file.h"

#include <jansson.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/fs.h"

// A node file is written with FORMAT_LATER if a program that knows only FORMAT would misread it.
enum { FORMAT = 1, FORMAT_LATER = 2, BYTES_MAX = 1 << 20 };

static const struct {
    const char *name;
    size_t offset;
    bool may_lack;
    bool has_lines;  // may span lines; other values must fit on a configuration line
} TEXTS[] = {
    {"cluster", offsetof(struct nl_node_file, cluster), false, false},
    {"name", offsetof(struct nl_node_file, name), false, false},
    {"members", offsetof(struct nl_node_file, members), false, false},
    {"http_listen", offsetof(struct nl_node_file, http), true, false},
    {"admin_token_sha256", offsetof(struct nl_node_file, admin_sha256), false, false},
    {"cluster_secret", offsetof(struct nl_node_file, secret), false, false},
    {"ca", offsetof(struct nl_node_file, ca), true, true},
    {"certificate", offsetof(struct nl_node_file, cert), true, true},
    {"key", offsetof(struct nl_node_file, key), true, true},
    {"issuer_certificate", offsetof(struct nl_node_file, issuer_cert), true, true},
    {"issuer_key", offsetof(struct nl_node_file, issuer_key), true, true},
    {"incarnation", offsetof(struct nl_node_file, incarnation), true, false},
    {"settings", offsetof(struct nl_node_file, settings), true, true},
};
enum { N_TEXTS = sizeof TEXTS / sizeof *TEXTS };

static char **text_field_at(struct nl_node_file *file, size_t i) {
    return (char **)(void *)((char *)file + TEXTS[i].offset);
}

static bool needs_later_format(const struct nl_node_file *file) {
    return file->joins || file->moves || file->http == NULL || file->cert == NULL ||
           file->settings != NULL;
}

int nl_node_file_write(const char *path, const struct nl_node_file *file) {
    struct nl_node_file copy = *file;
    json_t *object =
        json_pack("{s:i, s:I, s:b, s:b}", "nodelink_node_file",
                  needs_later_format(file) ? FORMAT_LATER : FORMAT, "node_id", (json_int_t)file->id,
                  "joins", (int)file->joins, "moves", (int)file->moves);
    bool ok = object != NULL;
    for (size_t i = 0; i < N_TEXTS; i++) {
        const char *value = *text_field_at(&copy, i);
        ok = ok && ((value == NULL && TEXTS[i].may_lack) ||
                    json_object_set_new(object, TEXTS[i].name, json_string(value)) == 0);
    }
    char *text = ok ? json_dumps(object, JSON_INDENT(2) | JSON_PRESERVE_ORDER) : NULL;
    int rv = text != NULL ? nl_fs_write_atomic(path, text, strlen(text), 0600) : NL_ENOMEM;
    if (text != NULL) {
        explicit_bzero(text, strlen(text));
    }
    free(text);
    json_decref(object);
    return rv;
}

static int parse_node_file(const json_t *object, struct nl_node_file *ret) {
    json_int_t format = json_integer_value(json_object_get(object, "nodelink_node_file"));
    if (format < FORMAT || format > FORMAT_LATER) {
        return format > FORMAT_LATER ? NL_EVERSION : NL_EINVAL;
    }
    ret->joins = json_is_true(json_object_get(object, "joins"));
    ret->moves = json_is_true(json_object_get(object, "moves"));
    ret->id = (uint64_t)json_integer_value(json_object_get(object, "node_id"));
    for (size_t i = 0; i < N_TEXTS; i++) {
        const char *text = json_string_value(json_object_get(object, TEXTS[i].name));
        if (text == NULL ? !TEXTS[i].may_lack
                         : !TEXTS[i].has_lines && strpbrk(text, "\r\n") != NULL) {
            return NL_EINVAL;
        }
        if (text != NULL && (*text_field_at(ret, i) = strdup(text)) == NULL) {
            return NL_ENOMEM;
        }
    }
    bool plain = format == FORMAT_LATER && ret->ca == NULL && ret->cert == NULL && ret->key == NULL;
    bool has_tls = ret->ca != NULL && ret->cert != NULL && ret->key != NULL;
    return ret->id > 0 && (plain || has_tls) ? NL_OK : NL_EINVAL;
}

int nl_node_file_read(const char *path, struct nl_node_file *ret) {
    char *text = NULL;
    size_t len = 0;
    *ret = (struct nl_node_file){0};
    int rv = nl_fs_read(path, BYTES_MAX, &text, &len);
    if (rv != NL_OK) {
        return rv == NL_ETOOBIG ? NL_EINVAL : rv;
    }
    json_t *object = json_loadb(text, len, 0, NULL);
    rv = parse_node_file(object, ret);
    json_decref(object);
    explicit_bzero(text, len);
    free(text);
    if (rv != NL_OK) {
        nl_node_file_close(ret);
    }
    return rv;
}

void nl_node_file_close(struct nl_node_file *file) {
    for (size_t i = 0; i < N_TEXTS; i++) {
        char **text = text_field_at(file, i);
        if (*text != NULL) {
            explicit_bzero(*text, strlen(*text));
        }
        free(*text);
    }
    *file = (struct nl_node_file){0};
}

void nl_node_secret_proof(const char *secret, uint8_t ret[NL_SHA256_LEN]) {
    static const char PURPOSE[] = "nodelink-node-file";
    nl_hmac_sha256(secret, strlen(secret), PURPOSE, strlen(PURPOSE), ret);
}

bool nl_token_is_personal(const char *token) {
    enum { USER_TOKEN_LEN = 57 };
    return (strncmp(token, "nlu_", 4) == 0 && strlen(token) == USER_TOKEN_LEN) ||
           (strncmp(token, "eyJ", 3) == 0 && strchr(token, '.') != strrchr(token, '.'));
}
