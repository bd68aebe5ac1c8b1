#include "agent/link/settings.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "agent/link/core/servers.h"
#include "agent/supervisor/client.h"
#include "common/base/err.h"
#include "common/base/text.h"
#include "common/base/textfile.h"
#include "common/base/tls_files.h"
#include "common/trace/post.h"

enum { SERVERS_FILE_LEN_MAX = 64 * 1024, LABELS_MAX = 64, LABEL_KEY_SIZE = 128 };

#define KEY(name, kind, field, def, environment, text)                             \
    .key = name, .type = kind, .offset = offsetof(struct nl_link_settings, field), \
    .fallback = def, .env = "NODELINK_AGENT_" environment, .help = text

static const struct nl_config_key KEYS[] = {
    {KEY("agent-id", NL_CONFIG_STRING, agent_id, NULL, "ID", "name of this agent in the cluster")},
    {KEY("token-file", NL_CONFIG_STRING, token_file, NULL, "TOKEN_FILE",
         "file with the agent's token, mode 0600; read again at each connect")},
    {KEY("servers", NL_CONFIG_LIST, servers, NULL, "SERVERS", "host:port of the server nodes"),
     .words = true},
    {KEY("servers-file", NL_CONFIG_STRING, servers_file, NULL, "SERVERS_FILE",
         "file with more of them, one per line; read again on SIGHUP")},
    {KEY("servers-only", NL_CONFIG_BOOL, servers_only, "false", "SERVERS_ONLY",
         "use no addresses but these, not the nodes' own that the cluster tells")},
    {KEY("state-dir", NL_CONFIG_STRING, state_dir, "/var/lib/nodelink-agent", "STATE_DIR",
         "journal, spool, socket; one agent each"),
     .keeps_data = true},
    {KEY("insecure", NL_CONFIG_BOOL, insecure, "false", "INSECURE",
         "without TLS: token and tasks go over the network in clear")},
    {KEY("tls-ca-file", NL_CONFIG_STRING, tls_ca_file, NULL, "TLS_CA_FILE",
         "certificates (PEM) that the servers are verified with")},
    {KEY("tls-cert-file", NL_CONFIG_STRING, tls_cert_file, NULL, "TLS_CERT_FILE",
         "the agent's own certificate, for mutual TLS")},
    {KEY("tls-key-file", NL_CONFIG_STRING, tls_key_file, NULL, "TLS_KEY_FILE", "its key")},
    {KEY("tls-server-name", NL_CONFIG_STRING, tls_server_name, NULL, "TLS_SERVER_NAME",
         "name to verify instead of the host in the address")},
    {KEY("label", NL_CONFIG_LIST, labels, NULL, "LABELS", "key=value, for selecting agents"),
     .for_people = true},
    {KEY("compress", NL_CONFIG_BOOL, compress, "false", "COMPRESS",
         "what goes to the nodes, for a slow link: output and copied files take processor time")},
    {KEY("capacity", NL_CONFIG_U64, capacity, "0", "CAPACITY",
         "tasks at once that the cluster may give; 0: no limit"),
     .max = 1000000},
    {KEY("kill-grace", NL_CONFIG_DURATION, kill_grace_ms, "10s", "KILL_GRACE",
         "between SIGTERM and SIGKILL, unless a task says"),
     .max = 86400000},
    {KEY("backoff-start", NL_CONFIG_DURATION, backoff_start_ms, "1s", "BACKOFF_START",
         "first ceiling of the random pause between rounds of attempts"),
     .min = 10, .max = 3600000},
    {KEY("backoff-factor", NL_CONFIG_U64, backoff_factor_percent, "150", "BACKOFF_FACTOR",
         "growth of the ceiling, percent"),
     .min = 100, .max = 1000},
    {KEY("backoff-cap", NL_CONFIG_DURATION, backoff_cap_ms, "60s", "BACKOFF_CAP",
         "highest ceiling"),
     .min = 10, .max = 86400000},
    {KEY("connect-timeout", NL_CONFIG_DURATION, connect_timeout_ms, "3s", "CONNECT_TIMEOUT",
         "until a server's transport must be up"),
     .min = 50, .max = 600000},
    {KEY("welcome-timeout", NL_CONFIG_DURATION, welcome_timeout_ms, "10s", "WELCOME_TIMEOUT",
         "until the cluster must have registered the agent"),
     .min = 50, .max = 600000},
    {KEY("stable-after", NL_CONFIG_DURATION, stable_after_ms, "10s", "STABLE_AFTER",
         "a stream that lasts so long ends the backoff"),
     .min = 1, .max = 3600000},
    {KEY("log-level", NL_CONFIG_STRING, log_level, "info", "LOG_LEVEL",
         "debug, info, warn, error, off; or per module: info,link=debug")},
    {KEY("log-format", NL_CONFIG_STRING, log_format, "text", "LOG_FORMAT", "text or json")},
    {KEY("spool-task-max", NL_CONFIG_SIZE, spool_task_bytes_max, "1GiB", "SPOOL_TASK_MAX",
         "output kept per task"),
     .min = 65536, .max = UINT64_MAX / 2},
    {KEY("spool-total-max", NL_CONFIG_SIZE, spool_total_bytes_max, "8GiB", "SPOOL_TOTAL_MAX",
         "output kept in all"),
     .min = 65536, .max = UINT64_MAX / 2},
    {KEY("spool-full", NL_CONFIG_STRING, spool_full, "wait", "SPOOL_FULL",
         "at these bounds. wait: the task, for a reader; drop: output that nobody reads goes, "
         "oldest first, and readers are told of the gap")},
    {KEY("spool-keep", NL_CONFIG_DURATION, spool_keep_ms, "1h", "SPOOL_KEEP",
         "how long output stays after the cluster has the result"),
     .max = 30u * 86400000u},
    {KEY("tail-max", NL_CONFIG_SIZE, tail_bytes_max, "64KiB", "TAIL_MAX",
         "of its output, the last bytes go to the cluster with the result; 0: none"),
     .max = 262144},
    {KEY("tasks-max", NL_CONFIG_U64, tasks_max, "4096", "TASKS_MAX",
         "running at once; more are refused"),
     .min = 1, .max = 100000},
    {KEY("lost-tasks", NL_CONFIG_STRING, lost_tasks, "kill", "LOST_TASKS",
         "kill or leave: what still runs of tasks whose supervisor died")},
    {KEY("task-users", NL_CONFIG_LIST, task_users, "*", "TASK_USERS",
         "users of this host whom tasks may name to run as (run --as), if the agent is root; *: "
         "all; "
         "none: nobody")},
    {KEY("task-group", NL_CONFIG_STRING, task_group, NULL, "TASK_GROUP",
         "folder of a control group (cgroup v2) below which tasks with bounds get theirs; taken "
         "over "
         "when the supervisor starts; unset: the one that systemd has delegated")},
    {KEY("docker", NL_CONFIG_STRING, docker, "on", "DOCKER",
         "on or off: Docker operations, which are carried out as the agent's user")},
    {KEY("docker-socket", NL_CONFIG_STRING, docker_socket, "/var/run/docker.sock", "DOCKER_SOCKET",
         "of the Docker engine; taken over when the supervisor starts")},
    {KEY("docker-wait", NL_CONFIG_DURATION, docker_wait_ms, "60s", "DOCKER_WAIT",
         "how long an operation under way waits for an engine that went away"),
     .min = 1, .max = 3600000},
    {KEY("supervisor-idle-exit", NL_CONFIG_DURATION, supervisor_idle_exit_ms, "10m",
         "SUPERVISOR_IDLE_EXIT", "supervisor without link and tasks ends after; 0: never")},
    {KEY("supervisor-log", NL_CONFIG_STRING, supervisor_log, NULL, "SUPERVISOR_LOG",
         "file for the supervisor's log; unset: with the agent's own")},
    {KEY("http-listen", NL_CONFIG_STRING, http_listen, NULL, "HTTP_LISTEN",
         "HOST:PORT on loopback for /healthz and /metrics; unset: none")},
    {KEY("trace-endpoint", NL_CONFIG_STRING, trace_endpoint, NULL, "TRACE_ENDPOINT",
         "collector that gets spans of traced tasks (OTLP): http://HOST:4318 or grpc://HOST:4317")},
    {.key = NULL},
};

