// `nodelink forward` and `nodelink ssh-config`: connections to ports and sockets of a host.
#include <stdlib.h>
#include <string.h>

#include "common/base/text.h"
#include "common/proto/messages.h"
#include "common/proto/streams.h"
#include "tools/core/commands.h"
#include "tools/ssh/listeners.h"
#include "tools/ssh/stream.h"

// How long the agent keeps a killed client's connections. It is short, because they may hold locks
// in a database.
enum { TUNNEL_KEEP_MS = 60000 };

struct options {
    struct nl_arg_list local;
    const char *stdio, *as_user;
    bool allow_paused;
};

#define ARG(f) offsetof(struct options, f)
static const struct nl_arg ARGS[] = {
    {"local", 'L', NL_ARG_LIST, ARG(local), "LISTEN:TARGET", NULL,
     "Forward connections from a local PORT, ADDRESS:PORT or socket path to TARGET"},
    {"stdio", 0, NL_ARG_STRING, ARG(stdio), "TARGET", NULL,
     "Connect standard input and output to TARGET, for use as a ProxyCommand of ssh"},
    NL_RUN_AS_ARG(ARG(as_user)),
    NL_RUN_ALLOW_PAUSED_ARG(ARG(allow_paused)),
    {0},
};

static int forward_stdio(struct nl_cli *cli, const struct options *given, const char *agent,
                         const char *target) {
    struct nl_run_options o = nl_stream_options();
    struct nl_run_plan plan = {.options = &o, .spec = NODELINK__V1__TASK_SPEC__INIT};
    char *argv[] = {nl_message_text(target)};
    o.spec.as_user = (char *)(uintptr_t)given->as_user;
    o.allow_paused = given->allow_paused;
    plan.spec.builtin = nl_message_text(NL_FORWARD_BUILTIN);
    plan.spec.argv = argv;
    plan.spec.n_argv = 1;
    int rc = nl_stream_run(cli, &plan, agent, "forward");
    return rc == NL_EXIT_OK || rc > 128 ? rc : NL_EXIT_SSH;
}

// Reports a wrong agent name, a bad token or a missing permission at startup, instead of at the
// first connection.
static int check_access(struct nl_cli *cli, struct nl_client *client, const struct options *o,
                        const char *agent) {
    Nodelink__V1__WhoAmIRequest request = NODELINK__V1__WHO_AM_IREQUEST__INIT;
    struct nl_client_call call = {.method = "WhoAmI", .request = &request.base};
    struct nl_selected selected = {};
    int rc = nl_select_agents(cli, client, &(struct nl_wanted){.selection = agent}, &selected);
    nl_selected_close(&selected);
    request.verb = nl_message_text("forward");
    request.agent_id = nl_message_text(agent);
    request.host_user = nl_message_text(o->as_user);
    ProtobufCMessage *message =
        rc == NL_EXIT_OK ? nl_cli_call_on(cli, client, &call, "check the forward permission", &rc)
                         : NULL;
    const Nodelink__V1__WhoAmIReply *reply = (const void *)message;
    bool allowed = reply != NULL && reply->allowed;
    if (reply != NULL && !allowed) {
        nl_cli_error(cli, "PERMISSION_DENIED", NULL, "%s", reply->why);
    }
    nl_rpc_message_free(message);
    return allowed ? NL_EXIT_OK : NL_EXIT_FAILED;
}

enum { SHORT_FORM_SIZE = 64 };

// Parses PORT, LOCAL_PORT:PORT or the argument of -L. The listener may borrow from `storage`.
static bool parse_port_operand(const char *text, char storage[SHORT_FORM_SIZE],
                               struct nl_listener *ret) {
    const char *colon = strchr(text, ':'), *port = colon != NULL ? colon + 1 : text;
    size_t len = strlen(text);
    if (len >= sizeof "65535:65535" || strspn(port, "0123456789") != strlen(port)) {
        return nl_listener_parse(text, ret);
    }
    snprintf(storage, SHORT_FORM_SIZE, "%.*s:localhost:%.11s", (int)strcspn(text, ":"), text, port);
    return nl_listener_parse(storage, ret);
}

static int forward_ports(struct nl_cli *cli, const struct options *o,
                         const struct nl_operands *operands) {
    struct nl_listener listeners[NL_LISTENERS_MAX];
    char short_forms[NL_LISTENERS_MAX][SHORT_FORM_SIZE];
    const char *agent = operands->items[0];
    size_t n = o->local.count;
    if (n + operands->count - 1 > NL_LISTENERS_MAX) {
        return nl_cli_usage(cli, "at most %d ports can be forwarded at once", NL_LISTENERS_MAX);
    }
    for (size_t i = 1; i < operands->count; i++, n++) {
        if (!parse_port_operand(operands->items[i], short_forms[n], &listeners[n])) {
            return nl_cli_usage(cli, "%s: expected PORT or LOCAL_PORT:PORT, such as 8080:80",
                                operands->items[i]);
        }
    }
    for (size_t i = 0; i < o->local.count; i++) {
        if (!nl_listener_parse(o->local.items[i], &listeners[i])) {
            return nl_cli_usage(cli, "-L %s: expected LISTEN:TARGET, such as 5432:localhost:5432",
                                o->local.items[i]);
        }
    }
    struct nl_run_options options = nl_stream_options();
    struct nl_run_plan plan = {.options = &options, .spec = NODELINK__V1__TASK_SPEC__INIT};
    options.keep_ms = TUNNEL_KEEP_MS;
    options.spec.as_user = (char *)(uintptr_t)o->as_user;
    options.allow_paused = o->allow_paused;
    plan.spec.agent_id = nl_message_text(agent);
    plan.spec.builtin = nl_message_text(NL_FORWARD_BUILTIN);
    if (!nl_stream_prepare(cli, &plan, "forward")) {
        return NL_EXIT_FAILED;
    }
    if (check_access(cli, plan.client, o, agent) != NL_EXIT_OK) {
        nl_client_free(plan.client);
        return NL_EXIT_FAILED;
    }
    return nl_listeners_serve(cli, &plan, listeners, n);
}

