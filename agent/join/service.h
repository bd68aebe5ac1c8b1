// Stops and starts the agent's processes for `join` and `leave`, whether or not systemd runs them.
// Each function that returns an int prints any error and returns an exit code.
#ifndef NODELINK_AGENT_JOIN_SERVICE_H
#define NODELINK_AGENT_JOIN_SERVICE_H

#include "agent/join/files.h"
#include "agent/link/state_dir.h"

struct nl_join_service {
    const struct nl_join_files *files;
    const char *agent;  // for messages
    const char *state_dir;
};

// Returns the pid of a link process that uses the state directory but is not the service, or 0.
pid_t nl_join_service_other_link(const struct nl_join_service *service);
// Fails if stopping the agent would also stop the container in which this process runs.
int nl_join_service_check_stop(const char *state_dir);
// Stops the link process, and the supervisor as soon as its tasks have ended. *ret_busy tells
// whether the supervisor still runs. No agent can start until the caller closes *ret_lock, which it
// must do after a failure too.
int nl_join_service_stop(const struct nl_join_service *service, struct nl_link_dir *ret_lock,
                         bool *ret_busy);
// Prepares the state directory of a stopped agent for another identity. A busy supervisor keeps the
// directory, so that its tasks can finish, and the new identity gets a subdirectory. *ret_dir is
// the directory to use from now on, and is owned.
int nl_join_service_reset_state(const struct nl_join_service *service, bool busy, char **ret_dir);
// Starts the service, or prints how to start the agent. With `changed`, makes a running agent use
// the new files. *ret_runs tells whether systemd runs the agent now.
int nl_join_service_start(const struct nl_join_service *service, bool no_start, bool changed,
                          bool *ret_runs);
// Waits until the cluster has accepted or refused the service's agent, and prints the result. Gives
// up after a minute, but not before `until_ms` (monotonic). A failure includes the agent's log
// since `since_ms` (wall clock).
int nl_join_service_await(const struct nl_join_service *service, uint64_t since_ms,
                          uint64_t until_ms);
// Makes the service run as `user`.
int nl_join_service_set_user(const struct nl_join_service *service, const char *user);
// Stops the link process, disables the service and reverts nl_join_service_set_user.
int nl_join_service_remove(const struct nl_join_service *service);
// Deletes the key for secrets, the saved settings and credentials, and the stored output of tasks.
// `may_be_busy` keeps the output, because running tasks still write it. Prints a warning on
// failure.
void nl_join_service_erase_private(const struct nl_join_service *service, bool may_be_busy);

#endif
