// Test fixture for one server of a three-server cluster. It runs libraft and the guard, nodelink's
// wrapper around libraft's I/O, on a fake backend that the test drives.
#ifndef NODELINK_TESTS_UNIT_CLUSTER_GUARDED_SERVER_H
#define NODELINK_TESTS_UNIT_CLUSTER_GUARDED_SERVER_H

#include <raft.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "cluster/raft/guard.h"

// Internal functions of libraft.
int configurationEncode(const struct raft_configuration *conf, struct raft_buffer *buf);
int configurationCopy(const struct raft_configuration *from, struct raft_configuration *to);
void TrailSnapshot(struct raft_trail *trail, raft_index last_index, unsigned trailing);

enum { SENT_MAX = 64, APPENDS_MAX = 16, HEARTBEAT_MS = 100, ELECTION_MS = 1000 };

struct server {
    struct raft raft;
    struct nl_guard guard;
    struct raft_fsm fsm;
    struct raft_configuration conf;
    // The initial disk content: entries `first` to `last`, all of the same term.
    raft_term term;
    raft_index first, last, snapshot_index;
    size_t entry_bytes;  // size of each entry; 0 means 8 bytes
    raft_time now;
    raft_io_tick_cb tick;
    raft_io_recv_cb recv;
    struct raft_message sent[SENT_MAX];
    unsigned n_sent;
    struct raft_io_append *appends[APPENDS_MAX];
    raft_io_append_cb append_cbs[APPENDS_MAX];
    unsigned n_appends;
    struct raft_io_snapshot_get *get;
    raft_io_snapshot_get_cb get_cb;
    unsigned n_gets;
    struct raft_io_send *snapshot_send;  // a send that the test completes later
    raft_io_send_cb snapshot_sent;
    unsigned steps, fatals;
    bool may_stop;
};

struct raft_snapshot *make_snapshot(const struct server *s);
void server_open(struct server *s, raft_id id);
void server_close(struct server *s);
void deliver(struct server *s, struct raft_message message, raft_id from);
// Returns the server's latest reply to an AppendEntries message.
const struct raft_append_entries_result *answer(const struct server *s);
// Makes the server the leader of the next term, with the vote of server 3.
void elect(struct server *s);

#endif
