#include "common/tls/tls_files.h"

#include <openssl/err.h>
#include <openssl/x509.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#include "common/base/clock.h"
#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/base/fs.h"
#include "common/base/safe_text.h"
#include "common/base/text.h"
#include "common/base/thread.h"
#include "common/tls/cert_cache.h"
#include "common/tls/errors.h"
#include "common/tls/load.h"
#include "common/tls/node_trust.h"
#include "common/tls/renew.h"
#include "common/tls/store.h"

#define PEM_BYTES_MAX (1u << 20)
// A file as young as this may change again without a new time stamp.
#define SETTLED_MS 2000
// Rejected files are verified again this often, because the result depends on the time.
#define RETRY_S 5
// Guarded files with more bytes of certificates are read in a background thread.
#define BACKGROUND_BYTES (32 << 10)

enum { CA = NL_TLS_CA, CERT = NL_TLS_CERT, KEY = NL_TLS_KEY, FILES = NL_TLS_FILES };

// What a file's stat says of its content.
struct stamp {
    dev_t dev;
    ino_t inode;
    off_t size;
    struct timespec modified, changed;
};

struct nl_tls_files {
    char *paths[FILES];          // owned; NULL: not used
    struct stamp stamps[FILES];  // of what was last looked at, good or not
    char *pem[FILES];            // the last good ones; owned
    uint64_t next_s;             // then another certificate of the file has its turn; 0: never
    uint64_t parsed_s;           // when `pem` was parsed; 0: the last attempt failed
    uint8_t sha256[KEY][NL_SHA256_LEN];  // of the whole files, of which `pem` can hold a part
    enum nl_tls_file bad;                // what the last error was about
    uint64_t generation;  // the version of the guarded files that `pem` holds; 0: unguarded
    bool is_fixed;        // there are no files
};

// The result of nl_tls_cert_times or nl_tls_ca_times.
struct validity {
    int error;
    uint64_t from_s, until_s;
};

// A node's own files (nl_tls_files_guard).
static struct {
    struct nl_tls_files *files;  // NULL: there are none
    char *hosts[NL_TLS_HOSTS_MAX];
    size_t n_hosts;
    pthread_mutex_t mutex;  // for the fields below, and for the contents of `files`
    // One thread may use `files` without the mutex, except to change files->pem. The other threads
    // only read files->pem.
    bool is_held;
    pthread_cond_t released;
    bool has_reader;  // the background thread has yet to be joined
    pthread_t reader;
    uint64_t generation;
    struct nl_tls_problems problems;
    struct validity validity[KEY];
} guard = {.mutex = PTHREAD_MUTEX_INITIALIZER, .released = PTHREAD_COND_INITIALIZER};

// ---- what the files hold ---------------------------------------------------

// OpenSSL 3.0 parses slowly, and a client checks the same CA at its start and for each channel. So
// this remembers the last valid text if it is short and contains no key.
static bool is_cert(const char *pem) {
    static thread_local char valid[4096];
    if (valid[0] != '\0' && strcmp(valid, pem) == 0) {
        return true;
    }
    X509 *cert = nl_tls_parse_cert(pem);
    if (cert != NULL && strlen(pem) < sizeof valid && strstr(pem, "PRIVATE KEY") == NULL) {
        memcpy(valid, pem, strlen(pem) + 1);
    }
    X509_free(cert);
    ERR_clear_error();
    return cert != NULL;
}

static bool is_key(const char *pem) {
    EVP_PKEY *key = nl_tls_parse_key(pem);
    EVP_PKEY_free(key);
    ERR_clear_error();
    return key != NULL;
}

static bool is_pair(const char *cert_pem, const char *key_pem) {
    X509 *cert = nl_tls_parse_cert(cert_pem);
    EVP_PKEY *key = nl_tls_parse_key(key_pem);
    bool ok = X509_check_private_key(cert, key) == 1;
    X509_free(cert);
    EVP_PKEY_free(key);
    ERR_clear_error();
    return ok;
}

static int check(struct nl_tls_files *files, char *const pem[FILES], char *error_text,
                 size_t error_size) {
    if (pem[CERT] != NULL && !is_pair(pem[CERT], pem[KEY])) {
        files->bad = NL_TLS_CERT;
        snprintf(error_text, error_size,
                 "%s does not belong to the private key in %s; use a matching certificate and key",
                 files->paths[CERT], files->paths[KEY]);
        return NL_EINVAL;
    }
    return NL_OK;
}

