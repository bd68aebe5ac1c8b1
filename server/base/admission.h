// Whether the cluster has accepted a node that has just started. The node reports this to systemd
// as its status text, and `nodelinkd setup` reads it from there.
#ifndef NODELINK_SERVER_BASE_ADMISSION_H
#define NODELINK_SERVER_BASE_ADMISSION_H

#include "cluster/cluster.h"

enum nl_admission {
    NL_ADMISSION_UNREPORTED,  // the node has not reported yet, or cannot reach systemd
    NL_ADMISSION_JOINING,     // a majority answers, so a decision is to be expected
    NL_ADMISSION_WAITING,     // too few nodes answer
    NL_ADMISSION_REFUSED,     // no node answers, and at least one rejects this node's credentials
    NL_ADMISSION_ACCEPTED,
    NL_ADMISSION_STOPPING,
};

enum { NL_ADMISSION_TEXT_SIZE = 512 };

#define NL_ADMISSION_ACCEPTED_TEXT "accepted by the cluster"
#define NL_ADMISSION_STOPPING_TEXT "stopping"

// Describes a node that has not been accepted yet. `problem` is why it cannot serve. Loop thread.
enum nl_admission nl_admission_check(struct nl_cluster *cluster, const char *problem,
                                     char text[NL_ADMISSION_TEXT_SIZE]);
// Returns the state that a status text describes.
enum nl_admission nl_admission_parse(const char *text);

#endif
