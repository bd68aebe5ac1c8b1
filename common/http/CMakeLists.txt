# In a program with NL_ARCHIVES libmicrohttpd is loaded when it is needed; see lazy_load.c.
nl_library(nl_http_lazy_load SOURCES lazy_load.c)
# errors.c and epoll_batch.c override these.
target_link_options(nl_http_lazy_load INTERFACE -Wl,--export-dynamic-symbol=MHD_queue_response
    -Wl,--export-dynamic-symbol=epoll_wait)
add_library(nl_dep_mhd INTERFACE)
# A static program contains the libraries; see common/static.
nl_link_dependency(mhd "$<$<NOT:$<BOOL:$<TARGET_PROPERTY:NL_STATIC>>>:nl_http_lazy_load>"
    nl::microhttpd nl::gnutls)

nl_library(nl_http
    SOURCES body.c errors.c handshake.c listen.c request.c server.c stream.c preauth.c target.c
        tls.c
    LINK nl_base nl::uv
    PRIVATE_LINK nl_epoll_batch nl_dep_mhd ${CMAKE_DL_LIBS})
