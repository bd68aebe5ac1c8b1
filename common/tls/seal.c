#include "common/tls/seal.h"

#include <openssl/cms.h>
#include <openssl/ec.h>
#include <openssl/err.h>
#include <openssl/pem.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>

#include "common/base/buf.h"
#include "common/base/err.h"
#include "common/tls/generate.h"
#include "common/tls/load.h"

static const char MAGIC[] = "NLS1";
enum { MAGIC_LEN = 4, HEAD_LEN = MAGIC_LEN + NL_SHA256_LEN, DAYS = 36500 };

bool nl_secret_name_ok(const char *name) {
    size_t len = strlen(name);
    return len > 0 && len <= NL_SEAL_NAME_MAX && name[0] != '.' &&
           strspn(name, "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789._-") == len;
}

// ---- binding to a command ----------------------------------------------------

static void hash_text(struct nl_sha256 *hash, const char *text) {
    uint8_t len[4];
    text = text != NULL ? text : "";
    nl_put_little_endian(len, strlen(text), 4);
    nl_sha256_update(hash, len, sizeof len);
    nl_sha256_update(hash, text, strlen(text));
}

static void hash_text_list(struct nl_sha256 *hash, char *const *texts, size_t n) {
    uint8_t count[4];
    nl_put_little_endian(count, n, 4);
    nl_sha256_update(hash, count, sizeof count);
    for (size_t i = 0; i < n; i++) {
        hash_text(hash, texts[i]);
    }
}

void nl_seal_use_digest(const struct nl_seal_use *use, uint8_t out[NL_SHA256_LEN]) {
    const uint8_t flags = (uint8_t)((use->input ? 1 : 0) | (use->terminal ? 2 : 0) |
                                    (use->login ? 4 : 0) | (use->login_environment ? 8 : 0));
    struct nl_sha256 *hash = nl_sha256_new();
    if (hash == NULL) {
        abort();
    }
    hash_text(hash, use->n_argv == 0 ? use->cmd : NULL);
    hash_text_list(hash, use->argv, use->n_argv);
    hash_text_list(hash, use->env, use->n_env);
    hash_text(hash, use->working_dir);
    hash_text(hash, use->as_user);
    nl_sha256_update(hash, &flags, sizeof flags);
    if (use->shell != NULL && use->shell[0] != '\0') {  // released versions hash nothing here
        hash_text(hash, use->shell);
    }
    nl_sha256_peek(hash, out);
    nl_sha256_free(hash);
}

// ---- the key -----------------------------------------------------------------

char *nl_seal_new_key(void) {
    const struct nl_tls_order order = {.name = "secrets", .clients_only = true, .days = DAYS};
    struct nl_tls_pair pair;
    char text[256], *both = NULL;
    if (nl_tls_generate(&order, NULL, &pair, text, sizeof text) != NL_OK) {
        return NULL;
    }
    size_t cert = strlen(pair.cert), size = cert + strlen(pair.key) + 1;
    both = malloc(size);
    if (both != NULL) {
        memcpy(both, pair.cert, cert);
        memcpy(both + cert, pair.key, size - cert);
    }
    nl_tls_pair_free(&pair);
    return both;
}

char *nl_seal_certificate(const char *key) {
    X509 *cert = nl_tls_parse_cert(key);
    EVP_PKEY *private = nl_tls_parse_key(key);
    char *text = NULL;
    if (cert != NULL && private != NULL && X509_check_private_key(cert, private) == 1) {
        text = nl_tls_write_cert(cert);
    }
    X509_free(cert);
    EVP_PKEY_free(private);
    ERR_clear_error();
    return text;
}

// ---- seal --------------------------------------------------------------------

// Writes the plaintext to a BIO that wipes its memory. NULL: no memory.
static BIO *write_plaintext(const uint8_t use[NL_SHA256_LEN], const struct nl_secret *secrets,
                            size_t n) {
    BIO *out = BIO_new(BIO_s_secmem());
    bool ok = out != NULL && BIO_write(out, MAGIC, MAGIC_LEN) == MAGIC_LEN &&
              BIO_write(out, use, NL_SHA256_LEN) == NL_SHA256_LEN;
    for (size_t i = 0; ok && i < n; i++) {
        uint8_t name_len = (uint8_t)strlen(secrets[i].name), len[4];
        nl_put_little_endian(len, secrets[i].len, 4);
        ok = BIO_write(out, &name_len, 1) == 1 &&
             BIO_write(out, secrets[i].name, name_len) == name_len && BIO_write(out, len, 4) == 4 &&
             (secrets[i].len == 0 ||
              BIO_write(out, secrets[i].value, (int)secrets[i].len) == (int)secrets[i].len);
    }
    if (!ok) {
        BIO_free(out);
        return NULL;
    }
    return out;
}

