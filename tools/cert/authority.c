#include "tools/cert/authority.h"

#include <errno.h>
#include <openssl/x509.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "common/base/err.h"
#include "common/base/fs.h"
#include "common/base/outfile.h"
#include "common/base/text.h"
#include "common/contexts/node_file.h"
#include "common/tls/load.h"
#include "common/tls/renew.h"
#include "common/tls/sign.h"
#include "common/tls/tls_files.h"

enum { PATH_SIZE = 4096, FILE_BYTES_MAX = 1 << 20, VOUCHERS_MAX = 4 };

static const char END[] = "-----END CERTIFICATE-----\n";

static const char *build_ca_path(const struct nl_authority *a, const char *name,
                                 char path[PATH_SIZE]) {
    snprintf(path, PATH_SIZE, "%s/%s", a->dir, name);
    return path;
}

static int format_path_error(int rv, const char *path, char *text, size_t size) {
    if (rv != NL_OK) {
        snprintf(text, size, "%s: %s", path, nl_strerror(rv));
    }
    return rv;
}

static int write_file(const struct nl_authority *a, const char *name, const char *content,
                      mode_t mode, char *text, size_t size) {
    char path[PATH_SIZE];
    build_ca_path(a, name, path);
    return format_path_error(nl_fs_write_atomic(path, content, strlen(content), mode), path, text,
                             size);
}

// Renames a file in the CA directory. A missing file is not an error, because an earlier run may
// have renamed it already.
static int rename_ca_file(const struct nl_authority *a, const char *from, const char *to,
                          char *text, size_t size) {
    char old[PATH_SIZE], new[PATH_SIZE];
    build_ca_path(a, to, new);
    int rv = nl_outfile_rename(build_ca_path(a, from, old), new);
    return format_path_error(rv == NL_ENOTFOUND ? NL_OK : rv, rv == NL_EEXIST ? new : old, text,
                             size);
}

// ---- open ------------------------------------------------------------------------

// Renames the ca-new files to ca.key and ca.pem. This is the only step of a CA replacement that
// remains after the old CA has been saved as ca-old.
static int install_new_ca_files(const struct nl_authority *a, char *text, size_t size) {
    int rv = rename_ca_file(a, "ca-new.key", "ca.key", text, size);
    rv = rv == NL_OK ? rename_ca_file(a, "ca-new.pem", "ca.pem", text, size) : rv;
    return rv == NL_OK ? format_path_error(nl_fs_sync_dir(a->dir), a->dir, text, size) : rv;
}

static int read_ca_pair(struct nl_authority *a, char *text, size_t size) {
    char cert[PATH_SIZE], key[PATH_SIZE];
    struct nl_tls_files *files = NULL;
    int rv = nl_tls_files_open(NULL, build_ca_path(a, "ca.pem", cert),
                               build_ca_path(a, "ca.key", key), &files, text, size);
    if (rv != NL_OK) {
        return rv;
    }
    struct nl_tls_pem pem = nl_tls_files_pem(files);
    nl_tls_pair_free(&a->ca);
    free(a->own);
    a->ca = (struct nl_tls_pair){.cert = nl_tls_certs_of(pem.cert), .key = strdup(pem.key)};
    nl_tls_files_close(files);
    const char *end = a->ca.cert != NULL ? strstr(a->ca.cert, END) : NULL;
    a->own = end != NULL ? strndup(a->ca.cert, (size_t)(end - a->ca.cert) + sizeof END - 1) : NULL;
    snprintf(text, size, "no memory");
    return a->own != NULL && a->ca.key != NULL ? NL_OK : NL_ENOMEM;
}

// Returns the certificates in a file of the directory (owned), or NULL.
static char *read_certs(const struct nl_authority *a, const char *name) {
    char path[PATH_SIZE], *pem = NULL;
    size_t len;
    if (nl_fs_read(build_ca_path(a, name, path), FILE_BYTES_MAX, &pem, &len) != NL_OK) {
        return NULL;
    }
    char *certs = nl_tls_certs_of(pem);
    free(pem);
    return certs;
}

static bool file_holds(const struct nl_authority *a, const char *name, const char *certs) {
    char *found = read_certs(a, name);
    bool holds = found != NULL && strcmp(found, certs) == 0;
    free(found);
    return holds;
}

static void read_old_ca(struct nl_authority *a) {
    free(a->old);
    a->old = read_certs(a, "ca-old.pem");
}

int nl_authority_open(char *dir, struct nl_authority *ret, char *text, size_t size) {
    *ret = (struct nl_authority){.dir = dir};
    if (dir == NULL) {
        snprintf(text, size, "no memory");
        return NL_ENOMEM;
    }
    read_old_ca(ret);
    // The ca-new files are complete only after the current CA has been saved as ca-old.pem.
    bool is_replacing = ret->old != NULL && file_holds(ret, "ca.pem", ret->old);
    int rv = is_replacing ? install_new_ca_files(ret, text, size) : NL_OK;
    return rv == NL_OK ? read_ca_pair(ret, text, size) : rv;
}

void nl_authority_close(struct nl_authority *a) {
    nl_tls_pair_free(&a->ca);
    free(a->own);
    free(a->old);
    free(a->dir);
    *a = (struct nl_authority){0};
}

// ---- rotation ----------------------------------------------------------------------

