// `nodelink cp`: parses the operands into sources and target.
#include <signal.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/text.h"
#include "common/selector/selector.h"
#include "common/tree/attributes.h"
#include "common/tree/path.h"
#include "tools/copy/copy.h"
#include "tools/core/commands.h"
#include "tools/core/hints.h"
#include "tools/run/batches.h"

enum {
    PARALLEL_MAX = 200,  // a copy from agents needs a local process for each
    SOURCES_MAX = 10000,
};

#define ARG(f) offsetof(struct nl_copy_options, f)
static const struct nl_arg ARGS[] = {
    {"preserve", 'p', NL_ARG_BOOL, ARG(preserve), NULL, NULL,
     "Preserve the mode and times of the source. Also preserve its owner, if the Unix user that "
     "writes the files may set that owner. Existing directories keep their owner"},
    {"recursive", 'r', NL_ARG_BOOL, ARG(recursive), NULL, NULL,
     "Ignored; accepted for compatibility with scp"},
    {"mode", 0, NL_ARG_STRING, ARG(mode), "OCTAL", NULL, "Set the mode of the copied files"},
    {"owner", 0, NL_ARG_STRING, ARG(owner), "USER[:GROUP]", NULL,
     "Set the owner of the copied files, links and new directories"},
    {"exclude", 0, NL_ARG_LIST, ARG(excludes), "PATTERN", NULL,
     "Leave out the files and directories that match this rsync pattern, such as .git or '*.log'"},
    NL_RUN_AS_ARG(ARG(as_user)),
    {"label", 'l', NL_ARG_LIST, ARG(labels), "KEY=VALUE", NULL,
     "Select all agents with this label; write the remote side as :PATH"},
    {"all", 0, NL_ARG_BOOL, ARG(all), NULL, NULL,
     "Select every agent; write the remote side as :PATH"},
    NL_HOSTS_FROM_ARG(struct nl_copy_options),
    {"dry-run", 0, NL_ARG_BOOL, ARG(dry_run), NULL, NULL,
     "Print the selected agents and the files that would change, without writing anything"},
    NL_ROLLOUT_FLAGS(NL_ROLLOUT_OF_CP)  // ends with a comma
    {"wait-for-agent", 0, NL_ARG_DURATION, ARG(wait_for_agent_ms), "DURATION", "0s",
     "How long to wait for a disconnected agent. A copy to or from a single agent also waits this "
     "long if the agent is paused"},
    NL_RUN_ALLOW_PAUSED_ARG(ARG(allow_paused)),
    {"patience", 0, NL_ARG_DURATION, ARG(patience_ms), "DURATION", "1m",
     "Give up if no node responds for this long"},
    {0},
};

// The syntax with which an operand names its agents.
enum side {
    ONE,      // AGENT:PATH
    SEVERAL,  // AGENTS:PATH, as 'web-[1-3]:/srv/'
    FLAGS,    // :PATH, with the agents selected by flags
};

// Returns the colon that separates the agents from the path, or NULL for a local path. An agent ID
// may also contain colons.
static char *find_path_separator(char *text, enum side side) {
    size_t head = strcspn(text, "/~");
    bool before_root = head > 0 && text[head] != '\0' && text[head - 1] == ':';
    char *colon = before_root ? text + head - 1 : memchr(text, ':', strcspn(text, "/"));
    if (colon == NULL) {
        return NULL;
    }
    *colon = '\0';
    bool fits = side == FLAGS     ? colon == text
                : side == SEVERAL ? nl_selector_is_expression(text)
                                  : nl_text_id_ok(text);
    *colon = ':';
    return fits ? colon : NULL;
}

static bool has_remote_operand(char **items, size_t n, enum side side) {
    bool found = false;
    for (size_t i = 0; !found && i < n; i++) {
        found = find_path_separator(items[i], side) != NULL;
    }
    return found;
}

