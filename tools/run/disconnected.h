// Handles a task whose agent is disconnected: reports the wait, or cancels the task.
#ifndef NODELINK_TOOLS_RUN_DISCONNECTED_H
#define NODELINK_TOOLS_RUN_DISCONNECTED_H

#include <nodelink/v1/control.pb-c.h>
#include <uv.h>

#include "tools/client/client.h"

// Prints once on stderr how long the agent has been disconnected and how long the task will wait.
// The node reports all other waits (nl_follow_events.on_wait).
//
// The caller embeds this struct in its own and sets the first group of fields, which must stay
// valid until nl_client_free.
struct nl_run_disconnected {
    struct nl_client *client;
    const char *agent;
    const Nodelink__V1__TaskSpec *spec;
    void (*before)(void *user);  // called before printing; or NULL
    void *user;
    bool quiet;  // print nothing

    uv_timer_t timer;
    uint64_t since_ms, pause_ms;
    bool open, asking, over;
    bool orphan;         // the task has failed, but its command is still running
    bool late_reported;  // the late result was printed
    bool full;           // the task waits because its agent has no free capacity
    Nodelink__V1__GetAgentRequest request;
};
// Call nl_run_disconnected_watch when the task is accepted. Call nl_run_disconnected_task whenever
// the task changes; it also reports an orphan and a late result.
void nl_run_disconnected_watch(struct nl_run_disconnected *away);
void nl_run_disconnected_task(struct nl_run_disconnected *away, const Nodelink__V1__Task *task);
// Call it from on_wait. Returns whether the caller should print the line.
bool nl_run_disconnected_wait(struct nl_run_disconnected *away, Nodelink__V1__WaitKind kind);
// Stops watching. Also allowed if watching never started.
void nl_run_disconnected_over(struct nl_run_disconnected *away);

// Reports on stderr if the agent is paused. Use it for a pending task that the client will not
// follow. Runs the event loop.
void nl_run_report_pause(struct nl_client *client, const char *agent);

// Implements --wait-for-agent 0s by cancelling a task that was accepted for a disconnected agent.
// The callback `done` is called once. Its `error` argument reports that the task was refused, or
// that it may still run. `error` is NULL if the agent connected just in time and has the task.
struct nl_run_take_back {
    const char *task_id, *agent;
    bool allow_paused;  // the task's allow_paused setting
    void (*done)(void *user, const struct nl_client_error *error);
    void *user;

    struct nl_client *client;
    Nodelink__V1__CancelTaskRequest request;
    Nodelink__V1__GetAgentRequest ask;
};
void nl_run_take_back(struct nl_client *client, struct nl_run_take_back *back);

#endif
