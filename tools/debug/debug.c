#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>

#include "common/base/outfile.h"
#include "tools/core/commands.h"
#include "tools/core/target.h"
#include "tools/debug/report.h"

struct options {
    const char *output;
    struct nl_arg_list settings;
};

static const struct nl_arg ARGS[] = {
    {"output", 0, NL_ARG_STRING, offsetof(struct options, output), "FILE", NULL,
     "Archive to write (default: ./nodelink-debug-TIME.tar.gz)"},
    {"settings", 0, NL_ARG_LIST, offsetof(struct options, settings), "FILE", NULL,
     "Include this node or agent configuration file (default: nodelinkd.conf and agent.conf in "
     "/etc/nodelink)"},
    {0},
};

static void format_default_filename(char *path, size_t size) {
    time_t now = time(NULL);
    struct tm utc;
    gmtime_r(&now, &utc);
    strftime(path, size, "nodelink-debug-%Y%m%dT%H%M%SZ.tar.gz", &utc);
}

static int write_report(struct nl_report *report, const char *path) {
    int rc = nl_report_write(report, path);
    if (rc != NL_EXIT_OK || nl_outfile_is_stdout(path)) {
        return rc;
    }
    if (!nl_output_value(report->cli, json_pack("{s:o, s:O}", "file", nl_output_string(path),
                                                "missing", report->missing))) {
        printf("%s\n", path);
        fputs(
            "nodelink: the archive omits tokens, keys and secrets, but includes host names and "
            "addresses\n",
            stderr);
    }
    return NL_EXIT_OK;
}

static int run_debug(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    const struct options *o = options;
    struct nl_report report = {.cli = cli, .missing = json_array()};
    struct stat st;
    char usual[64];
    (void)operands;
    format_default_filename(usual, sizeof usual);
    const char *path = o->output != NULL ? o->output : usual;
    if (stat(path, &st) == 0 && S_ISDIR(st.st_mode)) {
        json_decref(report.missing);
        return nl_cli_usage(cli, "--output %s is a directory; name a file", path);
    }
    // Continue if the client's configuration is invalid. The error is already printed, and a report
    // is still useful.
    if (nl_target_load(cli) == NL_EXIT_OK) {
        nl_report_cluster(&report);
    } else {
        nl_report_miss(&report, "status.json", "the client's configuration is invalid");
    }
    nl_report_client(&report);
    nl_report_host(&report, o->settings.items, o->settings.count);
    int rc = write_report(&report, path);
    nl_report_close(&report);
    return rc;
}

const struct nl_command NL_CMD_DEBUG = {
    .name = "debug",
    .operands = "",
    .summary = "Collect diagnostics for a bug report, without secrets",
    .details =
        "Writes one tar.gz archive with the status and metrics of all nodes and the client's "
        "configuration. On the host of a node or agent, it also includes that program's "
        "configuration, and its log from the systemd journal. Works even if no node is "
        "reachable.\n",
    .examples = "nodelink debug --output report.tar.gz\n",
    .args = ARGS,
    .options_size = sizeof(struct options),
    .local = true,
    .run = run_debug,
};
