#include "common/contexts/node_file.h"

#include <errno.h>
#include <fcntl.h>
#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/secret.h"

// A node file has the lowest format that no program misreads.
enum { FORMAT = 1, FORMAT_LATER = 2, FORMAT_BACKUP = 3, BYTES_MAX = 1 << 20 };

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
    {"shared_settings", offsetof(struct nl_node_file, shared_settings), true, true},
};
enum { N_TEXTS = sizeof TEXTS / sizeof *TEXTS };

static char **text_field_at(struct nl_node_file *file, size_t i) {
    return (char **)(void *)((char *)file + TEXTS[i].offset);
}

static int choose_format(const struct nl_node_file *file) {
    if (file->backup_len > 0) {
        return FORMAT_BACKUP;
    }
    bool later = file->joins || file->moves || file->http == NULL || file->cert == NULL ||
                 file->settings != NULL;
    return later ? FORMAT_LATER : FORMAT;
}

int nl_node_file_write_to(struct nl_outfile *out, const struct nl_node_file *file) {
    struct nl_node_file copy = *file;
    json_t *object =
        json_pack("{s:i, s:I, s:b, s:b}", "nodelink_node_file", choose_format(file), "node_id",
                  (json_int_t)file->id, "joins", (int)file->joins, "moves", (int)file->moves);
    bool ok = object != NULL;
    for (size_t i = 0; i < N_TEXTS; i++) {
        const char *value = *text_field_at(&copy, i);
        ok = ok && ((value == NULL && TEXTS[i].may_lack) ||
                    json_object_set_new(object, TEXTS[i].name, json_string(value)) == 0);
    }
    if (ok && file->backup_len > 0) {
        json_t *bytes = json_integer((json_int_t)file->backup_len);
        ok = json_object_set_new(object, "backup_bytes", bytes) == 0;
    }
    char *text = ok ? json_dumps(object, JSON_INDENT(2) | JSON_PRESERVE_ORDER) : NULL;
    int rv = text != NULL ? nl_outfile_write(out, text, strlen(text)) : NL_ENOMEM;
    if (rv == NL_OK && file->backup_len > 0) {
        rv = nl_outfile_write(out, "", 1);
        rv = rv == NL_OK ? nl_outfile_write(out, file->backup, file->backup_len) : rv;
    }
    nl_free_secret(text);
    json_decref(object);
    return rv;
}

int nl_node_file_write(const char *path, const struct nl_node_file *file) {
    static const struct nl_outfile_options options = {.kind = NL_OUTFILE_OWN, .mode = 0600};
    struct nl_outfile out;
    int rv = nl_outfile_open(&out, AT_FDCWD, path, &options);
    rv = rv == NL_OK ? nl_node_file_write_to(&out, file) : rv;
    rv = rv == NL_OK ? nl_outfile_commit(&out) : rv;
    nl_outfile_close(&out);
    return rv;
}

static int parse_node_file(const json_t *object, struct nl_node_file *ret) {
    json_int_t format = json_integer_value(json_object_get(object, "nodelink_node_file"));
    if (format < FORMAT || format > FORMAT_BACKUP) {
        return format > FORMAT_BACKUP ? NL_EVERSION : NL_EINVAL;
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
    if (format == FORMAT_BACKUP) {
        json_int_t bytes = json_integer_value(json_object_get(object, "backup_bytes"));
        if (bytes <= 0 || ret->incarnation == NULL || ret->joins || ret->moves) {
            return NL_EINVAL;
        }
        ret->backup_len = (size_t)bytes;
    }
    bool plain = format >= FORMAT_LATER && ret->ca == NULL && ret->cert == NULL && ret->key == NULL;
    bool has_tls = ret->ca != NULL && ret->cert != NULL && ret->key != NULL;
    return ret->id > 0 && (plain || has_tls) ? NL_OK : NL_EINVAL;
}

// Reads the JSON object, which ends at a NUL byte or at the end of the file.
static int read_object(FILE *in, struct nl_node_file *ret) {
    char *text = malloc(BYTES_MAX);
    size_t len = 0;
    if (text == NULL) {
        return NL_ENOMEM;
    }
    for (int c; len < BYTES_MAX && (c = getc(in)) > 0;) {
        text[len++] = (char)c;
    }
    int rv = ferror(in) ? NL_EIO : NL_OK;
    json_t *object = json_loadb(text, len, 0, NULL);
    rv = rv == NL_OK ? parse_node_file(object, ret) : rv;
    json_decref(object);
    explicit_bzero(text, len);
    free(text);
    return rv;
}

static int read_backup(FILE *in, struct nl_node_file *file) {
    file->backup = malloc(file->backup_len);
    if (file->backup == NULL) {
        return NL_ENOMEM;
    }
    if (fread(file->backup, 1, file->backup_len, in) == file->backup_len) {
        return NL_OK;
    }
    return ferror(in) ? NL_EIO : NL_EINVAL;
}

static int read_node_file(const char *path, bool with_backup, struct nl_node_file *ret) {
    char buffer[BUFSIZ];  // our own, so that the secrets can be wiped
    *ret = (struct nl_node_file){0};
    FILE *in = fopen(path, "re");
    if (in == NULL) {
        return nl_err_from_errno(errno);
    }
    setvbuf(in, buffer, _IOFBF, sizeof buffer);
    int rv = read_object(in, ret);
    if (rv == NL_OK && with_backup && ret->backup_len > 0) {
        rv = read_backup(in, ret);
    }
    fclose(in);
    explicit_bzero(buffer, sizeof buffer);
    if (rv != NL_OK) {
        nl_node_file_close(ret);
    }
    return rv;
}

int nl_node_file_read(const char *path, struct nl_node_file *ret) {
    return read_node_file(path, false, ret);
}

int nl_node_file_read_all(const char *path, struct nl_node_file *ret) {
    return read_node_file(path, true, ret);
}

void nl_node_file_close(struct nl_node_file *file) {
    for (size_t i = 0; i < N_TEXTS; i++) {
        nl_free_secret(*text_field_at(file, i));
    }
    free(file->backup);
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
