// `docker exec`.
#include "common/proto/messages.h"
#include "tools/core/commands.h"
#include "tools/docker/docker.h"
#include "tools/docker/env.h"

struct exec_options {
    struct nl_docker_options docker;
    const char *workdir, *user;
    bool privileged;
    struct nl_arg_list env, env_files;
};

#define ARG(f) offsetof(struct exec_options, f)
static const struct nl_arg EXEC_ARGS[] = {
    NL_DOCKER_ARGS,
    {"interactive", 'i', NL_ARG_BOOL, NL_DOCKER_ARG(interactive), NULL, NULL,
     "Send local standard input to the command"},
    {"tty", 't', NL_ARG_BOOL, NL_DOCKER_ARG(tty), NULL, NULL,
     "Run the command in a terminal. Works with only one agent"},
    {"escape", 0, NL_ARG_TEXT, NL_DOCKER_ARG(escape), "CHARACTER", "~",
     "Escape character for -t (~. ends the session, ~d detaches); 'none' or an empty value "
     "disables escapes"},
    {"record", 0, NL_ARG_STRING, NL_DOCKER_ARG(record), "FILE", NULL,
     "With -t, record the terminal output to this file for 'asciinema play'"},
    {"keep", 0, NL_ARG_DURATION, NL_DOCKER_ARG(keep_ms), "DURATION", "10m",
     "With -i or -t, end the command after no client has been attached for this long"},
    {"env", 'e', NL_ARG_LIST, ARG(env), "KEY[=VALUE]", NULL,
     "Set an environment variable; without =VALUE, the value comes from your local environment"},
    {"env-file", 0, NL_ARG_LIST, ARG(env_files), "FILE", NULL,
     "Read environment variables from this file, one per line"},
    {"workdir", 'w', NL_ARG_STRING, ARG(workdir), "DIR", NULL,
     "Working directory in the container"},
    {"user", 'u', NL_ARG_STRING, ARG(user), "NAME[:GROUP]", NULL, "User in the container"},
    {"privileged", 0, NL_ARG_BOOL, ARG(privileged), NULL, NULL,
     "Give the command all capabilities"},
    {0},
};

static int docker_exec(struct nl_cli *cli, const struct nl_operands *operands,
                       const void *options) {
    const struct exec_options *o = options;
    struct nl_docker_env env;
    Nodelink__V1__DockerExec exec = NODELINK__V1__DOCKER_EXEC__INIT;
    if (operands->n_command == 0) {
        return nl_cli_usage(
            cli,
            "no command given; put it after --, as in: nodelink docker exec AGENT CONTAINER -- ls");
    }
    exec.container = operands->items[1];
    exec.command = operands->command;
    exec.n_command = operands->n_command;
    exec.working_dir = nl_message_text(o->workdir);
    exec.user = nl_message_text(o->user);
    exec.privileged = o->privileged;
    int rc = nl_docker_env_make(cli, &o->env_files, &o->env, &env);
    exec.env = env.items;
    exec.n_env = env.count;
    if (rc == NL_EXIT_OK) {
        rc = nl_docker_task(cli, operands, &o->docker, NL_DOCKER_CASE(EXEC), &exec, NULL);
    }
    nl_docker_env_close(&env);
    return rc;
}

const struct nl_command NL_CMD_DOCKER_EXEC = {
    .name = "docker exec",
    .operands = "AGENT CONTAINER",
    .summary = "Run a command in a running container",
    .details =
        "-i, -t and the exit codes work as in 'nodelink run'. With -t, the command is a session "
        "that you can reconnect to with 'nodelink attach SESSION'.\n",
    .examples =
        "nodelink docker exec web-1 web -- nginx -t\n"
        "nodelink docker exec -it web-1 web -- bash\n",
    .args = EXEC_ARGS,
    .refused = NL_DOCKER_LEFT_OUT,
    .options_size = sizeof(struct exec_options),
    .min = 2,
    .max = 2,
    .takes_command = true,
    .run = docker_exec,
};
