// `docker run`.
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/config/config.h"
#include "common/docker/validate.h"
#include "common/docker/values.h"
#include "common/proto/messages.h"
#include "tools/core/commands.h"
#include "tools/core/resources.h"
#include "tools/docker/request.h"

struct run_options {
    struct nl_docker_options docker;
    const char *name, *network, *memory, *cpus, *pull, *workdir, *user, *hostname, *entrypoint;
    const char *restart, *log_driver;
    bool remove, read_only;
    struct nl_arg_list env, env_files, binds, ports, labels, log_opts;
};

#define ARG(f) offsetof(struct run_options, f)
static const struct nl_arg RUN_ARGS[] = {
    NL_DOCKER_ARGS,
    {"kill-grace", 0, NL_ARG_DURATION, NL_DOCKER_ARG(kill_grace_ms), "DURATION", "",
     "When the command is stopped, how long to wait between SIGTERM and SIGKILL (default: the "
     "agent's kill-grace setting)"},
    {"name", 0, NL_ARG_STRING, ARG(name), "NAME", NULL,
     "Container name (default: derived from the task id)"},
    {"env", 'e', NL_ARG_LIST, ARG(env), "KEY[=VALUE]", NULL,
     "Set an environment variable; without =VALUE, the value comes from your local environment"},
    {"env-file", 0, NL_ARG_LIST, ARG(env_files), "FILE", NULL,
     "Read environment variables from this file, one per line"},
    {"volume", 'v', NL_ARG_LIST, ARG(binds), "[HOST:]INSIDE[:ro,z]", NULL,
     "Mount a host directory, a file or a named volume"},
    {"publish", 'p', NL_ARG_LIST, ARG(ports), "[ADDRESS:][HOST:]PORT", NULL,
     "Publish a port, or a range such as 8000-8010:8000-8010"},
    {"network", 0, NL_ARG_STRING, ARG(network), "NAME", NULL,
     "Network to connect to: none, host or a network name"},
    {"net", 0, NL_ARG_STRING, ARG(network), "NAME", NULL, "Same as --network"},
    {"restart", 0, NL_ARG_STRING, ARG(restart), "POLICY", NULL,
     "Docker restart policy: always, unless-stopped or on-failure[:TRIES]"},
    {"memory", 'm', NL_ARG_STRING, ARG(memory), "SIZE", NULL, "Memory limit, such as 512m or 1.5g"},
    {"cpus", 0, NL_ARG_STRING, ARG(cpus), "NUMBER", NULL, "CPU limit, such as 0.5 or 2"},
    {"pull", 0, NL_ARG_STRING, ARG(pull), "missing|always|never", "missing",
     "When to pull the image"},
    {"rm", 0, NL_ARG_BOOL, ARG(remove), NULL, NULL,
     "Remove the container after its result and output are saved"},
    {"label", 'l', NL_ARG_LIST, ARG(labels), "KEY=VALUE", NULL, "Set a label on the container"},
    {"workdir", 'w', NL_ARG_STRING, ARG(workdir), "DIR", NULL,
     "Working directory in the container"},
    {"user", 'u', NL_ARG_STRING, ARG(user), "NAME[:GROUP]", NULL, "User in the container"},
    {"hostname", 0, NL_ARG_STRING, ARG(hostname), "NAME", NULL, "Host name of the container"},
    {"entrypoint", 0, NL_ARG_TEXT, ARG(entrypoint), "PROGRAM", NULL,
     "Override the image's entrypoint; an empty value removes the entrypoint"},
    {"read-only", 0, NL_ARG_BOOL, ARG(read_only), NULL, NULL,
     "Mount the root file system read-only"},
    {"log-driver", 0, NL_ARG_STRING, ARG(log_driver), "NAME", NULL,
     "Docker log driver (default: local, limited to 500 MB)"},
    {"log-opt", 0, NL_ARG_LIST, ARG(log_opts), "NAME=VALUE", NULL, "Option for the log driver"},
    {0},
};

static int set_limits(struct nl_cli *cli, const struct run_options *o,
                      Nodelink__V1__DockerRun *run) {
    int rc = nl_resources_read(cli, o->memory, o->cpus, &run->memory_bytes, &run->cpu_millis);
    if (rc != NL_EXIT_OK) {
        return rc;
    }
    run->pull = strcmp(o->pull, "always") == 0  ? NODELINK__V1__DOCKER_RUN__PULL__PULL_ALWAYS
                : strcmp(o->pull, "never") == 0 ? NODELINK__V1__DOCKER_RUN__PULL__PULL_NEVER
                                                : NODELINK__V1__DOCKER_RUN__PULL__PULL_MISSING;
    return NL_EXIT_OK;
}

static void set_list(char ***items, size_t *n, const struct nl_arg_list *list) {
    *items = (char **)list->items;
    *n = list->count;
}

