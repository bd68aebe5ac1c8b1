#include "common/tls/node_trust.h"

#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "common/base/err.h"
#include "common/base/fs.h"
#include "common/base/secret.h"
#include "common/base/text.h"
#include "common/tls/renew.h"
#include "common/tls/retired.h"
#include "common/tls/store.h"

#define RECORD_PATH "%s/retired-cas"
enum { FILE_BYTES_MAX = 1 << 20 };

// Set before any thread starts. The paths are empty without TLS.
static struct { char record[PATH_MAX], ca_file[PATH_MAX], cert_file[PATH_MAX]; } node;

void nl_tls_trust_use(const char *data_dir, const char *ca_file, const char *cert_file) {
    if (node.record[0] != '\0') {
        return;
    }
    nl_text_format(node.record, sizeof node.record, RECORD_PATH, data_dir);
    if (ca_file != NULL && cert_file != NULL) {
        nl_text_format(node.ca_file, sizeof node.ca_file, "%s", ca_file);
        nl_text_format(node.cert_file, sizeof node.cert_file, "%s", cert_file);
    }
}

bool nl_tls_trust_has_record(const char *data_dir) {
    char path[PATH_MAX];
    nl_text_format(path, sizeof path, RECORD_PATH, data_dir);
    return access(path, F_OK) == 0;
}

// ---- the history -------------------------------------------------------------------

// A file that is missing, or that this user may not read, counts as empty. The node's user owns the
// record, but other users also run commands with the node's configuration.
static int read_optional(const char *path, char **ret) {
    size_t len;
    int rv = nl_fs_is_special(path) ? NL_EINVAL : nl_fs_read(path, FILE_BYTES_MAX, ret, &len);
    if (rv == NL_ENOTFOUND || rv == NL_EPERM || rv == NL_EINVAL) {
        *ret = strdup("");
        rv = *ret != NULL ? NL_OK : NL_ENOMEM;
    }
    return rv;
}

// Appends the certificates of `more` that *list lacks. Frees `more`, which is NULL after a failure.
static int merge_certs(char **list, char *more) {
    char *added = more != NULL ? nl_tls_remove_certs(more, *list) : NULL, *merged = NULL;
    bool ok = added != NULL && asprintf(&merged, "%s%s", *list, added) >= 0;
    if (ok) {
        free(*list);
        *list = merged;
    }
    free(added);
    free(more);
    return ok ? NL_OK : NL_ENOMEM;
}

struct sources {
    char *history;
    size_t recorded_len;  // the part of `history` that is in the record
    char *configured;     // the content of the certificate file
    char *stored;         // the content of its stored copy; NULL: there is none
};

static void free_sources(struct sources *s) {
    free(s->history);
    nl_free_secret(s->configured);
    free(s->stored);
}

// Free *ret in every case.
static int read_sources(struct sources *ret, char *text, size_t size) {
    *ret = (struct sources){0};
    int rv = read_optional(node.record, &ret->history);
    if (rv != NL_OK) {
        nl_text_format(text, size,
                       "%s can't be read, so the retired CAs are unknown: %s; check the disk",
                       node.record, nl_strerror(rv));
        return rv;
    }
    ret->recorded_len = strlen(ret->history);
    rv = nl_tls_store_read_copy(node.cert_file, &ret->stored);
    if (rv == NL_OK) {
        rv = merge_certs(&ret->history, nl_tls_retired_history(ret->stored, true));
    } else if (rv == NL_ENOTFOUND || rv == NL_EPERM || rv == NL_EINVAL) {
        rv = NL_OK;
    }
    rv = rv == NL_OK ? read_optional(node.cert_file, &ret->configured) : rv;
    if (rv == NL_OK) {
        rv = merge_certs(&ret->history, nl_tls_retired_history(ret->configured, false));
    }
    if (rv != NL_OK) {
        nl_text_format(text, size, "%s or its stored copy can't be read: %s; check the disk",
                       node.cert_file, nl_strerror(rv));
    }
    return rv;
}

int nl_tls_trust_record(char *text, size_t size) {
    struct sources s;
    if (node.cert_file[0] == '\0') {
        return NL_OK;
    }
    int rv = read_sources(&s, text, size);
    if (rv == NL_OK && strlen(s.history) > s.recorded_len) {
        rv = nl_fs_write_atomic(node.record, s.history, strlen(s.history), 0644);
        nl_text_format(text, size, "%s: %s", node.record, nl_strerror(rv));
    }
    free_sources(&s);
    return rv;
}

// ---- the trusted CAs ---------------------------------------------------------------

static const char *cert_in_use(const struct sources *s) {
    char stored[NL_TLS_STORED_SIZE];
    bool is_stored = nl_tls_store_path(node.cert_file, stored) != node.cert_file;
    return is_stored && s->stored != NULL ? s->stored : s->configured;
}

static int remove_retired(const struct sources *s, char **pem, char *text, size_t size) {
    char *all = nl_tls_certs_of(*pem), *kept = nl_tls_retired_remove(*pem, s->history);
    int rv = all != NULL && kept != NULL ? NL_OK : NL_ENOMEM;
    if (rv == NL_OK && strcmp(all, kept) != 0) {
        nl_text_format(text, size,
                       "%s contains a retired CA, which the node ignores; replace that CA with "
                       "ca.pem from the cluster directory",
                       node.ca_file);
        if (!nl_tls_is_issued_by(cert_in_use(s), kept)) {
            rv = merge_certs(&kept, nl_tls_retired_successors(s->history));
        }
    }
    free(all);
    if (rv != NL_OK) {
        snprintf(text, size, "no memory");
        free(kept);
        return rv;
    }
    // Also if nothing was removed, because a TLS library may accept blocks that were not examined.
    nl_free_secret(*pem);
    *pem = kept;
    return NL_OK;
}

int nl_tls_trust_filter(const char *path, char **pem, char *text, size_t size) {
    struct sources s;
    text[0] = '\0';
    if (node.ca_file[0] == '\0' || strcmp(path, node.ca_file) != 0) {
        return NL_OK;
    }
    int rv = read_sources(&s, text, size);
    if (rv == NL_OK && s.history[0] != '\0') {
        rv = remove_retired(&s, pem, text, size);
    }
    free_sources(&s);
    return rv;
}

void nl_tls_trust_explain(const char *path, const char *cert, char *text, size_t size) {
    struct sources s;
    char ignored[1], *cas = NULL;
    if (node.cert_file[0] == '\0' || strcmp(path, node.cert_file) != 0) {
        return;
    }
    if (read_sources(&s, ignored, sizeof ignored) == NL_OK &&
        read_optional(node.ca_file, &cas) == NL_OK && nl_tls_retired_issued(cert, cas, s.history)) {
        bool has_current = s.stored != NULL && !nl_tls_retired_issued(s.stored, cas, s.history);
        nl_text_format(text, size,
                       "%s was issued by a CA that the cluster has retired; %sinstall a new "
                       "certificate and key from `nodelink cert issue`",
                       path,
                       has_current ? "run `touch -d 2000-01-01` on that file to use the node's "
                                     "renewed certificate again, or "
                                   : "");
    }
    nl_free_secret(cas);
    free_sources(&s);
}