bool nl_tls_pem_clients_only(const char *pem) {
    BIO *bio = BIO_new_mem_buf(pem, -1);
    X509 *cert;
    bool is = false;
    while (bio != NULL && (cert = nl_tls_next_cert(bio)) != NULL) {
        is = is || nl_tls_clients_only(cert);
        X509_free(cert);
    }
    BIO_free(bio);
    ERR_clear_error();
    return is;
}

// ---- reading ---------------------------------------------------------------

static void free_pem(char *pem[FILES]) {
    for (int i = 0; i < FILES; i++) {
        if (pem[i] != NULL) {
            OPENSSL_cleanse(pem[i], strlen(pem[i]));
            free(pem[i]);
            pem[i] = NULL;
        }
    }
}

static int too_open(const char *path, mode_t mode, char *error_text, size_t error_size) {
    snprintf(error_text, error_size,
             "%s: mode %04o gives others access to the private key; chmod 600 it, and replace the "
             "key if it may have leaked",
             path, (unsigned)mode & 07777);
    return NL_EPERM;
}

int nl_tls_key_check(const char *path, char *error_text, size_t error_size) {
    struct stat st;
    bool open = path != NULL && stat(path, &st) == 0 && !nl_fs_is_private(&st);
    return open ? too_open(path, st.st_mode, error_text, error_size) : NL_OK;
}

static const char *read_problem(int err) {
    switch (err) {
        case NL_ENOTFOUND:
            return "does not exist; check the path";
        case NL_EPERM:
            return "can't be read by this user; change its owner (chown)";
        case NL_EINVAL:
            return "is not a file; check the path";
        case NL_EFULL:
            return "can't be opened, because too many files are open; raise the limit "
                   "(LimitNOFILE)";
        default:
            return nl_strerror(err);
    }
}

static int read_one(const char *path, bool private, struct stamp *stamp, char **ret,
                    char *error_text, size_t error_size) {
    size_t len;
    mode_t mode = 0;
    int rc = private ? nl_fs_read_private(path, PEM_BYTES_MAX, ret, &len, &mode)
                     : nl_fs_read(path, PEM_BYTES_MAX, ret, &len);
    if (mode != 0) {
        return too_open(path, mode, error_text, error_size);
    }
    if (rc == NL_EFULL || rc == NL_ENOMEM || rc == NL_EIO) {
        memset(stamp, 0, sizeof *stamp);  // the next attempt can succeed without a new change
    }
    if (rc != NL_OK) {
        nl_text_format(error_text, error_size, "%s %s", nl_safe_path(path).s, read_problem(rc));
        return NL_EIO;
    }
    if (private ? !is_key(*ret) : !is_cert(*ret)) {
        snprintf(error_text, error_size, "%s %s", path, nl_tls_content_problem(*ret, len, private));
        OPENSSL_cleanse(*ret, len);
        return NL_EINVAL;
    }
    return NL_OK;
}

static void take_turn(struct nl_tls_files *files, char **cert) {
    char *now = nl_tls_turn(*cert, nl_clock_wall_ms() / 1000, &files->next_s);
    if (now != NULL) {
        free(*cert);
        *cert = now;
    }
}

// What comes over the cluster are certificates alone, also for a file that holds its key, too.
static const char *path_of(const char *path, int file, char stored[NL_TLS_STORED_SIZE]) {
    return file == KEY ? path : nl_tls_store_path(path, stored);
}

static int remove_retired_cas(struct nl_tls_files *files, char **ca, char *error_text,
                              size_t error_size) {
    char text[sizeof guard.problems.rejected];
    if (nl_tls_trust_filter(files->paths[CA], ca, text, sizeof text) == NL_OK) {
        return NL_OK;
    }
    memset(&files->stamps[CA], 0, sizeof files->stamps[CA]);  // the next attempt can succeed
    nl_text_format(error_text, error_size, "%s", text);
    return NL_EIO;
}