static int add_recipient(CMS_ContentInfo *cms, const char *pem) {
    X509 *cert = strlen(pem) <= NL_SEAL_CERTIFICATE_MAX ? nl_tls_parse_cert(pem) : NULL;
    EVP_PKEY *key = cert != NULL ? X509_get0_pubkey(cert) : NULL;
    if (key == NULL || !EVP_PKEY_is_a(key, "EC")) {
        X509_free(cert);
        return NL_EINVAL;
    }
    CMS_RecipientInfo *to = CMS_add1_recipient_cert(cms, cert, CMS_KEY_PARAM);
    EVP_PKEY_CTX *agreement = to != NULL ? CMS_RecipientInfo_get0_pkey_ctx(to) : NULL;
    X509_free(cert);
    // Derive the key with SHA-256. OpenSSL defaults to SHA-1, which some systems disable.
    return agreement != NULL && EVP_PKEY_CTX_set_ecdh_kdf_md(agreement, EVP_sha256()) == 1
               ? NL_OK
               : NL_ENOMEM;
}

static int add_shared_key(CMS_ContentInfo *cms, const uint8_t key[NL_SEAL_KEY_LEN]) {
    uint8_t *copy = OPENSSL_memdup(key, NL_SEAL_KEY_LEN), *id = OPENSSL_memdup(MAGIC, MAGIC_LEN);
    if (copy != NULL && id != NULL &&
        CMS_add0_recipient_key(cms, NID_id_aes256_wrap, copy, NL_SEAL_KEY_LEN, id, MAGIC_LEN, NULL,
                               NULL, NULL) != NULL) {
        return NL_OK;  // `cms` now owns `copy` and `id`
    }
    OPENSSL_clear_free(copy, NL_SEAL_KEY_LEN);
    OPENSSL_free(id);
    return NL_ENOMEM;
}

static int encode_cms_as_der(const CMS_ContentInfo *cms, uint8_t **ret, size_t *ret_len) {
    int len = i2d_CMS_ContentInfo(cms, NULL);
    if (len <= 0) {
        return NL_ENOMEM;
    }
    if ((size_t)len > NL_SEALED_MAX) {
        return NL_ETOOBIG;
    }
    unsigned char *end = *ret = malloc((size_t)len);
    if (end == NULL) {
        return NL_ENOMEM;
    }
    *ret_len = (size_t)i2d_CMS_ContentInfo(cms, &end);
    return NL_OK;
}

// Encrypts `document` so that each certificate's key can decrypt it, as can the symmetric key
// `shared` unless that is NULL. Takes ownership of `document`.
static int encrypt_for_recipients(BIO *document, char *const *certificates, size_t n,
                                  const uint8_t *shared, uint8_t **ret, size_t *ret_len) {
    CMS_ContentInfo *cms =
        document != NULL ? CMS_encrypt(NULL, NULL, EVP_aes_256_gcm(), CMS_BINARY | CMS_PARTIAL)
                         : NULL;
    int rv = cms != NULL ? NL_OK : NL_ENOMEM;
    for (size_t i = 0; rv == NL_OK && i < n; i++) {
        rv = add_recipient(cms, certificates[i]);
    }
    rv = rv == NL_OK && shared != NULL ? add_shared_key(cms, shared) : rv;
    if (rv == NL_OK) {
        rv = CMS_final(cms, document, NULL, CMS_BINARY) == 1 ? encode_cms_as_der(cms, ret, ret_len)
                                                             : NL_ENOMEM;
    }
    CMS_ContentInfo_free(cms);
    BIO_free(document);
    ERR_clear_error();
    return rv;
}

int nl_seal(char *const *certificates, size_t n, const uint8_t use[NL_SHA256_LEN],
            const struct nl_secret *secrets, size_t n_secrets, uint8_t **ret, size_t *ret_len) {
    return encrypt_for_recipients(write_plaintext(use, secrets, n_secrets), certificates, n, NULL,
                                  ret, ret_len);
}

int nl_seal_shared(const uint8_t key[NL_SEAL_KEY_LEN], const uint8_t use[NL_SHA256_LEN],
                   const struct nl_secret *secrets, size_t n_secrets, uint8_t **ret,
                   size_t *ret_len) {
    return encrypt_for_recipients(write_plaintext(use, secrets, n_secrets), NULL, 0, key, ret,
                                  ret_len);
}

