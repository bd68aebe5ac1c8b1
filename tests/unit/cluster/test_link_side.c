// A follower's proposals go beside the Link, on the Raft connection, and what is lost there goes
// over the Link. Real nodes on real connections; the test looks at the parts of a node.

#include <string.h>

#include "cluster/internal.h"
#include "common/base/clock.h"
#include "common/base/err.h"
#include "tests/unit/cluster/fixture.h"

static struct fixture f;

static int setup(void **state) {
    (void)state;
    fixture_open(&f, 3);
    return 0;
}

static int teardown(void **state) {
    (void)state;
    fixture_close(&f);
    return 0;
}

// A follower, and its link to the leader.
struct pair {
    unsigned follower, leader;
    struct nl_link *link;
};

static bool takes_side(struct fixture *fixture, void *arg) {
    const struct pair *p = arg;
    (void)fixture;
    return p->link->ready && nl_clock_mono_ms() >= p->link->side_at_ms;
}

static void start(struct pair *p) {
    struct result r;
    for (unsigned i = 0; i < f.n; i++) {
        fixture_start(&f, i);
    }
    int leader = fixture_leader(&f);
    assert_true(leader >= 0);
    p->leader = (unsigned)leader;
    p->follower = leader == 0 ? 1 : 0;
    for (unsigned i = 0; i < f.n; i++) {
        fixture_node_up(&f, i);
    }
    assert_int_equal(propose_token(&f, p->follower, "a", &r), NL_OK);
    fixture_wait(&f, &r);
    assert_int_equal(r.result, NL_OK);
    p->link = nl_link_of(f.nodes[p->follower].cluster, nl_cluster_id(f.nodes[p->leader].cluster));
    assert_non_null(p->link);
    assert_true(fixture_until(&f, 20000, takes_side, p));
}

static const struct nl_link_request *under_way(const struct pair *p, enum nl_link_kind kind) {
    const struct nl_link_request *request;
    for (request = p->link->requests; request != NULL; request = request->next) {
        if (request->kind == kind) {
            return request;
        }
    }
    return NULL;
}

struct asked {
    const struct pair *pair;
    enum nl_link_kind kind;
};

static bool is_under_way(struct fixture *fixture, void *arg) {
    const struct asked *asked = arg;
    (void)fixture;
    return under_way(asked->pair, asked->kind) != NULL;
}

static const struct nl_link_request *propose(const struct pair *p, struct result *r) {
    struct asked asked = {p, NL_LINK_PROPOSE};
    assert_int_equal(propose_register(&f, p->follower, "a", 0, r), NL_OK);
    assert_true(fixture_until(&f, 20000, is_under_way, &asked));
    return under_way(p, NL_LINK_PROPOSE);
}

static void assert_applied(const struct pair *p, struct result *r, uint64_t epoch) {
    fixture_wait(&f, r);
    assert_int_equal(r->result, NL_OK);
    assert_int_equal(r->outcome.value, epoch);
    assert_int_equal(epoch_at(&f, p->follower, "a"), epoch);
}

static bool is_answered(struct fixture *fixture, void *arg) {
    const struct pair *p = arg;
    (void)fixture;
    return p->link->proposes == 0;
}

static void goes_beside(void **state) {
    struct pair p;
    struct result r, read = {0};
    struct asked asked = {&p, NL_LINK_READ};
    (void)state;
    start(&p);
    assert_true(propose(&p, &r)->side_until_ms != 0);
    assert_applied(&p, &r, 1);
    // The leader's OK ends the request.
    assert_true(fixture_until(&f, 20000, is_answered, &p));
    p.link->side_at_ms = 0;  // a slow machine's leader may have been silent for too long
    assert_int_equal(nl_cluster_read(f.nodes[p.follower].cluster, 0, on_read, &read), NL_OK);
    assert_true(fixture_until(&f, 20000, is_under_way, &asked));
    assert_true(under_way(&p, NL_LINK_READ)->side_until_ms != 0);
    fixture_wait(&f, &read);
    assert_int_equal(read.result, NL_OK);
}

// The Raft connection may be lost with what it held: all goes over the Link for a while, and a
// proposal applies once, whether or not the first one arrived.
static void lost_goes_over_the_link(void **state) {
    struct pair p;
    struct result r;
    (void)state;
    start(&p);
    assert_true(propose(&p, &r)->side_until_ms != 0);
    nl_link_side_lost(p.link->cluster, p.link->member->id);
    assert_null(under_way(&p, NL_LINK_PROPOSE));
    assert_true(p.link->side_at_ms != 0);
    p.link->side_at_ms = UINT64_MAX;
    assert_applied(&p, &r, 1);
    assert_true(fixture_until(&f, 20000, is_answered, &p));
    assert_true(propose(&p, &r)->side_until_ms == 0);
    assert_applied(&p, &r, 2);
    fixture_assert_equal(&f);
    p.link->side_at_ms = 0;
    assert_true(fixture_until(&f, 20000, takes_side, &p));
    assert_true(fixture_until(&f, 20000, is_answered, &p));
    assert_true(propose(&p, &r)->side_until_ms != 0);
    assert_applied(&p, &r, 3);
}

