// A task whose agent is not connected: said, or not waited for.
#ifndef NODELINK_TOOLS_RUN_DISCONNECTED_H
#define NODELINK_TOOLS_RUN_DISCONNECTED_H

#include <nodelink/v1/control.pb-c.h>
#include <stdbool.h>
#include <uv.h>

#include "tools/client/client.h"

// Says once on stderr for how long the agent of a task that does not start has been away, and how
// long it is waited for. An agent that is there costs no call unless its task takes long to start.
//
// Embedded; the first group is set by the caller and stays until nl_client_free.
struct nl_run_disconnected {
    struct nl_client *client;
    const char *agent;
    const Nodelink__V1__TaskSpec *spec;
    void (*before)(void *user);  // something is about to be printed; or NULL
    void *user;

    uv_timer_t timer;
    uint64_t since_ms, pause_ms;
    bool open, asking, over;
    Nodelink__V1__GetAgentRequest request;
    Nodelink__V1__ReadOptions read;
};
// The task was taken and is in this state; then: it changed to that.
void nl_run_disconnected_watch(struct nl_run_disconnected *away, Nodelink__V1__TaskState state);
void nl_run_disconnected_task(struct nl_run_disconnected *away, Nodelink__V1__TaskState state);
// Nothing to say any more. Also of one that never watched.
void nl_run_disconnected_over(struct nl_run_disconnected *away);

// --wait-for-agent 0s: takes back a task that was taken for an agent that is not connected. done
// comes once: `error` says that it was refused, or may run after all; NULL: its agent came in the
// same moment and has it.
struct nl_run_take_back {
    const char *task_id, *agent;
    void (*done)(void *user, const struct nl_client_error *error);
    void *user;

    struct nl_client *client;
    Nodelink__V1__CancelTaskRequest request;
    Nodelink__V1__GetAgentRequest ask;
    Nodelink__V1__ReadOptions read;
};
void nl_run_take_back(struct nl_client *client, struct nl_run_take_back *back);

#endif
