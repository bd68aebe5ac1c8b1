#include "agent/link/settings.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "agent/link/labels.h"
#include "agent/supervisor/client.h"
#include "common/base/err.h"
#include "common/base/safe_text.h"
#include "common/base/text.h"
#include "common/config/config_help.h"
#include "common/config/textfile.h"
#include "common/link/servers.h"
#include "common/net/proxy.h"
#include "common/proto/streams.h"
#include "common/tls/tls_files.h"

enum { SERVERS_FILE_LEN_MAX = 64 * 1024, LABELS_MAX = 64, LABEL_KEY_SIZE = 128 };

#define KEY(name, kind, field, def, environment, text)                             \
    .key = name, .type = kind, .offset = offsetof(struct nl_link_settings, field), \
    .fallback = def, .env = "NODELINK_AGENT_" environment, .help = text

static const struct nl_config_key KEYS[] = {
    {KEY("agent-id", NL_CONFIG_STRING, agent_id, NULL, "ID",
         "Name of this agent in the cluster. Required.")},
    {KEY("token-file", NL_CONFIG_STRING, token_file, NULL, "TOKEN_FILE",
         "File (mode 0600) with the agent's token. The agent notices a change without a reload. "
         "Required.")},
    {KEY("label", NL_CONFIG_LIST, labels, NULL, "LABELS",
         "Labels that the agent declares for itself, each as KEY=VALUE. Selectors match these "
         "labels, but roles ignore them."),
     .for_people = true},
    {KEY("state-dir", NL_CONFIG_STRING, state_dir, NL_LINK_STATE_DIR, "STATE_DIR",
         "Directory for the task journal, task output and the supervisor's socket. The supervisor "
         "is the agent's process that runs the commands. Each agent needs its own directory."),
     .keeps_data = true},
    {KEY("servers", NL_CONFIG_LIST, servers, NULL, "SERVERS",
         "Addresses of the nodes, as HOST:PORT. One reachable address is enough, because the agent "
         "learns the other addresses from the cluster. Required unless servers-file lists an "
         "address."),
     .words = true},
    {KEY("servers-file", NL_CONFIG_STRING, servers_file, NULL, "SERVERS_FILE",
         "File with additional node addresses, one per line.")},
    {KEY("servers-only", NL_CONFIG_BOOL, servers_only, "false", "SERVERS_ONLY",
         "Connect only to the configured addresses, not to those learned from the cluster. Turn "
         "this on if the agent reaches the nodes through a load balancer.")},
    {KEY("standby", NL_CONFIG_BOOL, standby, "true", "STANDBY",
         "Keep an idle connection to a second node for faster failover.")},
    {KEY("proxy", NL_CONFIG_STRING, proxy, NULL, "PROXY", NL_PROXY_HELP)},
    {KEY("proxy-password-file", NL_CONFIG_STRING, proxy_password_file, NULL, "PROXY_PASSWORD_FILE",
         NL_PROXY_PASSWORD_HELP " The agent notices a change without a reload.")},
    {KEY("compress", NL_CONFIG_BOOL, compress, "false", "COMPRESS",
         "Compress data sent to the nodes. This helps on slow networks and costs CPU time.")},
    {KEY("backoff-start", NL_CONFIG_DURATION, backoff_start_ms, "1s", "BACKOFF_START",
         "If the agent cannot connect to any node, it waits a random time before it tries the "
         "nodes again. This setting is the upper limit of the first wait."),
     .min = 10, .max = 3600000},
    {KEY("backoff-factor", NL_CONFIG_U64, backoff_factor_percent, "150", "BACKOFF_FACTOR",
         "How much the upper limit of the wait (see backoff-start) grows each time that no node "
         "can be reached, in percent. 150 multiplies the limit by 1.5."),
     .min = 100, .max = 1000},
    {KEY("backoff-cap", NL_CONFIG_DURATION, backoff_cap_ms, "60s", "BACKOFF_CAP",
         "Longest wait before the agent tries the nodes again (see backoff-start)."),
     .min = 10, .max = 86400000},
    {KEY("connect-timeout", NL_CONFIG_DURATION, connect_timeout_ms, "3s", "CONNECT_TIMEOUT",
         "Timeout for connecting to a node."),
     .min = 50, .max = 600000},
    {KEY("welcome-timeout", NL_CONFIG_DURATION, welcome_timeout_ms, "10s", "WELCOME_TIMEOUT",
         "After connecting to a node, how long the agent waits for the cluster to accept its "
         "registration."),
     .min = 50, .max = 600000},
    {KEY("stable-after", NL_CONFIG_DURATION, stable_after_ms, "10s", "STABLE_AFTER",
         "After a connection has lasted this long, the agent resets its wait between connection "
         "attempts to backoff-start."),
     .min = 1, .max = 3600000},
    {KEY("tls-ca-file", NL_CONFIG_STRING, tls_ca_file, NULL, "TLS_CA_FILE",
         "CA certificates (PEM) that verify the nodes. Required unless insecure is true.")},
    {KEY("tls-cert-file", NL_CONFIG_STRING, tls_cert_file, NULL, "TLS_CERT_FILE",
         "Client certificate (PEM) of this agent, for mutual TLS (mTLS).")},
    {KEY("tls-key-file", NL_CONFIG_STRING, tls_key_file, NULL, "TLS_KEY_FILE",
         "Private key of the client certificate (mode 0600).")},
    {KEY("tls-server-name", NL_CONFIG_STRING, tls_server_name, NULL, "TLS_SERVER_NAME",
         "Name to expect in the nodes' certificates. The default is the host in the node's "
         "address.")},
    {KEY("insecure", NL_CONFIG_BOOL, insecure, "false", "INSECURE",
         "Connect without TLS. The token, commands and output are then sent unencrypted. Do not "
         "combine this setting with tls-ca-file, tls-cert-file or tls-key-file. Turning TLS off "
         "needs a restart.")},
    {KEY("capacity", NL_CONFIG_U64, capacity, "0", "CAPACITY",
         "Maximum number of tasks that the cluster sends to this agent at a time. Further tasks "
         "wait in the cluster, except for a few shells of administrators. 0 means no limit."),
     .max = 1000000},
    {KEY("tasks-max", NL_CONFIG_U64, tasks_max, "4096", "TASKS_MAX",
         "Maximum number of tasks that the agent runs at the same time. This limit applies even if "
         "capacity is 0 or higher than this value."),
     .min = 1, .max = 100000},
    {KEY("kill-grace", NL_CONFIG_DURATION, kill_grace_ms, "10s", "KILL_GRACE",
         "Time between SIGTERM and SIGKILL when a task is stopped. The flag `--kill-grace` of "
         "`nodelink run` overrides this value for one task."),
     .max = 86400000},
    {KEY("lost-tasks", NL_CONFIG_STRING, lost_tasks, "kill", "LOST_TASKS",
         "What to do with the processes of tasks that are still running after the supervisor has "
         "died: `kill` them, or `leave` them running.")},
    {KEY("task-users", NL_CONFIG_LIST, task_users, "*", "TASK_USERS",
         "Unix users that tasks can run as (with the flag `--as`) when the agent runs as root. Use "
         "* for all users or `none` to allow no other user than the agent's own.")},
    {KEY("forward-targets", NL_CONFIG_LIST, forward_targets, "loopback", "FORWARD_TARGETS",
         "Targets that `nodelink forward` can connect to: loopback, HOST:PORT or a socket path. "
         "HOST can be * or *.DOMAIN, and PORT can be *. Use * for all targets or `none` to disable "
         "forwarding.")},
    {KEY("task-group", NL_CONFIG_STRING, task_group, NULL, "TASK_GROUP",
         "Directory of the cgroup (v2) under which tasks with resource limits run. The default is "
         "the cgroup delegated by systemd. A change takes effect only when the supervisor process "
         "restarts.")},
    {KEY("supervisor-idle-exit", NL_CONFIG_DURATION, supervisor_idle_exit_ms, "10m",
         "SUPERVISOR_IDLE_EXIT",
         "If the agent has stopped and no tasks are left, the supervisor process exits after this "
         "long. With 0, the supervisor never exits by itself.")},
    {KEY("spool-task-max", NL_CONFIG_SIZE, spool_task_bytes_max, "1GiB", "SPOOL_TASK_MAX",
         "Maximum output kept on disk for one task."),
     .min = 65536, .max = UINT64_MAX / 2},
    {KEY("spool-total-max", NL_CONFIG_SIZE, spool_total_bytes_max, "8GiB", "SPOOL_TOTAL_MAX",
         "Maximum output kept on disk for all tasks together."),
     .min = 65536, .max = UINT64_MAX / 2},
    {KEY("spool-full", NL_CONFIG_STRING, spool_full, "auto", "SPOOL_FULL",
         "What to do if a task's output reaches spool-task-max or spool-total-max while no client "
         "is reading it. `wait` blocks the command until a client reads. `drop` discards the "
         "oldest output, and later readers are told which part is missing. `auto` works like "
         "`drop`, but first waits: 15 minutes for a reader that has disconnected, or 30 seconds "
         "for the first reader. `auto` does not discard the output of file copies or private "
         "tasks. If the disk is full, the agent can discard output in any mode.")},
    {KEY("spool-keep", NL_CONFIG_DURATION, spool_keep_ms, "1h", "SPOOL_KEEP",
         "How long to keep a task's output after the cluster has stored its result. For a failed "
         "task, the agent uses the node setting retention-failed-time instead, if that time is "
         "longer. The agent deletes output earlier if it needs the space."),
     .max = 30u * 86400000u},
    {KEY("recording-keep", NL_CONFIG_DURATION, recording_keep_ms, "30d", "RECORDING_KEEP",
         "How long to keep the recording of a terminal session after the session has ended, if "
         "that is longer than for other output. Recordings count toward spool-total-max. If the "
         "agent needs space, it deletes the output of other finished tasks first."),
     .max = 3650 * (uint64_t)86400000},
    {KEY("tail-max", NL_CONFIG_SIZE, tail_bytes_max, "64KiB", "TAIL_MAX",
         "How many bytes from the end of each task's output the cluster stores. With 0, it stores "
         "none."),
     .max = 262144},
    {KEY("docker", NL_CONFIG_STRING, docker, "on", "DOCKER",
         "Whether the agent accepts `nodelink docker` commands: on or off. The agent uses the "
         "Docker engine with the permissions of its own Unix user.")},
    {KEY("docker-socket", NL_CONFIG_STRING, docker_socket, "/var/run/docker.sock", "DOCKER_SOCKET",
         "Socket of the Docker engine. A change takes effect only when the supervisor process "
         "restarts.")},
    {KEY("docker-wait", NL_CONFIG_DURATION, docker_wait_ms, "60s", "DOCKER_WAIT",
         "How long a running Docker operation waits if the Docker engine becomes unavailable, for "
         "example during a restart."),
     .min = 1, .max = 3600000},
    {KEY("log-level", NL_CONFIG_STRING, log_level, "info", "LOG_LEVEL",
         "Log level: debug, info, warn, error or off. Modules can have their own levels, as in "
         "info,link=debug.")},
    {KEY("log-format", NL_CONFIG_STRING, log_format, "text", "LOG_FORMAT",
         "Log format: text or json.")},
    {KEY("supervisor-log", NL_CONFIG_STRING, supervisor_log, NULL, "SUPERVISOR_LOG",
         "Log file of the supervisor. By default it logs to the same place as the agent.")},
    {KEY("http-listen", NL_CONFIG_STRING, http_listen, NULL, "HTTP_LISTEN",
         "HOST:PORT to listen on for /healthz and /metrics. HOST must be a loopback IP address, "
         "such as 127.0.0.1. HTTP is off unless this is set.")},
    {KEY("trace-endpoint", NL_CONFIG_STRING, trace.endpoint, NULL, "TRACE_ENDPOINT",
         "OpenTelemetry (OTLP) collector for the spans of traced tasks: http://HOST:4318 or "
         "grpc://HOST:4317. Tracing is off unless you set this setting or the environment variable "
         "OTEL_EXPORTER_OTLP_ENDPOINT.")},
    {KEY("trace-headers-file", NL_CONFIG_STRING, trace.headers_file, NULL, "TRACE_HEADERS_FILE",
         "File (mode 0600) with headers for the collector, such as Authorization, one 'Name: "
         "value' on each line. The file is read again for every request to the collector.")},
    {.key = NULL},
};

