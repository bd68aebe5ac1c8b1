#include <errno.h>
#include <nodelink/version.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/utsname.h>
#include <unistd.h>

#include "common/base/child.h"
#include "common/base/err.h"
#include "common/base/fs.h"
#include "common/config/textfile.h"
#include "common/config/value.h"
#include "tools/core/target.h"
#include "tools/debug/report.h"

enum { SETTINGS_MAX = 1 << 20, LOG_MAX = 32 << 20, LOG_MS = 20000 };
#define LOG_LINES "20000"

static void add_buf(struct nl_report *report, const char *name, struct nl_buf *take, int rv) {
    if (rv == NL_OK && nl_buf_append(take, "", 1) == NL_OK) {
        nl_report_add(report, name, (char *)take->data, take->len - 1);
        return;
    }
    nl_buf_close(take);
    nl_report_miss(report, name, "%s", nl_strerror(rv != NL_OK ? rv : NL_ENOMEM));
}

// Adds a configuration file to the report, without its secrets. Relative file names in the
// configuration are resolved against `dir`.
static void add_settings(struct nl_report *report, const char *name, const char *path,
                         const char *dir) {
    char *text = NULL;
    struct nl_buf shown;
    int rv = nl_fs_is_special(path) ? NL_EINVAL : nl_textfile_read(path, SETTINGS_MAX, &text);
    if (rv != NL_OK) {
        nl_report_miss(report, name, "%s: %s", path, nl_strerror(rv));
        return;
    }
    nl_buf_init(&shown, 0);
    rv = nl_buf_printf(&shown, "# %s, without comments and secrets\n", path);
    rv = rv == NL_OK ? nl_redact_settings(text, dir, &report->secrets, &shown) : rv;
    explicit_bzero(text, strlen(text));
    free(text);
    add_buf(report, name, &shown, rv);
}

// ---- the client --------------------------------------------------------------------

static int add_environment(struct nl_buf *text) {
    static const char *const SHOWN[] = {"NODELINK_ADDR",       "NODELINK_CLUSTER",
                                        "NODELINK_CACERT",     "NODELINK_CLIENT_CERT",
                                        "NODELINK_CLIENT_KEY", NULL};
    int rv = NL_OK;
    for (const char *const *name = SHOWN; *name != NULL && rv == NL_OK; name++) {
        const char *value = nl_environment(*name);
        rv = value != NULL ? nl_buf_printf(text, "%s=%s\n", *name, value) : NL_OK;
    }
    if (rv == NL_OK && nl_environment("NODELINK_TOKEN") != NULL) {
        rv = nl_buf_printf(text, "NODELINK_TOKEN is set\n");
    }
    return rv;
}

void nl_report_client(struct nl_report *report) {
    const struct nl_cli *cli = report->cli;
    struct utsname host;
    struct nl_buf text;
    char *path = NULL;
    nl_buf_init(&text, 0);
    int rv = nl_buf_printf(&text, "nodelink " NL_VERSION "\n");
    if (rv == NL_OK && uname(&host) == 0) {
        rv = nl_buf_printf(&text, "%s %s %s %s\n", host.sysname, host.release, host.version,
                           host.machine);
    }
    add_buf(report, "client/about.txt", &text, rv == NL_OK ? add_environment(&text) : rv);
    nl_secrets_add(&report->secrets, nl_environment("NODELINK_TOKEN"));
    nl_secrets_add(&report->secrets, cli->target.token);
    if (nl_environment("NODELINK_CLIENT_KEY") != NULL) {
        nl_secrets_add_file(&report->secrets, nl_environment("NODELINK_CLIENT_KEY"));
    }
    if (cli->known.dir != NULL && asprintf(&path, "%s/cluster.conf", cli->known.dir) >= 0) {
        add_settings(report, "client/cluster.conf", path, cli->known.dir);
        free(path);
    }
}

// ---- local services ------------------------------------------------------------------

static void add_log(struct nl_report *report, const char *unit) {
    static const char LINES[] = "--lines=" LOG_LINES;
    const char *const argv[] = {
        "journalctl", "--quiet", "--no-pager", LINES, "--output=short-iso-precise",
        "--unit",     unit,      NULL};
    const struct nl_child child = {.argv = argv, .timeout_ms = LOG_MS, .output_max = LOG_MAX};
    char name[100], *text = NULL;
    size_t len = 0;
    int code = 0;
    snprintf(name, sizeof name, "host/%s.log", unit);
    int rv = nl_child_output(&child, &text, &len, &code);
    if (len > 0) {
        nl_report_add(report, name, text, len);
        return;
    }
    free(text);
    nl_report_miss(report, name, "%s",
                   rv == NL_ENOTFOUND ? "journalctl is not installed"
                   : rv != NL_OK      ? nl_strerror(rv)
                   : geteuid() == 0   ? "the journal has no entries for it"
                                    : "the journal has no entries for it that this user may read");
}

void nl_report_host(struct nl_report *report, const char *const *settings, size_t n_settings) {
    static const char *const USUAL[] = {"/etc/nodelink/nodelinkd.conf", "/etc/nodelink/agent.conf"};
    bool given = n_settings > 0;
    bool here = false;
    for (size_t i = 0; i < (given ? n_settings : 2); i++) {
        const char *path = given ? settings[i] : USUAL[i];
        const char *slash = strrchr(path, '/');
        char name[100];
        // It is normal for a host to have no node or no agent.
        if (!given && access(path, F_OK) != 0 && errno == ENOENT) {
            continue;
        }
        here = true;
        snprintf(name, sizeof name, "host/%zu-%.60s", i + 1, slash != NULL ? slash + 1 : path);
        add_settings(report, name, path, NULL);
    }
    if (here) {
        add_log(report, "nodelinkd");
        add_log(report, "nodelink-agent");
    }
}
