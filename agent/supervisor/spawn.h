// Starting a task's process. The spec is built before; until the exec the child reads it in the
// memory of the supervisor (child.h). Single-threaded.
#ifndef NODELINK_AGENT_SUPERVISOR_SPAWN_H
#define NODELINK_AGENT_SUPERVISOR_SPAWN_H

#include <nodelink/v1/supervisor.pb-c.h>
#include <signal.h>
#include <stdint.h>
#include <sys/resource.h>
#include <sys/types.h>

#include "agent/supervisor/cgroups.h"
#include "agent/supervisor/input_guard.h"
#include "agent/supervisor/user.h"

struct sup_spec {
    char **argv;                // ends with NULL
    char **envp;                // ends with NULL
    char **candidates;          // paths that are tried in turn; ends with NULL
    char *working_dir;          // NULL: the supervisor's
    bool any_dir;               // if that is not there it runs in /
    bool input;                 // it has a standard input, or a terminal
    bool builtin;               // a part of the agent, which detects truncated input by itself
    bool login;                 // it starts as root, and su changes the user (shell/login.h)
    struct sup_size *terminal;  // owned; NULL: none
    struct sup_child *child;    // once it was started
    struct sup_keeper *keeper;  // borrowed; NULL: the supervisor itself is the parent
    // Of a task as another user of the host: first only the request, since the rest depends on who
    // that is. Both owned; NULL: none.
    Nodelink__V1__SupRun *request;
    struct nl_task_user *user;
    struct sup_bounds *bounds;  // owned; NULL: none
    int group_fd;               // as of sup_cgroup_make, until it was spawned; -1: none
    // Of a Docker operation (docker.h).
    uint8_t *docker;  // packed DockerOperation; NULL: none, or only to be found again
    size_t docker_len;
    bool confirms_start;  // it inherits the status pipe, and writes a byte once it has started
    int in_fd;            // standard input, or of one that has another descriptor 4; -1: none
    bool outlives;        // the supervisor, also before its exec: of no task
    struct sup_sealed *sealed;  // its secrets (secrets.h); NULL: none
};

struct sup_size {
    uint16_t columns, rows;
    bool record;  // what it shows, and when
    char term[32];
};

// Whether a command is to have a standard input. NULL is allowed.
bool sup_wants_input(const Nodelink__V1__ShellOptions *options);
// Whether it is to run as a user of the host that it names. NULL is allowed.
bool sup_wants_user(const Nodelink__V1__ShellOptions *options);

struct sup_spec_context {
    const char *agent_id;    // or NULL
    const char *journal_id;  // marks the processes of this supervisor's tasks
    const char *state_dir;   // of it
    // Who the request's as_user is. NULL: not known yet, or nobody else; then the spec of such a
    // request can't be spawned, but says what is wrong with it.
    const struct nl_task_user *user;
    const char *secrets_root;  // of its tasks (secrets.h); empty: there can't be any
};

// Looks up the agent's own user, which can block on a directory service. Call it before the loop
// starts; otherwise the first sup_spec_new does the lookup.
void sup_spec_read_own_user(void);
// Copies what it needs of the request. NL_ENOMEM; NL_EINVAL with `reason`: nothing that can
// be run (no command, an environment entry without '=').
int sup_spec_new(const Nodelink__V1__SupRun *run, const struct sup_spec_context *context,
                 char reason[256], struct sup_spec **ret);
// With no descriptor: 0 would be one. NULL: no memory.
struct sup_spec *sup_spec_empty(void);
void sup_spec_free(struct sup_spec *spec);  // also NULL; not while a child may read it

// What the supervisor changed for itself and a task must not inherit, and what tasks share.
struct sup_spawn_base {
    int null_fd;  // open for reading
    mode_t umask;
    struct rlimit nofile;
    const char *input_guard;  // its program; NULL: none
};

struct sup_spawned {
    pid_t pid;       // of the keeper, if the spec has one
    uint64_t start;  // sup_proc_start, 0: not known
    int status_fd;   // readable when the exec has failed (SUP_STATUS_LEN bytes) or worked (end)
    int out_fds[2];  // stdout, stderr (-1: of a terminal); non-blocking
    int in_fd;       // where its standard input is written; -1: it has none
    struct sup_input_guard guard;  // of that pipe
};

#define SUP_STATUS_LEN 8u

// The caller has to arm the guard. All descriptors are close-on-exec and the caller's. NL_E* of the
// system (`reason` says which); then there is no process. The spec and `base` must stay until
// status_fd is at its end or the process was waited for.
int sup_spawn(struct sup_spec *spec, const struct sup_spawn_base *base, char reason[256],
              struct sup_spawned *ret);
// Releases the descriptors and the guard if the keeper could not start the process.
void sup_spawned_close(struct sup_spawned *s);
// Text for SUP_STATUS_LEN bytes read from status_fd.
void sup_spawn_explain(const struct sup_spec *spec, const uint8_t status[SUP_STATUS_LEN],
                       char reason[256]);

#endif
