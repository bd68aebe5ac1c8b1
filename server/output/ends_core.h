// Whose ends a client still has to be told, as a pure machine: tasks that it waits for, which of
// them have changed and have to be looked at, and when a client that doesn't read is cut off.
//
//   add -> waiting <-> changed -(terminal or pruned, sent)-> gone
//
// A task is listened to by the driver from the moment on at which it is added, so no end falls
// between two looks: it is looked at when it is added, and at each change.
#ifndef NODELINK_SERVER_OUTPUT_ENDS_CORE_H
#define NODELINK_SERVER_OUTPUT_ENDS_CORE_H

#include <stddef.h>
#include <stdint.h>

#include "server/base/topics.h"

// One task that somebody waits for.
struct nl_end {
    struct nl_ends *ends;
    struct nl_topic_listener on_task;  // the driver's
    bool changed;
    struct nl_end *prev, *next;
    char id[];
};

struct nl_ends {
    struct nl_end *waiting, *changed;  // the second in the order in which they changed
    uint32_t count, max;
    uint64_t blocked_since_ms;  // 0: not blocked
};

void nl_ends_init(struct nl_ends *ends, uint32_t max);
// It has to be looked at now. NL_EFULL, NL_ENOMEM. The same id may be there twice.
int nl_ends_add(struct nl_ends *ends, const char *task_id, struct nl_end **ret);
// Its task changed, or may have.
void nl_ends_changed(struct nl_end *end);
// The first of those to be looked at; NULL: none.
struct nl_end *nl_ends_first(const struct nl_ends *ends);
// What the look at it said.
void nl_ends_not_yet(struct nl_end *end);  // it goes on
void nl_ends_remove(struct nl_end *end);   // frees it: its end was sent, or nobody waits any more
struct nl_end *nl_ends_any(const struct nl_ends *ends);  // NULL: none

// Nothing could be sent now / something was sent.
void nl_ends_blocked(struct nl_ends *ends, uint64_t now_ms);
void nl_ends_sent(struct nl_ends *ends);
// The client has taken nothing for that long.
bool nl_ends_too_slow(const struct nl_ends *ends, uint64_t now_ms, uint64_t timeout_ms);

#endif
