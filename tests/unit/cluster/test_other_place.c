// Tests connecting to a member that may be at either of two addresses, as after an uncommitted
// address change.

#include <raft.h>
#include <raft/uv.h>
#include <stdio.h>
#include <string.h>
#include <uv.h>

#include "cluster/raft/wire/transport.h"
#include "common/base/clock.h"
#include "common/base/err.h"
#include "tests/unit/cluster/fixture.h"

static const uint8_t secret[32] = "a secret of more than 16 bytes";

static struct {
    uv_loop_t loop;
    struct end {
        struct nl_transport *transport;
        char address[32];
        unsigned accepted;
        uv_stream_t *streams[8];
        unsigned n_streams;
    } ends[2];
    char nowhere[32];
    unsigned closed;
} t;

static bool until(bool (*holds)(const void *arg), const void *arg) {
    uint64_t end = nl_clock_mono_ms() + 10000;
    while (!holds(arg) && nl_clock_mono_ms() < end) {
        uv_run(&t.loop, UV_RUN_ONCE);
    }
    return holds(arg);
}

static void keep(struct end *end, uv_stream_t *stream) {
    assert_true(end->n_streams < 8);
    end->streams[end->n_streams++] = stream;
}

static void on_accept(struct raft_uv_transport *raft, raft_id id, const char *address,
                      struct uv_stream_s *stream) {
    struct end *end = raft->data;
    (void)id, (void)address;
    end->accepted++;
    keep(end, stream);
}

// ---- setup -------------------------------------------------------------------------

static void open_end(unsigned i) {
    struct end *end = &t.ends[i];
    char text[256];
    const struct nl_raft_member self = {.id = i + 1, .name = "n", .address = end->address};
    const struct nl_transport_options options = {.loop = &t.loop,
                                                 .cluster_name = "test",
                                                 .id = i + 1,
                                                 .listen_address = end->address,
                                                 .members = &self,
                                                 .n_members = 1,
                                                 .secret = secret,
                                                 .secret_len = sizeof secret};
    int rv = nl_transport_new(&options, &end->transport, text, sizeof text);
    if (rv != NL_OK) {
        fail_msg("%s", text);
    }
    struct raft_uv_transport *raft = nl_transport_raft(end->transport);
    raft->data = end;
    assert_int_equal(raft->listen(raft, on_accept), 0);
}

static int setup(void **state) {
    static struct fixture f;  // only provides free addresses
    (void)state;
    memset(&t, 0, sizeof t);
    fixture_open(&f, 3);
    snprintf(t.ends[0].address, sizeof t.ends[0].address, "%s", f.nodes[0].raft_address);
    snprintf(t.ends[1].address, sizeof t.ends[1].address, "%s", f.nodes[1].raft_address);
    snprintf(t.nowhere, sizeof t.nowhere, "%s", f.nodes[2].raft_address);
    fixture_close(&f);
    assert_int_equal(uv_loop_init(&t.loop), 0);
    open_end(0);
    open_end(1);
    return 0;
}

static void on_closed(struct raft_uv_transport *raft) {
    (void)raft;
    t.closed++;
}

static void on_stream_closed(uv_handle_t *handle) {
    raft_free(handle);
    t.closed++;
}

static bool is_closed(const void *n) {
    return t.closed == *(const unsigned *)n;
}

static int teardown(void **state) {
    unsigned n = 2;
    (void)state;
    for (unsigned i = 0; i < 2; i++) {
        struct raft_uv_transport *raft = nl_transport_raft(t.ends[i].transport);
        raft->close(raft, on_closed);
        for (unsigned j = 0; j < t.ends[i].n_streams; j++, n++) {
            uv_close((uv_handle_t *)t.ends[i].streams[j], on_stream_closed);
        }
    }
    assert_true(until(is_closed, &n));
    nl_transport_free(t.ends[0].transport);
    nl_transport_free(t.ends[1].transport);
    assert_int_equal(uv_loop_close(&t.loop), 0);
    return 0;
}

// ---- connections -------------------------------------------------------------------

struct attempt {
    struct raft_uv_connect request;
    struct end *from;
    unsigned calls;
    int status;
};

static void on_connect(struct raft_uv_connect *request, struct uv_stream_s *stream, int status) {
    struct attempt *a = request->data;
    a->calls++;
    a->status = status;
    if (status == 0) {
        keep(a->from, stream);
    }
}

static bool is_done(const void *attempt) {
    return ((const struct attempt *)attempt)->calls > 0;
}

