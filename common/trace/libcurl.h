// libcurl, loaded on first use. The agent and the client therefore start without it, and run where
// it is missing. Any thread.
#ifndef NODELINK_COMMON_TRACE_LIBCURL_H
#define NODELINK_COMMON_TRACE_LIBCURL_H

#include <curl/curl.h>

struct nl_libcurl {
    typeof(&curl_easy_init) easy_init;
    typeof(&curl_easy_setopt) easy_setopt;
    typeof(&curl_easy_perform) easy_perform;
    typeof(&curl_easy_getinfo) easy_getinfo;
    typeof(&curl_easy_reset) easy_reset;
    typeof(&curl_easy_cleanup) easy_cleanup;
    typeof(&curl_slist_append) slist_append;
    typeof(&curl_slist_free_all) slist_free_all;
};

const struct nl_libcurl *nl_libcurl(void);  // NULL: libcurl.so.4 could not be loaded

#endif
