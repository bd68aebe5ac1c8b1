// Interprets gaps in watched output. Any thread.
#ifndef NODELINK_COMMON_PROTO_GAP_H
#define NODELINK_COMMON_PROTO_GAP_H

#include <nodelink/v1/control.pb-c.h>
#include <string.h>

// The reason of a gap starts with this text if stored output has failed a check. A gap without a
// length then means that bytes which were already delivered are wrong.
#define NL_GAP_DAMAGED "the output is damaged: "

static inline bool nl_gap_is_damage(const char *reason) {
    return strncmp(reason, NL_GAP_DAMAGED, strlen(NL_GAP_DAMAGED)) == 0;
}

// The reason of a gap starts with this text if the output is missing because of a secret in it.
// Agents send only this text, so it must not change.
#define NL_GAP_SECRET "the output may contain a secret, so "
// The whole reason if the reader is not allowed to read that output. The gap has no length.
#define NL_GAP_WITHHELD NL_GAP_SECRET "only the task's owner and administrators can read it"

static inline bool nl_gap_is_about_secret(const char *reason) {
    return strncmp(reason, NL_GAP_SECRET, strlen(NL_GAP_SECRET)) == 0;
}

static inline bool nl_gap_is_withheld(const char *reason) {
    return strcmp(reason, NL_GAP_WITHHELD) == 0;
}

// A gap with no length in either stream means that all remaining output, of unknown size, is lost.
static inline bool nl_gap_is_rest(const Nodelink__V1__WatchGap *gap) {
    return gap->stdout_to <= gap->stdout_from && gap->stderr_to <= gap->stderr_from;
}

#endif