static int read_all(struct nl_tls_files *files, char *pem[FILES], char *error_text,
                    size_t error_size) {
    char stored[NL_TLS_STORED_SIZE];
    files->parsed_s = 0;
    for (int i = 0; i < FILES; i++) {
        if (files->paths[i] == NULL) {
            continue;
        }
        int rc = read_one(path_of(files->paths[i], i, stored), i == KEY, &files->stamps[i], &pem[i],
                          error_text, error_size);
        if (rc == NL_OK && i != KEY) {
            nl_sha256_of(pem[i], strlen(pem[i]), files->sha256[i]);
        }
        if (rc == NL_OK && i == CA) {
            rc = remove_retired_cas(files, &pem[CA], error_text, error_size);
        }
        if (rc != NL_OK) {
            files->bad = (enum nl_tls_file)i;
            free_pem(pem);
            return rc;
        }
    }
    if (pem[CERT] != NULL) {
        take_turn(files, &pem[CERT]);
    }
    return NL_OK;
}

static struct stamp look(const char *path, int file) {
    struct stamp stamp;
    memset(&stamp, 0, sizeof stamp);
    struct stat st;
    char stored[NL_TLS_STORED_SIZE];
    if (path != NULL && stat(path_of(path, file, stored), &st) == 0) {
        stamp.dev = st.st_dev;
        stamp.inode = st.st_ino;
        stamp.size = st.st_size;
        stamp.modified = st.st_mtim;
        stamp.changed = st.st_ctim;
    }
    return stamp;
}

static bool is_young(const struct stamp *stamp) {
    uint64_t changed_ms = (uint64_t)stamp->changed.tv_sec * 1000;
    return nl_clock_wall_ms() < changed_ms + SETTLED_MS;
}

static bool look_again(struct nl_tls_files *files) {
    bool changed = files->next_s != 0 && nl_clock_wall_ms() / 1000 >= files->next_s;
    for (int i = 0; i < FILES; i++) {
        struct stamp stamp = look(files->paths[i], i);
        changed |= memcmp(&stamp, &files->stamps[i], sizeof stamp) != 0 || is_young(&stamp);
        files->stamps[i] = stamp;
    }
    return changed;
}

static bool has_same_text(const struct nl_tls_files *files, int file) {
    char stored[NL_TLS_STORED_SIZE], *text = NULL;
    const char *path = path_of(files->paths[file], file, stored);
    size_t len = 0;
    mode_t mode = 0;
    int rc = file == KEY ? nl_fs_read_private(path, PEM_BYTES_MAX, &text, &len, &mode)
                         : nl_fs_read(path, PEM_BYTES_MAX, &text, &len);
    if (rc != NL_OK) {
        return false;
    }
    bool is_same = strcmp(text, files->pem[file]) == 0;
    if (file != KEY) {
        uint8_t digest[NL_SHA256_LEN];
        nl_sha256_of(text, strlen(text), digest);
        is_same = memcmp(digest, files->sha256[file], sizeof digest) == 0;
    }
    OPENSSL_cleanse(text, len);
    free(text);
    return is_same;
}

// Young files are read for every connection. Parsing a series of certificates takes milliseconds,
// so it is skipped if the texts are the same and so is the certificate whose turn it is.
static bool needs_parsing(struct nl_tls_files *files) {
    if (!look_again(files)) {
        return false;
    }
    uint64_t now_s = nl_clock_wall_ms() / 1000;
    if (files->parsed_s == 0 || now_s < files->parsed_s ||
        (files->next_s != 0 && now_s >= files->next_s)) {
        return true;
    }
    for (int i = 0; i < FILES; i++) {
        if (files->paths[i] != NULL && !has_same_text(files, i)) {
            return true;
        }
    }
    return false;
}

uint64_t nl_tls_files_version(const char *cert_file, const char *key_file) {
    const struct stamp stamps[] = {look(cert_file, CERT), look(key_file, KEY)};
    uint8_t digest[NL_SHA256_LEN];
    uint64_t version = 0;
    if (!is_young(&stamps[0]) && !is_young(&stamps[1])) {
        nl_sha256_of(stamps, sizeof stamps, digest);
        memcpy(&version, digest, sizeof version);
    }
    return version;
}

static bool same(char *const a[FILES], char *const b[FILES]) {
    for (int i = 0; i < FILES; i++) {
        if (a[i] != NULL && strcmp(a[i], b[i]) != 0) {
            return false;
        }
    }
    return true;
}

// ---- verifying ---------------------------------------------------------------

