// Describes a configured path or host name in a message. People paste tokens and passwords where a
// path belongs, and errors reach logs and everyone who can view the cluster. Any thread. The
// functions for paths call lstat(2), and preserve errno.
#ifndef NODELINK_COMMON_BASE_SAFE_TEXT_H
#define NODELINK_COMMON_BASE_SAFE_TEXT_H

#include <limits.h>

// Returned by value, so that `nl_safe_path(path).s` can be an argument.
struct nl_safe_text {
    char s[PATH_MAX];
};

// Returns the path if it exists, or if it ends in a usual extension such as .pem and its missing
// part does not resemble a token. Otherwise returns the part that exists, as in
// "/etc/nodelink/[name not shown]", or "[path not shown]".
struct nl_safe_text nl_safe_path(const char *path);
// Like nl_safe_path, for a directory or a socket. Instead of an extension, it is enough that the
// path starts with a directory that exists.
struct nl_safe_text nl_safe_dir(const char *path);
// Returns a host name or address, or "[name not shown]" if it resembles a token. A short password
// cannot be told from a host name, so prefer to name only the setting.
const char *nl_safe_host(const char *host);

#endif
