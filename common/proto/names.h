// Names of the protocol: of its enumerations, the same in every interface, log and label; of the
// members' roles; of the metadata of calls.
#ifndef NODELINK_COMMON_PROTO_NAMES_H
#define NODELINK_COMMON_PROTO_NAMES_H

// By the number less one: "pending" ... "cancelled"; "never_connected" ... "lost". Ended by NULL.
extern const char *const nl_task_state_names[];
extern const char *const nl_connection_names[];

// NULL: no such number.
const char *nl_name_of(const char *const *names, int number);
// Letters' case doesn't matter. 0: no such name.
int nl_number_of(const char *const *names, const char *name);

// What a member of the cluster is to Raft (`Member.role`).
#define NL_MEMBER_ROLE_VOTER "voter"
#define NL_MEMBER_ROLE_LEARNER "learner"  // gets the log, has no vote yet
#define NL_MEMBER_ROLE_SPARE "spare"      // was added, and its machine has not come

// Metadata of calls. Proxies drop names with underscores, released nodes and agents know no others
// for the first two: common/rpc sends these with hyphens, too, and takes either. New names have
// hyphens only.
#define NL_METADATA_AGENT_ID "agent_id"
#define NL_METADATA_AGENT_TOKEN "agent_token"
#define NL_METADATA_AUTHORIZATION "authorization"     // of a client: "Bearer TOKEN"
#define NL_METADATA_REQUEST_ID "nodelink-request-id"  // of a client, for logs
#define NL_METADATA_TRACEPARENT "traceparent"         // of a client: W3C Trace Context
#define NL_METADATA_PROTOCOL "nodelink-protocol"      // of agent and node: "1" with the extensions
#define NL_METADATA_NODE "nodelink-node"              // the node's name, for its agents
#define NL_METADATA_STANDBY "nodelink-standby"        // of agent and node: "1" on a standby
#define NL_METADATA_PEER "nodelink-peer"              // of a node, for the others: its id
#define NL_METADATA_PEER_AUTH "nodelink-peer-auth"

#endif
