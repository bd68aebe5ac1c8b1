// Code for a host that has joined, shared by `join`, `renew` and `leave`.
#ifndef NODELINK_AGENT_JOIN_JOINED_H
#define NODELINK_AGENT_JOIN_JOINED_H

#include <stddef.h>

#include "agent/join/files.h"
#include "agent/link/profile.h"
#include "agent/link/settings.h"
#include "common/link/servers.h"
#include "common/proto/incarnation.h"
#include "common/rpc/first_reply.h"

struct nl_joined {
    char *dir;
    bool if_due;         // `renew`: only if renewal is due
    bool force;          // `leave`: also if the cluster rejects the token or is unreachable
    bool may_fall_back;  // `leave`: use `fallback` if the settings do not work
    bool copied;         // the result of nl_join_origin_differs, for the cluster
    bool other_name;     // `join --name` asks for another agent name
    struct nl_join_files files;
    struct nl_link_settings settings;
    // The saved profile, if the agent would fall back to it because the settings differ; or NULL.
    struct nl_link_profile *fallback;
    const struct nl_link_profile *profile;  // used instead of the connection settings; or NULL
    // The nodes that the agent would connect to, in the order to try them. Borrowed from `known`.
    char *servers[NL_LINK_SERVERS_MAX];
    size_t n_servers;
    struct nl_link_servers known;
    char incarnations[NL_INCARNATIONS_HEADER_SIZE];  // sent with each call; "": not sent
};

#define NL_JOINED_DIR                                                                          \
    {                                                                                          \
        "dir", NL_CONFIG_STRING, offsetof(struct nl_joined, dir), "/etc/nodelink", NULL,       \
            "Directory that `join` wrote the configuration to.", 0, 0, 0, false, false, false, \
            false                                                                              \
    }

// Parses the flags, loads the configuration and calls `run`. `help` is printed before the flag
// list. `by_hand` is the advice for a host that `join` did not configure. Returns an exit code.
int nl_joined_main(int argc, char **argv, const struct nl_config_key *flags, const char *help,
                   const char *by_hand, int (*run)(struct nl_joined *host));
// Calls the RPC `method` with the agent's token, trying each node until one replies. The result is
// that of nl_rpc_first_reply.
bool nl_joined_ask(const struct nl_joined *host, const struct nl_rpc_tls *tls, const char *method,
                   const ProtobufCMessage *request, struct nl_rpc_answer *ret);
// Like nl_joined_ask, but uses the agent's TLS settings, including its certificate.
bool nl_joined_ask_as_agent(const struct nl_joined *host, const char *method,
                            const ProtobufCMessage *request, struct nl_rpc_answer *ret);
// Asks whether the cluster accepts the agent. NL_RPC_PERMISSION_DENIED: this machine is a copy.
void nl_joined_check(const struct nl_joined *host, struct nl_rpc_answer *ret);
// Tells the cluster that this copy gives up the agent's files. Call it after the agent has stopped,
// because another attempt to connect would undo it. Prints a warning if no node answers.
void nl_joined_depart(const struct nl_joined *host);
// Returns whether this answer to nl_joined_check means that the machine is a copy. host->copied
// decides if the cluster does not know the agent or the server is a stock server.
bool nl_joined_is_copy(const struct nl_joined *host, const struct nl_rpc_answer *answer);
bool nl_joined_is_unreachable(const struct nl_rpc_answer *answer);
// Loads the configuration file. Returns an exit code. The caller closes *ret in any case.
int nl_joined_load_settings(const struct nl_join_files *files, struct nl_link_settings *ret);
// Gets and installs a new certificate (renew.c). Returns an exit code.
int nl_joined_renew_certificate(struct nl_joined *host);
// Fills host->servers with the nodes to contact. Returns an exit code. The caller closes
// host->known.
int nl_joined_find_servers(struct nl_joined *host);
// Makes later calls use this profile. Returns an exit code.
int nl_joined_use_profile(struct nl_joined *host, const struct nl_link_profile *profile);
// Keeps later calls away from nodes that a restore or recovery has abandoned. Returns an exit code.
int nl_joined_avoid_abandoned(struct nl_joined *host);

#endif