// The keys after the first two make up the connection profile.
static const char *const RELOADABLE[] = {
    "label",           "log-level",   "token-file",          "servers",      "servers-file",
    "servers-only",    "proxy",       "proxy-password-file", "compress",     "connect-timeout",
    "welcome-timeout", "tls-ca-file", "tls-cert-file",       "tls-key-file", "tls-server-name",
    "insecure",        NULL};
static const char *const *const CONNECTION = RELOADABLE + 2;

// ---- checks ---------------------------------------------------------------

static int check_choices(const struct nl_link_settings *s, struct nl_config_error *error) {
    if (strcmp(s->lost_tasks, "kill") != 0 && strcmp(s->lost_tasks, "leave") != 0) {
        return nl_config_refuse(&s->origins, error, "lost-tasks", "must be kill or leave");
    }
    if (strcmp(s->spool_full, "wait") != 0 && strcmp(s->spool_full, "drop") != 0 &&
        strcmp(s->spool_full, "auto") != 0) {
        return nl_config_refuse(&s->origins, error, "spool-full", "must be auto, wait or drop");
    }
    for (size_t i = 0; i < s->forward_targets.count; i++) {
        const char *pattern = s->forward_targets.items[i];
        if (strcmp(pattern, "none") != 0 && !nl_forward_pattern_ok(pattern)) {
            return nl_config_refuse(
                &s->origins, error, "forward-targets",
                "entry %zu is not loopback, HOST:PORT, a socket path, * or none", i + 1);
        }
    }
    bool on;
    if (nl_parse_bool(s->docker, &on) != NL_OK) {
        return nl_config_refuse(&s->origins, error, "docker", "must be on or off");
    }
    // sockaddr_un holds 107 characters.
    if (s->docker_socket[0] != '/' || strlen(s->docker_socket) > 107) {
        return nl_config_refuse(&s->origins, error, "docker-socket",
                                "must be an absolute path of at most 107 bytes");
    }
    return NL_OK;
}

