// `nodelink agent upgrade`: copies a package and upgrade.sh to the hosts, and runs that script as a
// rollout that first tries the upgrade on a canary host.
#include <errno.h>
#include <inttypes.h>
#include <limits.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/base/fs.h"
#include "common/proto/upgrade.h"
#include "tools/copy/copy.h"
#include "tools/core/commands.h"
#include "tools/core/interrupt.h"
#include "tools/run/batches.h"
#include "tools/upgrade/hosts.h"

#define SCRIPT "upgrade.sh"

static const unsigned char SCRIPT_TEXT[] = {
#embed "upgrade.sh"
};

enum {
    PACKAGE_BYTES_MAX = 1 << 30,
    RESTORE_MS_MIN = 5000,
    RESTORE_MS_MAX = 3600000,
    VERIFY_EXTRA_MS = 30000,
    COPY_PARALLEL = 32,
    COMMAND_SIZE = 512,
    LABEL_DIGITS = 12,
};

struct options {
    struct nl_run_options run;
    uint64_t restore_ms;
};

static const struct nl_arg ARGS[] = {
    {"label", 'l', NL_ARG_LIST, NL_RUN_OPTION(labels), "KEY=VALUE", NULL,
     "Upgrade only agents with this label"},
    {"all", 0, NL_ARG_BOOL, NL_RUN_OPTION(all), NULL, NULL, "Upgrade every agent"},
    NL_HOSTS_FROM_ARG(struct nl_run_options),
    NL_RUN_DRY_RUN_ARG,
    NL_ROLLOUT_FLAGS(NL_ROLLOUT_OF_UPGRADE)  // ends with a comma
    {"restore-after", 0, NL_ARG_DURATION, offsetof(struct options, restore_ms), "DURATION", "2m",
     "A host restores its old agent if the new one has not connected after this long"},
    NL_RUN_PATIENCE_ARG,
    {0},
};

struct package {
    const char *name;   // the file name on the hosts, from which upgrade.sh infers the format
    const char *typed;  // its path on the command line
    char path[PATH_MAX];
    char sha256[2 * NL_SHA256_LEN + 1];
};

static const char *package_name_for_format(const char *data, size_t len) {
    static const char *const FORMATS[][2] = {{"!<arch>\ndebian-binary", "package.deb"},
                                             {"\xed\xab\xee\xdb", "package.rpm"},
                                             {"\x1f\x8b", "package.tar.gz"}};
    for (size_t i = 0; i < sizeof FORMATS / sizeof *FORMATS; i++) {
        size_t n = strlen(FORMATS[i][0]);
        if (len >= n && memcmp(data, FORMATS[i][0], n) == 0) {
            return FORMATS[i][1];
        }
    }
    return NULL;
}

static int read_package(const struct nl_cli *cli, const char *path, struct package *ret) {
    char *data = NULL;
    size_t len = 0;
    uint8_t digest[NL_SHA256_LEN];
    if (realpath(path, ret->path) == NULL) {
        return nl_cli_usage(cli, "can't read the package %s: %s", path, strerror(errno));
    }
    if (nl_fs_is_special(path)) {
        return nl_cli_usage(cli, "the package %s is not a regular file", path);
    }
    int rv = nl_fs_read(path, PACKAGE_BYTES_MAX, &data, &len);
    if (rv != NL_OK) {
        return nl_cli_usage(cli, "can't read the package %s: %s", path, nl_strerror(rv));
    }
    ret->typed = path;
    ret->name = package_name_for_format(data, len);
    nl_sha256_of(data, len, digest);
    nl_hex_encode(digest, sizeof digest, ret->sha256);
    free(data);
    if (ret->name == NULL) {
        return nl_cli_usage(cli, "%s is not a .deb, .rpm or .tar.gz package of the agent", path);
    }
    return NL_EXIT_OK;
}

