// nodelink-agent: the link in the foreground, the supervisor that it starts, or what that starts to
// read behind ended tasks.
#include <nodelink/version.h>
#include <stdio.h>
#include <string.h>

#include "agent/files/files.h"
#include "agent/forward/connect.h"
#include "agent/join/join.h"
#include "agent/link/link.h"
#include "agent/link/tls.h"
#include "agent/selftest.h"
#include "agent/supervisor/client.h"
#include "agent/supervisor/drain.h"
#include "agent/supervisor/input_guard.h"
#include "agent/supervisor/keeper.h"
#include "agent/supervisor/recording.h"
#include "agent/supervisor/safeguards/oom.h"
#include "agent/supervisor/shell/login.h"
#include "agent/supervisor/supervisor.h"
#include "common/base/err.h"
#include "common/base/failpoint.h"
#include "common/base/log.h"
#include "common/config/config.h"
#include "common/metrics/process.h"

enum { EXIT_USAGE = 2 };

static void usage(void) {
    printf(
        "usage: nodelink-agent [--config FILE] [flags]\n"
        "       nodelink-agent COMMAND [arguments]\n"
        "       nodelink-agent --version | -V | --help | -h\n"
        "\n"
        "Run the agent that executes a nodelink cluster's tasks on this host.\n"
        "\n"
        "Commands:\n"
        "  nodelink-agent join NODE      Join this host to a cluster and start the agent\n"
        "  nodelink-agent renew          Renew the agent's certificate\n"
        "  nodelink-agent leave          Remove this host from the cluster\n"
        "  nodelink-agent validate FILE  Check a configuration file\n"
        "  nodelink-agent selftest DIR   Check that this program can run a command\n"
        "\n"
        "Examples:\n"
        "  nodelink-agent join n1.example.org --token-file join.token\n"
        "  nodelink-agent --config /etc/nodelink/agent.conf --log-level debug\n"
        "\n"
        "Signals:\n"
        "  SIGTERM, SIGINT  Exit; tasks keep running and the next start takes them over\n"
        "  SIGQUIT          Kill all tasks, report their results and exit\n"
        "  SIGPWR           The host is shutting down: stop all commands, report that\n"
        "                   cause and exit. Under systemd, SIGTERM also detects this.\n"
        "  SIGHUP           Reload the settings marked [reloadable]\n"
        "\n"
        "Each setting below can be a flag, an environment variable or a `key = value`\n"
        "line in the configuration file (--config or NODELINK_AGENT_CONFIG). Flags\n"
        "override the environment, which overrides the file.\n"
        "\n");
    nl_link_settings_help();
}

static void validate_usage(void) {
    printf(
        "usage: nodelink-agent validate FILE\n"
        "\n"
        "Check a configuration file, and the TLS files that it names, without starting\n"
        "the agent. The exit code is 0 if they are valid and 2 if they are not.\n"
        "\n"
        "Example:\n"
        "  nodelink-agent validate /etc/nodelink/agent.conf\n");
}

static int usage_error(const char *text) {
    fprintf(stderr, "nodelink-agent: %s\n", text);
    return EXIT_USAGE;
}

static void start_log(const char *level, const char *format, const char *program) {
    bool json = format != NULL && strcmp(format, "json") == 0;
    nl_log_init(NL_LOG_INFO, json ? NL_LOG_JSON : NL_LOG_TEXT, program);
    if (level != NULL && nl_log_set_levels(level) != NL_OK) {
        char usage[512];
        nl_log_usage(usage, sizeof usage);
        nl_log(NL_LOG_WARN, "agent", "invalid log-level, using info", "usage", usage, NULL);
    }
}

// ---- link ------------------------------------------------------------------

// The agent starts all the same: the files may come later, and tasks go on without a server.
static void warn_of_tls(const struct nl_link_settings *settings) {
    struct nl_config_error error;
    if (nl_link_tls_check(settings, &error) != NL_OK) {
        nl_log(NL_LOG_ERROR, "settings", "no server can be reached with these TLS files", "reason",
               error.text, NULL);
    } else if (error.text[0] != '\0') {
        nl_log(NL_LOG_WARN, "settings", "servers may refuse the agent's certificate", "reason",
               error.text, NULL);
    }
}