// As nodes want them: one that they refuse would keep the agent out.
static bool is_label(const char *text) {
    char key[LABEL_KEY_SIZE];
    size_t len = strcspn(text, "=");
    if (text[len] != '=' || len >= sizeof key) {
        return false;
    }
    memcpy(key, text, len);
    key[len] = '\0';
    return nl_text_label_ok(key, text + len + 1);
}

static int check_labels(const struct nl_link_settings *s, struct nl_config_error *error) {
    if (s->labels.count > LABELS_MAX) {
        return nl_config_refuse(&s->origins, error, "label", "more than %d labels are given",
                                LABELS_MAX);
    }
    for (size_t i = 0; i < s->labels.count; i++) {
        if (!is_label(s->labels.items[i])) {
            return nl_config_refuse(&s->origins, error, "label",
                                    "entry %zu is not key=value; a key has at most 64 characters "
                                    "from A-Z a-z 0-9 . _ : -, and a value at most 256 bytes",
                                    i + 1);
        }
    }
    return NL_OK;
}

static int check_tls(const struct nl_link_settings *s, struct nl_config_error *error) {
    bool tls = s->tls_ca_file != NULL || s->tls_cert_file != NULL || s->tls_key_file != NULL;
    if (s->insecure && tls) {
        return nl_config_refuse(&s->origins, error, "insecure",
                                "cannot be combined with tls-* files; remove one of them");
    }
    if (!s->insecure && s->tls_ca_file == NULL) {
        return nl_config_refuse(&s->origins, error, "tls-ca-file",
                                "not set; set it to the cluster's CA certificate, or set insecure "
                                "to run without TLS on a trusted network");
    }
    if ((s->tls_cert_file == NULL) != (s->tls_key_file == NULL)) {
        return nl_config_refuse(&s->origins, error, "tls-cert-file",
                                "set both tls-cert-file and tls-key-file, or neither");
    }
    return NL_OK;
}