static int copy_files(struct nl_cli *cli, char *paths[2], const struct nl_selected *chosen,
                      uint64_t patience_ms, struct nl_upgrade_skipped *skipped) {
    // An agent without root cannot set the owner, so it is skipped instead of stopping the rollout.
    const struct nl_copy_options options = {.owner = "0",
                                            .run.parallel = COPY_PARALLEL,
                                            .parallel = COPY_PARALLEL,
                                            .patience_ms = patience_ms};
    const struct nl_copy copy = {.options = &options,
                                 .put = true,
                                 .paths = paths,
                                 .n_paths = 2,
                                 .target = NL_UPGRADE_DIR,
                                 .on_failure = nl_upgrade_skip,
                                 .user = skipped};
    int rc = nl_copy_to_many(cli, &copy, chosen);
    if (rc != NL_EXIT_OK) {
        nl_output_note(cli,
                       "nodelink: no agent was upgraded, because the package could not be copied; "
                       "the agents must run as root and need free disk space\n");
    }
    return rc;
}

// Copies the package and the script to the hosts. They are staged in a temporary directory under
// the names that they will have on the hosts.
static int distribute_package(struct nl_cli *cli, const struct package *package,
                              const struct nl_selected *chosen, uint64_t patience_ms,
                              struct nl_upgrade_skipped *skipped) {
    const char *tmp = getenv("TMPDIR");
    char dir[PATH_MAX], script[PATH_MAX + 32], link[PATH_MAX + 32];
    snprintf(dir, sizeof dir, "%s/nodelink-upgrade-XXXXXX",
             tmp != NULL && tmp[0] != '\0' ? tmp : "/tmp");
    bool created = mkdtemp(dir) != NULL;
    snprintf(script, sizeof script, "%s/" SCRIPT, dir);
    snprintf(link, sizeof link, "%s/%s", dir, package->name);
    int rc = NL_EXIT_FAILED;
    if (created && symlink(package->path, link) == 0 &&
        nl_fs_write_atomic(script, SCRIPT_TEXT, sizeof SCRIPT_TEXT, 0600) == NL_OK) {
        rc = copy_files(cli, (char *[]){script, link}, chosen, patience_ms, skipped);
    } else {
        nl_cli_error(cli, "INTERNAL", NULL,
                     "can't write to the temporary directory %s; set TMPDIR to another one", dir);
    }
    if (created) {
        unlink(script);
        unlink(link);
        rmdir(dir);
    }
    return rc;
}

// The skipped hosts stay in the run, so that its record and the exit code include them. They come
// last, because each of them stops the run if it turns out to be reachable.
static int upgrade_hosts(struct nl_cli *cli, const struct nl_run_plan *plan,
                         const struct package *package, struct nl_selected *chosen,
                         struct nl_upgrade_skipped *skipped) {
    struct nl_selected ready = *chosen;
    ready.n = nl_upgrade_put_skipped_last(skipped, chosen);
    if (ready.n > 0 && !plan->options->dry_run) {
        int rc = distribute_package(cli, package, &ready, plan->options->patience_ms, skipped);
        if (rc != NL_EXIT_OK) {
            return rc;
        }
        nl_upgrade_put_skipped_last(skipped, chosen);
    }
    char *names = skipped->n > 0 ? nl_run_fold_copy(skipped->ids, skipped->n) : NULL;
    if (names != NULL) {
        nl_output_notice(cli,
                         "skipping %zu of %zu hosts, which are offline, are paused, have "
                         "connection settings that do not work, or did not receive the package",
                         skipped->n, chosen->n);
    }
    int rc = plan->options->dry_run ? nl_run_preview(cli, plan, chosen) : nl_run_many(cli, plan);
    if (names != NULL && rc != NL_EXIT_OK && nl_interrupt_count() == 0) {
        // The list can be too long for a notice.
        nl_output_note(cli,
                       "To upgrade the skipped hosts later: nodelink agent upgrade '%s' '%s'\n",
                       package->typed, names);
    }
    free(names);
    return rc;
}

static int roll_out_upgrade(struct nl_cli *cli, struct nl_run_plan *plan,
                            const struct package *package) {
    struct nl_selected chosen;
    struct nl_upgrade_skipped skipped = {0};
    struct nl_wanted who = plan->who;
    who.each = nl_upgrade_skip_if_unavailable;
    who.user = &skipped;
    int rc = nl_select_single(cli, &who, &chosen);
    plan->chosen = &chosen;
    rc = rc == NL_EXIT_OK ? upgrade_hosts(cli, plan, package, &chosen, &skipped) : rc;
    plan->chosen = NULL;
    nl_selected_close(&chosen);
    nl_upgrade_skipped_close(&skipped);
    return rc;
}

