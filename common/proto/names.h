// Names used in the protocol: enumeration values (the same in every interface, log and label), the
// roles of cluster members, and gRPC metadata keys.
#ifndef NODELINK_COMMON_PROTO_NAMES_H
#define NODELINK_COMMON_PROTO_NAMES_H

// NULL-terminated lists of state names, indexed by the enum value minus one: "pending" ...
// "cancelled" for tasks, and "never_connected" ... "lost" for agents.
extern const char *const nl_task_state_names[];
extern const char *const nl_connection_names[];

// Returns the name of an enum value, or NULL if the value is out of range.
const char *nl_name_of(const char *const *names, int number);
// Returns the enum value of a name, ignoring case, or 0 if the name is unknown.
int nl_number_of(const char *const *names, const char *name);

// The Raft roles of a cluster member (`Member.role`).
#define NL_MEMBER_ROLE_VOTER "voter"
#define NL_MEMBER_ROLE_LEARNER "learner"  // receives the log but cannot vote yet
#define NL_MEMBER_ROLE_SPARE "spare"      // added, but its node has not joined yet

// gRPC metadata keys. They must not contain underscores, because proxies drop or reject such keys.
// The reference protocol spells the first two with underscores. common/rpc therefore finds a key in
// either spelling, and an agent's stream offers both.
#define NL_METADATA_AGENT_ID "agent-id"
#define NL_METADATA_AGENT_TOKEN "agent-token"
#define NL_METADATA_AUTHORIZATION "authorization"     // from clients: "Bearer TOKEN"
#define NL_METADATA_REQUEST_ID "nodelink-request-id"  // from clients, for logs
#define NL_METADATA_TRACEPARENT "traceparent"         // from clients: W3C Trace Context
#define NL_METADATA_TRACESTATE "tracestate"           // likewise
#define NL_METADATA_CONTINUES "nodelink-continues"    // within a node: not the first page of a list
#define NL_METADATA_NO_SECRETS "nodelink-no-secrets"  // within a node: withhold printed secrets
#define NL_METADATA_PROTOCOL "nodelink-protocol"      // "1": agent or node has the extensions
#define NL_METADATA_NODE "nodelink-node"              // the node's name, sent to its agents
#define NL_METADATA_STANDBY "nodelink-standby"        // "1" on an agent's standby connection
#define NL_METADATA_PEER "nodelink-peer"              // the node's id, sent to other nodes
#define NL_METADATA_PEER_AUTH "nodelink-peer-auth"

#endif