int nl_link_settings_check_secrets(const struct nl_link_settings *s,
                                   struct nl_config_error *error) {
    char text[sizeof error->text];
    if (nl_tls_key_check(s->tls_key_file, text, sizeof text) != NL_OK) {
        return nl_config_refuse(&s->origins, error, "tls-key-file", "%s", text);
    }
    if (nl_proxy_check(s->proxy, s->proxy_password_file, text, sizeof text) != NL_OK) {
        return nl_config_refuse(&s->origins, error, "proxy", "%s", text);
    }
    return NL_OK;
}

static int check_log(const struct nl_link_settings *s, struct nl_config_error *error) {
    if (strcmp(s->log_format, "text") != 0 && strcmp(s->log_format, "json") != 0) {
        return nl_config_refuse(&s->origins, error, "log-format", "must be text or json");
    }
    return NL_OK;
}

// It serves without credentials, to this host only.
static int check_http(const struct nl_link_settings *s, struct nl_config_error *error) {
    char *host = NULL;
    uint16_t port = 0;
    if (s->http_listen == NULL) {
        return NL_OK;
    }
    if (nl_parse_address(s->http_listen, &host, &port) != NL_OK) {
        return nl_config_refuse(&s->origins, error, "http-listen", "must be HOST:PORT");
    }
    bool loopback = strncmp(host, "127.", 4) == 0 || strcmp(host, "::1") == 0;
    free(host);
    return loopback ? NL_OK
                    : nl_config_refuse(&s->origins, error, "http-listen",
                                       "must be on loopback; use 127.0.0.1:PORT or [::1]:PORT");
}

