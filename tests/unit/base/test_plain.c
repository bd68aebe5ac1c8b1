// Tests for extracting one file from a file stream. The file is either complete or reported as
// incomplete.
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "common/base/crypto.h"
#include "common/tree/entry.h"
#include "common/tree/plain.h"

enum { ROOM = 1 << 19, HOLE_AT = 20, AFTER_HOLE = 100000, SIZE = 150000 };

// ---- streams ---------------------------------------------------------------

static uint8_t stream[ROOM], file[SIZE];
static size_t stream_len;

static void put(enum nl_tree_type type, const void *data, size_t len) {
    nl_tree_put_head(stream + stream_len, type, len);
    memcpy(stream + stream_len + NL_TREE_HEAD_LEN, data, len);
    stream_len += NL_TREE_HEAD_LEN + len;
}

static void put_magic(void) {
    memcpy(stream, NL_TREE_MAGIC, NL_TREE_MAGIC_LEN);
    stream_len = NL_TREE_MAGIC_LEN;
}

static void put_entry(enum nl_tree_type type, const char *name) {
    uint8_t payload[NL_TREE_ENTRY_MAX];
    struct nl_tree_entry e = {
        .type = type, .mode = 0644, .name = name, .target = "", .owner = "", .group = ""};
    put(type, payload, nl_tree_put_entry(payload, &e));
}

static void put_bytes(uint64_t offset, size_t len) {
    static uint8_t payload[8 + SIZE];
    nl_tree_put_u64(payload, offset);
    memcpy(payload + 8, file + offset, len);
    put(NL_TREE_BYTES, payload, 8 + len);
}

static void put_end(uint64_t size) {
    uint8_t payload[8 + NL_SHA256_LEN];
    nl_tree_put_u64(payload, size);
    nl_sha256_of(file, size, payload + 8);
    put(NL_TREE_END, payload, sizeof payload);
}

// Writes a stream with one sparse file that has a hole in the middle and another at its end.
static void put_file(void) {
    put_magic();
    memset(file, 0, sizeof file);
    for (size_t i = 0; i < HOLE_AT; i++) {
        file[i] = file[AFTER_HOLE + i] = (uint8_t)(i + 1);
    }
    put_entry(NL_TREE_FILE, "a");
    put_bytes(0, 7);
    put_bytes(7, HOLE_AT - 7);
    put_bytes(AFTER_HOLE, HOLE_AT);
    put_end(SIZE);
}

// ---- the reader ------------------------------------------------------------

struct reader {
    uint8_t data[SIZE];
    size_t len;
    unsigned calls, busy;  // The reader accepts data on only one of every `busy` calls.
};

static bool pass(void *user, const void *data, size_t len) {
    struct reader *r = user;
    if (++r->calls % r->busy != 0 || r->len + len > sizeof r->data) {
        return false;
    }
    assert_true(len > 0 && len <= 64 * 1024);
    memcpy(r->data + r->len, data, len);
    r->len += len;
    return true;
}

// Feeds the stream to the parser `step` bytes at a time, and offers unconsumed bytes again.
static enum nl_plain_found read_all(struct reader *r, size_t step, char *text, size_t size) {
    struct nl_plain *p = nl_plain_new(pass, r);
    enum nl_plain_found found = NL_PLAIN_MORE;
    r->len = 0;
    for (size_t at = 0; at < stream_len && found <= NL_PLAIN_FULL;) {
        size_t n = stream_len - at < step ? stream_len - at : step, taken = 0;
        do {
            found = nl_plain_take(p, stream + at, n, &taken);
            assert_true(taken <= n);
            at += taken;
            n -= taken;
        } while (found == NL_PLAIN_FULL);
        assert_true(found != NL_PLAIN_MORE || n == 0);
    }
    snprintf(text, size, "%s", nl_plain_text(p));
    if (found == NL_PLAIN_WHOLE) {
        uint8_t sha256[NL_SHA256_LEN];
        nl_sha256_of(r->data, r->len, sha256);
        assert_memory_equal(sha256, nl_plain_sha256(p), sizeof sha256);
    }
    nl_plain_free(p);
    return found;
}

static struct reader reader = {.busy = 1};
static char said[500];

// ---- tests -----------------------------------------------------------------

static void a_file_comes_whole(void **state) {
    static const size_t STEPS[] = {1, 7, 64, ROOM};
    (void)state;
    put_file();
    put(NL_TREE_DONE, "", 0);
    for (size_t i = 0; i < sizeof STEPS / sizeof STEPS[0]; i++) {
        for (reader.busy = 1; reader.busy <= 3; reader.busy++) {
            assert_int_equal(read_all(&reader, STEPS[i], said, sizeof said), NL_PLAIN_WHOLE);
            assert_int_equal(reader.len, SIZE);
            assert_memory_equal(reader.data, file, SIZE);
        }
    }
    reader.busy = 1;
    put_magic();
    put_entry(NL_TREE_FILE, "empty");
    put_end(0);
    put(NL_TREE_DONE, "", 0);
    assert_int_equal(read_all(&reader, ROOM, said, sizeof said), NL_PLAIN_WHOLE);
    assert_int_equal(reader.len, 0);
}

