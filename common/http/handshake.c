// Suspends a connection while its TLS handshake waits for the client. libmicrohttpd would treat the
// socket as ready until the handshake ends, so one silent client would keep the loop spinning.
#include <gnutls/gnutls.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <utlist.h>

#include "common/http/internal.h"

void nl_http_handshake_begin(struct nl_http_conn *conn) {
    conn->handshake_runs = true;
    DL_APPEND2(conn->server->handshakes, conn, handshake_prev, handshake_next);
}

void nl_http_handshake_forget(struct nl_http_conn *conn) {
    if (conn->handshake_runs) {
        conn->handshake_runs = false;
        DL_DELETE2(conn->server->handshakes, conn, handshake_prev, handshake_next);
    }
}

// Returns the epoll event that the handshake waits for, or 0 if the handshake has ended.
static uint32_t awaited_event(struct MHD_Connection *connection) {
    const union MHD_ConnectionInfo *info =
        MHD_get_connection_info(connection, MHD_CONNECTION_INFO_CONNECTION_SUSPENDED);
    if (info == NULL || info->suspended == MHD_YES) {
        return 0;  // by its first request
    }
    info = MHD_get_connection_info(connection, MHD_CONNECTION_INFO_GNUTLS_SESSION);
    if (info == NULL || info->tls_session == NULL) {
        return 0;
    }
    gnutls_session_t session = info->tls_session;
    char *description = gnutls_session_get_desc(session);  // NULL until the handshake has ended
    if (description != NULL) {
        free(description);  // GnuTLS always allocates with malloc
        return 0;
    }
    return gnutls_record_get_direction(session) == 0 ? EPOLLIN : EPOLLOUT;
}

void nl_http_handshakes_suspend(struct nl_http_server *server) {
    while (server->handshakes != NULL) {
        struct nl_http_conn *conn = server->handshakes;
        nl_http_handshake_forget(conn);
        struct epoll_event event = {.events = awaited_event(conn->connection), .data.ptr = conn};
        if (event.events == 0) {
            continue;
        }
        if (epoll_ctl(server->epoll, EPOLL_CTL_ADD, conn->fd, &event) == 0) {
            MHD_suspend_connection(conn->connection);
        } else {
            nl_http_conn_shut(conn);
        }
    }
}

// libmicrohttpd never closes a suspended connection, so the pointers in the events are valid.
void nl_http_handshakes_resume(struct nl_http_server *server) {
    if (server->tls == NULL) {
        return;
    }
    struct epoll_event events[NL_HTTP_TLS_EVENTS_MAX];
    int n = epoll_wait(server->epoll, events, NL_HTTP_TLS_EVENTS_MAX, 0);
    for (int i = 0; i < n; i++) {
        struct nl_http_conn *conn = events[i].data.ptr;
        if (conn == NULL) {
            continue;  // libmicrohttpd's own descriptor
        }
        epoll_ctl(server->epoll, EPOLL_CTL_DEL, conn->fd, NULL);
        MHD_resume_connection(conn->connection);
        nl_http_handshake_begin(conn);
    }
}