int nl_link_settings_check_servers(const struct nl_link_settings *s,
                                   struct nl_config_error *error) {
    struct nl_config_list list = {0};
    int rv = nl_link_server_list(s, &list, error);
    if (rv == NL_OK && list.count == 0) {
        rv = nl_config_refuse(&s->origins, error, "servers",
                              "not set; list the host:port of at least one node");
    }
    nl_config_list_close(&list);
    return rv;
}

static int check(const struct nl_link_settings *s, struct nl_config_error *error) {
    if (s->agent_id == NULL || !nl_text_id_ok(s->agent_id)) {
        return nl_config_refuse(&s->origins, error, "agent-id",
                                "%s; use 1 to 128 characters from A-Z a-z 0-9 . _ : -",
                                s->agent_id == NULL ? "not set" : "not a valid name");
    }
    if (s->token_file == NULL) {
        return nl_config_refuse(&s->origins, error, "token-file",
                                "not set; set it to the file with the agent's token");
    }
    if (nl_sup_socket_path_check(s->state_dir) != NL_OK) {
        return nl_config_refuse(&s->origins, error, "state-dir",
                                "the path is too long for a Unix socket; choose a shorter one");
    }
    if (s->backoff_cap_ms < s->backoff_start_ms) {
        return nl_config_refuse(&s->origins, error, "backoff-cap",
                                "must not be less than backoff-start");
    }
    int rv = check_choices(s, error);
    if (rv == NL_OK) {
        rv = check_labels(s, error);
    }
    if (rv == NL_OK) {
        rv = check_tls(s, error);
    }
    if (rv == NL_OK) {
        rv = check_log(s, error);
    }
    if (rv == NL_OK) {
        rv = check_http(s, error);
    }
    if (rv == NL_OK) {
        rv = nl_otlp_check(&s->trace, &s->origins, NULL, error);
    }
    return rv;
}