// Verifies pem[CERT] against pem[CA]. `text` starts with the name of the file, or is "".
static enum nl_tls_result verify_pem(const struct nl_tls_files *files, char *const pem[FILES],
                                     struct nl_tls_peer peer, char *text, size_t size) {
    char why[400];
    peer.ca = pem[CA];
    peer.ca_name = files->paths[CA];
    enum nl_tls_result result = nl_tls_verify(pem[CERT], &peer, why, sizeof why);
    text[0] = '\0';
    if (result != NL_TLS_ACCEPTED) {
        nl_text_format(text, size, "%s %s", files->paths[CERT], why);
        nl_tls_trust_explain(files->paths[CERT], pem[CERT], text, size);
    }
    return result;
}

static bool do_nodes_accept(char *const pem[FILES], char *text, size_t size) {
    const struct nl_tls_peer peer = {.usages = NL_TLS_AS_NODE,
                                     .hosts = (const char *const *)guard.hosts,
                                     .n_hosts = guard.n_hosts};
    return verify_pem(guard.files, pem, peer, text, size) == NL_TLS_ACCEPTED;
}

static struct validity read_validity(const char *path, enum nl_tls_file file) {
    char stored[NL_TLS_STORED_SIZE], *pem = NULL;
    size_t len = 0;
    struct validity v = {.error = NL_EIO};
    if (nl_fs_read(nl_tls_store_path(path, stored), PEM_BYTES_MAX, &pem, &len) != NL_OK) {
        return v;
    }
    bool ok = nl_tls_turn_times(pem, nl_clock_wall_ms() / 1000, &v.from_s, &v.until_s);
    uint64_t issuers_end_s = file == NL_TLS_CA ? nl_tls_issuers_end(pem) : UINT64_MAX;
    if (issuers_end_s < v.until_s) {
        v.until_s = issuers_end_s;
    }
    free(pem);
    v.error = ok ? NL_OK : NL_EINVAL;
    return v;
}

// ---- reloading ---------------------------------------------------------------

static int read_checked(struct nl_tls_files *files, char *pem[FILES], char *text, size_t size) {
    int rc = read_all(files, pem, text, size);
    return rc == NL_OK ? check(files, pem, text, size) : rc;
}

// Takes the texts. Returns whether they are new.
static bool replace_pem(struct nl_tls_files *files, char *pem[FILES]) {
    bool is_new = !same(pem, files->pem);
    free_pem(files->pem);
    memcpy(files->pem, pem, sizeof files->pem);
    files->parsed_s = nl_clock_wall_ms() / 1000;
    return is_new;
}

// The result of reading the guarded files, before other threads can see it.
struct reading {
    int error;
    char *pem[FILES];
    bool is_verified;  // problems.warning is set
    struct nl_tls_problems problems;
    struct validity validity[KEY];
};

// Decides whether r->pem may replace the guarded files. Keeping files that other nodes reject would
// gain nothing, and a single node could never renew a certificate that is only for servers.
static int check_replacement(struct reading *r) {
    char why[sizeof r->problems.warning];
    r->is_verified = true;
    if (!do_nodes_accept(r->pem, why, sizeof why) &&
        do_nodes_accept(guard.files->pem, r->problems.warning, sizeof why)) {
        guard.files->next_s = nl_clock_wall_ms() / 1000 + RETRY_S;
        nl_text_format(r->problems.rejected, sizeof r->problems.rejected, "%s", why);
        return NL_EINVAL;
    }
    memcpy(r->problems.warning, why, sizeof why);
    return NL_OK;
}

static void read_guarded_validity(struct validity ret[KEY]) {
    ret[CA] = read_validity(guard.files->paths[CA], NL_TLS_CA);
    ret[CERT] = read_validity(guard.files->paths[CERT], NL_TLS_CERT);
}

// The caller holds the files, or holds the mutex while no thread holds the files.
static void read_guarded(struct reading *r) {
    *r = (struct reading){0};
    r->error = read_checked(guard.files, r->pem, r->problems.rejected, sizeof r->problems.rejected);
    if (r->error == NL_OK && !same(r->pem, guard.files->pem)) {
        r->error = check_replacement(r);
    }
    read_guarded_validity(r->validity);
}

// The caller holds the mutex.
static void publish_reading(struct reading *r) {
    if (r->error == NL_OK) {
        guard.generation += replace_pem(guard.files, r->pem);
        guard.problems.rejected[0] = '\0';
    } else {
        free_pem(r->pem);
        memcpy(guard.problems.rejected, r->problems.rejected, sizeof r->problems.rejected);
    }
    if (r->is_verified) {
        memcpy(guard.problems.warning, r->problems.warning, sizeof r->problems.warning);
    }
    memcpy(guard.validity, r->validity, sizeof r->validity);
}

