// One HTTP request to a webhook or Slack target, and what its answer means.
#ifndef NODELINK_SERVER_NOTIFY_POST_H
#define NODELINK_SERVER_NOTIFY_POST_H

#include "server/base/download.h"
#include "server/notify/secrets.h"

// How an attempt ended. The error never contains the URL, and of the response only the error
// code that Slack returns.
struct nl_attempt_result {
    Nodelink__V1__NotifyAttempt__Step step;
    uint64_t wait_ms;  // that the receiver needs at least before the next request
    char error[512];
};

// NULL: the request could not be started, and *ret says why.
struct nl_download *nl_notify_post(const struct nl_notify_key *key,
                                   const Nodelink__V1__NotifyTargetRecord *target,
                                   const Nodelink__V1__Notification *n, const char *cluster,
                                   uint64_t now_ms, struct nl_attempt_result *ret);
void nl_notify_post_result(const struct nl_download *request, bool slack,
                           struct nl_attempt_result *ret);

#endif
