// The routes for notifications. Loop thread; `user` is the nl_server.
#ifndef NODELINK_SERVER_HTTP_NOTIFY_H
#define NODELINK_SERVER_HTTP_NOTIFY_H

#include "common/http/http.h"

void nl_http_targets_list(struct nl_http_request *request, void *user);
void nl_http_targets_show(struct nl_http_request *request, void *user);
void nl_http_targets_set(struct nl_http_request *request, void *user);
void nl_http_targets_remove(struct nl_http_request *request, void *user);
void nl_http_targets_test(struct nl_http_request *request, void *user);
void nl_http_targets_retry(struct nl_http_request *request, void *user);
void nl_http_targets_clear(struct nl_http_request *request, void *user);
void nl_http_notifications_list(struct nl_http_request *request, void *user);

#endif
