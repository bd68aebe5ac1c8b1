// Recognizes nodes that are older than the oldest supported release. Such a node ignores the fields
// that it does not know, such as `dry_run`, so its success would not mean what the caller asked
// for.
#ifndef NODELINK_TOOLS_CLIENT_VERSION_H
#define NODELINK_TOOLS_CLIENT_VERSION_H

#include <nodelink/v1/control.pb-c.h>

#include "tools/client/client.h"

// Whether the call means the same to nodes of every version. That includes the calls with which an
// operator prepares an upgrade.
[[nodiscard]] bool nl_version_is_irrelevant(const struct nl_client_call *call);
// Whether this reply shows that the whole cluster is supported.
[[nodiscard]] bool nl_version_is_proven(const ProtobufCMessage *reply);
// Judges the node at `address` when its replies prove nothing. `feature_version` is from its reply
// to WhoAmI, or 0. Returns false and fills *ret_error if the node must not be used.
[[nodiscard]] bool nl_version_accepts(const Nodelink__V1__GetStatusReply *status,
                                      uint32_t feature_version, const char *address,
                                      struct nl_client_error *ret_error);

#endif