__attribute__((format(printf, 2, 3))) static int fail(struct nl_config_error *error,
                                                      const char *fmt, ...) {
    va_list args;
    va_start(args, fmt);
    nl_text_vformat(error->text, sizeof error->text, fmt, args);
    va_end(args);
    return NL_EINVAL;
}

// ---- load ------------------------------------------------------------------

// A doubtful list only causes a warning, because an agent that fails to start after an upgrade
// leaves its host unreachable.
static int read_lists(struct nl_link_settings *s, struct nl_config_error *error) {
    struct nl_config_error note = {""};
    size_t doubtful = 0;
    if (nl_link_labels_split(&s->labels, &doubtful) != NL_OK) {
        return fail(error, "label: out of memory");
    }
    if (doubtful != 0) {
        nl_config_refuse(
            &s->origins, &note, "label",
            "entry %zu is one label; separate labels with commas, start a comment with "
            "#, or put the value in quotes",
            doubtful);
    }
    for (size_t i = 0; i < s->task_users.count && note.text[0] == '\0'; i++) {
        if (strpbrk(s->task_users.items[i], "; \t") != NULL) {
            nl_config_refuse(&s->origins, &note, "task-users",
                             "entry %zu is one user name; separate users with commas", i + 1);
        }
    }
    if (s->origins.note[0] == '\0') {
        nl_text_format(s->origins.note, sizeof s->origins.note, "%s", note.text);
    }
    return NL_OK;
}

int nl_link_settings_parse(struct nl_link_settings *ret, const char *file, int argc, char **argv,
                           struct nl_config_error *error) {
    memset(ret, 0, sizeof *ret);
    int argi = 0;
    if (file == NULL) {
        file = nl_config_file_arg(argc, argv, NL_LINK_CONFIG_ENV);
    }
    int rv = nl_config_load(KEYS, ret, file, argc, argv, &argi, &ret->origins, error);
    if (rv != NL_OK) {
        return rv;
    }
    if (argi < argc) {
        return fail(error, "%s: not a flag; see --help", argv[argi]);
    }
    rv = read_lists(ret, error);
    return rv == NL_OK ? check(ret, error) : rv;
}

int nl_link_settings_load(struct nl_link_settings *ret, const char *file, int argc, char **argv,
                          struct nl_config_error *error) {
    int rv = nl_link_settings_parse(ret, file, argc, argv, error);
    if (rv == NL_OK) {
        rv = nl_link_settings_check_secrets(ret, error);
    }
    return rv == NL_OK ? nl_link_settings_check_servers(ret, error) : rv;
}

void nl_link_settings_close(struct nl_link_settings *settings) {
    nl_config_close(KEYS, settings);
    nl_config_origins_close(&settings->origins);
}

uint32_t nl_link_settings_capacity(const struct nl_link_settings *s) {
    uint32_t most = nl_supervisor_fits((uint32_t)s->tasks_max);
    return s->capacity != 0 && s->capacity < most ? (uint32_t)s->capacity : most;
}

bool nl_link_settings_docker(const struct nl_link_settings *settings) {
    bool on = true;
    (void)nl_parse_bool(settings->docker, &on);
    return on;
}

void nl_link_settings_help(void) {
    static const struct nl_config_section sections[] = {
        {"agent-id", "Identity"},
        {"servers", "Connection"},
        {"tls-ca-file", "TLS"},
        {"capacity", "Tasks"},
        {"spool-task-max", "Task output"},
        {"docker", "Docker"},
        {"log-level", "Logging and monitoring"},
        {NULL, NULL},
    };
    nl_config_print_sections(KEYS, sections, RELOADABLE);
}

static size_t size_of_value(enum nl_config_type type) {
    switch (type) {
        case NL_CONFIG_BOOL:
            return sizeof(bool);
        case NL_CONFIG_STRING:
            return sizeof(char *);
        case NL_CONFIG_LIST:
            return sizeof(struct nl_config_list);
        default:
            return sizeof(uint64_t);
    }
}