// ---- checks ---------------------------------------------------------------

static int check_choices(const struct nl_link_settings *s, struct nl_config_error *error) {
    if (strcmp(s->lost_tasks, "kill") != 0 && strcmp(s->lost_tasks, "leave") != 0) {
        return nl_config_refuse(&s->origins, error, "lost-tasks", "'%s' is neither kill nor leave",
                                s->lost_tasks);
    }
    if (strcmp(s->spool_full, "wait") != 0 && strcmp(s->spool_full, "drop") != 0) {
        return nl_config_refuse(&s->origins, error, "spool-full", "'%s' is neither wait nor drop",
                                s->spool_full);
    }
    bool on;
    if (nl_parse_bool(s->docker, &on) != NL_OK) {
        return nl_config_refuse(&s->origins, error, "docker", "'%s' is neither on nor off",
                                s->docker);
    }
    // sockaddr_un holds 107 characters.
    if (s->docker_socket[0] != '/' || strlen(s->docker_socket) > 107) {
        return nl_config_refuse(&s->origins, error, "docker-socket",
                                "'%s' is not an absolute path of at most 107 bytes",
                                s->docker_socket);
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
        return nl_config_refuse(&s->origins, error, "label", "more than %d", LABELS_MAX);
    }
    for (size_t i = 0; i < s->labels.count; i++) {
        if (!is_label(s->labels.items[i])) {
            return nl_config_refuse(
                &s->origins, error, "label",
                "'%.100s' is not key=value, the key of at most 64 of A-Z a-z 0-9 . "
                "_ : -, the value of at most 256 bytes",
                s->labels.items[i]);
        }
    }
    return NL_OK;
}

