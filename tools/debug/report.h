// Collects the files for the archive of `nodelink debug`, and a list of what was unavailable.
#ifndef NODELINK_TOOLS_DEBUG_REPORT_H
#define NODELINK_TOOLS_DEBUG_REPORT_H

#include "tools/core/cli.h"
#include "tools/debug/redact.h"

struct nl_report_file {
    char *name, *text;  // owned
    size_t len;
};

// The collected files. They are redacted only at the end, when all secrets are known.
struct nl_report {
    const struct nl_cli *cli;
    struct nl_report_file *files;
    size_t n_files;
    struct nl_secrets secrets;
    json_t *missing;  // [{what, why}]
};

// Takes ownership of the NUL-terminated text. `name` is relative to the archive's folder and has at
// most 80 bytes.
void nl_report_add(struct nl_report *report, const char *name, char *take_text, size_t len);
// Records an unavailable item, and also prints it on stderr.
void nl_report_miss(struct nl_report *report, const char *what, const char *fmt, ...)
    __attribute__((format(printf, 3, 4)));
// Adds the list of missing items, redacts all secrets and writes the archive. Returns an exit code.
int nl_report_write(struct nl_report *report, const char *path);
void nl_report_close(struct nl_report *report);

// ---- the parts -------------------------------------------------------------------

// Adds each node's state, version and metrics (cluster.c).
void nl_report_cluster(struct nl_report *report);
// These add the client's configuration, and the configuration and logs of the local node and agent
// (host.c).
void nl_report_client(struct nl_report *report);
void nl_report_host(struct nl_report *report, const char *const *settings, size_t n_settings);

#endif