// Splits the operand into agents and path, and returns the path. Returns NULL for a local path.
static char *split_remote_operand(char *text, enum side side, const char **ret_agent) {
    char *colon = find_path_separator(text, side);
    if (colon == NULL) {
        return NULL;
    }
    *colon = '\0';
    *ret_agent = text;
    return colon + 1;
}

// Divides the operands into sources and target. Either all sources are remote and the target is
// local, or the reverse.
static int parse_sources_and_target(const struct nl_cli *cli, struct nl_copy *copy, char **items,
                                    size_t n, enum side side, const char **ret_agent) {
    char *target = split_remote_operand(items[n - 1], side, ret_agent);
    copy->paths = items;
    copy->n_paths = n - 1;
    copy->put = target != NULL;
    copy->target = target != NULL ? target : items[n - 1];
    for (size_t i = 0; i + 1 < n; i++) {
        const char *agent = NULL;
        char *path = split_remote_operand(items[i], side, &agent);
        if ((path != NULL) == copy->put) {
            return nl_cli_usage(
                cli, "%s%s", copy->put ? "copying between two agents is not supported; " : "",
                side == FLAGS
                    ? "with --all, --label or --hosts-from, write the remote side as :PATH"
                    : "one side must be AGENT:PATH and the other a local path");
        }
        if (path != NULL && side != FLAGS && *ret_agent != NULL && strcmp(agent, *ret_agent) != 0) {
            return nl_cli_usage(cli, "all sources must be on the same agent, but %s and %s differ",
                                *ret_agent, agent);
        }
        *ret_agent = path != NULL ? agent : *ret_agent;
        items[i] = path != NULL ? path : items[i];
    }
    return NL_EXIT_OK;
}

// A node would refuse the request with the same exit code, but it could not name the path.
static int check_remote_paths(const struct nl_cli *cli, const struct nl_copy *copy) {
    for (size_t i = 0; i < (copy->put ? 1 : copy->n_paths); i++) {
        const char *path = copy->put ? copy->target : copy->paths[i];
        if (nl_cli_check_utf8(cli, "the remote path", path) != NL_EXIT_OK) {
            return NL_EXIT_CLUSTER;
        }
    }
    const struct nl_arg_list *patterns = &copy->options->excludes;
    for (size_t i = 0; !copy->put && i < patterns->count; i++) {
        if (nl_cli_check_utf8(cli, "the pattern", patterns->items[i]) != NL_EXIT_OK) {
            return NL_EXIT_CLUSTER;
        }
    }
    return NL_EXIT_OK;
}

// Parses and validates --mode and --owner before the copy starts.
static int parse_mode_and_owner(const struct nl_cli *cli, struct nl_copy *copy) {
    const struct nl_copy_options *o = copy->options;
    copy->set_mode = o->mode != NULL;
    if (o->mode != NULL && !nl_tree_parse_mode(o->mode, &copy->mode)) {
        return nl_cli_usage(cli, "--mode: '%s' is not an octal mode such as 0644", o->mode);
    }
    if (!copy->put && o->owner != NULL && !nl_tree_parse_owner(o->owner, &copy->uid, &copy->gid)) {
        return nl_cli_error(cli, "NOT_FOUND", NULL,
                            "--owner: there is no user or group %s on this machine", o->owner);
    }
    return NL_EXIT_OK;
}

struct nl_run_options nl_copy_run_options(const struct nl_copy_options *o) {
    struct nl_run_options options = o->run;
    options.patience_ms = o->patience_ms;
    options.attempts = 1;
    return options;
}

// Validates the batch options, so that a mistake is reported before any upload.
static int check_batches(const struct nl_cli *cli, const struct nl_copy_options *o,
                         enum side side) {
    const struct nl_run_options options = nl_copy_run_options(o);
    struct nl_run_batches batches;
    if (side == ONE && nl_run_has_batches(&options)) {
        return nl_cli_usage(cli,
                            "--batch, --pause and --stop-after need several agents; use a "
                            "selector, --label or --all");
    }
    return nl_run_read_batches(cli, &(struct nl_run_plan){.options = &options}, &batches);
}