// No word for too long is a loss.
static void silence_is_a_loss(void **state) {
    struct pair p;
    struct result r;
    (void)state;
    start(&p);
    struct nl_link_request *request = (struct nl_link_request *)(uintptr_t)propose(&p, &r);
    uint64_t id = request->id;
    request->side_until_ms = 1;
    nl_links_tick(p.link->cluster, nl_clock_mono_ms());
    const struct nl_link_request *next = under_way(&p, NL_LINK_PROPOSE);
    assert_true(next == NULL || next->id != id);
    assert_true(p.link->side_at_ms != 0);
    assert_applied(&p, &r, 1);
    fixture_assert_equal(&f);
}

// What an earlier Link of the same node left behind must get no answer: its id may be another
// request's by now.
static void of_another_session_is_dropped(void **state) {
    struct pair p;
    struct nl_cluster *leader;
    struct nl_serve *serve;
    uint8_t data[64];
    Nodelink__V1__PeerRequest request = NODELINK__V1__PEER_REQUEST__INIT;
    Nodelink__V1__ReadIndex body = NODELINK__V1__READ_INDEX__INIT;
    (void)state;
    start(&p);
    leader = f.nodes[p.leader].cluster;
    request.id = 1;
    request.body_case = NODELINK__V1__PEER_REQUEST__BODY_READ_INDEX;
    request.read_index = &body;
    for (serve = leader->serves; serve->session != p.link->session; serve = serve->next) {
        assert_non_null(serve->next);
    }
    uint32_t before = serve->unanswered;
    const uint64_t wrong[] = {0, p.link->session + 1};
    for (size_t i = 0; i < 2; i++) {
        request.session = wrong[i];
        size_t len = nodelink__v1__peer_request__pack(&request, data);
        nl_serve_side(leader, serve->node_id, data, len);
        assert_int_equal(serve->unanswered, before);
        assert_int_equal(leader->reader.n_next, 0);
    }
    request.session = p.link->session;
    size_t len = nodelink__v1__peer_request__pack(&request, data);
    nl_serve_side(leader, serve->node_id + 1, data, len);  // another member
    nl_serve_side(leader, serve->node_id, data, len - 1);  // cut off
    assert_int_equal(serve->unanswered, before);
    nl_serve_side(leader, serve->node_id, data, len);
    assert_int_equal(serve->unanswered, before + 1);
}

static struct nl_serve *serve_without_call(const struct pair *p) {
    struct nl_serve *serve = f.nodes[p->leader].cluster->serves;
    while (serve != NULL && serve->call != NULL) {
        serve = serve->next;
    }
    return serve;
}

// No new Link comes about as long as this is asked.
static bool has_only_detour(struct fixture *fixture, void *arg) {
    const struct pair *p = arg;
    (void)fixture;
    p->link->retry_at_ms = UINT64_MAX;
    return p->link->call == NULL && nl_link_usable(p->link, nl_clock_mono_ms());
}

static bool is_forgotten(struct fixture *fixture, void *arg) {
    (void)fixture;
    return serve_without_call(arg) == NULL;
}

// gRPC is blocked, Raft isn't: writes and reads go on, and what is lost is sent again.
static void without_a_link(void **state) {
    struct pair p;
    struct result r, read = {0};
    struct asked asked = {&p, NL_LINK_READ};
    (void)state;
    start(&p);
    nl_rpc_call_cancel(p.link->call);
    assert_true(fixture_until(&f, 20000, has_only_detour, &p));
    assert_non_null(serve_without_call(&p));
    assert_true(propose(&p, &r)->detour);
    assert_applied(&p, &r, 1);
    assert_true(fixture_until(&f, 20000, is_answered, &p));
    assert_true(propose(&p, &r)->detour);
    nl_link_side_lost(p.link->cluster, p.link->member->id);
    assert_applied(&p, &r, 2);
    assert_int_equal(nl_cluster_read(f.nodes[p.follower].cluster, 0, on_read, &read), NL_OK);
    assert_true(fixture_until(&f, 20000, is_under_way, &asked));
    // A commit may be slow: after a silence there is more time.
    struct nl_link_request *request =
        (struct nl_link_request *)(uintptr_t)under_way(&p, NL_LINK_READ);
    uint64_t first_ms = request->side_until_ms - request->sent_ms;
    request->side_until_ms = 1;
    nl_links_tick(p.link->cluster, nl_clock_mono_ms());
    assert_true(fixture_until(&f, 20000, is_under_way, &asked));
    request = (struct nl_link_request *)(uintptr_t)under_way(&p, NL_LINK_READ);
    assert_int_equal(request->side_until_ms - request->sent_ms, 2 * first_ms);
    fixture_wait(&f, &read);
    assert_int_equal(read.result, NL_OK);
    assert_false(nl_cluster_is_cut_off(f.nodes[p.follower].cluster));

    p.link->retry_at_ms = 0;
    assert_true(fixture_until(&f, 20000, takes_side, &p));
    assert_true(fixture_until(&f, 20000, is_answered, &p));
    assert_false(propose(&p, &r)->detour);
    assert_applied(&p, &r, 3);
    assert_true(fixture_until(&f, 20000, is_forgotten, &p));
    fixture_assert_equal(&f);
}