static int run_forward(struct nl_cli *cli, const struct nl_operands *operands,
                       const void *options) {
    const struct options *o = options;
    const char *agent = operands->items[0];
    if ((o->stdio != NULL) == (o->local.count > 0 || operands->count > 1)) {
        return nl_cli_usage(cli, "specify either -L or --stdio, or a port after the agent");
    }
    if (!nl_text_id_ok(agent)) {
        return nl_cli_usage(cli, "'%s' is not a valid agent name; see nodelink agent list", agent);
    }
    if (o->stdio != NULL && !nl_forward_target_ok(o->stdio)) {
        return nl_cli_usage(cli, "--stdio %s: expected HOST:PORT or an absolute path", o->stdio);
    }
    return o->stdio != NULL ? forward_stdio(cli, o, agent, o->stdio)
                            : forward_ports(cli, o, operands);
}

const struct nl_command NL_CMD_FORWARD = {
    .name = "forward",
    .operands = "AGENT [PORT...]",
    .summary = "Forward local ports to ports or sockets of a host",
    .details =
        "Give at least one PORT, or --local or --stdio. The argument PORT forwards that local port "
        "to the same port of the host. To use a different local port, write LOCAL_PORT:PORT.\n"
        "\n"
        "In --local and --stdio, TARGET is HOST:PORT as seen from the agent's host, or the path of "
        "a Unix socket on that host. Both your role and the agent's forward-targets setting must "
        "allow the target. By default, both allow only loopback ports.\n"
        "\n"
        "This command listens on 127.0.0.1 unless you give an address. If the local port is 0, it "
        "picks a free port. The command runs until you press Ctrl-C. Connections survive the "
        "failure of a node.\n",
    .examples =
        "nodelink forward db-1 5432\n"
        "nodelink forward web-1 -L 8080:localhost:80 -L 9000:/run/app.sock\n",
    .args = ARGS,
    .options_size = sizeof(struct options),
    .min = 1,
    .max = SIZE_MAX,
    .run = run_forward,
};

// ---- ssh-config --------------------------------------------------------------

// Prints one word of a command in ssh_config, quoted for the shell and with each % doubled for ssh.
static void print_quoted_word(const char *word) {
    char *quoted = nl_text_shell_quote(word);
    putchar(' ');
    for (const char *at = quoted; at != NULL && *at != '\0'; at++) {
        printf(*at == '%' ? "%c%%" : "%c", *at);
    }
    free(quoted);
}

static void print_flag(const char *flag, const char *value) {
    if (value != NULL) {
        print_quoted_word(flag);
        print_quoted_word(value);
    }
}

static int run_ssh_config(struct nl_cli *cli, const struct nl_operands *operands,
                          const void *options) {
    const struct nl_wanted wanted = {.selection = operands->items[0], .all = operands->count == 0};
    struct nl_selected selected = {};
    (void)options;
    int rc = nl_selected_exit(&selected, nl_select_single(cli, &wanted, &selected));
    char *program = realpath("/proc/self/exe", NULL);
    char *token_file = cli->token_file != NULL ? realpath(cli->token_file, NULL) : NULL;
    if (rc == NL_EXIT_OK) {
        fputs("Host", stdout);
        for (size_t i = 0; i < selected.n; i++) {
            printf(" %s", selected.ids[i]);
        }
        fputs("\n    ProxyCommand", stdout);
        print_quoted_word(program != NULL ? program : "nodelink");
        print_flag("--cluster", cli->cluster != NULL ? cli->cluster : getenv("NODELINK_CLUSTER"));
        print_flag("--addr", cli->address_flag);
        print_flag("--token-file", token_file);
        printf("%s forward %%n --stdio localhost:%%p\n", cli->insecure ? " --insecure" : "");
    }
    free(token_file);
    free(program);
    nl_selected_close(&selected);
    return rc;
}

const struct nl_command NL_CMD_SSH_CONFIG = {
    .name = "ssh-config",
    .operands = "[AGENTS]",
    .summary = "Print an ssh configuration that connects through nodelink",
    .details =
        "Add the output to ~/.ssh/config. ssh then reaches the sshd of each host through 'nodelink "
        "forward'. The sshd only needs to listen on loopback. AGENTS defaults to all agents.\n",
    .examples = "nodelink ssh-config role=web >> ~/.ssh/config\n",
    .args = NL_NO_ARGS,
    .max = 1,
    .run = run_ssh_config,
};