static int run_link(int argc, char **argv) {
    struct nl_link_settings settings;
    struct nl_config_error error;
    struct nl_link_config config = {0};
    nl_process_hold_reloads(true);
    int rv = nl_link_config_load(&config, &settings, NULL, argc, argv, &error);
    const struct nl_config_error rejected = error;
    if (rv == NL_OK && NL_FAILPOINT("link.start.settings")) {
        snprintf(error.text, sizeof error.text, "fail point");
        rv = NL_EINVAL;
    }
    if (rv != NL_OK) {
        nl_link_settings_close(&settings);
        nl_link_config_close(&config);
        return usage_error(error.text);
    }
    start_log(settings.log_level, settings.log_format, "nodelink-agent");
    if (settings.origins.note[0] != '\0') {
        nl_log(NL_LOG_WARN, "settings", settings.origins.note, NULL);
    }
    if (config.error[0] != '\0') {
        nl_log(NL_LOG_ERROR, "settings", "configuration rejected; using the last working one",
               "reason", rejected.text, "using", settings.origins.file, NULL);
    }
    nl_oom_protect();
    warn_of_tls(&settings);
    rv = nl_link_run(&settings, &config, argc, argv);
    (void)NL_FAILPOINT("link.start.ended");  // what is open now nobody has closed
    return rv;
}

static int run_validate(int argc, char **argv) {
    if (nl_config_asks_for_help(argv[argc - 1])) {
        validate_usage();
        return 0;
    }
    if (argc != 3) {
        return usage_error("usage: nodelink-agent validate FILE");
    }
    struct nl_link_settings settings;
    struct nl_config_error error;
    char *no_flags[] = {argv[0], NULL};
    int rv = nl_link_settings_load(&settings, argv[2], 1, no_flags, &error);
    if (rv == NL_OK && nl_log_set_levels(settings.log_level) != NL_OK) {
        // A start goes on with "info": an agent is worth more than its log.
        char usage[400];
        nl_log_usage(usage, sizeof usage);
        rv = nl_config_refuse(&settings.origins, &error, "log-level", "is not valid; %s", usage);
    }
    if (rv == NL_OK && settings.origins.note[0] != '\0') {
        fprintf(stderr, "nodelink-agent: %s\n", settings.origins.note);
    }
    if (rv == NL_OK) {
        rv = nl_link_tls_check(&settings, &error);
    }
    nl_link_settings_close(&settings);
    if (rv != NL_OK) {
        return usage_error(error.text);
    }
    if (error.text[0] != '\0') {
        fprintf(stderr, "nodelink-agent: note: %s\n", error.text);
    }
    printf("%s: ok\n", argv[2]);
    return 0;
}

// ---- supervisor ------------------------------------------------------------

// What nl_link_supervisor_args gives, and no more.
struct supervisor_settings {
    char *state_dir, *agent_id, *lost_tasks, *spool_full, *log_level, *log_format, *docker_socket,
        *task_group;
    uint64_t kill_grace_ms, spool_task_bytes_max, spool_total_bytes_max, spool_keep_ms, tasks_max,
        idle_exit_ms, docker_wait_ms, recording_keep_ms;
};

#define KEY(name, kind, field, def)                                                   \
    .key = name, .type = kind, .offset = offsetof(struct supervisor_settings, field), \
    .fallback = def

static const struct nl_config_key SUPERVISOR_KEYS[] = {
    {KEY("state-dir", NL_CONFIG_STRING, state_dir, NULL)},
    {KEY("agent-id", NL_CONFIG_STRING, agent_id, NULL)},
    {KEY("kill-grace", NL_CONFIG_DURATION, kill_grace_ms, "0")},
    {KEY("spool-task-max", NL_CONFIG_SIZE, spool_task_bytes_max, "0")},
    {KEY("spool-total-max", NL_CONFIG_SIZE, spool_total_bytes_max, "0")},
    {KEY("spool-keep", NL_CONFIG_DURATION, spool_keep_ms, "0")},
    {KEY("recording-keep", NL_CONFIG_DURATION, recording_keep_ms, "0")},
    {KEY("tasks-max", NL_CONFIG_U64, tasks_max, "0"), .max = UINT32_MAX},
    {KEY("supervisor-idle-exit", NL_CONFIG_DURATION, idle_exit_ms, "0")},
    {KEY("docker-socket", NL_CONFIG_STRING, docker_socket, NL_SUP_DOCKER_SOCKET)},
    {KEY("docker-wait", NL_CONFIG_DURATION, docker_wait_ms, "0")},
    {KEY("task-group", NL_CONFIG_STRING, task_group, NULL)},
    {KEY("lost-tasks", NL_CONFIG_STRING, lost_tasks, "kill")},
    {KEY("spool-full", NL_CONFIG_STRING, spool_full, "wait")},
    {KEY("log-level", NL_CONFIG_STRING, log_level, "info")},
    {KEY("log-format", NL_CONFIG_STRING, log_format, "text")},
    {.key = NULL},
};