static int run_agent_upgrade(struct nl_cli *cli, const struct nl_operands *operands,
                             const void *options) {
    const struct options *o = options;
    struct package package;
    if (operands->count == 1 && !o->run.all && o->run.labels.count == 0 &&
        o->run.hosts_from.count == 0) {
        return nl_cli_usage(cli, "no agents given; add a selector, --label or --all");
    }
    if (o->restore_ms < RESTORE_MS_MIN || o->restore_ms > RESTORE_MS_MAX) {
        return nl_cli_usage(cli, "--restore-after must be between 5s and 1h");
    }
    int rc = read_package(cli, operands->items[0], &package);
    if (rc != NL_EXIT_OK) {
        return rc;
    }
    char start[COMMAND_SIZE], confirm[COMMAND_SIZE], digest[LABEL_DIGITS + 1];
    snprintf(start, sizeof start,
             "[ -e " NL_UPGRADE_DIR SCRIPT " ] && exec sh " NL_UPGRADE_DIR SCRIPT
             " start %s %s %" PRIu64 "; echo 'the package did not reach this host' >&2; exit 1",
             package.name, package.sha256, o->restore_ms / 1000);
    snprintf(confirm, sizeof confirm, "sh " NL_UPGRADE_DIR SCRIPT " confirm %s %s", package.name,
             package.sha256);
    struct nl_run_options rollout = o->run;
    rollout.attempts = 1;
    rollout.verify = confirm;
    rollout.verify_ms = o->restore_ms + VERIFY_EXTRA_MS;
    struct nl_run_plan plan = {.options = &rollout,
                               .spec = NODELINK__V1__TASK_SPEC__INIT,
                               .who = {.selection = operands->count > 1 ? operands->items[1] : NULL,
                                       .labels = &rollout.labels,
                                       .hosts_from = rollout.hosts_from,
                                       .all = rollout.all}};
    Nodelink__V1__Label label = NODELINK__V1__LABEL__INIT, *labels[] = {&label};
    snprintf(digest, sizeof digest, "%.*s", LABEL_DIGITS, package.sha256);
    label.key = (char *)NL_UPGRADE_LABEL;
    label.value = digest;
    plan.spec.labels = labels;
    plan.spec.n_labels = 1;
    plan.spec.cmd = start;
    plan.no_wait = true;
    struct nl_run_batches batches;
    rc = nl_run_read_batches(cli, &plan, &batches);  // validate before copying
    return rc == NL_EXIT_OK ? roll_out_upgrade(cli, &plan, &package) : rc;
}

const struct nl_command NL_CMD_AGENT_UPGRADE = {
    .name = "agent upgrade",
    .operands = "FILE [AGENTS]",
    .summary = "Install a new version of the agent on hosts, in batches",
    .details =
        "FILE is the agent's .deb, .rpm or .tar.gz package. Select the hosts with AGENTS, --label, "
        "--hosts-from or --all. This command copies the package to all selected hosts, and then "
        "installs it in batches. Running tasks continue. The agents must run as root under "
        "systemd.\n"
        "\n"
        "The upgrade of a host succeeds when the new agent has connected and has run a command. If "
        "the new agent fails to do so, the host automatically restores its old agent and "
        "configuration. By default, the rollout then stops.\n"
        "\n"
        "Hosts are skipped if they are offline or paused, or if their new connection settings do "
        "not work. The command to upgrade them later is printed. "
        "The exit codes are those of 'nodelink run' with a selector. A skipped host counts as a "
        "failure for the exit code.\n",
    .examples =
        "nodelink agent upgrade nodelink-agent.deb --all\n"
        "nodelink agent upgrade nodelink-agent.rpm '.os=rocky,.version<0.2' --batch 1,5\n",
    .args = ARGS,
    .options_size = sizeof(struct options),
    .min = 1,
    .max = 2,
    .run = run_agent_upgrade,
};
