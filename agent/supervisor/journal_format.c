#include "agent/supervisor/journal_format.h"

#include <nodelink/v1/task.pb-c.h>
#include <stdio.h>
#include <string.h>
#include <xxhash.h>

#include "agent/supervisor/core/convert.h"
#include "common/base/buf.h"
#include "common/base/err.h"
#include "common/base/text.h"

static const uint8_t magic[8] = {'N', 'L', 'S', 'U', 'P', 'J', '\r', '\n'};

enum { SECTOR = 512, PAYLOAD_MAX = 64 * 1024 };

// The top bit of a command's timeout is `scanned`. Older supervisors would reject a longer record,
// and never use the timeout of a command that they did not start.
static const uint64_t SCANNED = (uint64_t)1 << 63;

// ---- encoding --------------------------------------------------------------

void sup_journal_encode_header(uint64_t nonce, uint8_t out[SUP_JOURNAL_HEADER]) {
    memset(out, 0, SUP_JOURNAL_HEADER);
    memcpy(out, magic, sizeof magic);
    nl_put_little_endian(out + 8, SUP_JOURNAL_VERSION, 4);
    nl_put_little_endian(out + 16, nonce, 8);
    nl_put_little_endian(out + 24, XXH64(out, 24, 0), 8);
}

static int append_u32(struct nl_buf *out, uint32_t v) {
    uint8_t bytes[4];
    nl_put_little_endian(bytes, v, 4);
    return nl_buf_append(out, bytes, sizeof bytes);
}

static int append_u64(struct nl_buf *out, uint64_t v) {
    uint8_t bytes[8];
    nl_put_little_endian(bytes, v, 8);
    return nl_buf_append(out, bytes, sizeof bytes);
}

static int append_all_u64(struct nl_buf *out, const uint64_t *v, size_t n) {
    int rv = NL_OK;
    for (size_t i = 0; i < n && rv == NL_OK; i++) {
        rv = append_u64(out, v[i]);
    }
    return rv;
}

static int append_result(struct nl_buf *out, const struct sup_result *r) {
    struct sup_result_message m;
    sup_result_to_message(r, &m);
    size_t len = nodelink__v1__task_result__get_packed_size(&m.message);
    int rv = nl_buf_reserve(out, len);
    if (rv == NL_OK) {
        out->len += nodelink__v1__task_result__pack(&m.message, out->data + out->len);
    }
    sup_result_message_close(&m);
    return rv;
}

// The last byte is there of Docker operations only.
static int append_intent(struct nl_buf *out, const struct sup_record *r) {
    uint64_t timeout = r->timeout_ms;
    if (r->docker == 0) {
        timeout = (timeout & ~SCANNED) | (r->scanned ? SCANNED : 0);
    }
    int rv = append_all_u64(out, (uint64_t[]){r->epoch, timeout, r->grace_ms}, 3);
    if (rv == NL_OK) {
        rv = nl_buf_append(out, r->digest, sizeof r->digest);
    }
    return rv == NL_OK && r->docker != 0 ? nl_buf_append(out, &r->docker, 1) : rv;
}

static int append_body(struct nl_buf *out, const struct sup_record *r) {
    int rv;
    switch (r->type) {
        case SUP_REC_INTENT:
            return append_intent(out, r);
        case SUP_REC_STARTED:
            rv = append_all_u64(
                out, (uint64_t[]){(uint64_t)r->pid, r->pid_start, r->started_wall_ms}, 3);
            return rv == NL_OK ? nl_buf_append(out, r->boot, sizeof r->boot) : rv;
        case SUP_REC_RESULT:
            return append_result(out, &r->result);
        case SUP_REC_DROPPED:
            return append_all_u64(out, r->base, 2);
        case SUP_REC_FORGOTTEN:
        case SUP_REC_SPENT:
            return NL_OK;
    }
    return NL_EINVAL;
}

static int append_payload(struct nl_buf *out, const struct sup_record *r) {
    uint8_t id_len = (uint8_t)strlen(r->id);
    int rv = nl_buf_append(out, &id_len, 1);
    if (rv == NL_OK) {
        rv = nl_buf_append(out, r->id, id_len);
    }
    if (rv == NL_OK) {
        rv = append_u32(out, r->attempt);
    }
    return rv == NL_OK ? append_body(out, r) : rv;
}