static int run_supervisor(int argc, char **argv) {
    struct supervisor_settings s = {0};
    struct nl_config_error error;
    int argi = 0;
    int rv = nl_config_load(SUPERVISOR_KEYS, &s, NULL, argc, argv, &argi, NULL, &error);
    if (rv == NL_OK &&
        (s.state_dir == NULL || argi < argc || NL_FAILPOINT("supervisor.start.settings"))) {
        snprintf(error.text, sizeof error.text, "supervisor: --state-dir DIR, and flags only");
        rv = NL_EINVAL;
    }
    if (rv != NL_OK) {
        nl_config_close(SUPERVISOR_KEYS, &s);
        return usage_error(error.text);
    }
    start_log(s.log_level, s.log_format, "nodelink-supervisor");
    char fingerprint[NL_SUP_FINGERPRINT_SIZE];
    nl_sup_fingerprint(argv, fingerprint);
    const struct nl_supervisor_options options = {
        .state_dir = s.state_dir,
        .agent_id = s.agent_id,
        .fingerprint = fingerprint,
        .kill_grace_ms = s.kill_grace_ms,
        .spool_task_bytes_max = s.spool_task_bytes_max,
        .spool_total_bytes_max = s.spool_total_bytes_max,
        .spool_keep_ms = s.spool_keep_ms,
        .recording_keep_ms = s.recording_keep_ms,
        .idle_exit_ms = s.idle_exit_ms,
        .tasks_max = (uint32_t)s.tasks_max,
        .drainer = "/proc/self/exe",  // also when its file was replaced by an upgrade
        .input_guard = "/proc/self/exe",
        .keeper = "/proc/self/exe",
        .docker_socket = s.docker_socket,
        .docker_wait_ms = s.docker_wait_ms,
        .task_group = s.task_group,
        .leave_lost_running = strcmp(s.lost_tasks, "leave") == 0,
        .drop_unread = strcmp(s.spool_full, "drop") == 0,
        .drop_unwatched = strcmp(s.spool_full, "auto") == 0,
    };
    nl_oom_protect();
    int status = nl_supervisor_main(&options);
    nl_config_close(SUPERVISOR_KEYS, &s);
    (void)NL_FAILPOINT("supervisor.start.ended");
    return status;
}

// ---- dispatch --------------------------------------------------------------

int main(int argc, char **argv) {
    if (argc == 2 && strcmp(argv[1], "input-guard") == 0) {
        return nl_input_guard_main();  // first, because its signals must stay blocked
    }
    if (argc == 3 && strcmp(argv[1], "keeper") == 0) {
        return nl_keeper_main();  // its signals must stay blocked too
    }
    if (argc > 1 && strcmp(argv[1], "login") == 0) {
        return nl_login_main(argc - 1, argv + 1);  // these two pass their settings on to a task
    }
    if (argc > 1 && strcmp(argv[1], "login-shell") == 0) {
        return nl_login_shell_main(argc - 1, argv + 1);
    }
    nl_process_fill_stdio();
    nl_process_reset_signals();
    nl_process_keep_memory();
    const char *first = argc > 1 ? argv[1] : "";
    if (nl_config_asks_for_help(first) || strcmp(first, "help") == 0) {
        usage();
        return 0;
    }
    if (strcmp(first, "--version") == 0 || strcmp(first, "-V") == 0 ||
        strcmp(first, "version") == 0) {
        printf("nodelink-agent %s\n", NL_VERSION);
        return 0;
    }
    if (strcmp(first, "supervisor") == 0) {
        return run_supervisor(argc - 1, argv + 1);
    }
    if (strcmp(first, "drain") == 0) {
        return nl_drain_main();
    }
    if (strcmp(first, "receive") == 0) {
        return nl_files_receive(argc - 1, argv + 1);
    }
    if (strcmp(first, "send") == 0) {
        return nl_files_send(argc - 1, argv + 1);
    }
    if (strcmp(first, "connect") == 0) {
        return nl_connect_main(argc - 1, argv + 1);
    }
    if (strcmp(first, "recording") == 0) {
        return nl_recording_main(argc - 2, argv + 2);
    }
    if (strcmp(first, "selftest") == 0) {
        return nl_selftest_main(argc - 1, argv + 1);
    }
    if (strcmp(first, "join") == 0) {
        return nl_join_main(argc - 1, argv + 1);
    }
    if (strcmp(first, "renew") == 0) {
        return nl_renew_main(argc - 1, argv + 1);
    }
    if (argc == 3 && strcmp(first, "renew-proven") == 0) {
        return nl_renew_proven_main(argv[2]);
    }
    if (strcmp(first, "leave") == 0) {
        return nl_leave_main(argc - 1, argv + 1);
    }
    if (strcmp(first, "validate") == 0) {
        return run_validate(argc, argv);
    }
    return run_link(argc, argv);
}
