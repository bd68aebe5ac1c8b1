#include "common/rpc/interpose/bio_pair.h"

#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "common/rpc/interpose/hand_over.h"

enum { DEFAULT_CAPACITY = 17 * 1024 };  // a whole TLS record

// One BIO of a pair, with the bytes that were written to it and that its peer has not read yet.
struct half {
    struct half *peer;  // NULL once the other half has been freed
    char *data;         // a ring buffer; NULL while `len` is 0
    size_t start, len, capacity;
};

static BIO_METHOD *method;

// gRPC uses a pair from several threads, one at a time. It holds SecurityHandshaker::mu_ during the
// handshake and secure_endpoint::protector_mu after it, and frees the pair with its last reference.
// ThreadSanitizer sees none of this, so each use is enclosed in enter() and leave().
static struct half *enter(BIO *bio) {
    struct half *own = BIO_get_data(bio);
    NL_RPC_HAND_BACK(own);
    return own;
}

static void leave(struct half *own) {
    struct half *peer = own->peer;
    NL_RPC_HAND_OUT(own);
    if (peer != NULL) {
        NL_RPC_HAND_OUT(peer);
    }
}

static int write_ring(BIO *bio, struct half *own, const char *data, int size) {
    BIO_clear_retry_flags(bio);
    if (size <= 0) {
        return 0;
    }
    size_t n = MIN((size_t)size, own->capacity - own->len);
    if (n == 0) {
        BIO_set_retry_write(bio);
        return -1;
    }
    if (own->data == NULL && (own->data = malloc(own->capacity)) == NULL) {
        return -1;
    }
    size_t end = (own->start + own->len) % own->capacity, first = MIN(n, own->capacity - end);
    memcpy(own->data + end, data, first);
    memcpy(own->data, data + first, n - first);
    own->len += n;
    return (int)n;
}

static int read_ring(BIO *bio, struct half *peer, char *data, int size) {
    BIO_clear_retry_flags(bio);
    if (size <= 0 || peer == NULL) {
        return 0;
    }
    size_t n = MIN((size_t)size, peer->len);
    if (n == 0) {
        BIO_set_retry_read(bio);
        return -1;
    }
    size_t first = MIN(n, peer->capacity - peer->start);
    memcpy(data, peer->data + peer->start, first);
    memcpy(data + first, peer->data, n - first);
    peer->start = (peer->start + n) % peer->capacity;
    peer->len -= n;
    if (peer->len == 0) {
        free(peer->data);
        peer->data = NULL;
        peer->start = 0;
    }
    return (int)n;
}

static long query(const struct half *own, int command) {
    switch (command) {
        case BIO_CTRL_PENDING:
            return own->peer != NULL ? (long)own->peer->len : 0;
        case BIO_CTRL_WPENDING:
            return (long)own->len;
        case BIO_CTRL_EOF:
            return own->peer == NULL;
        default:
            return command == BIO_CTRL_FLUSH;
    }
}

static int write_half(BIO *bio, const char *data, int size) {
    struct half *own = enter(bio);
    int n = write_ring(bio, own, data, size);
    leave(own);
    return n;
}

static int read_half(BIO *bio, char *data, int size) {
    struct half *own = enter(bio);
    int n = read_ring(bio, own->peer, data, size);
    leave(own);
    return n;
}

static long control_half(BIO *bio, int command, long number, void *pointer) {
    struct half *own = enter(bio);
    (void)number;
    (void)pointer;
    long result = query(own, command);
    leave(own);
    return result;
}

static int destroy_half(BIO *bio) {
    struct half *own = enter(bio);
    if (own->peer != NULL) {
        own->peer->peer = NULL;
    }
    leave(own);
    free(own->data);
    free(own);
    return 1;
}

static void create_bio_method(void) {
    method = BIO_meth_new(BIO_TYPE_BIO, "nodelink BIO pair");
    if (method != NULL) {
        BIO_meth_set_write(method, write_half);
        BIO_meth_set_read(method, read_half);
        BIO_meth_set_ctrl(method, control_half);
        BIO_meth_set_destroy(method, destroy_half);
    }
}

static BIO *new_half(size_t capacity) {
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    pthread_once(&once, create_bio_method);
    struct half *own = calloc(1, sizeof *own);
    BIO *bio = own != NULL && method != NULL ? BIO_new(method) : NULL;
    if (bio == NULL) {
        free(own);
        return NULL;
    }
    own->capacity = capacity != 0 ? capacity : DEFAULT_CAPACITY;
    BIO_set_data(bio, own);
    BIO_set_init(bio, 1);
    return bio;
}

// Weak, because a program that links OpenSSL statically may also contain the original.
__attribute__((weak, visibility("default"))) int BIO_new_bio_pair(BIO **bio1, size_t writebuf1,
                                                                  BIO **bio2, size_t writebuf2) {
    *bio1 = new_half(writebuf1);
    *bio2 = *bio1 != NULL ? new_half(writebuf2) : NULL;
    if (*bio2 == NULL) {
        BIO_free(*bio1);
        *bio1 = NULL;
        return 0;
    }
    struct half *first = BIO_get_data(*bio1), *second = BIO_get_data(*bio2);
    first->peer = second;
    second->peer = first;
    leave(first);
    return 1;
}

bool nl_bio_is_pair(const BIO *bio) {
    return bio != NULL && BIO_method_type(bio) == BIO_TYPE_BIO;
}
