#include "common/base/crypto.h"

#include <ctype.h>
#include <errno.h>
#include <openssl/crypto.h>
#include <openssl/evp.h>
#include <openssl/hmac.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>

#include "common/base/err.h"

struct nl_sha256 {
    EVP_MD_CTX *ctx;
    EVP_MD_CTX *scratch;  // for peek: finishing destroys a context
};

// A digest that fails after its context was made means a broken library or no memory
// for a few hundred bytes. Going on would hand out wrong digests.
static void require(int ok, const char *what) {
    if (ok != 1) {
        fprintf(stderr, "crypto: %s failed\n", what);
        abort();
    }
}

void nl_random_bytes(void *out, size_t len) {
    uint8_t *at = out;
    while (len > 0) {
        ssize_t n = getrandom(at, len, 0);
        if (n < 0 && errno == EINTR) {
            continue;
        }
        require(n > 0, "getrandom");
        at += n;
        len -= (size_t)n;
    }
}

// glibc has it since 2.36, and the archive of libstdc++ asks for it: programs that carry that one
// run with older ones, too.
uint32_t arc4random(void) {
    uint32_t value;
    nl_random_bytes(&value, sizeof value);
    return value;
}

static const char alphabet[] = "abcdefghijklmnopqrstuvwxyz234567";

bool nl_starts_with_random_id(const char *text) {
    return strspn(text, alphabet) == 26 && (text[26] == '\0' || text[26] == '-');
}

void nl_random_id(char out[27]) {
    uint8_t random[26];
    nl_random_bytes(random, sizeof random);
    for (size_t i = 0; i < sizeof random; i++) {
        out[i] = alphabet[random[i] & 31];  // 256 is a multiple of 32: no bias
    }
    out[26] = '\0';
}

// Looked up once: with EVP_sha256() each digest finds the implementation anew, which takes longer
// than hashing a command does.
static EVP_MD *sha256;

static void fetch_sha256(void) {
    sha256 = EVP_MD_fetch(NULL, "SHA2-256", NULL);
    require(sha256 != NULL, "EVP_MD_fetch");
}

static const EVP_MD *sha256_md(void) {
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    pthread_once(&once, fetch_sha256);
    return sha256;
}

void nl_sha256_of(const void *data, size_t len, uint8_t out[NL_SHA256_LEN]) {
    require(EVP_Digest(data, len, out, NULL, sha256_md(), NULL), "EVP_Digest");
}

struct nl_sha256 *nl_sha256_new(void) {
    struct nl_sha256 *h = calloc(1, sizeof *h);
    if (h == NULL) {
        return NULL;
    }
    h->ctx = EVP_MD_CTX_new();
    h->scratch = EVP_MD_CTX_new();
    if (h->ctx == NULL || h->scratch == NULL || EVP_DigestInit_ex(h->ctx, sha256_md(), NULL) != 1) {
        nl_sha256_free(h);
        return NULL;
    }
    return h;
}

void nl_sha256_update(struct nl_sha256 *h, const void *data, size_t len) {
    require(EVP_DigestUpdate(h->ctx, data, len), "EVP_DigestUpdate");
}

void nl_sha256_peek(const struct nl_sha256 *h, uint8_t out[NL_SHA256_LEN]) {
    require(EVP_MD_CTX_copy_ex(h->scratch, h->ctx), "EVP_MD_CTX_copy_ex");
    require(EVP_DigestFinal_ex(h->scratch, out, NULL), "EVP_DigestFinal_ex");
}

void nl_sha256_free(struct nl_sha256 *h) {
    if (h == NULL) {
        return;
    }
    EVP_MD_CTX_free(h->ctx);
    EVP_MD_CTX_free(h->scratch);
    free(h);
}

void nl_hmac_sha256(const void *key, size_t key_len, const void *data, size_t len,
                    uint8_t out[NL_SHA256_LEN]) {
    // A NULL key means "the previous one" to HMAC().
    const void *k = key_len > 0 ? key : "";
    require(key_len <= INT32_MAX, "HMAC key length");
    require(HMAC(EVP_sha256(), k, (int)key_len, data, len, out, NULL) != NULL, "HMAC");
}

bool nl_equal_const_time(const void *a, const void *b, size_t len) {
    return CRYPTO_memcmp(a, b, len) == 0;
}

void nl_hex_encode(const void *data, size_t len, char *out) {
    require(OPENSSL_buf2hexstr_ex(out, 2 * len + 1, nullptr, data, len, '\0'), "hex encoding");
    for (; *out != '\0'; out++) {
        *out = (char)tolower((unsigned char)*out);
    }
}

// The text is checked first, because a failure would stay in OpenSSL's error queue, where TLS
// code would find it.
int nl_hex_decode(const char *hex, uint8_t *out, size_t len) {
    if (strspn(hex, "0123456789abcdefABCDEF") != 2 * len || hex[2 * len] != '\0') {
        return NL_EINVAL;
    }
    require(OPENSSL_hexstr2buf_ex(out, len, nullptr, hex, '\0'), "hex decoding");
    return NL_OK;
}

size_t nl_base64_encode(const void *data, size_t len, char *out) {
    require(len <= INT32_MAX / 4 * 3, "base64 length");
    return (size_t)EVP_EncodeBlock((uint8_t *)out, data, (int)len);
}

static void translate(char *text, const char *from, const char *to) {
    for (; (text = strpbrk(text, from)) != nullptr; text++) {
        *text = to[strchr(from, *text) - from];
    }
}

void nl_base64url_encode(const void *data, size_t len, char *out) {
    nl_base64_encode(data, len, out);
    translate(out, "+/", "-_");
}

// EVP_DecodeBlock alone would skip blanks at both ends, accept '=' anywhere, and count the padding
// as data.
int nl_base64_decode(const char *text, uint8_t **ret, size_t *ret_len) {
    static const char DIGITS[] = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    size_t len = strlen(text), digits = strspn(text, DIGITS), padding = len - digits;
    if (len % 4 != 0 || len > INT32_MAX || padding > 2 || strspn(text + digits, "=") != padding) {
        return NL_EINVAL;
    }
    uint8_t *out = malloc(len / 4 * 3 + 1);
    if (out == NULL) {
        return NL_ENOMEM;
    }
    require(EVP_DecodeBlock(out, (const uint8_t *)text, (int)len) >= 0, "EVP_DecodeBlock");
    *ret = out;
    *ret_len = len / 4 * 3 - padding;
    out[*ret_len] = '\0';
    return NL_OK;
}

size_t nl_base64url_decode(const char *text, size_t len, uint8_t *out, size_t size) {
    char *padded = nullptr;
    uint8_t *data = nullptr;
    size_t n = 0;
    if (len > INT32_MAX ||
        asprintf(&padded, "%.*s%.*s", (int)len, text, (int)(-len % 4), "===") < 0) {
        return SIZE_MAX;
    }
    translate(padded, "-_", "+/");
    bool ok = nl_base64_decode(padded, &data, &n) == NL_OK && n <= size && n == len * 3 / 4;
    if (ok) {
        nl_base64url_encode(data, n, padded);  // only the one encoding of these bytes is valid
        ok = memcmp(padded, text, len) == 0;
        memcpy(out, data, n);
    }
    free(padded);
    free(data);
    return ok ? n : SIZE_MAX;
}