// Checks the copy, and then removes the final slashes of its remote sources, so that "file/" works.
// With --exclude, these slashes stay, because they decide where the patterns are anchored.
static int prepare_copy(struct nl_cli *cli, struct nl_copy *copy, const struct nl_selected *agents,
                        bool many) {
    int rc = nl_copy_check_mistakes(cli, copy, agents, many);
    for (size_t i = 0; !copy->put && copy->excludes->n == 0 && i < copy->n_paths; i++) {
        nl_tree_path_trim(copy->paths[i]);
    }
    return rc;
}

static int copy_many(struct nl_cli *cli, struct nl_copy *copy, enum side side,
                     const struct nl_wanted *who) {
    struct nl_selected chosen;
    int rc = nl_select_single(cli, who, &chosen);
    rc = rc == NL_EXIT_OK ? prepare_copy(cli, copy, &chosen, side != ONE) : rc;
    if (rc == NL_EXIT_OK) {
        rc = copy->options->dry_run ? nl_copy_dry_run(cli, copy, &chosen, side != ONE)
             : copy->put            ? nl_copy_to_many(cli, copy, &chosen)
                                    : nl_copy_from_many(cli, copy, &chosen);
    }
    nl_selected_close(&chosen);
    return rc;
}

static int start_copy(struct nl_cli *cli, const struct nl_operands *operands,
                      const struct nl_copy_options *o, const struct nl_tree_excludes *excludes) {
    struct nl_copy copy = {
        .options = o, .typed = operands, .excludes = excludes, .uid = (uid_t)-1, .gid = (gid_t)-1};
    const char *agent = NULL;
    char **items = operands->items;
    size_t n = operands->count;
    bool flags = o->all || o->labels.count > 0 || o->hosts_from.count > 0;
    // An operand such as 'web-[1-3]:/srv/' could also be a local path. It counts as a selector of
    // several agents only if no other operand is remote.
    enum side side = flags ? FLAGS : ONE;
    if (!has_remote_operand(items, n, side) && has_remote_operand(items, n, SEVERAL)) {
        side = SEVERAL;
    }
    signal(SIGXFSZ, SIG_IGN);  // a file size limit is reported like a full disk
    if (o->parallel == 0) {
        return nl_cli_usage(cli, "--parallel must be at least 1");
    }
    if (side != ONE && strcmp(items[n - 1], "-") == 0) {
        return nl_cli_usage(cli,
                            "standard output works with only one agent; name a directory instead");
    }
    int rc = parse_sources_and_target(cli, &copy, items, n, side, &agent);
    rc = rc == NL_EXIT_OK && side == SEVERAL ? nl_hint_check_user_at_host(cli, agent) : rc;
    rc = rc == NL_EXIT_OK ? check_batches(cli, o, side) : rc;
    rc = rc == NL_EXIT_OK ? parse_mode_and_owner(cli, &copy) : rc;
    rc = rc == NL_EXIT_OK ? check_remote_paths(cli, &copy) : rc;
    if (rc != NL_EXIT_OK) {
        return rc;
    }
    if (side == ONE && !o->dry_run) {
        char *id = (char *)(uintptr_t)agent;
        rc = prepare_copy(cli, &copy, &(struct nl_selected){.ids = &id, .n = 1}, false);
        return rc == NL_EXIT_OK ? nl_copy_one(cli, &copy, agent) : rc;
    }
    return copy_many(cli, &copy, side,
                     &(struct nl_wanted){.selection = side == FLAGS ? NULL : agent,
                                         .labels = &o->labels,
                                         .hosts_from = o->hosts_from,
                                         .all = o->all});
}

