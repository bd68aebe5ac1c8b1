// What goes into the archive of `nodelink debug`, and what could not be had.
#ifndef NODELINK_TOOLS_DEBUG_REPORT_H
#define NODELINK_TOOLS_DEBUG_REPORT_H

#include "tools/core/cli.h"
#include "tools/debug/redact.h"

struct nl_report_file {
    char *name, *text;  // owned
    size_t len;
};

// Texts stay as they are until all secrets are known, then those are hidden in all of them.
struct nl_report {
    const struct nl_cli *cli;
    struct nl_report_file *files;
    size_t n_files;
    struct nl_secrets secrets;
    json_t *missing;  // [{what, why}]
};

// Takes the text, which ends with NUL. name: below the archive's folder, at most 80 bytes.
void nl_report_add(struct nl_report *report, const char *name, char *take_text, size_t len);
// Said on stderr, too.
void nl_report_miss(struct nl_report *report, const char *what, const char *fmt, ...)
    __attribute__((format(printf, 3, 4)));
// Adds what is missing, hides all secrets and writes it. An exit code.
int nl_report_write(struct nl_report *report, const char *path);
void nl_report_close(struct nl_report *report);

// ---- the parts -------------------------------------------------------------------

// cluster.c: each node's state, version and figures.
void nl_report_cluster(struct nl_report *report);
// host.c: the client's settings; those of the node and the agent that run here, and their logs.
void nl_report_client(struct nl_report *report);
void nl_report_host(struct nl_report *report, const char *const *settings, size_t n_settings);

#endif