static int check_tls(const struct nl_link_settings *s, struct nl_config_error *error) {
    bool tls = s->tls_ca_file != NULL || s->tls_cert_file != NULL || s->tls_key_file != NULL;
    if (s->insecure && tls) {
        return nl_config_refuse(&s->origins, error, "insecure",
                                "and tls-* files are set; take one of them out");
    }
    if (!s->insecure && s->tls_ca_file == NULL) {
        return nl_config_refuse(&s->origins, error, "tls-ca-file",
                                "not set; give the cluster's CA certificate, or insecure "
                                "to run without TLS on a network that you trust");
    }
    if ((s->tls_cert_file == NULL) != (s->tls_key_file == NULL)) {
        return nl_config_refuse(&s->origins, error, "tls-cert-file", "only one of the two is set");
    }
    char text[sizeof error->text];
    return nl_tls_key_check(s->tls_key_file, text, sizeof text) == NL_OK
               ? NL_OK
               : nl_config_refuse(&s->origins, error, "tls-key-file", "%s", text);
}

static int check_log(const struct nl_link_settings *s, struct nl_config_error *error) {
    if (strcmp(s->log_format, "text") != 0 && strcmp(s->log_format, "json") != 0) {
        return nl_config_refuse(&s->origins, error, "log-format", "'%s' is neither text nor json",
                                s->log_format);
    }
    return NL_OK;
}

// It serves without credentials, to this host only.
static int check_traces(const struct nl_link_settings *s, struct nl_config_error *error) {
    struct nl_post_url url;
    const char *why = "";
    if (s->trace_endpoint == NULL) {
        return NL_OK;
    }
    int rv = nl_post_url_parse(s->trace_endpoint, &url, &why);
    nl_post_url_close(&url);
    return rv == NL_OK ? NL_OK
                       : nl_config_refuse(&s->origins, error, "trace-endpoint", "'%s' %s",
                                          s->trace_endpoint, why);
}

static int check_http(const struct nl_link_settings *s, struct nl_config_error *error) {
    char *host = NULL;
    uint16_t port = 0;
    if (s->http_listen == NULL) {
        return NL_OK;
    }
    if (nl_parse_address(s->http_listen, &host, &port) != NL_OK) {
        return nl_config_refuse(&s->origins, error, "http-listen", "'%s' is not host:port",
                                s->http_listen);
    }
    bool loopback = strncmp(host, "127.", 4) == 0 || strcmp(host, "::1") == 0;
    free(host);
    return loopback ? NL_OK
                    : nl_config_refuse(&s->origins, error, "http-listen",
                                       "'%s' is not on loopback; take 127.0.0.1:PORT or "
                                       "[::1]:PORT",
                                       s->http_listen);
}

static int check_servers(const struct nl_link_settings *s, struct nl_config_error *error) {
    struct nl_config_list list = {0};
    int rv = nl_link_server_list(s, &list, error);
    if (rv == NL_OK && list.count == 0) {
        rv = nl_config_refuse(&s->origins, error, "servers",
                              "not set; give host:port of the cluster's nodes");
    }
    nl_link_server_list_close(&list);
    return rv;
}

