// Applies the rules of the mistake check to a whole request or definition. Pure; any thread.
#ifndef NODELINK_COMMON_MISTAKES_REQUEST_H
#define NODELINK_COMMON_MISTAKES_REQUEST_H

#include <nodelink/v1/command.pb-c.h>

#include "common/mistakes/mistakes.h"

// Applies the rule wide-selector.
void nl_mistakes_of_selector(const char *text, struct nl_mistakes *found);

// Checks a command and its rollout rules and health checks. `rules` may be NULL. The command's
// `no_warn` applies to all of them, and to later calls with `found`. If the command names a saved
// job, pass the job or NULL. Mistakes of the job itself are marked as stored.
void nl_mistakes_of_work(const Nodelink__V1__TaskSpec *spec, const Nodelink__V1__RunPlan *rules,
                         const Nodelink__V1__JobSet *job, struct nl_mistakes *found);

// Applies the rule single-batch to a plan that the node has completed.
void nl_mistakes_of_planned_run(const Nodelink__V1__RunPlan *plan, struct nl_mistakes *found);

// Checks a GroupSet, JobSet or Schedule, also inside a ScheduleRecord, ConfigChange or Command, and
// ignores other messages. A mistake that `old` (the definition that it replaces, or NULL) also has
// is marked as stored.
void nl_mistakes_of_definition(const ProtobufCMessage *definition, const ProtobufCMessage *old,
                               struct nl_mistakes *found);

// Returns whether this host's /bin/sh understands bash syntax. `facts` may be NULL.
bool nl_sh_is_bash(const Nodelink__V1__HostFacts *facts);

#endif
