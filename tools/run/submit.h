// Gives a task to the cluster.
#ifndef NODELINK_TOOLS_RUN_SUBMIT_H
#define NODELINK_TOOLS_RUN_SUBMIT_H

#include <nodelink/v1/control.pb-c.h>
#include <stdint.h>

#include "tools/client/client.h"
#include "tools/run/secrets.h"

// A SubmitTask as of nl_client_start; the request is borrowed until done. It may take 10 s at most:
// a caller without a quorum should hear of it sooner than one whose task runs already.
//
// A node that would run a task without the input that it is to have is never given it: the error
// names that node. Secrets (NULL: none) are sealed for its agent first.
int nl_run_submit(struct nl_client *client, Nodelink__V1__SubmitTaskRequest *request,
                  const struct nl_run_secrets *secrets, uint64_t patience_ms, nl_client_cb done,
                  void *user);

#endif
