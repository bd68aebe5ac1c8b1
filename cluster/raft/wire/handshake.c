#include "cluster/raft/wire/handshake.h"

#include <string.h>

#include "common/base/buf.h"
#include "common/base/crypto.h"
#include "common/base/err.h"

static const char magic[8] = {'n', 'l', 'r', 'a', 'f', 't', '1', '\n'};
static const char by_id[8] = {'n', 'l', 'r', 'a', 'f', 't', '2', '\n'};
static const char has_directory[8] = {'n', 'l', 'd', 'i', 'r', 'i', 'd', '\n'};
static const char ready[NL_HS_READY_LEN] = {'n', 'l', 'r', 'e', 'a', 'd', 'y', '\n'};

// Hashing each text first makes every field of the transcript of fixed length, and the binding is
// the last: no two different inputs give the same bytes.
static uint8_t *put_text(uint8_t *at, const char *text) {
    nl_sha256_of(text, strlen(text), at);
    return at + NL_SHA256_LEN;
}

static void mac(const struct nl_handshake *hs, const char *direction, uint8_t out[NL_HS_MAC_LEN]) {
    uint8_t transcript[4 * NL_SHA256_LEN + 16 + 2 * NL_HS_NONCE_LEN + NL_HS_BINDING_LEN];
    size_t len = sizeof transcript - NL_HS_BINDING_LEN;
    uint8_t *at = put_text(transcript, direction);
    at = put_text(at, hs->cluster_name);
    at = put_text(at, hs->by_id ? "" : hs->client_address);
    at = put_text(at, hs->by_id ? "" : hs->server_address);
    nl_put_little_endian(at, hs->client_id, 8);
    nl_put_little_endian(at + 8, hs->server_id, 8);
    memcpy(at + 16, hs->client_nonce, NL_HS_NONCE_LEN);
    memcpy(at + 16 + NL_HS_NONCE_LEN, hs->server_nonce, NL_HS_NONCE_LEN);
    if (hs->binding != NULL) {
        memcpy(transcript + len, hs->binding, NL_HS_BINDING_LEN);
        len += NL_HS_BINDING_LEN;
    }
    nl_hmac_sha256(hs->secret, hs->secret_len, transcript, len, out);
}

static void make_nonce(const struct nl_handshake *hs, uint8_t out[NL_HS_NONCE_LEN]) {
    nl_random_bytes(out, NL_HS_NONCE_LEN);
    if (hs->directory != 0) {
        memcpy(out, has_directory, 8);
        nl_put_little_endian(out + 8, hs->directory, 8);
    }
}

uint64_t nl_hs_directory(const uint8_t nonce[NL_HS_NONCE_LEN]) {
    return memcmp(nonce, has_directory, 8) == 0 ? nl_get_little_endian(nonce + 8, 8) : 0;
}

void nl_hs_make_hello(struct nl_handshake *hs, uint8_t out[NL_HS_HELLO_LEN]) {
    make_nonce(hs, hs->client_nonce);
    memcpy(out, hs->by_id ? by_id : magic, 8);
    nl_put_little_endian(out + 8, hs->client_id, 8);
    nl_put_little_endian(out + 16, hs->server_id, 8);
    put_text(out + 24, hs->cluster_name);
    memcpy(out + 56, hs->client_nonce, NL_HS_NONCE_LEN);
}

int nl_hs_read_hello(struct nl_handshake *hs, const uint8_t in[NL_HS_HELLO_LEN],
                     uint64_t *ret_client, uint64_t *ret_server) {
    uint8_t name[NL_SHA256_LEN];
    hs->by_id = memcmp(in, by_id, 8) == 0;
    if (!hs->by_id && memcmp(in, magic, 8) != 0) {
        return NL_EINVAL;
    }
    put_text(name, hs->cluster_name);
    if (memcmp(in + 24, name, sizeof name) != 0) {
        return NL_EPERM;
    }
    *ret_client = nl_get_little_endian(in + 8, 8);
    *ret_server = nl_get_little_endian(in + 16, 8);
    memcpy(hs->client_nonce, in + 56, NL_HS_NONCE_LEN);
    return NL_OK;
}

void nl_hs_make_challenge(struct nl_handshake *hs, uint8_t out[NL_HS_CHALLENGE_LEN]) {
    make_nonce(hs, hs->server_nonce);
    memcpy(out, magic, 8);
    memcpy(out + 8, hs->server_nonce, NL_HS_NONCE_LEN);
    mac(hs, "nodelink raft server", out + 8 + NL_HS_NONCE_LEN);
}

int nl_hs_answer_challenge(struct nl_handshake *hs, const uint8_t in[NL_HS_CHALLENGE_LEN],
                           uint8_t out[NL_HS_PROOF_LEN]) {
    uint8_t want[NL_HS_MAC_LEN];
    if (memcmp(in, magic, 8) != 0) {
        return NL_EINVAL;
    }
    memcpy(hs->server_nonce, in + 8, NL_HS_NONCE_LEN);
    mac(hs, "nodelink raft server", want);
    if (!nl_equal_const_time(want, in + 8 + NL_HS_NONCE_LEN, sizeof want)) {
        return NL_EAUTH;
    }
    mac(hs, "nodelink raft client", out);
    return NL_OK;
}

int nl_hs_check_proof(const struct nl_handshake *hs, const uint8_t in[NL_HS_PROOF_LEN]) {
    uint8_t want[NL_HS_MAC_LEN];
    mac(hs, "nodelink raft client", want);
    return nl_equal_const_time(want, in, sizeof want) ? NL_OK : NL_EAUTH;
}

void nl_hs_make_ready(uint8_t out[NL_HS_READY_LEN]) {
    memcpy(out, ready, sizeof ready);
}

bool nl_hs_is_ready(const uint8_t in[NL_HS_READY_LEN]) {
    return memcmp(in, ready, sizeof ready) == 0;
}