static void what_is_cut_off_is_not_whole(void **state) {
    (void)state;
    put_file();
    put(NL_TREE_DONE, "", 0);
    for (stream_len--; stream_len > 0; stream_len--) {
        assert_int_equal(read_all(&reader, ROOM, said, sizeof said), NL_PLAIN_MORE);
    }
}

// Flips each bit of the stream. The damage must be detected unless it leaves the file's content
// intact.
static void what_is_damaged_is_not_whole(void **state) {
    unsigned whole = 0;
    (void)state;
    put_file();
    put(NL_TREE_DONE, "", 0);
    for (size_t i = 0; i < 8 * stream_len; i++) {
        size_t taken = 0;
        struct nl_plain *p = nl_plain_new(pass, &reader);
        reader.len = 0;
        stream[i / 8] ^= (uint8_t)(1 << i % 8);
        if (nl_plain_take(p, stream, stream_len, &taken) == NL_PLAIN_WHOLE) {
            whole++;
            assert_int_equal(reader.len, SIZE);
            assert_memory_equal(reader.data, file, SIZE);
        }
        stream[i / 8] ^= (uint8_t)(1 << i % 8);
        nl_plain_free(p);
    }
    assert_true(whole > 0);
}

static void put_note(const char *text) {
    put(NL_TREE_NOTE, text, strlen(text));
}

static void not_there(void) {
    put_magic();
    put_note("/x: No such file or directory");
}

static void changed(void) {
    put_file();
    put_note("a: it was changed while it was read");
}

// Builds the stream of an unreadable file: a wrong digest, followed by a note with the reason.
static void not_readable(void) {
    put_file();
    stream[stream_len - 1] ^= 1;
    put_note("a: Input/output error");
}

static void differs(void) {
    put_file();
    stream[stream_len - 1] ^= 1;
    put(NL_TREE_DONE, "", 0);
}

static void folder(void) {
    put_magic();
    put_entry(NL_TREE_DIR, "etc");
}

static void two_files(void) {
    put_file();
    put_entry(NL_TREE_FILE, "b");
}

static void nothing(void) {
    put_magic();
    put(NL_TREE_DONE, "", 0);
}

static void no_end(void) {
    put_magic();
    put_entry(NL_TREE_FILE, "a");
    put(NL_TREE_DONE, "", 0);
}

static void another_thing(void) {
    stream_len = (size_t)snprintf((char *)stream, sizeof stream, "#!/bin/sh\n");
}

static enum nl_tree_cause cause_of_stream(void) {
    size_t taken = 0;
    struct nl_plain *p = nl_plain_new(NULL, NULL);
    assert_int_equal(nl_plain_take(p, stream, stream_len, &taken), NL_PLAIN_LEFT_OUT);
    assert_string_equal(nl_plain_text(p), "/x: No such file or directory");
    enum nl_tree_cause cause = nl_plain_cause(p);
    nl_plain_free(p);
    return cause;
}

static void a_note_carries_its_cause(void **state) {
    static const char LATER[] = "/x: No such file or directory\0a-later-cause";
    (void)state;
    for (enum nl_tree_cause c = NL_TREE_CAUSE_OTHER; c <= NL_TREE_CAUSE_NO_SPACE; c++) {
        put_magic();
        stream_len += nl_tree_put_note(stream + stream_len, LATER, c);
        assert_int_equal(cause_of_stream(), c);
    }
    put_magic();
    put(NL_TREE_NOTE, LATER, sizeof LATER - 1);
    assert_int_equal(cause_of_stream(), NL_TREE_CAUSE_OTHER);
    not_there();  // a note without a cause
    assert_int_equal(cause_of_stream(), NL_TREE_CAUSE_OTHER);
}

static void what_is_wrong_is_said(void **state) {
    static const struct {
        void (*make)(void);
        enum nl_plain_found found;
        const char *text;
    } TABLE[] = {
        {not_there, NL_PLAIN_LEFT_OUT, "/x: No such file or directory"},
        {changed, NL_PLAIN_LEFT_OUT, "a: it was changed while it was read"},
        {not_readable, NL_PLAIN_LEFT_OUT, "a: Input/output error"},
        {differs, NL_PLAIN_LEFT_OUT, "the received data does not match the source (SHA-256)"},
        {nothing, NL_PLAIN_LEFT_OUT, "nothing came"},
        {folder, NL_PLAIN_FOLDER, "etc is a folder"},
        {two_files, NL_PLAIN_FOLDER, "b is one of several files"},
        {no_end, NL_PLAIN_DAMAGED, "the stream is damaged"},
        {another_thing, NL_PLAIN_DAMAGED, "this is no stream of files"},
    };
    (void)state;
    for (size_t i = 0; i < sizeof TABLE / sizeof TABLE[0]; i++) {
        TABLE[i].make();
        assert_int_equal(read_all(&reader, 100, said, sizeof said), TABLE[i].found);
        assert_string_equal(said, TABLE[i].text);
    }
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_file_comes_whole),
        cmocka_unit_test(what_is_cut_off_is_not_whole),
        cmocka_unit_test(what_is_damaged_is_not_whole),
        cmocka_unit_test(what_is_wrong_is_said),
        cmocka_unit_test(a_note_carries_its_cause),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
