// Names for the result of a run on one host. The cluster stores these names in failure records, so
// changing one needs a new feature version. Pure.
#ifndef NODELINK_COMMON_PROTO_RUN_MARKS_H
#define NODELINK_COMMON_PROTO_RUN_MARKS_H

#include <nodelink/v1/control.pb-c.h>

enum { NL_RUN_MARK_NAMES = 9 };
extern const char *const nl_run_mark_names[];  // by RunMark, ended by NULL
// Returns a short text about the host's phase or the cause of its result. Returns "" if only the
// host's task has that information.
const char *nl_run_mark_note(Nodelink__V1__RunMark mark, Nodelink__V1__RunDetail detail);

#endif