void nl_link_settings_swap_connection(struct nl_link_settings *a, struct nl_link_settings *b) {
    const struct nl_link_settings old_a = *a;
    for (const struct nl_config_key *key = KEYS; key->key != NULL; key++) {
        if (nl_text_is_listed(key->key, CONNECTION)) {
            size_t size = size_of_value(key->type);
            memcpy((char *)a + key->offset, (const char *)b + key->offset, size);
            memcpy((char *)b + key->offset, (const char *)&old_a + key->offset, size);
        }
    }
}

bool nl_link_settings_need_restart(const struct nl_link_settings *started,
                                   const struct nl_link_settings *now, char *keys, size_t size) {
    keys[0] = '\0';
    for (const struct nl_config_key *key = KEYS; key->key != NULL; key++) {
        if (!nl_text_is_listed(key->key, RELOADABLE) &&
            !nl_config_value_equal(key->type, (const char *)started + key->offset,
                                   (const char *)now + key->offset)) {
            size_t len = strlen(keys);
            snprintf(keys + len, size - len, "%s%s", len > 0 ? ", " : "", key->key);
        }
    }
    return keys[0] != '\0';
}

// ---- servers ---------------------------------------------------------------

// `where` names the setting or the line, and `number` counts the entries in it.
static int append(struct nl_config_list *list, const char *text, const char *where, size_t number,
                  struct nl_config_error *error) {
    char *address = NULL;
    if (list->count == NL_LINK_SERVERS_MAX) {
        return fail(error, "%s: more than %u servers", where, NL_LINK_SERVERS_MAX);
    }
    int rv = nl_complete_address(text, NL_GRPC_PORT, &address);
    if (rv == NL_EINVAL) {
        return fail(error, "%s: entry %zu is not HOST:PORT", where, number);
    }
    char **bigger = rv == NL_OK ? realloc(list->items, (list->count + 1) * sizeof *bigger) : NULL;
    if (bigger == NULL) {
        free(address);
        return NL_ENOMEM;
    }
    list->items = bigger;
    list->items[list->count++] = address;
    return NL_OK;
}

// One or several in a line, as in the setting.
static int append_line(struct nl_config_list *list, char *line, const char *path, unsigned number,
                       struct nl_config_error *error) {
    char where[300], *word;
    size_t entries = 0;
    int rv = NL_OK;
    nl_text_format(where, sizeof where, "%.280s:%u", path, number);
    line[strcspn(line, "#")] = '\0';
    while (rv == NL_OK && (word = strsep(&line, ", \t")) != NULL) {
        rv = word[0] != '\0' ? append(list, word, where, ++entries, error) : NL_OK;
    }
    return rv;
}

static int append_file(struct nl_config_list *list, const struct nl_link_settings *settings,
                       struct nl_config_error *error) {
    const char *path = settings->servers_file;
    char *text = NULL;
    int rv = nl_textfile_read(path, SERVERS_FILE_LEN_MAX, &text);
    if (rv != NL_OK) {
        return nl_config_refuse(&settings->origins, error, "servers-file", "%s: %s",
                                nl_safe_path(path).s, nl_textfile_problem(rv));
    }
    char *rest = text, *line;
    unsigned number = 0;
    while (rv == NL_OK && (line = strsep(&rest, "\n")) != NULL) {
        rv = append_line(list, line, path, ++number, error);
    }
    free(text);
    return rv;
}

int nl_link_server_list(const struct nl_link_settings *settings, struct nl_config_list *ret,
                        struct nl_config_error *error) {
    struct nl_config_list list = {0};
    char where[NL_CONFIG_PLACE_SIZE];
    nl_config_place(&settings->origins, "servers", where);
    int rv = NL_OK;
    for (size_t i = 0; rv == NL_OK && i < settings->servers.count; i++) {
        rv = append(&list, settings->servers.items[i], where, i + 1, error);
    }
    if (rv == NL_OK && settings->servers_file != NULL) {
        rv = append_file(&list, settings, error);
    }
    if (rv != NL_OK) {
        nl_config_list_close(&list);
        return rv;
    }
    *ret = list;
    return NL_OK;
}