void sup_journal_seal(uint8_t *record, size_t len, uint32_t type, uint64_t nonce,
                      uint64_t durable) {
    nl_put_little_endian(record, len, 4);
    nl_put_little_endian(record + 4, type, 4);
    nl_put_little_endian(record + 8, durable, 8);
    nl_put_little_endian(record + 16, XXH64(record + SUP_RECORD_HEADER, len, nonce), 8);
    nl_put_little_endian(record + 24, XXH64(record, 24, nonce), 8);
}

int sup_journal_encode(struct nl_buf *out, const struct sup_record *r, uint64_t nonce,
                       uint64_t durable) {
    uint8_t head[SUP_RECORD_HEADER] = {0};
    size_t start = out->len;
    int rv = nl_buf_append(out, head, sizeof head);
    if (rv == NL_OK) {
        rv = append_payload(out, r);
    }
    if (rv != NL_OK) {
        out->len = start;
        return rv;
    }
    size_t len = out->len - start - sizeof head;
    sup_journal_seal(out->data + start, len, (uint32_t)r->type, nonce, durable);
    return NL_OK;
}

// ---- decoding --------------------------------------------------------------

struct reader {
    const uint8_t *at;
    size_t left;
    bool bad;
};

static const uint8_t *take_bytes(struct reader *r, size_t n) {
    if (r->bad || r->left < n) {
        r->bad = true;
        return NULL;
    }
    const uint8_t *at = r->at;
    r->at += n;
    r->left -= n;
    return at;
}

static uint64_t take_u64(struct reader *r) {
    const uint8_t *at = take_bytes(r, 8);
    return at != NULL ? nl_get_little_endian(at, 8) : 0;
}

static void take_copy(struct reader *r, void *out, size_t n) {
    const uint8_t *at = take_bytes(r, n);
    if (at != NULL) {
        memcpy(out, at, n);
    }
}

static void decode_result(struct reader *r, struct sup_result *out) {
    Nodelink__V1__TaskResult *m = nodelink__v1__task_result__unpack(NULL, r->left, r->at);
    if (m == NULL || sup_result_from_message(m, out) != NL_OK) {
        r->bad = true;
    }
    if (m != NULL) {
        nodelink__v1__task_result__free_unpacked(m, NULL);
    }
    r->left = 0;
}

static void decode_key(struct reader *r, struct sup_record *out) {
    const uint8_t *id_len = take_bytes(r, 1);
    if (id_len == NULL || *id_len > SUP_ID_LEN_MAX) {
        r->bad = true;
        return;
    }
    take_copy(r, out->id, *id_len);
    const uint8_t *attempt = take_bytes(r, 4);
    out->attempt = attempt != NULL ? (uint32_t)nl_get_little_endian(attempt, 4) : 0;
    if (strlen(out->id) != *id_len || !nl_text_id_ok(out->id)) {
        r->bad = true;
    }
}

static int decode_record(uint32_t type, const uint8_t *payload, size_t len,
                         struct sup_record *out) {
    struct reader r = {.at = payload, .left = len};
    memset(out, 0, sizeof *out);
    out->type = (enum sup_record_type)type;
    decode_key(&r, out);
    switch (r.bad ? 0 : type) {
        case SUP_REC_INTENT:
            out->epoch = take_u64(&r);
            out->timeout_ms = take_u64(&r);
            out->grace_ms = take_u64(&r);
            take_copy(&r, out->digest, sizeof out->digest);
            if (r.left > 0) {
                take_copy(&r, &out->docker, 1);
                r.bad = r.bad || (out->docker & SUP_DOCKER) == 0 || out->docker > 7;
            } else {
                out->scanned = (out->timeout_ms & SCANNED) != 0;
                out->timeout_ms &= ~SCANNED;
            }
            break;
        case SUP_REC_STARTED:
            out->pid = (int32_t)take_u64(&r);
            out->pid_start = take_u64(&r);
            out->started_wall_ms = take_u64(&r);
            take_copy(&r, out->boot, sizeof out->boot);
            break;
        case SUP_REC_RESULT:
            decode_result(&r, &out->result);
            break;
        case SUP_REC_DROPPED:
            out->base[0] = take_u64(&r);
            out->base[1] = take_u64(&r);
            break;
        case SUP_REC_FORGOTTEN:
        case SUP_REC_SPENT:
            break;
        default:
            return NL_EINVAL;
    }
    return r.bad || r.left != 0 ? NL_EINVAL : NL_OK;
}