bool nl_sealed_ok(const void *sealed, size_t len) {
    // A sealed message is a DER sequence that starts with this content type
    // (id-ct-authEnvelopedData).
    static const uint8_t TYPE[] = {0x06, 0x0b, 0x2a, 0x86, 0x48, 0x86, 0xf7,
                                   0x0d, 0x01, 0x09, 0x10, 0x01, 0x17};
    const uint8_t *data = sealed;
    size_t bytes = len > 1 && data[1] > 0x80 ? data[1] & 0x7fu : 0, content = 0;
    if (len > NL_SEALED_MAX || data == NULL || len < 2 || data[0] != 0x30 || bytes == 0 ||
        bytes > 3 || len < 2 + bytes + sizeof TYPE) {
        return false;
    }
    for (size_t i = 0; i < bytes; i++) {
        content = content << 8 | data[2 + i];
    }
    return content == len - 2 - bytes && memcmp(data + 2 + bytes, TYPE, sizeof TYPE) == 0;
}

// A CMS message identifies a recipient by its certificate's issuer and random serial number, so
// this function reads only the serial number. Parsing the whole certificate would also decode its
// key, which is slow.
bool nl_sealed_names(const void *sealed, size_t len, const char *certificate) {
    BIO *in = BIO_new_mem_buf(certificate, -1);
    char *name = NULL, *header = NULL;
    unsigned char *der = NULL;
    long der_len = 0, content = 0;
    int tag = 0, tag_class = 0;
    bool ok = in != NULL && PEM_read_bio(in, &name, &header, &der, &der_len) == 1;
    const unsigned char *at = der, *start = der;
    // Walk the DER encoding: enter the Certificate and TBSCertificate sequences, skip the version,
    // and stop at the serial number.
    while (ok && (tag != V_ASN1_INTEGER || tag_class != V_ASN1_UNIVERSAL)) {
        at += tag == V_ASN1_SEQUENCE ? 0 : content;
        start = at;
        ok = at < der + der_len &&
             (ASN1_get_object(&at, &content, &tag, &tag_class, der + der_len - at) & 0x80) == 0;
    }
    ok = ok && len > 0 && memmem(sealed, len, start, (size_t)(at - start + content)) != NULL;
    OPENSSL_free(name);
    OPENSSL_free(header);
    OPENSSL_free(der);
    BIO_free(in);
    ERR_clear_error();
    return ok;
}

// ---- open --------------------------------------------------------------------

