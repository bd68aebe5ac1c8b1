// One small document from a URL, fetched by libcurl on a thread of its own.
//
// The functions are for one thread, and none of them waits for the network.
#ifndef NODELINK_SERVER_BASE_DOWNLOAD_H
#define NODELINK_SERVER_BASE_DOWNLOAD_H

#include <stdbool.h>
#include <stddef.h>

struct nl_download;

// NULL: what comes from there can be trusted (HTTPS, or HTTP on loopback). Else why not.
const char *nl_download_url_problem(const char *url);

// `ca_file`: NULL for the CAs of the host. Both texts are copied. NULL: no memory, or no thread.
struct nl_download *nl_download_begin(const char *url, const char *ca_file, size_t bytes_max);
// Within ten seconds it is.
bool nl_download_is_over(const struct nl_download *download);
// Once it is over. NULL, and the document: it came whole. Else why not. Both are the download's.
const char *nl_download_result(const struct nl_download *download, const char **ret,
                               size_t *ret_len);
// Cuts off one that is under way. NULL is allowed.
void nl_download_free(struct nl_download *download);

#endif