// Sets the container's labels. Nodes and agents of 0.5.0 refuse --restart unless the label
// NL_DOCKER_LABEL_NEEDS lists it.
static int set_labels(struct nl_cli *cli, const struct run_options *o,
                      struct nl_docker_run_request *request) {
    const char *bad = "", **texts = calloc(o->labels.count + 1, sizeof *texts);
    size_t n = o->labels.count;
    if (texts == NULL) {
        return nl_cli_usage(cli, "out of memory");
    }
    for (size_t i = 0; i < n; i++) {
        texts[i] = o->labels.items[i];
    }
    bool restart = request->run.restart[0] != '\0';
    bool log = request->run.log_driver[0] != '\0' || request->run.n_log_opts > 0;
    if (restart || log) {
        texts[n++] = restart && log ? NL_DOCKER_LABEL_NEEDS "=restart,log_driver"
                     : restart      ? NL_DOCKER_LABEL_NEEDS "=restart"
                                    : NL_DOCKER_LABEL_NEEDS "=log_driver";
    }
    int rv = nl_labels_parse(texts, n, &request->labels, &bad);
    free(texts);
    request->run.labels = request->labels.pointers;
    request->run.n_labels = request->labels.count;
    return rv == NL_OK ? NL_EXIT_OK : nl_cli_usage(cli, "--label %s is not KEY=VALUE", bad);
}

int nl_docker_run_request(struct nl_cli *cli, const struct nl_operands *operands,
                          const void *options, struct nl_docker_run_request *ret) {
    const struct run_options *o = options;
    *ret = (struct nl_docker_run_request){.run = NODELINK__V1__DOCKER_RUN__INIT};
    Nodelink__V1__DockerRun *run = &ret->run;
    ret->entrypoint[0] = nl_message_text(o->entrypoint);
    run->image = operands->items[1];
    run->command = operands->command;
    run->n_command = operands->n_command;
    run->entrypoint = ret->entrypoint;
    run->n_entrypoint = o->entrypoint != NULL;
    set_list(&run->binds, &run->n_binds, &o->binds);
    set_list(&run->ports, &run->n_ports, &o->ports);
    set_list(&run->log_opts, &run->n_log_opts, &o->log_opts);
    run->name = nl_message_text(o->name);
    run->network = nl_message_text(o->network);
    run->working_dir = nl_message_text(o->workdir);
    run->user = nl_message_text(o->user);
    run->hostname = nl_message_text(o->hostname);
    run->log_driver = nl_message_text(o->log_driver);
    run->restart =
        nl_message_text(o->restart != NULL && strcmp(o->restart, "no") != 0 ? o->restart : NULL);
    run->auto_remove = o->remove;
    run->read_only = o->read_only;
    int rc = nl_docker_env_make(cli, &o->env_files, &o->env, &ret->env);
    run->env = ret->env.items;
    run->n_env = ret->env.count;
    rc = rc == NL_EXIT_OK ? set_labels(cli, o, ret) : rc;
    return rc == NL_EXIT_OK ? set_limits(cli, o, run) : rc;
}

void nl_docker_run_request_close(struct nl_docker_run_request *request) {
    nl_labels_close(&request->labels);
    nl_docker_env_close(&request->env);
}

static int docker_run(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    const struct run_options *o = options;
    struct nl_docker_options docker = o->docker;
    struct nl_docker_run_request request;
    int rc = nl_docker_run_request(cli, operands, options, &request);
    docker.run.kill_grace_ms = nl_arg_given(docker.run.kill_grace_ms);
    if (rc == NL_EXIT_OK) {
        rc = nl_docker_task(cli, operands, &docker, NL_DOCKER_CASE(RUN), &request.run, NULL);
    }
    nl_docker_run_request_close(&request);
    return rc;
}

const struct nl_command NL_CMD_DOCKER_RUN = {
    .name = "docker run",
    .operands = "AGENT IMAGE [-- CMD [ARGS]]",
    .summary = "Run a container on a host and follow its output",
    .details =
        "In this and the other docker commands, AGENT can also be a selector. If the agent "
        "restarts, the container keeps running and the agent reattaches to it. Ctrl-C stops the "
        "container.\n"
        "\n"
        "The exit codes are those of 'nodelink run'; 125 also means that Docker refused to start "
        "the container. With -d, the command waits until the container has started, and exits "
        "with 1 if it could not start.\n",
    .examples =
        "nodelink docker run web-1 nginx:1.25 --name web -p 8080:80 -d\n"
        "nodelink docker run web-1 busybox --rm -- echo hello\n",
    .args = RUN_ARGS,
    .refused = NL_DOCKER_RUN_LEFT_OUT,
    .options_size = sizeof(struct run_options),
    .min = 2,
    .max = 2,
    .takes_command = true,
    .run = docker_run,
};
