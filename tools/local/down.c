#include <stdio.h>
#include <sys/stat.h>

#include "tools/core/commands.h"
#include "tools/local/local.h"

static int stop(struct nl_cli *cli, struct nl_local *local) {
    int rc = nl_local_load(cli, local);
    if (rc != NL_EXIT_OK) {
        return rc;
    }
    nl_local_refresh(local);
    nl_local_find_nodes(local);
    bool ran = nl_local_any_alive(local);
    nl_local_stop_all(local);
    if (nl_local_any_alive(local)) {
        return nl_cli_fail(cli, &(struct nl_failure){.code = "INTERNAL", .outcome = "unknown"},
                           "some processes of %s did not end, even after SIGKILL", local->dir);
    }
    nl_output_result(
        cli, json_pack("{s:s, s:b}", "dir", local->dir, "ran", (int)ran),
        ran ? "the cluster in %s is down; its data is kept\n" : "nothing is running in %s\n",
        local->dir);
    return NL_EXIT_OK;
}

static int run(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    const struct nl_local_dir_options *o = options;
    struct nl_local local;
    struct stat st;
    (void)operands;
    if (o->dir != NULL && stat(o->dir, &st) != 0) {
        return NL_EXIT_OK;  // down is down
    }
    int rc = nl_local_open(cli, o->dir, false, &local);
    if (rc == NL_EXIT_OK && nl_local_exists(&local)) {
        rc = stop(cli, &local);
    }
    nl_local_close(&local);
    return rc;
}

const struct nl_command NL_CMD_LOCAL_DOWN = {
    .name = "local down",
    .operands = "",
    .required_flags = "--dir DIR",
    .summary = "Stop a local cluster and its tasks, keeping its data",
    .examples = "nodelink local down --dir /tmp/try\n",
    .args = NL_LOCAL_DIR_ARGS,
    .options_size = sizeof(struct nl_local_dir_options),
    .local = true,
    .run = run,
};