// Longer than what goes on a Raft connection. Its agent has no valid name, which the log doesn't
// mind.
static void propose_long(const struct pair *p, struct result *r) {
    static char name[600 * 1024];
    Nodelink__V1__Command command = NODELINK__V1__COMMAND__INIT;
    Nodelink__V1__AgentTokenCreate create = NODELINK__V1__AGENT_TOKEN_CREATE__INIT;
    memset(name, 'a', sizeof name - 1);
    create.agent_id = name;
    command.body_case = NODELINK__V1__COMMAND__BODY_AGENT_TOKEN_CREATE;
    command.agent_token_create = &create;
    memset(r, 0, sizeof *r);
    assert_int_equal(
        nl_cluster_propose(f.nodes[p->follower].cluster, &command, 60000, on_proposed, r), NL_OK);
}

static void a_long_command_holds_up_no_other(void **state) {
    struct pair p;
    struct result r, slow;
    (void)state;
    start(&p);
    nl_rpc_call_cancel(p.link->call);
    assert_true(fixture_until(&f, 20000, has_only_detour, &p));
    propose_long(&p, &slow);
    assert_true(propose(&p, &r)->detour);
    assert_applied(&p, &r, 1);
    assert_int_equal(slow.calls, 0);
    p.link->retry_at_ms = 0;
    fixture_wait(&f, &slow);
    assert_int_equal(slow.result, NL_OK);
}

struct session {
    const struct nl_link *link;
    uint64_t number;
};

static bool has_lost_link(struct fixture *fixture, void *arg) {
    const struct session *s = arg;
    (void)fixture;
    return s->link->call == NULL || s->link->session != s->number;
}

// A read on a Link that falls silent is asked anew as soon as there is another way.
static void a_read_leaves_a_silent_link(void **state) {
    struct pair p;
    struct result read = {0};
    struct asked asked = {&p, NL_LINK_READ};
    (void)state;
    start(&p);
    p.link->side_at_ms = UINT64_MAX;
    assert_int_equal(nl_cluster_read(f.nodes[p.follower].cluster, 0, on_read, &read), NL_OK);
    assert_true(fixture_until(&f, 20000, is_under_way, &asked));
    assert_true(under_way(&p, NL_LINK_READ)->side_until_ms == 0);
    uint64_t now_ms = nl_clock_mono_ms();
    p.link->reached_ms = now_ms - 1500;
    p.link->detour_heard_ms = now_ms;
    nl_links_tick(p.link->cluster, now_ms);
    p.link->detour_heard_ms = 0;  // there is none really
    struct session session = {p.link, p.link->session};
    assert_true(fixture_until(&f, 20000, has_lost_link, &session));
    fixture_wait(&f, &read);
    assert_int_equal(read.result, NL_OK);
}

static bool is_cut_off(struct fixture *fixture, void *arg) {
    const struct pair *p = arg;
    (void)fixture;
    p->link->retry_at_ms = UINT64_MAX;
    p->link->detour_ping_at_ms = UINT64_MAX;
    return nl_cluster_is_cut_off(f.nodes[p->follower].cluster);
}

static bool leader_thinks_so(const struct pair *p) {
    return nl_link_of(f.nodes[p->leader].cluster, nl_cluster_id(p->link->cluster))->cut_off;
}

static bool is_told(struct fixture *fixture, void *arg) {
    is_cut_off(fixture, arg);
    return leader_thinks_so(arg);
}

// It was, before it knew its leader, and takes it back with its next ping.
static bool is_taken_back(struct fixture *fixture, void *arg) {
    (void)fixture;
    return !leader_thinks_so(arg);
}

// It hears the leader, but nothing that it asks gets there: it says so, to the others, too.
static void cut_off_from_the_leader(void **state) {
    struct pair p;
    struct nl_cluster_status status;
    (void)state;
    start(&p);
    assert_true(fixture_until(&f, 20000, is_taken_back, &p));
    nl_rpc_call_cancel(p.link->call);
    assert_true(fixture_until(&f, 20000, is_cut_off, &p));
    nl_cluster_status(f.nodes[p.follower].cluster, &status);
    assert_int_equal(status.leader, p.link->member->id);
    assert_true(status.unreached_ms > 0);
    assert_true(fixture_until(&f, 20000, is_told, &p));
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(goes_beside, setup, teardown),
        cmocka_unit_test_setup_teardown(lost_goes_over_the_link, setup, teardown),
        cmocka_unit_test_setup_teardown(silence_is_a_loss, setup, teardown),
        cmocka_unit_test_setup_teardown(of_another_session_is_dropped, setup, teardown),
        cmocka_unit_test_setup_teardown(without_a_link, setup, teardown),
        cmocka_unit_test_setup_teardown(a_long_command_holds_up_no_other, setup, teardown),
        cmocka_unit_test_setup_teardown(a_read_leaves_a_silent_link, setup, teardown),
        cmocka_unit_test_setup_teardown(cut_off_from_the_leader, setup, teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