static int run_cp(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    struct nl_copy_options copied = *(const struct nl_copy_options *)options, *o = &copied;
    o->parallel = o->run.parallel < PARALLEL_MAX ? o->run.parallel : PARALLEL_MAX;
    struct nl_tree_excludes excludes = {0};
    int rc = NL_EXIT_OK;
    for (size_t i = 0; rc == NL_EXIT_OK && i < o->excludes.count; i++) {
        const char *problem = nl_tree_excludes_add(&excludes, o->excludes.items[i]);
        if (problem != NULL) {
            rc = nl_cli_usage(cli, "--exclude '%.300s': %s", o->excludes.items[i], problem);
        }
    }
    if (rc == NL_EXIT_OK) {
        rc = start_copy(cli, operands, o, &excludes);
    }
    nl_tree_excludes_close(&excludes);
    return rc;
}

const struct nl_command NL_CMD_CP = {
    .name = "cp",
    .operands = "SOURCE... TARGET",
    .summary = "Copy files and directories to or from hosts",
    .details =
        "Either SOURCE or TARGET is local, and the other is AGENT:PATH, where AGENT can be a "
        "selector. With --all, --label or --hosts-from, write the remote side as :PATH. "
        "Directories are copied recursively. When you copy from a selector, each agent's files are "
        "stored in the directory TARGET/AGENT. The path '-' means standard input or output.\n"
        "\n"
        "Paths work as in scp. A relative remote path starts at the home directory of the agent's "
        "Unix user, or of the user in --as. The agent expands ~ and ~USER. DIR/. copies the "
        "contents of DIR. A remote source can contain the wildcards *, ? and [...]. Quote such a "
        "source, so that your local shell does not expand it.\n"
        "\n"
        "Unlike scp, this command creates TARGET as a directory if TARGET ends with / and does not "
        "exist. With several sources or wildcard matches, TARGET must end with / or be an existing "
        "directory. Symbolic links inside a directory are copied as links. If a source ends in "
        "/.., its contents are copied into TARGET, never into the parent of TARGET. If TARGET is a "
        "device or named pipe (FIFO) on a host, the copy fails. The reference page 'File copies' "
        "lists all differences from scp.\n"
        "\n"
        "If a copy of a directory has created TARGET, the same command later updates TARGET. The "
        "copy is refused if another copy has created TARGET, or if TARGET is another existing "
        "directory with the name of the source. Write DIR/. to update it, or TARGET/ to copy into "
        "it.\n"
        "\n"
        "Only files whose content differs are sent and replaced. A replaced file keeps its owner, "
        "group, mode, ACL and extended attributes, except for what you set with -p, --mode or "
        "--owner. If one of these properties cannot be kept, the copy fails and the file stays "
        "unchanged.\n"
        "\n"
        "A copied file appears under its final name only when it is complete and its SHA-256 is "
        "verified. A copy continues if a node fails. If the copy is interrupted, run the same "
        "command again to resume it. A small copy, or a copy from standard input or to standard "
        "output, starts again from the beginning.\n"
        "\n"
        "A copy to or from several agents is a run, so 'nodelink run list' shows it. A copy to "
        "several agents first uploads the files to the cluster. After that upload, the copy "
        "continues even if this command is killed.\n"
        "\n"
        "The exit code is 0 if everything was copied and 1 if not. For other outcomes, such as an "
        "unreachable agent, the exit codes of 'nodelink run' apply.\n",
    .examples =
        "nodelink cp app.tar web-1:/srv/\n"
        "nodelink cp web-1:/var/log/app.log .\n"
        "nodelink cp site/. web-1:/var/www/\n"
        "nodelink cp --exclude .git --exclude '*.tmp' site/. web-1:/var/www/\n"
        "nodelink cp 'web-1:/var/log/*.log' logs/\n"
        "nodelink cp site.conf 'web-[01-20],!web-07:/etc/app/'\n"
        "nodelink cp --all --batch 1,25% --stop-after 1 site.conf :/etc/app/\n"
        "nodelink cp --all --dry-run site :/srv/\n"
        "nodelink cp --all :/etc/fstab tabs/\n",
    .args = ARGS,
    .options_size = sizeof(struct nl_copy_options),
    .min = 2,
    .max = 1 + SOURCES_MAX,
    .list = {.name = "sources",
             .others = 1,
             .next = "copy their directory, or use several commands"},
    .run = run_cp,
};