int nl_opened_allocate(size_t size, struct nl_opened *ret) {
    void *data = mmap(NULL, size, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    if (data == MAP_FAILED) {
        return NL_ENOMEM;
    }
    (void)madvise(data, size, MADV_DONTDUMP);
    (void)mlock(data, size);  // best effort: an unprivileged agent may exceed its limit
    *ret = (struct nl_opened){.data = data, .size = size};
    return NL_OK;
}

void nl_opened_close(struct nl_opened *opened) {
    if (opened->data != NULL) {
        explicit_bzero(opened->data, opened->size);
        munmap(opened->data, opened->size);
    }
    *opened = (struct nl_opened){0};
}

bool nl_opened_next(struct nl_opened *opened, struct nl_secret *ret) {
    const uint8_t *at = opened->data + opened->at;
    size_t left = opened->len - opened->at;
    if (left == 0 || at[0] > NL_SEAL_NAME_MAX || left < (size_t)at[0] + 5) {
        return false;
    }
    const uint8_t *len = at + 1 + at[0];
    memcpy(ret->name, at + 1, at[0]);
    ret->name[at[0]] = '\0';
    ret->value = len + 4;
    ret->len = (size_t)nl_get_little_endian(len, 4);
    if (ret->len > left - at[0] - 5) {
        return false;
    }
    opened->at += at[0] + 5u + ret->len;
    return true;
}

// Validates the decrypted content. It is untrusted, because anyone with the agent's certificate can
// seal a message.
static int validate_plaintext(struct nl_opened *opened, const uint8_t use[NL_SHA256_LEN]) {
    char names[NL_SEAL_SECRETS_MAX][NL_SEAL_NAME_MAX + 1];
    struct nl_secret secret;
    size_t n = 0;
    if (opened->len < HEAD_LEN || memcmp(opened->data, MAGIC, MAGIC_LEN) != 0) {
        return NL_ECORRUPT;
    }
    if (!nl_equal_const_time(opened->data + MAGIC_LEN, use, NL_SHA256_LEN)) {
        return NL_EPERM;
    }
    for (opened->at = HEAD_LEN; nl_opened_next(opened, &secret); n++) {
        if (n == NL_SEAL_SECRETS_MAX || !nl_secret_name_ok(secret.name)) {
            return NL_ECORRUPT;
        }
        for (size_t i = 0; i < n; i++) {
            if (strcmp(names[i], secret.name) == 0) {
                return NL_ECORRUPT;
            }
        }
        memcpy(names[n], secret.name, sizeof names[n]);
    }
    int rv = opened->at == opened->len ? NL_OK : NL_ECORRUPT;
    opened->at = HEAD_LEN;
    return rv;
}

// Decrypts the message into *ret. OpenSSL checks the authentication tag only in the last read, so
// the plaintext is untrusted until then.
static int decrypt_content(CMS_ContentInfo *cms, struct nl_opened *ret) {
    BIO *in = CMS_dataInit(cms, NULL);
    int n = 1;
    if (in == NULL) {
        return NL_ECORRUPT;
    }
    while (ret->len < ret->size && n > 0) {
        n = BIO_read(in, ret->data + ret->len, (int)(ret->size - ret->len));
        ret->len += n > 0 ? (size_t)n : 0;
    }
    bool whole = n == 0 && BIO_get_cipher_status(in) == 1;
    BIO_free_all(in);
    return whole ? NL_OK : NL_ECORRUPT;
}

static int unlock_with_private_key(CMS_ContentInfo *cms, const void *key) {
    X509 *cert = nl_tls_parse_cert(key);
    EVP_PKEY *private = nl_tls_parse_key(key);
    int rv = cert != NULL && private != NULL ? NL_OK : NL_EINVAL;
    ERR_clear_error();
    if (rv == NL_OK && CMS_decrypt_set1_pkey(cms, private, cert) != 1) {
        // OpenSSL sets no error if there are recipients of this type but none for this certificate.
        unsigned long error = ERR_peek_last_error();
        bool other = error == 0 || ERR_GET_REASON(error) == CMS_R_NO_MATCHING_RECIPIENT;
        rv = other ? NL_ENOTFOUND : NL_ECORRUPT;
    }
    X509_free(cert);
    EVP_PKEY_free(private);
    return rv;
}

static int unlock_with_shared_key(CMS_ContentInfo *cms, const void *key) {
    uint8_t copy[NL_SEAL_KEY_LEN];
    memcpy(copy, key, sizeof copy);
    int ok = CMS_decrypt_set1_key(cms, copy, sizeof copy, NULL, 0);
    explicit_bzero(copy, sizeof copy);
    return ok == 1 ? NL_OK : NL_ENOTFOUND;
}

static int open_sealed(int (*unlock)(CMS_ContentInfo *cms, const void *key), const void *key,
                       const void *sealed, size_t len, const uint8_t use[NL_SHA256_LEN],
                       struct nl_opened *ret) {
    const unsigned char *at = sealed;
    *ret = (struct nl_opened){0};
    CMS_ContentInfo *cms = len <= NL_SEALED_MAX ? d2i_CMS_ContentInfo(NULL, &at, (long)len) : NULL;
    bool fits = cms != NULL && at == (const unsigned char *)sealed + len &&
                OBJ_obj2nid(CMS_get0_type(cms)) == NID_id_smime_ct_authEnvelopedData;
    int rv = fits ? unlock(cms, key) : NL_ECORRUPT;
    // The plaintext is shorter than the sealed message, so `len` bytes are enough.
    rv = rv == NL_OK ? nl_opened_allocate(len, ret) : rv;
    rv = rv == NL_OK ? decrypt_content(cms, ret) : rv;
    rv = rv == NL_OK ? validate_plaintext(ret, use) : rv;
    if (rv != NL_OK) {
        nl_opened_close(ret);
    }
    CMS_ContentInfo_free(cms);
    ERR_clear_error();
    return rv;
}

int nl_seal_open(const char *key, const void *sealed, size_t len, const uint8_t use[NL_SHA256_LEN],
                 struct nl_opened *ret) {
    return open_sealed(unlock_with_private_key, key, sealed, len, use, ret);
}

int nl_seal_open_shared(const uint8_t key[NL_SEAL_KEY_LEN], const void *sealed, size_t len,
                        const uint8_t use[NL_SHA256_LEN], struct nl_opened *ret) {
    return open_sealed(unlock_with_shared_key, key, sealed, len, use, ret);
}
