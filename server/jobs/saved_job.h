// Saved jobs: what can be one, and the command that a request for one means. Pure.
//
// `{NAME}` in an argument stands for a parameter, and its value never is more than a part of that
// argument: nothing is given to a shell that a value is in, and no value becomes an option.
#ifndef NODELINK_SERVER_JOBS_SAVED_JOB_H
#define NODELINK_SERVER_JOBS_SAVED_JOB_H

#include <nodelink/v1/command.pb-c.h>
#include <stdbool.h>
#include <stddef.h>

enum { NL_SAVED_JOB_WHY = 512 };

// Whether its parameters fit its command; else `why` not.
bool nl_saved_job_ok(const Nodelink__V1__JobSet *job, char why[NL_SAVED_JOB_WHY]);
// Whether `spec`, made from this job, may run for longer than the job's own time limits allow.
bool nl_saved_job_extended(const Nodelink__V1__JobSet *job, const Nodelink__V1__TaskSpec *spec);
// What to ask for to get this again: the job's name and its parameters. Points to `spec`.
Nodelink__V1__TaskSpec nl_saved_job_asked(const Nodelink__V1__TaskSpec *spec);
// What `asked` means, which has the job's name, parameters, and nothing of a command. *ret is owned
// (nl_message_clone). NL_EINVAL: `why` not; NL_ENOMEM.
int nl_saved_job_fill(const Nodelink__V1__JobSet *job, const Nodelink__V1__TaskSpec *asked,
                      Nodelink__V1__TaskSpec **ret, char why[NL_SAVED_JOB_WHY]);

#endif
