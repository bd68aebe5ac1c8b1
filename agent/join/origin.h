// Asks nl_identity_judge whether this machine is a copy, without the cluster. The answer decides
// only if the cluster does not know the agent or cannot judge, and is evidence otherwise.
//
// Two descriptions of the original exist. The link process keeps the one that the cluster last
// accepted, so changes that are years apart do not add up. For an agent that has not connected,
// `join` leaves a note in the configuration file. The note has a hash of the host name, of the
// machine ID, of the firmware's UUID and of the birth time of the configuration directory.
#ifndef NODELINK_AGENT_JOIN_ORIGIN_H
#define NODELINK_AGENT_JOIN_ORIGIN_H

#include "agent/join/conf.h"

enum { NL_ORIGIN_SIZE = 4 * 9 };

// Makes the note for this machine.
void nl_join_origin(const struct nl_join_files *files, char out[NL_ORIGIN_SIZE]);
// Returns whether this machine is a copy. `other_name`: the user asks for another agent name.
bool nl_join_origin_differs(const struct nl_join_conf *conf, const struct nl_join_files *files,
                            const char *state_dir, bool other_name);

#endif
