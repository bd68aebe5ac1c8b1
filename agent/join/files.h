// The files that `join` writes and `leave` removes. The configuration file marks the host as
// joined.
//
// The credentials are beside the configuration file. With `join --user` they are in a subdirectory
// that the user owns instead, because the agent replaces them and must not be able to change the
// other files in /etc/nodelink.
#ifndef NODELINK_AGENT_JOIN_FILES_H
#define NODELINK_AGENT_JOIN_FILES_H

#include <stdio.h>

#define NL_JOIN_CREDENTIALS "agent-credentials"

// Each member that is a pointer is an owned path.
struct nl_join_files {
    char *dir, *conf, *lock;
    char *credentials;  // the subdirectory, whether or not it is used
    bool separate;      // whether it is used
    char *token, *ca, *cert, *key;
    char *seed, *new_ca;  // exist only during a join
};

// Detects where the credentials are. `dir` may also be their subdirectory. NL_ENOMEM.
int nl_join_files_open(const char *dir, struct nl_join_files *ret);
// Selects where the credentials are. NL_ENOMEM.
int nl_join_files_place(struct nl_join_files *files, bool separate);
void nl_join_files_close(struct nl_join_files *files);
// Acts as the owner of separate credentials from now on (account.h).
void nl_join_files_act_as_owner(const struct nl_join_files *files);

// Waits until no other `join` or `leave` uses the directory. Returns a descriptor for
// nl_join_files_unlock, or -1 if the directory is not writable.
int nl_join_files_lock(const struct nl_join_files *files);
void nl_join_files_unlock(const struct nl_join_files *files, int fd);

// The next two print any error and return an exit code.
int nl_join_files_write(const char *path, const char *text, unsigned mode);
// Creates a PEM certificate request, which the caller frees. Uses the existing key or creates one.
int nl_join_files_request(const struct nl_join_files *files, char **ret);

void nl_join_files_remove_credentials(const struct nl_join_files *files);
void nl_join_files_remove(const struct nl_join_files *files);

// Prints "nodelink-agent: MESSAGE" on stderr and returns exit_code.
int nl_join_fail(int exit_code, const char *fmt, ...) __attribute__((format(printf, 2, 3)));

#endif
