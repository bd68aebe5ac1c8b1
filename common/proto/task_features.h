// The fields of a task spec, and the versions of node, agent and supervisor that each one needs.
//
// Protobuf ignores unknown fields, so an older peer would run a task without the option that it
// does not know. Each process therefore checks this table before it passes a task on, and refuses
// the task if the receiver is too old. Any thread.
#ifndef NODELINK_COMMON_PROTO_TASK_FEATURES_H
#define NODELINK_COMMON_PROTO_TASK_FEATURES_H

#include <nodelink/v1/command.pb-c.h>
#include <nodelink/v1/task.pb-c.h>
#include <stdint.h>

struct nl_task_feature {
    const char *what;             // for messages: "... does not support <what>"
    uint32_t node_version;        // the feature version that all nodes must have reached
    const char *hello_field;      // the Hello flag that declares support; NULL: all agents have it
    uint32_t supervisor_version;  // the protocol version that the supervisor must have; 0: any
};

struct nl_task_field {
    const char *name;      // in TaskSpec; NULL ends the table
    const char *api_name;  // in HTTP requests; NULL: not accepted there
    bool is_option;        // the agent gets it unchanged, as the ShellOptions field of this name
    const struct nl_task_feature *feature;  // NULL: safe to send to every version
};
extern const struct nl_task_field NL_TASK_FIELDS[];

// These return a feature that the task uses and that the peer lacks, or NULL. For nodes it is the
// newest such feature.
const struct nl_task_feature *nl_task_unsupported_by_nodes(const Nodelink__V1__TaskSpec *spec,
                                                           uint32_t version);
const struct nl_task_feature *nl_task_unsupported_by_agent(const Nodelink__V1__TaskSpec *spec,
                                                           uint64_t agent_features);
const struct nl_task_feature *nl_task_unsupported_by_supervisor(
    const Nodelink__V1__ShellOptions *options, uint32_t version);

// Sets the flag of every feature in an agent's Hello.
void nl_task_declare_features(Nodelink__V1__Hello *hello);
// Returns the features that an agent's Hello declares, as a bit set that is meaningful only inside
// this process.
uint64_t nl_task_agent_features(const Nodelink__V1__Hello *hello);

// Copies the fields marked is_option. `options` borrows from `spec`.
void nl_task_copy_options(Nodelink__V1__ShellOptions *options, const Nodelink__V1__TaskSpec *spec);

#endif