void nl_tls_files_hold(void) {
    pthread_mutex_lock(&guard.mutex);
    while (guard.is_held) {
        pthread_cond_wait(&guard.released, &guard.mutex);
    }
    guard.is_held = true;
    pthread_mutex_unlock(&guard.mutex);
}

int nl_tls_files_read_held(char *text, size_t size) {
    struct reading r;
    if (guard.files == NULL) {
        return NL_OK;
    }
    (void)look_again(guard.files);
    read_guarded(&r);
    pthread_mutex_lock(&guard.mutex);
    publish_reading(&r);
    pthread_mutex_unlock(&guard.mutex);
    if (r.error != NL_OK) {
        nl_text_format(text, size, "%s", r.problems.rejected);
    }
    return r.error;
}

void nl_tls_files_release(void) {
    pthread_mutex_lock(&guard.mutex);
    guard.is_held = false;
    pthread_cond_broadcast(&guard.released);
    pthread_mutex_unlock(&guard.mutex);
}

static void *read_in_background(void *unused) {
    (void)unused;
    char ignored[1];
    (void)nl_tls_files_read_held(ignored, sizeof ignored);
    nl_tls_files_release();
    return NULL;
}

// The thread must have released the files.
static void join_reader(void) {
    if (guard.has_reader) {
        pthread_join(guard.reader, NULL);
        guard.has_reader = false;
    }
}

// Reads the guarded files if they have changed. The caller holds the mutex.
static void reload_guarded(void) {
    if (guard.is_held || !needs_parsing(guard.files)) {
        return;
    }
    if (guard.files->stamps[CA].size + guard.files->stamps[CERT].size > BACKGROUND_BYTES) {
        join_reader();
        guard.has_reader = nl_thread_start(&guard.reader, read_in_background, NULL) == NL_OK;
        guard.is_held = guard.has_reader;
    }
    if (!guard.is_held) {
        struct reading r;
        read_guarded(&r);
        publish_reading(&r);
    }
}

// Updates `files` from the guarded files. The caller holds the mutex.
static int copy_guarded(struct nl_tls_files *files, bool *ret_new) {
    char *pem[FILES] = {NULL};
    *ret_new = false;
    if (files->generation == guard.generation) {
        return NL_OK;
    }
    for (int i = 0; i < FILES; i++) {
        if (files->paths[i] != NULL && (pem[i] = strdup(guard.files->pem[i])) == NULL) {
            free_pem(pem);
            return NL_ENOMEM;
        }
    }
    *ret_new = files->generation == 0 || !same(pem, files->pem);
    free_pem(files->pem);
    memcpy(files->pem, pem, sizeof pem);
    files->generation = guard.generation;
    return NL_OK;
}

// Only a forced reload reports that the guarded files were rejected.
static int follow_guarded(struct nl_tls_files *files, bool force, bool *ret_new, char *text,
                          size_t size) {
    pthread_mutex_lock(&guard.mutex);
    int rc = NL_EINVAL;
    reload_guarded();
    if (force && guard.problems.rejected[0] != '\0') {
        nl_text_format(text, size, "%s", guard.problems.rejected);
    } else if ((rc = copy_guarded(files, ret_new)) != NL_OK) {
        snprintf(text, size, "no memory");
    }
    pthread_mutex_unlock(&guard.mutex);
    return rc;
}

int nl_tls_files_reload(struct nl_tls_files *files, bool force, bool *ret_new, char *error_text,
                        size_t error_size) {
    if (files->generation != 0) {
        return follow_guarded(files, force, ret_new, error_text, error_size);
    }
    if (files->is_fixed || (!needs_parsing(files) && !force)) {
        *ret_new = false;
        return NL_OK;
    }
    char *pem[FILES] = {NULL};
    int rc = read_checked(files, pem, error_text, error_size);
    if (rc != NL_OK) {
        free_pem(pem);
        return rc;
    }
    *ret_new = replace_pem(files, pem);
    return NL_OK;
}

struct nl_tls_pem nl_tls_files_pem(const struct nl_tls_files *files) {
    return (struct nl_tls_pem){files->pem[CA], files->pem[CERT], files->pem[KEY]};
}

