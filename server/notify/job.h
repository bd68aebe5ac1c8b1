// Notification targets that run a saved job. These functions only read the state.
#ifndef NODELINK_SERVER_NOTIFY_JOB_H
#define NODELINK_SERVER_NOTIFY_JOB_H

#include "cluster/state/state.h"

enum { NL_NOTIFY_JOB_WHY = 512 };

// Whether the target's job and selector can be used. NL_EINVAL: `why` gives the reason; NL_ENOMEM.
int nl_notify_job_check(const struct nl_state *state, const Nodelink__V1__NotifyTarget *target,
                        char why[NL_NOTIFY_JOB_WHY]);
// Builds the task for the next delivery attempt, with the event in its environment. Successive
// attempts use different agents. *ret is owned (nl_message_clone). Fails like nl_notify_job_check,
// and also if no agent is ready.
int nl_notify_job_task(const struct nl_state *state, const Nodelink__V1__NotifyTarget *target,
                       const Nodelink__V1__Notification *n, const char *cluster,
                       Nodelink__V1__TaskSpec **ret, char why[NL_NOTIFY_JOB_WHY]);

#endif
