// The feature version that a group, job or schedule needs. A node that lacks it would store the
// newer fields and ignore them, so clients and nodes both check it before they save. Pure.
#ifndef NODELINK_COMMON_PROTO_DEFINITION_VERSION_H
#define NODELINK_COMMON_PROTO_DEFINITION_VERSION_H

#include <nodelink/v1/control.pb-c.h>

// Only the fields from feature version 17 on count here. Earlier ones are checked where they are
// used.
struct nl_needed_feature {
    uint32_t version;  // 0: the definition has no such field
    const char *what;  // for messages, such as "--no-warn"
};
struct nl_needed_feature nl_command_needs(const Nodelink__V1__Command *command);
struct nl_needed_feature nl_change_needs(const Nodelink__V1__ConfigChange *change);
struct nl_needed_feature nl_no_warn_needs(char *const *names, size_t n_names);

#endif
