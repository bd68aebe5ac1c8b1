#include <stdio.h>

#include "tools/core/commands.h"
#include "tools/core/view.h"
#include "tools/task/search.h"

struct options {
    struct nl_task_filter filter;
    uint64_t limit;
    bool stale;
};

static const struct nl_arg ARGS[] = {
    NL_TASK_FILTER_ARGS("Show only", NL_TASK_STATES),
    {"exit", 0, NL_ARG_LIST, NL_TASK_FILTER(exits), "CODE", NULL,
     "Show only tasks that ended with this exit code"},
    {"limit", 'n', NL_ARG_U64, offsetof(struct options, limit), "N", "100",
     "Show at most N tasks; 0 shows all"},
    NL_STALE_ARG(struct options),
    {0},
};

struct listing {
    const struct nl_cli *cli;
    uint64_t count;
    struct nl_table table;
};

// Prints each page immediately, because all tasks together may not fit in memory.
static bool print_page(void *user, Nodelink__V1__Task *const *tasks, size_t n,
                       const Nodelink__V1__ReplyHeader *header) {
    struct listing *to = user;
    bool ok = true;
    for (size_t i = 0; ok && i < n; i++) {
        if (!nl_output_is_text(to->cli)) {
            ok = nl_output_print_item(nl_json_task(tasks[i], header), &to->count);
        } else {
            nl_task_row(&to->table, tasks[i]);
        }
    }
    if (to->table.n_cells > 0) {
        nl_table_flush(&to->table, stdout);
    }
    return ok && !to->table.failed;
}

static int run_task_list(struct nl_cli *cli, const struct nl_operands *operands,
                         const void *options) {
    const struct options *o = options;
    struct listing to = {.cli = cli};
    bool more = false;
    (void)operands;
    nl_table_init(&to.table, NL_TASK_TITLES);
    int rc = nl_task_search(cli, &(struct nl_task_search){.filter = &o->filter,
                                                          .limit = o->limit,
                                                          .ret_more = &more,
                                                          .stale = o->stale,
                                                          .brief = nl_output_is_text(cli),
                                                          .each = print_page,
                                                          .user = &to});
    if (rc == NL_EXIT_OK && !nl_output_is_text(cli)) {
        nl_output_end_items(to.count);
    } else if (rc == NL_EXIT_OK) {
        nl_table_flush(&to.table, stdout);  // prints the column titles if there were no tasks
        nl_stale_label(cli, o->stale);
    }
    if (rc == NL_EXIT_OK && more) {
        nl_output_limit_notice(cli, o->limit, "tasks");
    }
    nl_table_close(&to.table);
    return rc;
}

const struct nl_command NL_CMD_TASK_LIST = {
    .name = "task list",
    .alias = "tasks",
    .operands = "",
    .summary = "List tasks, newest first",
    .examples =
        "# What failed last night?\n"
        "nodelink task list --state failed --state timed_out --since 12h\n"
        "nodelink task list --agent db-1 --command backup\n",
    .single_filters = (const char *const[]){NL_TASK_SINGLE_FILTERS, NULL},
    .args = ARGS,
    .options_size = sizeof(struct options),
    .run = run_task_list,
};