const char *nl_tls_files_path(const struct nl_tls_files *files, enum nl_tls_file file) {
    return files->paths[file];
}

// ---- open, close -----------------------------------------------------------

static bool copy_path(char **to, const char *path) {
    *to = path != NULL ? strdup(path) : NULL;
    return path == NULL || *to != NULL;
}

void nl_tls_files_close(struct nl_tls_files *files) {
    if (files == NULL) {
        return;
    }
    free_pem(files->pem);
    for (int i = 0; i < FILES; i++) {
        free(files->paths[i]);
    }
    free(files);
}

static int load_first(struct nl_tls_files *files, char *error_text, size_t error_size) {
    if ((files->paths[CERT] != NULL) != (files->paths[KEY] != NULL)) {
        files->bad = files->paths[CERT] != NULL ? NL_TLS_KEY : NL_TLS_CERT;
        snprintf(error_text, error_size, "TLS needs both a certificate and a key file");
        return NL_EINVAL;
    }
    look_again(files);
    int rc = read_all(files, files->pem, error_text, error_size);
    if (rc != NL_OK) {
        return rc;
    }
    files->parsed_s = nl_clock_wall_ms() / 1000;
    return check(files, files->pem, error_text, error_size);
}

static struct nl_tls_files *new_files(const char *const paths[FILES]) {
    struct nl_tls_files *files = calloc(1, sizeof *files);
    for (int i = 0; files != NULL && i < FILES; i++) {
        if (!copy_path(&files->paths[i], paths[i])) {
            nl_tls_files_close(files);
            files = NULL;
        }
    }
    return files;
}

int nl_tls_files_from_pem(const struct nl_tls_pem *pem, struct nl_tls_files **ret) {
    struct nl_tls_files *files = calloc(1, sizeof *files);
    if (files == NULL || !copy_path(&files->pem[CA], pem->ca) ||
        !copy_path(&files->pem[CERT], pem->cert) || !copy_path(&files->pem[KEY], pem->key)) {
        nl_tls_files_close(files);
        return NL_ENOMEM;
    }
    if (files->pem[CERT] != NULL) {
        take_turn(files, &files->pem[CERT]);
    }
    files->is_fixed = true;
    *ret = files;
    return NL_OK;
}

static bool is_guarded_path(const char *path, enum nl_tls_file file) {
    return guard.files != NULL && path != NULL && strcmp(path, guard.files->paths[file]) == 0;
}

int nl_tls_files_open(const char *ca_file, const char *cert_file, const char *key_file,
                      struct nl_tls_files **ret, char *error_text, size_t error_size) {
    struct nl_tls_files *files =
        new_files((const char *const[FILES]){ca_file, cert_file, key_file});
    int rc = NL_ENOMEM;
    snprintf(error_text, error_size, "no memory");
    if (files != NULL && is_guarded_path(cert_file, NL_TLS_CERT) &&
        is_guarded_path(key_file, NL_TLS_KEY) &&
        (ca_file == NULL || is_guarded_path(ca_file, NL_TLS_CA))) {
        bool is_new;
        rc = follow_guarded(files, false, &is_new, error_text, error_size);
    } else if (files != NULL) {
        rc = load_first(files, error_text, error_size);
    }
    if (rc != NL_OK) {
        nl_tls_files_close(files);
        return rc;
    }
    *ret = files;
    return NL_OK;
}

// ---- guarding ----------------------------------------------------------------

void nl_tls_files_guard(const char *const paths[NL_TLS_FILES], const char *const *hosts,
                        size_t n_hosts) {
    char ignored[256];
    nl_tls_cert_cache_enable();
    if (nl_tls_files_open(paths[CA], paths[CERT], paths[KEY], &guard.files, ignored,
                          sizeof ignored) != NL_OK) {
        return;
    }
    for (size_t i = 0; i < n_hosts && i < NL_TLS_HOSTS_MAX; i++) {
        guard.hosts[guard.n_hosts] = strdup(hosts[i]);
        guard.n_hosts += guard.hosts[guard.n_hosts] != NULL;
    }
    guard.generation = 1;
    read_guarded_validity(guard.validity);
    do_nodes_accept(guard.files->pem, guard.problems.warning, sizeof guard.problems.warning);
}

