#include "common/tls/cert_cache.h"

#include <pthread.h>
#include <search.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/crypto.h"

// The encoded size of the certificates. It is enough for a node's three files at their largest,
// before and after a change. A full cache is emptied.
enum { BYTES_MAX = 5 << 20 };

struct cached_cert {
    uint8_t sha256[NL_SHA256_LEN];
    X509 *cert;
};

static struct {
    pthread_mutex_t mutex;
    bool is_enabled;
    void *entries;  // a tree of tsearch
    size_t bytes;
} cache = {.mutex = PTHREAD_MUTEX_INITIALIZER};

static int compare_entries(const void *a, const void *b) {
    return memcmp(((const struct cached_cert *)a)->sha256, ((const struct cached_cert *)b)->sha256,
                  NL_SHA256_LEN);
}

static void free_entry(void *entry) {
    X509_free(((struct cached_cert *)entry)->cert);
    free(entry);
}

// The caller holds the mutex, and destroys the returned tree after releasing it.
static void *take_entries(void) {
    void *entries = cache.entries;
    cache.entries = NULL;
    cache.bytes = 0;
    return entries;
}

void nl_tls_cert_cache_enable(void) {
    pthread_mutex_lock(&cache.mutex);
    cache.is_enabled = true;
    pthread_mutex_unlock(&cache.mutex);
}

void nl_tls_cert_cache_disable(void) {
    pthread_mutex_lock(&cache.mutex);
    cache.is_enabled = false;
    void *dropped = take_entries();
    pthread_mutex_unlock(&cache.mutex);
    tdestroy(dropped, free_entry);
}

static X509 *find_cert(const struct cached_cert *key) {
    pthread_mutex_lock(&cache.mutex);
    struct cached_cert *const *found = tfind(key, &cache.entries, compare_entries);
    X509 *cert = found != NULL && X509_up_ref((*found)->cert) == 1 ? (*found)->cert : NULL;
    pthread_mutex_unlock(&cache.mutex);
    return cert;
}

static void keep_cert(const struct cached_cert *parsed, size_t bytes) {
    struct cached_cert *entry = malloc(sizeof *entry);
    if (entry == NULL || X509_up_ref(parsed->cert) != 1) {
        free(entry);
        return;
    }
    *entry = *parsed;
    pthread_mutex_lock(&cache.mutex);
    void *dropped = cache.bytes + bytes > BYTES_MAX ? take_entries() : NULL;
    struct cached_cert *const *kept =
        cache.is_enabled ? tsearch(entry, &cache.entries, compare_entries) : NULL;
    bool is_kept = kept != NULL && *kept == entry;  // another thread may have been faster
    cache.bytes += is_kept ? bytes : 0;
    pthread_mutex_unlock(&cache.mutex);
    tdestroy(dropped, free_entry);
    if (!is_kept) {
        free_entry(entry);
    }
}

X509 *nl_tls_cert_cache_parse(const unsigned char *der, long len) {
    struct cached_cert entry;
    nl_sha256_of(der, (size_t)len, entry.sha256);
    entry.cert = find_cert(&entry);
    if (entry.cert == NULL && (entry.cert = d2i_X509(NULL, &der, len)) != NULL) {
        keep_cert(&entry, (size_t)len);
    }
    return entry.cert;
}