static bool head_ok(const uint8_t *head, uint64_t nonce) {
    return nl_get_little_endian(head + 24, 8) == XXH64(head, 24, nonce) &&
           nl_get_little_endian(head, 4) <= PAYLOAD_MAX;
}

// Whether [from, to) has a whole disk sector (or what the range has of it) of zeros: what a
// power loss leaves of an append whose length was recorded before its data.
static bool has_zero_sector(const uint8_t *data, size_t len, size_t from, size_t to) {
    for (size_t at = from; at < to;) {
        size_t end = (at / SECTOR + 1) * SECTOR;
        end = end > len ? len : end;
        size_t i = at;
        while (i < end && data[i] == 0) {
            i++;
        }
        if (i == end) {
            return true;
        }
        at = end;
    }
    return false;
}

// Whether any record after `from` was written when the bytes at `from` were already durable.
static bool durable_since(const uint8_t *data, size_t len, size_t from, uint64_t nonce) {
    for (size_t at = from + 1; at + SUP_RECORD_HEADER <= len; at++) {
        if (head_ok(data + at, nonce) && nl_get_little_endian(data + at + 8, 8) > from) {
            return true;
        }
    }
    return false;
}

static void bad_record(const uint8_t *data, size_t len, size_t at, size_t end, bool is_short,
                       struct sup_journal_scan *ret) {
    end = end > len ? len : end;
    bool torn = is_short || has_zero_sector(data, len, at, end);
    bool durable = durable_since(data, len, at, ret->nonce);
    ret->verdict = torn && !durable ? SUP_JOURNAL_TORN : SUP_JOURNAL_CORRUPT;
    ret->why = durable ? "a durable record is damaged" : "a record's checksum is wrong";
    if (ret->verdict == SUP_JOURNAL_TORN) {
        ret->why = "the last append was cut short";
    }
}

static bool scan_header(const uint8_t *data, size_t len, struct sup_journal_scan *ret) {
    ret->good = 0;
    ret->verdict = SUP_JOURNAL_CORRUPT;
    // The header is written whole, with fsync and rename: no crash leaves a part of it.
    if (len < SUP_JOURNAL_HEADER || memcmp(data, magic, sizeof magic) != 0) {
        ret->why = "this is not a journal";
        return false;
    }
    if (nl_get_little_endian(data + 24, 8) != XXH64(data, 24, 0)) {
        ret->why = "the header's checksum is wrong";
        return false;
    }
    if (nl_get_little_endian(data + 8, 4) != SUP_JOURNAL_VERSION) {
        ret->verdict = SUP_JOURNAL_VERSION_UNKNOWN;
        ret->why = "it was written by another version";
        return false;
    }
    ret->nonce = nl_get_little_endian(data + 16, 8);
    ret->good = SUP_JOURNAL_HEADER;
    return true;
}

void sup_journal_scan(const uint8_t *data, size_t len, sup_journal_take take, void *user,
                      struct sup_journal_scan *ret) {
    memset(ret, 0, sizeof *ret);
    if (!scan_header(data, len, ret)) {
        return;
    }
    ret->verdict = SUP_JOURNAL_WHOLE;
    while (ret->good < len) {
        size_t at = ret->good, left = len - at;
        if (left < SUP_RECORD_HEADER || !head_ok(data + at, ret->nonce)) {
            bad_record(data, len, at, at + SUP_RECORD_HEADER, left < SUP_RECORD_HEADER, ret);
            return;
        }
        const uint8_t *head = data + at, *payload = head + SUP_RECORD_HEADER;
        size_t body = nl_get_little_endian(head, 4), total = SUP_RECORD_HEADER + body;
        if (left < total ||
            XXH64(payload, body, ret->nonce) != nl_get_little_endian(head + 16, 8)) {
            bad_record(data, len, at, at + total, left < total, ret);
            return;
        }
        struct sup_record record;
        if (decode_record((uint32_t)nl_get_little_endian(head + 4, 4), payload, body, &record) !=
            NL_OK) {
            ret->verdict = SUP_JOURNAL_CORRUPT;
            ret->why = "a record's content is malformed";
            return;
        }
        if (take != NULL && take(user, &record) != NL_OK) {
            ret->verdict = SUP_JOURNAL_REJECTED;
            ret->why = "a record contradicts the ones before it";
            return;
        }
        ret->good += total;
    }
}