// Derives the next CA's name: "prod CA" becomes "prod CA 2", then "prod CA 3". Two CAs with the
// same name could be mistaken for each other.
static void derive_next_ca_name(const char *own, char name[NL_TLS_NAME_MAX + 1]) {
    char old[NL_TLS_NAME_MAX + 1] = "";
    X509 *cert = nl_tls_parse_cert(own);
    if (cert != NULL) {
        X509_NAME_get_text_by_NID(X509_get_subject_name(cert), NID_commonName, old, sizeof old);
    }
    X509_free(cert);
    char *number = strrchr(old, ' ');
    unsigned long n = number != NULL ? strtoul(number + 1, NULL, 10) : 0;
    if (n > 0) {
        *number = '\0';
    }
    nl_text_format(name, NL_TLS_NAME_MAX + 1, "%.50s %lu", old[0] != '\0' ? old : "CA",
                   n > 0 ? n + 1 : 2);
}

// Returns the newest cross-certificates in the key file. Their number is limited because nodes send
// them on every connection.
static char *newest_cross_certs(const char *key) {
    char *certs = nl_tls_certs_of(key), *end = certs;
    for (int i = 0; end != NULL && i < VOUCHERS_MAX - 1; i++) {
        char *next = strstr(end, END);
        end = next != NULL ? next + sizeof END - 1 : NULL;
    }
    if (end != NULL) {
        *end = '\0';
    }
    return certs;
}

// Returns the certificates of `certs` that are not roots (owned), or NULL if there are none.
static char *intermediates_of(char *certs) {
    const struct nl_tls_pair ca = {.cert = certs, .key = certs};
    BIO *out = BIO_new(BIO_s_mem());
    if (out != NULL) {
        (void)nl_tls_write_chain(out, &ca, false);
    }
    return nl_tls_take_text(out);
}

// The key file also gets the old CA's own chain. If that CA is an intermediate, a host that trusts
// only the root needs the chain to verify the cross-certificate.
int nl_authority_prepare(const struct nl_authority *a, uint64_t now_s, struct nl_tls_pair *ret,
                         char *text, size_t size) {
    char name[NL_TLS_NAME_MAX + 1], *cross = NULL, *before = newest_cross_certs(a->ca.key);
    char *chain = intermediates_of(a->ca.cert);
    struct nl_tls_pair new = {0};
    derive_next_ca_name(a->own, name);
    const struct nl_tls_order order = {.name = name,
                                       .is_ca = true,
                                       .days = NL_NODE_CA_DAYS,
                                       .now_s = now_s,
                                       .replaces = a->ca.cert};
    int rv = nl_tls_generate(&order, NULL, &new, text, size);
    rv = rv == NL_OK ? nl_tls_cross(new.cert, &a->ca, now_s, &cross, text, size) : rv;
    if (rv == NL_OK && (asprintf(&ret->key, "%s%s%s%s", new.key, cross, chain != NULL ? chain : "",
                                 before != NULL ? before : "") < 0 ||
                        asprintf(&ret->cert, "%s%s", new.cert, a->ca.cert) < 0)) {
        rv = NL_ENOMEM;
    }
    nl_tls_pair_free(&new);
    free(cross);
    free(chain);
    free(before);
    return rv;
}

int nl_authority_replace(struct nl_authority *a, const struct nl_tls_pair *next, char *text,
                         size_t size) {
    int rv = write_file(a, "ca-new.key", next->key, 0600, text, size);
    rv = rv == NL_OK ? write_file(a, "ca-new.pem", next->cert, 0644, text, size) : rv;
    rv = rv == NL_OK ? write_file(a, "ca-old.key", a->ca.key, 0600, text, size) : rv;
    rv = rv == NL_OK ? write_file(a, "ca-old.pem", a->ca.cert, 0644, text, size) : rv;
    rv = rv == NL_OK ? install_new_ca_files(a, text, size) : rv;
    if (rv == NL_OK) {
        read_old_ca(a);
        rv = read_ca_pair(a, text, size);
    }
    return rv;
}

int nl_authority_mark_moved(const struct nl_authority *a, char *text, size_t size) {
    return write_file(a, "ca-moved.pem", a->own, 0644, text, size);
}

bool nl_authority_has_moved(const struct nl_authority *a) {
    return file_holds(a, "ca-moved.pem", a->own);
}

bool nl_authority_can_replace(const struct nl_authority *a) {
    int n = 0;
    for (const char *at = a->old; at != NULL && (at = strstr(at, END)) != NULL; at++) {
        n++;
    }
    return n < VOUCHERS_MAX;
}

int nl_authority_forget(struct nl_authority *a, char *text, size_t size) {
    char path[PATH_SIZE];
    int rv = write_file(a, "ca.pem", a->own, 0644, text, size);
    if (rv == NL_OK) {
        unlink(build_ca_path(a, "ca-new.key", path));
        unlink(build_ca_path(a, "ca-new.pem", path));
        unlink(build_ca_path(a, "ca-moved.pem", path));
        unlink(build_ca_path(a, "ca-old.key", path));
        // Delete the certificate last, so that an interrupted cleanup is repeated.
        unlink(build_ca_path(a, "ca-old.pem", path));
        free(a->old);
        a->old = NULL;
    }
    return rv;
}