static int check(const struct nl_link_settings *s, struct nl_config_error *error) {
    if (s->agent_id == NULL || !nl_text_id_ok(s->agent_id)) {
        return nl_config_refuse(&s->origins, error, "agent-id",
                                "%s; 1 to 128 of A-Z a-z 0-9 . _ : -",
                                s->agent_id == NULL ? "not set" : "not a valid name");
    }
    if (s->token_file == NULL) {
        return nl_config_refuse(&s->origins, error, "token-file",
                                "not set; give the file with the agent's token");
    }
    if (nl_sup_socket_path_check(s->state_dir) != NL_OK) {
        return nl_config_refuse(&s->origins, error, "state-dir",
                                "the path is too long for a socket in it; take a shorter one");
    }
    if (s->backoff_cap_ms < s->backoff_start_ms) {
        return nl_config_refuse(&s->origins, error, "backoff-cap", "is below backoff-start");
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
        rv = check_traces(s, error);
    }
    return rv == NL_OK ? check_servers(s, error) : rv;
}

__attribute__((format(printf, 2, 3))) static int fail(struct nl_config_error *error,
                                                      const char *fmt, ...) {
    va_list args;
    va_start(args, fmt);
    vsnprintf(error->text, sizeof error->text, fmt, args);
    va_end(args);
    return NL_EINVAL;
}

// ---- load ------------------------------------------------------------------

int nl_link_settings_load(struct nl_link_settings *ret, const char *file, int argc, char **argv,
                          struct nl_config_error *error) {
    memset(ret, 0, sizeof *ret);
    int argi = 0;
    if (file == NULL) {
        file = nl_config_file_arg(argc, argv, "NODELINK_AGENT_CONFIG");
    }
    int rv = nl_config_load(KEYS, ret, file, argc, argv, &argi, &ret->origins, error);
    if (rv != NL_OK) {
        return rv;
    }
    if (argi < argc) {
        return fail(error, "%s: not a flag; see --help", argv[argi]);
    }
    return check(ret, error);
}

void nl_link_settings_close(struct nl_link_settings *settings) {
    nl_config_close(KEYS, settings);
    nl_config_origins_close(&settings->origins);
}

bool nl_link_settings_docker(const struct nl_link_settings *settings) {
    bool on = true;
    (void)nl_parse_bool(settings->docker, &on);
    return on;
}

void nl_link_settings_help(void) {
    nl_config_print_help(KEYS);
}

// ---- servers ---------------------------------------------------------------

static int append(struct nl_config_list *list, const char *text, const char *where,
                  struct nl_config_error *error) {
    char *address = NULL;
    if (list->count == NL_LINK_SERVERS_MAX) {
        return fail(error, "%s: more than %u servers", where, NL_LINK_SERVERS_MAX);
    }
    int rv = nl_complete_address(text, NL_GRPC_PORT, &address);
    if (rv == NL_EINVAL) {
        return fail(error, "%s: '%s' is not host:port", where, text);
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
    int rv = NL_OK;
    snprintf(where, sizeof where, "%.280s:%u", path, number);
    line[strcspn(line, "#")] = '\0';
    while (rv == NL_OK && (word = strsep(&line, ", \t")) != NULL) {
        rv = word[0] != '\0' ? append(list, word, where, error) : NL_OK;
    }
    return rv;
}

static int append_file(struct nl_config_list *list, const char *path,
                       struct nl_config_error *error) {
    char *text = NULL;
    int rv = nl_textfile_read(path, SERVERS_FILE_LEN_MAX, &text);
    if (rv != NL_OK) {
        return fail(error, "servers-file: %s: %s", path,
                    rv == NL_EINVAL ? "not text, in UTF-8 or UTF-16" : nl_strerror(rv));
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
    int rv = NL_OK;
    for (size_t i = 0; rv == NL_OK && i < settings->servers.count; i++) {
        rv = append(&list, settings->servers.items[i], "servers", error);
    }
    if (rv == NL_OK && settings->servers_file != NULL) {
        rv = append_file(&list, settings->servers_file, error);
    }
    if (rv != NL_OK) {
        nl_link_server_list_close(&list);
        return rv;
    }
    *ret = list;
    return NL_OK;
}

void nl_link_server_list_close(struct nl_config_list *list) {
    for (size_t i = 0; i < list->count; i++) {
        free(list->items[i]);
    }
    free(list->items);
    *list = (struct nl_config_list){0};
}
