// The agent's record of incarnations (common/proto/incarnation.h), in its state directory.
//
// The record belongs to the agent's token. A host that joins a rebuilt cluster gets a new token,
// and therefore starts with an empty record. The file is read for each connection, so deleting it
// takes effect without a restart. Blocking calls of bounded size.
#ifndef NODELINK_AGENT_LINK_INCARNATION_H
#define NODELINK_AGENT_LINK_INCARNATION_H

#include "common/base/log.h"
#include "common/proto/incarnation.h"

struct nl_link_incarnation {
    const char *state_dir;  // borrowed
    struct nl_incarnations record;
    bool moved;    // the last accepted node had a new incarnation
    bool unsaved;  // the record is newer than the file, for example because the disk is full
    struct nl_log_limit log_limit;
};

void nl_link_incarnation_owner(const char *token, char ret[NL_INCARNATION_ID_SIZE]);
// Returns false and logs the reason if the node is abandoned. Otherwise follows its incarnation.
bool nl_link_incarnation_accept(struct nl_link_incarnation *incarnation, const char *owner,
                                const struct nl_incarnation_claim *node);
// Saves the record if it has changed. It then replaces the record of any other token.
void nl_link_incarnation_save(struct nl_link_incarnation *incarnation);

#endif