void nl_tls_files_unguard(void) {
    nl_tls_files_hold();
    join_reader();
    nl_tls_files_release();
    nl_tls_cert_cache_disable();
    nl_tls_files_close(guard.files);
    guard.files = NULL;
    while (guard.n_hosts > 0) {
        free(guard.hosts[--guard.n_hosts]);
    }
    guard.problems = (struct nl_tls_problems){0};
}

void nl_tls_files_problems(struct nl_tls_problems *ret) {
    pthread_mutex_lock(&guard.mutex);
    if (guard.files != NULL) {
        reload_guarded();
    }
    // A certificate that was not valid yet may have become valid.
    if (guard.problems.warning[0] != '\0') {
        do_nodes_accept(guard.files->pem, guard.problems.warning, sizeof guard.problems.warning);
    }
    *ret = guard.problems;
    pthread_mutex_unlock(&guard.mutex);
}

// ---- checking ----------------------------------------------------------------

static enum nl_tls_result check_dates(const struct nl_tls_files *files, char *text, size_t size) {
    char why[200];
    X509 *cert = nl_tls_parse_cert(files->pem[CERT]);
    bool bad = cert != NULL && nl_tls_date_problem(cert, why, sizeof why);
    X509_free(cert);
    if (bad) {
        nl_text_format(text, size, "%s %s", files->paths[CERT], why);
    }
    return bad ? NL_TLS_BAD_DATES : NL_TLS_ACCEPTED;
}

static int check_files(const char *const paths[FILES], struct nl_tls_peer peer,
                       enum nl_tls_file *ret_file, enum nl_tls_result *ret_result, char *text,
                       size_t size) {
    struct nl_tls_files *files = new_files(paths);
    *ret_file = NL_TLS_CERT;
    *ret_result = NL_TLS_ACCEPTED;
    if (files == NULL) {
        snprintf(text, size, "no memory");
        return NL_ENOMEM;
    }
    text[0] = '\0';
    int rc = load_first(files, text, size);
    if (rc != NL_OK) {
        *ret_file = files->bad;
    } else if (files->pem[CERT] != NULL) {
        *ret_result = files->pem[CA] != NULL ? verify_pem(files, files->pem, peer, text, size)
                                             : check_dates(files, text, size);
    }
    nl_tls_files_close(files);
    return rc;
}

int nl_tls_files_check(const char *const paths[NL_TLS_FILES], enum nl_tls_file *ret_file,
                       char *text, size_t size) {
    enum nl_tls_result result;
    return check_files(paths, (struct nl_tls_peer){0}, ret_file, &result, text, size);
}

int nl_tls_files_check_node(const char *const paths[NL_TLS_FILES], const char *const *hosts,
                            size_t n_hosts, enum nl_tls_file *ret_file,
                            enum nl_tls_result *ret_result, char *text, size_t size) {
    const struct nl_tls_peer peer = {.usages = NL_TLS_AS_NODE, .hosts = hosts, .n_hosts = n_hosts};
    return check_files(paths, peer, ret_file, ret_result, text, size);
}

static struct validity get_validity(const char *path, enum nl_tls_file file) {
    if (!is_guarded_path(path, file)) {
        return read_validity(path, file);
    }
    pthread_mutex_lock(&guard.mutex);
    reload_guarded();
    struct validity known = guard.validity[file];
    bool is_rejected = file == NL_TLS_CERT && guard.problems.rejected[0] != '\0';
    pthread_mutex_unlock(&guard.mutex);
    if (is_rejected) {
        return (struct validity){.error = NL_EINVAL};
    }
    return known.error != NL_EIO ? known : read_validity(path, file);  // NL_EIO may be temporary
}

static int get_times(const char *path, enum nl_tls_file file, uint64_t *ret_from_s,
                     uint64_t *ret_until_s) {
    struct validity v = get_validity(path, file);
    if (v.error == NL_OK) {
        *ret_from_s = v.from_s;
        *ret_until_s = v.until_s;
    }
    return v.error;
}

int nl_tls_cert_times(const char *path, uint64_t *ret_from_s, uint64_t *ret_until_s) {
    return get_times(path, NL_TLS_CERT, ret_from_s, ret_until_s);
}

int nl_tls_ca_times(const char *path, uint64_t *ret_from_s, uint64_t *ret_until_s) {
    return get_times(path, NL_TLS_CA, ret_from_s, ret_until_s);
}
