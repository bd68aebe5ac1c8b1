// Requests for saved jobs.
#ifndef NODELINK_SERVER_CONTROL_JOB_CALL_H
#define NODELINK_SERVER_CONTROL_JOB_CALL_H

#include "server/control/control.h"

// The message is a SubmitTaskRequest or CreateRunRequest whose spec names a job. When this node is
// up to date, the job's command is put in, and `serve` goes on as with any other; else the call is
// ended. From here on a spec that names a job has its command. Takes the message; `serve` points to
// what is there all the time.
typedef void (*nl_job_serve)(struct nl_rpc_call *call, void *user, ProtobufCMessage *message);
void nl_job_call(struct nl_rpc_call *call, struct nl_server *server, ProtobufCMessage *message,
                 const nl_job_serve *serve);

#endif
