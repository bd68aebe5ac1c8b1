// Validates saved jobs, and expands a request for a job into its command. Pure.
//
// `{NAME}` in an argument stands for a parameter. Its value always stays inside that argument: it
// is never passed to a shell as code, and never becomes an option. A shell line or a script
// reads the variable NODELINK_PARAM_NAME instead.
#ifndef NODELINK_SERVER_JOBS_SAVED_JOB_H
#define NODELINK_SERVER_JOBS_SAVED_JOB_H

#include <nodelink/v1/command.pb-c.h>
#include <stddef.h>

enum { NL_SAVED_JOB_WHY = 512, NL_SAVED_JOB_PARAMETERS_MAX = 32 };

// Whether the job's parameters match its command. If not, `why` gives the reason.
bool nl_saved_job_ok(const Nodelink__V1__JobSet *job, char why[NL_SAVED_JOB_WHY]);
// Whether the job, as it is now, would still expand to the command of `spec`.
bool nl_saved_job_produces(const Nodelink__V1__JobSet *job, const Nodelink__V1__TaskSpec *spec);
// Returns the job's parameter with this name, or NULL.
const Nodelink__V1__JobParameter *nl_saved_job_parameter(const Nodelink__V1__JobSet *job,
                                                         const char *name);
bool nl_saved_job_is_choice(const Nodelink__V1__JobParameter *p, const char *value);
// Returns the value that `asked` gives the parameter, or else its default, or NULL.
const char *nl_saved_job_value(const Nodelink__V1__JobParameter *parameter,
                               const Nodelink__V1__TaskSpec *asked);
// Whether `spec`, made from this job, may run for longer than the job's own time limits allow.
bool nl_saved_job_extended(const Nodelink__V1__JobSet *job, const Nodelink__V1__TaskSpec *spec);
// Returns the request that would produce `spec` again: the job's name and parameters. The result
// borrows from `spec`.
Nodelink__V1__TaskSpec nl_saved_job_asked(const Nodelink__V1__TaskSpec *spec);
// Expands `asked`, which has a job's name and parameters but no command. *ret is owned
// (nl_message_clone). NL_EINVAL: `why` gives the reason; NL_ENOMEM.
int nl_saved_job_fill(const Nodelink__V1__JobSet *job, const Nodelink__V1__TaskSpec *asked,
                      Nodelink__V1__TaskSpec **ret, char why[NL_SAVED_JOB_WHY]);

#endif
