// `docker logs`, `docker events`, `docker pull`.
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "common/base/clock.h"
#include "common/config/relative_time.h"
#include "common/docker/values.h"
#include "tools/core/commands.h"
#include "tools/core/format.h"
#include "tools/docker/docker.h"

struct options {
    struct nl_docker_options docker;
    bool follow, timestamps;
    const char *tail, *since, *until;
    struct nl_arg_list filters;
};
#define ARG(f) offsetof(struct options, f)

// 0: not given, for the engine too. NL_EXIT_OK or NL_EXIT_USAGE.
static int parse_time(const struct nl_cli *cli, const char *flag, const char *text,
                      uint64_t *ret_ms) {
    char utc[32];
    bool local = false;
    *ret_ms = 0;
    if (text == NULL) {
        return NL_EXIT_OK;
    }
    if (!nl_docker_time_parse(text, nl_clock_wall_ms(), ret_ms, &local)) {
        return nl_cli_parse_when(cli, flag, text, ret_ms);
    }
    if (local && nl_output_is_text(cli) && isatty(STDERR_FILENO) == 1) {
        fprintf(stderr, "nodelink: --%s %s is read as local time: %s\n", flag, text,
                nl_format_time(utc, *ret_ms));
    }
    return NL_EXIT_OK;
}

static int parse_period(const struct nl_cli *cli, const struct options *o, uint64_t *ret_since_ms,
                        uint64_t *ret_until_ms) {
    if (parse_time(cli, "since", o->since, ret_since_ms) != NL_EXIT_OK ||
        parse_time(cli, "until", o->until, ret_until_ms) != NL_EXIT_OK) {
        return NL_EXIT_USAGE;
    }
    nl_period_fit_end(o->until, nl_clock_wall_ms(), *ret_since_ms, ret_until_ms);
    return NL_EXIT_OK;
}

// ---- logs ------------------------------------------------------------------

static const struct nl_arg LOGS_ARGS[] = {
    NL_DOCKER_ARGS,
    {"follow", 'f', NL_ARG_BOOL, ARG(follow), NULL, NULL,
     "Keep printing output until the container stops"},
    {"since", 0, NL_ARG_STRING, ARG(since), "WHEN", NULL, "Start at this time, or this long ago"},
    {"until", 0, NL_ARG_STRING, ARG(until), "WHEN", NULL, "Stop at this time, or this long ago"},
    {"tail", 'n', NL_ARG_STRING, ARG(tail), "LINES", "all",
     "Print only this many lines from the end"},
    {"timestamps", 't', NL_ARG_BOOL, ARG(timestamps), NULL, NULL,
     "Print a timestamp before each line"},
    {0},
};

static int docker_logs(struct nl_cli *cli, const struct nl_operands *operands,
                       const void *options) {
    const struct options *o = options;
    Nodelink__V1__DockerLogs logs = NODELINK__V1__DOCKER_LOGS__INIT;
    logs.container = operands->items[1];
    logs.follow = o->follow;
    bool all = false;
    if (!nl_docker_tail_parse(o->tail, &logs.tail, &all)) {
        return nl_cli_usage(cli, "--tail %s: neither a number of lines nor all", o->tail);
    }
    if (parse_period(cli, o, &logs.since_ms, &logs.until_ms) != NL_EXIT_OK) {
        return NL_EXIT_USAGE;
    }
    logs.only_new = logs.tail == 0 && !all;
    logs.timestamps = o->timestamps;
    return nl_docker_task(cli, operands, &o->docker, NL_DOCKER_CASE(LOGS), &logs, NULL);
}

const struct nl_command NL_CMD_DOCKER_LOGS = {
    .name = "docker logs",
    .operands = "AGENT CONTAINER",
    .summary = "Print the output of a container",
    .examples = "nodelink docker logs web-1 web -f --tail 100\n",
    .args = LOGS_ARGS,
    .refused = NL_DOCKER_LEFT_OUT,
    .options_size = sizeof(struct options),
    .min = 2,
    .max = 2,
    .run = docker_logs,
};

// ---- events ----------------------------------------------------------------

static const struct nl_arg EVENTS_ARGS[] = {
    NL_DOCKER_ARGS,
    {"since", 0, NL_ARG_STRING, ARG(since), "WHEN", NULL, "Start at this time, or this long ago"},
    {"until", 0, NL_ARG_STRING, ARG(until), "WHEN", NULL, "Stop at this time, or this long ago"},
    {"filter", 0, NL_ARG_LIST, ARG(filters), "NAME=VALUE", NULL,
     "Docker filter, such as type=container"},
    {0},
};

static int docker_events(struct nl_cli *cli, const struct nl_operands *operands,
                         const void *options) {
    const struct options *o = options;
    Nodelink__V1__DockerEvents events = NODELINK__V1__DOCKER_EVENTS__INIT;
    if (parse_period(cli, o, &events.since_ms, &events.until_ms) != NL_EXIT_OK) {
        return NL_EXIT_USAGE;
    }
    events.filters = (char **)o->filters.items;
    events.n_filters = o->filters.count;
    return nl_docker_task(cli, operands, &o->docker, NL_DOCKER_CASE(EVENTS), &events, NULL);
}

const struct nl_command NL_CMD_DOCKER_EVENTS = {
    .name = "docker events",
    .operands = "AGENT",
    .summary = "Print Docker events as JSON until you press Ctrl-C",
    .examples = "nodelink docker events web-1 --filter type=container\n",
    .args = EVENTS_ARGS,
    .refused = NL_DOCKER_LEFT_OUT,
    .options_size = sizeof(struct options),
    .min = 1,
    .max = 1,
    .run = docker_events,
};

// ---- pull ------------------------------------------------------------------

static const struct nl_arg PULL_ARGS[] = {NL_DOCKER_ARGS, {0}};

static int docker_pull(struct nl_cli *cli, const struct nl_operands *operands,
                       const void *options) {
    const struct options *o = options;
    Nodelink__V1__DockerPull pull = NODELINK__V1__DOCKER_PULL__INIT;
    pull.image = operands->items[1];
    return nl_docker_task(cli, operands, &o->docker, NL_DOCKER_CASE(PULL), &pull, NULL);
}

const struct nl_command NL_CMD_DOCKER_PULL = {
    .name = "docker pull",
    .operands = "AGENT IMAGE",
    .summary = "Pull an image to a host",
    .examples = "nodelink docker pull web-1 nginx:1.25\n",
    .args = PULL_ARGS,
    .refused = NL_DOCKER_LEFT_OUT,
    .options_size = sizeof(struct options),
    .min = 2,
    .max = 2,
    .run = docker_pull,
};