static void begin_to_connect(struct attempt *a, uint64_t id) {
    struct raft_uv_transport *raft = nl_transport_raft(a->from->transport);
    a->request.data = a;
    assert_int_equal(raft->connect(raft, &a->request, id, "unused", on_connect), 0);
}

static int connect_to(struct end *from, uint64_t id) {
    struct attempt a = {.from = from};
    begin_to_connect(&a, id);
    assert_true(until(is_done, &a));
    return a.status;
}

static void know_as(const char *name, unsigned who, const char *address, const char *other,
                    bool by_id) {
    struct end *end = &t.ends[who];
    const struct nl_raft_member members[] = {
        {.id = who + 1, .name = "self", .address = end->address},
        {.id = 2 - who, .name = name, .address = address, .other = other}};
    assert_int_equal(nl_transport_set_members(end->transport, members, 2, by_id), NL_OK);
}

static void know(unsigned who, const char *address, const char *other, bool by_id) {
    know_as("peer", who, address, other, by_id);
}

static bool was_accepted(const void *n) {
    return t.ends[0].accepted == *(const unsigned *)n;
}

// ---- tests -------------------------------------------------------------------------

// After the member is found at its alternative address, later connections keep using that address.
static void found_at_the_other(bool by_id) {
    const unsigned two = 2;
    know(0, t.ends[1].address, NULL, by_id);
    know(1, t.nowhere, t.ends[0].address, by_id);
    assert_int_equal(connect_to(&t.ends[1], 1), RAFT_NOCONNECTION);
    assert_int_equal(connect_to(&t.ends[1], 1), 0);
    assert_int_equal(connect_to(&t.ends[1], 1), 0);
    assert_true(until(was_accepted, &two));
}

static void one_that_proves_its_id_is_found(void **state) {
    (void)state;
    found_at_the_other(true);
}

static void one_that_proves_its_address_is_found(void **state) {
    (void)state;
    found_at_the_other(false);
}

static void it_is_let_in_from_the_other(void **state) {
    (void)state;
    know(0, t.ends[1].address, NULL, false);
    know(1, t.nowhere, t.ends[0].address, true);
    assert_int_equal(connect_to(&t.ends[0], 2), 0);
    know(1, t.nowhere, NULL, true);  // the change is committed: only the new address is tried
    assert_int_equal(connect_to(&t.ends[0], 2), RAFT_NOCONNECTION);
}

// The first membership change may temporarily name a member by its address. A name change must not
// break a handshake in progress.
static void another_name_disturbs_no_handshake(void **state) {
    struct attempt a = {.from = &t.ends[0]};
    (void)state;
    know(0, t.ends[1].address, NULL, false);
    know(1, t.ends[0].address, NULL, false);
    begin_to_connect(&a, 2);
    know_as("other", 0, t.ends[1].address, NULL, false);
    assert_true(until(is_done, &a));
    assert_int_equal(a.status, 0);
}

// ---- a connection that is up ---------------------------------------------------------

static void on_alloc(uv_handle_t *handle, size_t suggested, uv_buf_t *buf) {
    static char bytes[16];
    (void)handle, (void)suggested;
    *buf = uv_buf_init(bytes, sizeof bytes);
}

static void on_bytes(uv_stream_t *stream, ssize_t n, const uv_buf_t *buf) {
    (void)buf;
    *(bool *)stream->data = n < 0;
}

static bool is_over(const void *over) {
    return *(const bool *)over;
}

static void it_ends_with_the_other_place(void **state) {
    bool over = false;
    (void)state;
    know(0, t.ends[1].address, NULL, true);
    know(1, t.nowhere, t.ends[0].address, true);
    assert_int_equal(connect_to(&t.ends[1], 1), RAFT_NOCONNECTION);
    assert_int_equal(connect_to(&t.ends[1], 1), 0);
    uv_stream_t *stream = t.ends[1].streams[0];
    stream->data = &over;
    assert_int_equal(uv_read_start(stream, on_alloc, on_bytes), 0);
    know(1, t.nowhere, t.ends[0].address, true);
    uv_run(&t.loop, UV_RUN_NOWAIT);
    assert_false(over);
    know(1, t.nowhere, NULL, true);
    assert_true(until(is_over, &over));
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(void) {
    const struct CMUnitTest tests[] = {
        TEST(one_that_proves_its_id_is_found), TEST(one_that_proves_its_address_is_found),
        TEST(it_is_let_in_from_the_other),     TEST(another_name_disturbs_no_handshake),
        TEST(it_ends_with_the_other_place),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
