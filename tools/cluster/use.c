#include "common/base/err.h"
#include "common/config/value.h"
#include "tools/core/commands.h"
#include "tools/core/target.h"

static void warn_of_overrides(const struct nl_cli *cli) {
    static const char *const NAMES[] = {"NODELINK_CLUSTER", "NODELINK_ADDR", "NODELINK_TOKEN"};
    for (size_t i = 0; i < sizeof NAMES / sizeof NAMES[0]; i++) {
        if (nl_environment(NAMES[i]) != NULL) {
            nl_cli_confirm(cli, "%s is set and overrides the default; unset it.", NAMES[i]);
        }
    }
}

static int run_cluster_use(struct nl_cli *cli, const struct nl_operands *operands,
                           const void *options) {
    const char *name = operands->items[0];
    struct nl_context context;
    char error[600];
    (void)options;
    int rv = nl_context_read(name, &context, error, sizeof error);
    if (rv != NL_OK) {
        return rv == NL_ENOTFOUND ? nl_target_unknown_cluster(cli, name, "cluster use")
                                  : nl_cli_usage(cli, "%s", error);
    }
    nl_context_close(&context);
    if ((rv = nl_contexts_set_default(name)) != NL_OK) {
        return nl_cli_error(cli, "IO", NULL,
                            "can't write nodelink.conf in your configuration directory: %s",
                            nl_strerror(rv));
    }
    if (!nl_output_value(cli, json_pack("{s:s}", "cluster", name))) {
        nl_cli_confirm(cli, "The default cluster is now %s.", name);
        warn_of_overrides(cli);
    }
    return NL_EXIT_OK;
}

const struct nl_command NL_CMD_CLUSTER_USE = {
    .name = "cluster use",
    .operands = "CLUSTER",
    .summary = "Choose the default cluster",
    .details = "CLUSTER is a name from 'nodelink cluster list'.\n",
    .examples = "nodelink cluster use prod\n",
    .args = NL_NO_ARGS,
    .min = 1,
    .max = 1,
    .local = true,
    .run = run_cluster_use,
};
