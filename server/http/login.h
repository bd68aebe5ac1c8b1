// The routes with which a browser logs in and out. `user` is the nl_server. Loop thread.
#ifndef NODELINK_SERVER_HTTP_LOGIN_H
#define NODELINK_SERVER_HTTP_LOGIN_H

#include "common/http/http.h"

void nl_http_login_info(struct nl_http_request *request, void *user);
void nl_http_login_invitation(struct nl_http_request *request, void *user);
void nl_http_login_sso_begin(struct nl_http_request *request, void *user);
void nl_http_login_sso(struct nl_http_request *request, void *user);
void nl_http_login_code(struct nl_http_request *request, void *user);
void nl_http_logout(struct nl_http_request *request, void *user);

#endif
