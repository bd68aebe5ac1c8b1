#include "server/base/settings.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/fs.h"
#include "common/base/log.h"
#include "common/base/safe_text.h"
#include "common/base/secret.h"
#include "common/base/text.h"
#include "common/config/config_help.h"
#include "common/net/issuer_entry.h"
#include "common/net/url.h"
#include "common/tls/node_trust.h"
#include "common/tls/store.h"
#include "common/tls/tls_files.h"
#include "common/trace/config.h"
#include "server/base/download.h"
#include "server/base/web_settings.h"

#define AT(field) offsetof(struct nl_settings, field)
#define KEY(name, kind, field, def, environment, text)                           \
    .key = name, .type = NL_CONFIG_##kind, .offset = AT(field), .fallback = def, \
    .env = "NODELINKD_" environment, .help = text
#define RANGE(key, type, field, fallback, env, help, low, high) \
    { KEY(key, type, field, fallback, env, help), .min = low, .max = high }
#define WORDS(key, field, env, help) \
    { KEY(key, LIST, field, NULL, env, help), .words = true }
#define PLAIN(key, type, field, fallback, env, help) \
    RANGE(key, type, field, fallback, env, help, 0, 0)

// clang-format off
const struct nl_config_key nl_settings_keys[] = {
    PLAIN("cluster-name", STRING, cluster_name, "nodelink", "CLUSTER_NAME",
          "Name of the cluster. It must be the same on all nodes."),
    RANGE("node-id", U64, node_id, NULL, "NODE_ID",
          "Unique number of this node. Never reuse it for another node. Required.", 1, 0),
    PLAIN("node-name", STRING, node_name, NULL, "NODE_NAME",
          "Name of this node. The default is the name in this node's entry in the members "
          "setting."),
    {KEY("data-dir", STRING, data_dir, NULL, "DATA_DIR",
          "Directory for the Raft log, snapshots and the node's identity. Required."),
          .keeps_data = true},
    WORDS("members", members_text, "MEMBERS",
          "The nodes with which the cluster first starts, each as "
          "NAME/ID/RAFT_ADDRESS/GRPC_ADDRESS. Use the same list on all of those nodes. A node that "
          "is added later gets its list from `nodelink node add`."),
    PLAIN("bootstrap", BOOL, bootstrap, "false", "BOOTSTRAP",
          "Allow a node with an empty data-dir to form a new cluster. Only the first start of a "
          "new cluster needs this setting. The other nodes refuse a node that has lost its data."),
    PLAIN("cluster-secret-file", STRING, cluster_secret_file, NULL, "CLUSTER_SECRET_FILE",
          "File (mode 0600) with the secret that all nodes share. Required."),
    PLAIN("grpc-address", STRING, grpc_address, NULL, "GRPC_ADDRESS",
          "HOST:PORT to listen on for agents, clients and other nodes. 0.0.0.0 covers IPv4 only; "
          "[::] covers IPv4 and IPv6. The default is this node's gRPC address in the members "
          "setting."),
    PLAIN("raft-address", STRING, raft_address, NULL, "RAFT_ADDRESS",
          "HOST:PORT to listen on for Raft traffic, with which the nodes replicate their data. The "
          "default is this node's Raft address in the members setting."),
    PLAIN("public-tls-address", STRING, public_tls_address, NULL, "PUBLIC_TLS_ADDRESS",
          "HOST:PORT of a proxy in front of the nodes that terminates TLS with a certificate from "
          "a public CA. If this is set, hosts that join and users who log in accept a publicly "
          "trusted certificate for HOST."),
    PLAIN("http-listen", STRING, http_listen, NULL, "HTTP_LISTEN",
          "HOST:PORT to listen on for the HTTP API, web UI, health checks and metrics. HTTP is "
          "off unless this is set."),
    PLAIN("http-allow-origin", STRING, http_allow_origin, NULL, "HTTP_ALLOW_ORIGIN",
          "Origin whose web pages may call the HTTP API (CORS), or * for any origin. By default "
          "no other origin is allowed."),
    PLAIN("http-public-url", STRING, http_public_url, NULL, "HTTP_PUBLIC_URL",
          "URL at which users open the web UI. The node uses this URL for the links in "
          "notifications and for signing in. The URL can include a path. By default, links point "
          "to the first working node."),
    PLAIN("http-advertise-host", STRING, http_advertise_host, NULL, "HTTP_ADVERTISE_HOST",
          "Host name under which browsers reach this node. It is used in links, and when the web "
          "UI switches to this node after another node fails. The default is the host in "
          "http-listen or in the members setting."),
    PLAIN("http-tls-cert-file", STRING, http_tls_cert_file, NULL, "HTTP_TLS_CERT_FILE",
          "Certificate chain (PEM) for browsers. If an HTTP client connects with a host name that "
          "this certificate contains, the node presents this certificate instead of the one in "
          "tls-cert-file. The file is reloaded when it changes."),
    PLAIN("http-tls-key-file", STRING, http_tls_key_file, NULL, "HTTP_TLS_KEY_FILE",
          "File (mode 0600) with the private key for http-tls-cert-file."),
    WORDS("admin-token-sha256", admin_hashes_text, "ADMIN_TOKEN_SHA256",
          "SHA-256 hashes, in hex, of the admin tokens. An admin token has every permission. At "
          "least one is required."),
    PLAIN("jwt-keys-file", STRING, jwt_keys_file, NULL, "JWT_KEYS_FILE",
          "File with the public keys (JWKS) of an OIDC identity provider. The node uses these keys "
          "to verify the provider's tokens (JWTs). The file is reloaded when it changes."),
    PLAIN("jwt-keys-url", STRING, jwt_keys_url, NULL, "JWT_KEYS_URL",
          "URL from which the node downloads the identity provider's public keys (the provider's "
          "jwks_uri). Do not set both this setting and jwt-keys-file."),
    PLAIN("jwt-keys-ca-file", STRING, jwt_keys_ca_file, NULL, "JWT_KEYS_CA_FILE",
          "File with the CA certificate that verifies the identity provider's HTTPS server. By "
          "default the host's trusted CAs are used."),
    RANGE("jwt-keys-every", DURATION, jwt_keys_every_ms, "10m", "JWT_KEYS_EVERY",
          "How often the node downloads the keys from jwt-keys-url.", 1000, 0),
    PLAIN("jwt-issuer", STRING, jwt_issuer, NULL, "JWT_ISSUER",
          "Issuer URL of the identity provider. The iss claim of the provider's JWTs must have "
          "this value."),
    PLAIN("jwt-audience", STRING, jwt_audience, NULL, "JWT_AUDIENCE",
          "Set this to let programs authenticate with a JWT from the identity provider instead of "
          "a nodelink token. The JWT's aud claim must contain this value."),
    PLAIN("jwt-claim", STRING, jwt_claim, "sub", "JWT_CLAIM",
          "JWT claim that contains the user name."),
    PLAIN("jwt-client-id", STRING, jwt_client_id, NULL, "JWT_CLIENT_ID",
          "Client ID that is registered for nodelink at the identity provider. It enables single "
          "sign-on with `nodelink login`, and needs jwt-issuer and either jwt-keys-url or "
          "jwt-keys-file."),
    PLAIN("jwt-public-client-secret", STRING, jwt_public_client_secret, NULL,
          "JWT_PUBLIC_CLIENT_SECRET",
          "Client secret, for providers such as Google that require one even from programs on the "
          "user's machine. Anyone who can reach a node can read this secret."),
    PLAIN("jwt-web-client-id", STRING, jwt_web_client_id, NULL, "JWT_WEB_CLIENT_ID",
          "Client ID for single sign-on in the web UI, if it differs from jwt-client-id."),
    PLAIN("jwt-web-client-secret-file", STRING, jwt_web_client_secret_file, NULL,
          "JWT_WEB_CLIENT_SECRET_FILE",
          "File (mode 0600) with the client secret for single sign-on in the web UI, if the "
          "identity provider requires one. The node reads the file at each sign-in, and sends the "
          "secret only to the identity provider."),
    PLAIN("jwt-scopes", STRING, jwt_scopes, "openid profile email", "JWT_SCOPES",
          "Scopes that `nodelink login` requests, separated by spaces."),
    PLAIN("jwt-redirect-uri", STRING, jwt_redirect_uri, "http://127.0.0.1/callback",
          "JWT_REDIRECT_URI",
          "Loopback URL to which the identity provider redirects the browser after a sign-in. If "
          "the URL has no port, `nodelink login` chooses a free one."),
    PLAIN("jwt-groups-claim", STRING, jwt_groups_claim, "groups", "JWT_GROUPS_CLAIM",
          "Claim of the ID token that lists the user's groups. For a nested claim, use dots, as in "
          "`realm_access.roles`."),
    RANGE("jwt-login-lifetime", DURATION, jwt_login_lifetime_ms, "12h", "JWT_LOGIN_LIFETIME",
          "How long the token from a single sign-on login is valid.", 1000, 30 * 86400000ull),
    PLAIN("jwt-other-issuers", LIST, jwt_other_issuers, NULL, "JWT_OTHER_ISSUERS",
          "Services other than jwt-issuer whose JWTs the node accepts, such as GitHub Actions. "
          "Separate the entries with commas. Write each as `URL audience=VALUE`, optionally with "
          "groups-claim=, keys-url=, keys-file= or ca-file=."),
    RANGE("audit-max", SIZE, audit_max, "64MiB", "AUDIT_MAX",
          "Maximum size of this node's audit log, which is stored in data-dir. 0 disables the "
          "audit log.", 0, 0),
    PLAIN("audit-commands", BOOL, audit_commands, "true", "AUDIT_COMMANDS",
          "Include the commands of tasks in the audit log."),
    PLAIN("audit-ssh-commands", BOOL, audit_ssh_commands, "false", "AUDIT_SSH_COMMANDS",
          "Record the whole command line of `nodelink ssh` in the audit log, including any secrets "
          "in it. This setting has an effect only if audit-commands is true."),
    PLAIN("strict", BOOL, strict, "false", "STRICT",
          "Also refuse the likely mistakes that normally cause only a warning. Saved jobs and "
          "schedules that have such a mistake keep running."),
    PLAIN("tls-ca-file", STRING, tls_ca_file, NULL, "TLS_CA_FILE",
          "CA certificates (PEM) that verify the other nodes. With tls-client-auth, they also "
          "verify agents and clients."),
    PLAIN("tls-cert-file", STRING, tls_cert_file, NULL, "TLS_CERT_FILE",
          "Certificate (PEM) of this node."),
    PLAIN("tls-key-file", STRING, tls_key_file, NULL, "TLS_KEY_FILE",
          "Private key of this node (mode 0600)."),
    PLAIN("tls-client-auth", BOOL, tls_client_auth, "false", "TLS_CLIENT_AUTH",
          "Require a client certificate from agents and clients (mutual TLS, mTLS), in addition "
          "to their tokens."),
    PLAIN("tls-issuer-cert-file", STRING, tls_issuer_cert_file, NULL, "TLS_ISSUER_CERT_FILE",
          "Certificate of the CA with which this node signs the certificates of joining hosts."),
    PLAIN("tls-issuer-key-file", STRING, tls_issuer_key_file, NULL, "TLS_ISSUER_KEY_FILE",
          "File (mode 0600) with the private key for tls-issuer-cert-file."),
    RANGE("tls-issuer-days", U64, tls_issuer_days, "90", "TLS_ISSUER_DAYS",
          "Lifetime in days of the certificates that this node issues to hosts. Agents renew them "
          "automatically.", 1, 3650),
    PLAIN("insecure", BOOL, insecure, "false", "INSECURE",
          "Allow the node to run without TLS if tls-ca-file, tls-cert-file and tls-key-file are "
          "not set. Tokens, commands and output are then sent unencrypted."),
    RANGE("heartbeat", DURATION, heartbeat_ms, "50ms", "HEARTBEAT",
          "Interval between the leader's heartbeats.", 5, 10000),
    RANGE("election-timeout", DURATION, election_timeout_ms, "300ms", "ELECTION_TIMEOUT",
          "How long a follower waits for the leader before it starts an election. The value must "
          "be at least three times the heartbeat setting.", 50, 60000),
    RANGE("snapshot-threshold", U64, snapshot_threshold, "8192", "SNAPSHOT_THRESHOLD",
          "Usual number of Raft log entries between two snapshots of the node's data. The node "
          "takes snapshots more often if the entries are large. It takes them less often if the "
          "task history is long, or while another node is catching up from a "
          "snapshot.", 16, 10000000),
    RANGE("snapshot-trailing", U64, snapshot_trailing, "4096", "SNAPSHOT_TRAILING",
          "Number of Raft log entries to keep after a snapshot, so that a node that is behind can "
          "catch up from the log.",
          1, 10000000),
    PLAIN("leaderless-grace", DURATION, leaderless_grace_ms, "3s", "LEADERLESS_GRACE",
          "How long this node can be without a leader before it tells its agents to connect to "
          "another node. A node with many agents can wait longer."),
    PLAIN("rebalance-after", DURATION, rebalance_after_ms, "30s", "REBALANCE_AFTER",
          "After a node comes back, how long the cluster waits before it moves agents from nodes "
          "with many agents to nodes with fewer. 0 disables rebalancing."),
    RANGE("node-down-after", DURATION, node_down_after_ms, "2s", "NODE_DOWN_AFTER",
          "If a node does not respond for this long, the cluster marks the node as down and the "
          "node's agents as disconnected. For a busy node with many agents, the cluster can wait "
          "up to 3 seconds longer.", 100, 0),
    PLAIN("unreachable-after", DURATION, unreachable_after_ms, "5s", "UNREACHABLE_AFTER",
          "If an agent is disconnected for this long, the cluster marks the agent as unreachable, "
          "and the tasks that it was running change to the state `unknown`."),
    PLAIN("disconnect-grace", DURATION, disconnect_grace_ms, "60s", "DISCONNECT_GRACE",
          "If an agent is disconnected for this long, the cluster marks the agent as lost, and the "
          "tasks that it was running as failed. The commands may still be running on the host (see "
          "leave-orphans). The value must not be less than unreachable-after."),
    PLAIN("leave-orphans", BOOL, leave_orphans, "false", "LEAVE_ORPHANS",
          "The tasks of a lost agent are marked as failed, but their commands may still be running "
          "when the agent reconnects. If this setting is false, the agent stops those commands. If "
          "it is true, the agent lets most commands finish. It still stops some, such as terminal "
          "sessions, and tasks that were cancelled, time out or start another attempt. `nodelinkd "
          "init` sets it to true."),
    PLAIN("record-sessions", BOOL, record_sessions, "false", "RECORD_SESSIONS",
          "Make agents record the output of terminal sessions, with timestamps for replay. To get "
          "a recording, use `nodelink session recording SESSION`."),
    RANGE("agent-ping-interval", DURATION, agent_ping_interval_ms, "5s", "AGENT_PING_INTERVAL",
          "Interval between pings on an idle agent connection. The connection is closed after "
          "three intervals without a message. If you do not set a value, a cluster with 1,000 or "
          "more agents pings idle agents less often than the default. To prevent that, set any "
          "value, even the default.", 100, 600000),
    RANGE("retention-time", DURATION, retention_time_ms, "24h", "RETENTION_TIME",
          "How long to keep finished tasks. For failed and timed-out tasks, see "
          "retention-failed-time.", 1000, 0),
    RANGE("retention-count", U64, retention_count, "100000", "RETENTION_COUNT",
          "Maximum number of finished tasks to keep. Above this limit, the cluster finds the user "
          "or schedule with the most tasks, and deletes its oldest tasks, successful ones "
          "first.", 1, 10000000),
    RANGE("retention-failed-time", DURATION, retention_failed_ms, "7d", "RETENTION_FAILED_TIME",
          "How long to keep failed or timed-out tasks, and the entries of `nodelink failures`. To "
          "keep these tasks, the cluster can store up to 10% more tasks than "
          "retention-count.", 1000, 0),
    RANGE("retention-output-size", SIZE, retention_output_size, "64MiB", "RETENTION_OUTPUT_SIZE",
          "Maximum total size of the output that the cluster stores with finished tasks. Every "
          "node keeps this output in memory.", 1024 * 1024, 1024 * 1024 * 1024),
    RANGE("specs-max", SIZE, specs_max, "256MiB", "SPECS_MAX",
          "Maximum total size of stored task requests (commands, arguments, environment). Above "
          "this limit, the cluster removes the commands, arguments and environment from the "
          "records of finished tasks, except from small requests. If unfinished tasks alone reach "
          "the limit, new tasks are rejected.", 1024 * 1024, 0),
    PLAIN("backup-dir", STRING, backup_dir, NULL, "BACKUP_DIR",
          "Directory to which this node writes periodic backups of the cluster. Backups are off "
          "unless this is set."),
    RANGE("backup-every", DURATION, backup_every_ms, "24h", "BACKUP_EVERY",
          "Interval between backups.", 1000, 0),
    RANGE("backup-keep", U64, backup_keep, "7", "BACKUP_KEEP",
          "Number of backups to keep in backup-dir. The node deletes older backups.", 1, 100000),
    PLAIN("trace-endpoint", STRING, trace_endpoint, NULL, "TRACE_ENDPOINT",
          "OpenTelemetry (OTLP) collector for task traces: http://HOST:4318 or grpc://HOST:4317. "
          "Tracing is off unless you set this setting or the environment variable "
          "OTEL_EXPORTER_OTLP_ENDPOINT."),
    PLAIN("trace-headers-file", STRING, trace_headers_file, NULL, "TRACE_HEADERS_FILE",
          "File (mode 0600) with headers for the collector, such as Authorization, one 'Name: "
          "value' on each line. The file is read again for every request to the collector."),
    PLAIN("trace-ratio", STRING, trace_ratio_text, "1", "TRACE_RATIO",
          "Fraction of tasks to trace, from 0 to 1, when the client sent no trace context."),
    RANGE("agents-max", U64, agents_max, "20000", "AGENTS_MAX",
          "Maximum number of agents connected to this node.", 1, 1000000),
    RANGE("standbys-max", U64, standbys_max, "20000", "STANDBYS_MAX",
          "Maximum number of standby connections to this node. An agent of another node keeps such "
          "an idle connection, so that it can switch quickly if its own node fails. 0 disables "
          "standby connections to this node.", 0, 1000000),
    RANGE("connections-max", U64, connections_max, "30000", "CONNECTIONS_MAX",
          "Maximum number of open gRPC connections to this node, from agents, clients and other "
          "nodes.", 16, 1000000),
    RANGE("http-connections-max", U64, http_connections_max, "4096", "HTTP_CONNECTIONS_MAX",
          "Maximum number of open HTTP connections to this node.", 16, 1000000),
    RANGE("watches-max", U64, watches_max, "4096", "WATCHES_MAX",
          "Maximum number of concurrent readers of task output on this node. The same limit "
          "applies separately to readers of events.", 1, 1000000),
    RANGE("uploads-max", SIZE, uploads_max, "10GiB", "UPLOADS_MAX",
          "Maximum disk space on this node for uploads: files that are copied to many agents, "
          "standard input for many agents, and large scripts.",
          1024 * 1024, 0),
    RANGE("transfer-memory-max", SIZE, transfer_memory_max, "64MiB", "TRANSFER_MEMORY_MAX",
          "Total extra buffer memory on this node for file copies, task output and task input. The "
          "buffers speed up transfers over connections with high latency.", 0, 0),
    RANGE("reader-timeout", DURATION, reader_timeout_ms, "30s", "READER_TIMEOUT",
          "Disconnect a client that stops reading task output for this long.", 100, 0),
    RANGE("limit-submits", U64, limits[NL_LIMIT_SUBMITS], "5000", "LIMIT_SUBMITS",
          "Tasks per second that one user can submit to this node. A command on many agents counts "
          "as one task. 0 means no limit.", 0, 1000000),
    RANGE("limit-reads", U64, limits[NL_LIMIT_READS], "10000", "LIMIT_READS",
          "Read requests per second that one user can send to this node. 0 means no limit.",
          0, 1000000),
    RANGE("limit-connections", U64, limits[NL_LIMIT_CONNECTIONS], "5000", "LIMIT_CONNECTIONS",
          "Streams (output, events, input) per second that one user can open on this node. 0 "
          "means no limit.",
          0, 1000000),
    RANGE("limit-agent-submits", U64, agent_limits[NL_LIMIT_SUBMITS], "0", "LIMIT_AGENT_SUBMITS",
          "Tasks per second that can be submitted for one agent through this node. 0 means no "
          "limit.", 0, 1000000),
    RANGE("limit-agent-reads", U64, agent_limits[NL_LIMIT_READS], "0", "LIMIT_AGENT_READS",
          "Read requests per second that this node accepts about any one agent and that agent's "
          "tasks. 0 means no limit.",
          0, 1000000),
    RANGE("limit-agent-connections", U64, agent_limits[NL_LIMIT_CONNECTIONS], "0",
          "LIMIT_AGENT_CONNECTIONS",
          "Connections per second that one agent can open to this node. 0 means no limit.",
          0, 1000000),
    PLAIN("limit-settings-tokens", BOOL, limit_settings_tokens, "false", "LIMIT_SETTINGS_TOKENS",
          "Also apply limit-submits, limit-reads and limit-connections to the admin tokens in "
          "admin-token-sha256."),
    RANGE("drain-notice", DURATION, drain_notice_ms, "0s", "DRAIN_NOTICE",
          "How long a stopping node keeps serving after /readyz starts to return 503. This delay "
          "gives a load balancer time to stop sending requests to the node.", 0, 600000),
    RANGE("drain-timeout", DURATION, drain_timeout_ms, "10s", "DRAIN_TIMEOUT",
          "Maximum duration of a graceful shutdown, counted from the end of drain-notice.",
          100, 600000),
    PLAIN("log-level", STRING, log_level, "info", "LOG_LEVEL",
          "Log level: debug, info, warn, error or off. Modules can have their own levels, as in "
          "info,session=debug."),
    PLAIN("log-format", STRING, log_format, "text", "LOG_FORMAT",
          "Log format: text or json."),
    PLAIN("pid-file", STRING, pid_file, NULL, "PID_FILE",
          "File to write the process ID to."),
    {"dev", NL_CONFIG_BOOL, AT(dev), "false", NULL,
          "Run a single node on loopback with a temporary data directory, for experiments.",
          .short_flag = 0},
    {"help", NL_CONFIG_BOOL, AT(help), "false", NULL,
          "Show this help.", .short_flag = 'h'},
    {"version", NL_CONFIG_BOOL, AT(version), "false", NULL,
          "Show the version.", .short_flag = 'V'},
    {.key = NULL},
};

static const struct nl_config_section sections[] = {
    {"cluster-name", "Node and cluster"},
    {"grpc-address", "Network"},
    {"admin-token-sha256", "Authentication"},
    {"audit-max", "Audit log"},
    {"tls-ca-file", "TLS"},
    {"heartbeat", "Raft"},
    {"leaderless-grace", "Agents and failure detection"},
    {"retention-time", "Retention"},
    {"backup-dir", "Backups"},
    {"trace-endpoint", "Tracing"},
    {"agents-max", "Capacity limits"},
    {"limit-submits", "Rate limits"},
    {"drain-notice", "Shutdown"},
    {"log-level", "Logging and process"},
    {"dev", "Other flags"},
    {NULL, NULL},
};

static const char *const reloadable[] = {
    "admin-token-sha256", "jwt-keys-file", "jwt-keys-url", "jwt-keys-ca-file", "jwt-keys-every",
    "jwt-other-issuers", "jwt-web-client-id", "jwt-web-client-secret-file",
    "jwt-login-lifetime", "audit-max", "audit-commands", "audit-ssh-commands", "strict",
    "leaderless-grace", "rebalance-after", "node-down-after",
    "unreachable-after",
    "disconnect-grace", "leave-orphans", "record-sessions", "agent-ping-interval", "retention-time",
    "retention-failed-time", "retention-output-size",
    "retention-count", "specs-max", "uploads-max", "backup-dir", "backup-every", "backup-keep",
    "agents-max", "watches-max", "transfer-memory-max", "reader-timeout", "drain-notice",
    "limit-submits", "limit-reads", "limit-connections", "limit-agent-submits",
    "limit-agent-reads", "limit-agent-connections", "limit-settings-tokens",
    "standbys-max", "drain-timeout", "log-level",
    NULL,
};
// clang-format on

void nl_settings_print_help(void) {
    nl_config_print_sections(nl_settings_keys, sections, reloadable);
}

int nl_settings_load(struct nl_settings *ret, const char *file, int argc, char **argv,
                     int *ret_argi, struct nl_config_error *error) {
    return nl_config_load(nl_settings_keys, ret, file, argc, argv, ret_argi, &ret->origins, error);
}

// ---- checks across keys ----------------------------------------------------

static bool address_ok(const char *text) {
    char *host = NULL;
    uint16_t port = 0;
    bool ok = nl_parse_address(text, &host, &port) == NL_OK;
    free(host);
    return ok;
}

// NAME/ID/RAFT_ADDRESS/GRPC_ADDRESS; text is cut at the slashes.
static bool split_member(char *text, struct nl_cluster_member *ret) {
    char *rest = text;
    const char *name = strsep(&rest, "/");
    const char *id = strsep(&rest, "/");
    const char *raft = strsep(&rest, "/");
    if (rest == NULL || strchr(rest, '/') != NULL || !nl_text_id_ok(name)) {
        return false;
    }
    *ret = (struct nl_cluster_member){.name = name, .raft_address = raft, .grpc_address = rest};
    return nl_parse_u64(id, &ret->id) == NL_OK && ret->id > 0 && address_ok(raft) &&
           address_ok(rest);
}

static int by_id(const void *a, const void *b) {
    const struct nl_cluster_member *x = a, *y = b;
    return x->id < y->id ? -1 : x->id > y->id;
}

// Two nodes of one address would be one node that is counted twice.
static const char *shared_address(const struct nl_settings *s, size_t n) {
    for (size_t i = 0; i < 2 * n; i++) {
        const struct nl_cluster_member *a = &s->members[i / 2];
        const char *x = i % 2 == 0 ? a->raft_address : a->grpc_address;
        for (size_t j = 0; j < i; j++) {
            const struct nl_cluster_member *b = &s->members[j / 2];
            if (strcmp(x, j % 2 == 0 ? b->raft_address : b->grpc_address) == 0) {
                return x;
            }
        }
    }
    return NULL;
}

static int parse_members(struct nl_settings *s, struct nl_config_error *error) {
    size_t n = s->members_text.count;
    if (n > NL_SETTINGS_MEMBERS_MAX) {
        return nl_config_refuse(&s->origins, error, "members", "%zu nodes; at most %d", n,
                                NL_SETTINGS_MEMBERS_MAX);
    }
    s->members = calloc(n + 1, sizeof *s->members);
    s->member_storage = calloc(n + 1, sizeof *s->member_storage);
    if (s->members == NULL || s->member_storage == NULL) {
        return nl_config_refuse(&s->origins, error, "members", "out of memory");
    }
    for (size_t i = 0; i < n; i++) {
        const char *text = s->members_text.items[i];
        s->member_storage[i] = strdup(text);
        if (s->member_storage[i] == NULL || !split_member(s->member_storage[i], &s->members[i])) {
            return nl_config_refuse(
                &s->origins, error, "members",
                "entry %zu is not of the form NAME/ID/RAFT_ADDRESS/GRPC_ADDRESS", i + 1);
        }
        s->n_members++;
    }
    qsort(s->members, n, sizeof *s->members, by_id);
    for (size_t i = 1; i < n; i++) {
        if (s->members[i].id == s->members[i - 1].id) {
            return nl_config_refuse(&s->origins, error, "members", "two nodes have the id %llu",
                                    (unsigned long long)s->members[i].id);
        }
    }
    const char *shared = shared_address(s, n);
    if (shared != NULL) {
        return nl_config_refuse(&s->origins, error, "members",
                                "%s is listed twice; each address must be unique", shared);
    }
    return NL_OK;
}

static char **default_from(char **field, const char *value) {
    if (*field == NULL && value != NULL) {
        *field = strdup(value);
    }
    return field;
}

static int check_addresses(const struct nl_settings *s, struct nl_config_error *error) {
    if (s->grpc_address != NULL && !address_ok(s->grpc_address)) {
        return nl_config_refuse(&s->origins, error, "grpc-address", "must be HOST:PORT");
    }
    if (s->raft_address != NULL && !address_ok(s->raft_address)) {
        return nl_config_refuse(&s->origins, error, "raft-address", "must be HOST:PORT");
    }
    if (s->public_tls_address != NULL && !address_ok(s->public_tls_address)) {
        return nl_config_refuse(&s->origins, error, "public-tls-address", "must be HOST:PORT");
    }
    if (s->public_tls_address != NULL && s->tls_cert_file == NULL) {
        return nl_config_refuse(&s->origins, error, "public-tls-address",
                                "needs TLS between the proxy and the nodes; set tls-cert-file");
    }
    if (s->http_listen != NULL && !address_ok(s->http_listen)) {
        return nl_config_refuse(&s->origins, error, "http-listen", "must be HOST:PORT");
    }
    const char *url = s->http_public_url;
    if (url != NULL && ((strncmp(url, "https://", 8) != 0 && strncmp(url, "http://", 7) != 0) ||
                        strlen(url) > 200 || strpbrk(url, " \t<>|#?") != NULL)) {
        return nl_config_refuse(&s->origins, error, "http-public-url",
                                "must be a URL such as https://nodelink.example.org");
    }
    return NL_OK;
}

// This node's entry of members fills what was not given; without members it is its own.
static int complete_self(struct nl_settings *s, struct nl_config_error *error) {
    if (s->node_id == 0) {
        return nl_config_refuse(&s->origins, error, "node-id",
                                "is missing; set it to this node's id in members");
    }
    const struct nl_cluster_member *self = NULL;
    for (size_t i = 0; i < s->n_members; i++) {
        self = s->members[i].id == s->node_id ? &s->members[i] : self;
    }
    if (self == NULL && s->n_members > 0) {
        return nl_config_refuse(&s->origins, error, "members",
                                "has no node with this node's id %llu",
                                (unsigned long long)s->node_id);
    }
    if (self != NULL) {
        default_from(&s->node_name, self->name);
        default_from(&s->raft_address, self->raft_address);
        default_from(&s->grpc_address, self->grpc_address);
    }
    if (!nl_text_id_ok(s->node_name)) {
        return nl_config_refuse(&s->origins, error, "node-name",
                                "is missing or not a name; use only A-Z a-z 0-9 . _ : -");
    }
    if (self != NULL && strcmp(self->name, s->node_name) != 0) {
        return nl_config_refuse(&s->origins, error, "node-name",
                                "does not match members, where node %llu is named '%s'",
                                (unsigned long long)s->node_id, self->name);
    }
    if (s->grpc_address == NULL || s->raft_address == NULL) {
        return nl_config_refuse(&s->origins, error,
                                s->grpc_address == NULL ? "grpc-address" : "raft-address",
                                "is missing; set it, or add this node to members");
    }
    if (self == NULL) {  // parse_members left room for one
        s->members[s->n_members++] =
            (struct nl_cluster_member){s->node_id, s->node_name, s->raft_address, s->grpc_address};
    }
    s->advertised_grpc = self != NULL ? self->grpc_address : s->grpc_address;
    return NL_OK;
}

static int parse_hashes(struct nl_settings *s, struct nl_config_error *error) {
    size_t n = s->admin_hashes_text.count;
    s->admin_hashes = calloc(n + 1, sizeof *s->admin_hashes);
    if (s->admin_hashes == NULL) {
        return nl_config_refuse(&s->origins, error, "admin-token-sha256", "out of memory");
    }
    for (size_t i = 0; i < n; i++) {
        if (nl_hex_decode(s->admin_hashes_text.items[i], s->admin_hashes[i], NL_SHA256_LEN) !=
            NL_OK) {
            return nl_config_refuse(&s->origins, error, "admin-token-sha256",
                                    "entry %zu is not 64 hex digits; compute the hash with: printf "
                                    "%%s TOKEN | sha256sum",
                                    i + 1);
        }
        s->n_admin_hashes++;
    }
    if (n == 0) {
        return nl_config_refuse(
            &s->origins, error, "admin-token-sha256",
            "is missing; set it to the SHA-256 of an admin token, or no client can authenticate");
    }
    return NL_OK;
}

static int check_key(const struct nl_settings *s, const char *key, const char *file,
                     struct nl_config_error *error) {
    char text[sizeof error->text];
    return nl_tls_key_check(file, text, sizeof text) == NL_OK
               ? NL_OK
               : nl_config_refuse(&s->origins, error, key, "%s", text);
}

static int check_issuer(const struct nl_settings *s, struct nl_config_error *error) {
    bool cert = s->tls_issuer_cert_file != NULL, key = s->tls_issuer_key_file != NULL;
    if (cert != key) {
        return nl_config_refuse(
            &s->origins, error, cert ? "tls-issuer-key-file" : "tls-issuer-cert-file",
            "is missing; set both tls-issuer-cert-file and tls-issuer-key-file");
    }
    if (cert && s->tls_cert_file == NULL) {
        return nl_config_refuse(&s->origins, error, "tls-issuer-cert-file",
                                "requires tls-cert-file");
    }
    return check_key(s, "tls-issuer-key-file", s->tls_issuer_key_file, error);
}

static int check_tls(const struct nl_settings *s, struct nl_config_error *error) {
    bool cert = s->tls_cert_file != NULL, key = s->tls_key_file != NULL,
         ca = s->tls_ca_file != NULL;
    if (!cert && !key && !ca) {
        return s->insecure ? NL_OK
                           : nl_config_refuse(
                                 &s->origins, error, "tls-cert-file",
                                 "no TLS files are configured; set tls-ca-file, tls-cert-file and "
                                 "tls-key-file, or set insecure = true to run without TLS");
    }
    if (!cert || !key || !ca) {
        return nl_config_refuse(
            &s->origins, error,
            !ca     ? "tls-ca-file"
            : !cert ? "tls-cert-file"
                    : "tls-key-file",
            "is missing; TLS needs tls-ca-file, tls-cert-file and tls-key-file");
    }
    return check_key(s, "tls-key-file", s->tls_key_file, error);
}

static int check_values(const struct nl_settings *s, struct nl_config_error *error) {
    if (!nl_text_id_ok(s->cluster_name)) {
        return nl_config_refuse(&s->origins, error, "cluster-name",
                                "is not a name; use only A-Z a-z 0-9 . _ : -");
    }
    if (s->data_dir == NULL) {
        return nl_config_refuse(&s->origins, error, "data-dir", "is missing");
    }
    if (s->cluster_secret_file == NULL && !s->dev) {
        return nl_config_refuse(
            &s->origins, error, "cluster-secret-file",
            "is missing; set it to a file (mode 0600) with a secret that all nodes share");
    }
    if (s->election_timeout_ms < 3 * s->heartbeat_ms) {
        return nl_config_refuse(&s->origins, error, "election-timeout",
                                "must be at least three heartbeats");
    }
    if (s->disconnect_grace_ms != 0 && s->disconnect_grace_ms < s->unreachable_after_ms) {
        return nl_config_refuse(&s->origins, error, "disconnect-grace",
                                "must not be less than unreachable-after");
    }
    if (strcmp(s->log_format, "text") != 0 && strcmp(s->log_format, "json") != 0) {
        return nl_config_refuse(&s->origins, error, "log-format", "must be text or json");
    }
    if (nl_log_set_levels(s->log_level) != NL_OK) {
        char usage[512];
        nl_log_usage(usage, sizeof usage);
        return nl_config_refuse(&s->origins, error, "log-level", "is not valid; %s", usage);
    }
    int rv = check_tls(s, error);
    return rv == NL_OK ? check_issuer(s, error) : rv;
}

static bool has_word(const char *text, const char *word) {
    for (size_t len; *text != '\0'; text += len + (text[len] == ' ')) {
        len = strcspn(text, " ");
        if (len == strlen(word) && strncmp(text, word, len) == 0) {
            return true;
        }
    }
    return false;
}

static int check_single_sign_on(const struct nl_settings *s, struct nl_config_error *error) {
    struct nl_url url;
    if (s->jwt_keys_file == NULL && s->jwt_keys_url == NULL) {
        return nl_config_refuse(&s->origins, error, "jwt-client-id",
                                "needs the provider's keys; set jwt-keys-url or jwt-keys-file");
    }
    if (!nl_url_parse(s->jwt_issuer, &url) || (!url.https && !nl_url_is_loopback(&url))) {
        return nl_config_refuse(&s->origins, error, "jwt-issuer",
                                "must be an https:// URL if jwt-client-id is set");
    }
    if (s->jwt_redirect_uri == NULL || !nl_url_is_local_redirect(s->jwt_redirect_uri, &url)) {
        return nl_config_refuse(&s->origins, error, "jwt-redirect-uri",
                                "must be of the form http://127.0.0.1[:PORT]/PATH");
    }
    if (s->jwt_scopes == NULL || !has_word(s->jwt_scopes, "openid")) {
        return nl_config_refuse(&s->origins, error, "jwt-scopes",
                                "must include openid; separate the scopes with spaces");
    }
    return s->jwt_groups_claim != NULL
               ? NL_OK
               : nl_config_refuse(&s->origins, error, "jwt-groups-claim", "must name a claim");
}

static int check_web_client(const struct nl_settings *s, struct nl_config_error *error) {
    const char *file = s->jwt_web_client_secret_file;
    const char *key = file != NULL ? "jwt-web-client-secret-file" : "jwt-web-client-id";
    char *secret = NULL;
    if (s->jwt_client_id == NULL && (file != NULL || s->jwt_web_client_id != NULL)) {
        return nl_config_refuse(&s->origins, error, key,
                                "needs single sign-on; set jwt-client-id as well");
    }
    if (file == NULL) {
        return NL_OK;
    }
    int rv = nl_fs_read_secret(file, &secret);
    if (rv != NL_OK) {
        return nl_config_refuse(&s->origins, error, key, "%s: %s", nl_safe_path(file).s,
                                nl_fs_secret_problem(file, rv));
    }
    const char *public = s->jwt_public_client_secret;
    bool is_public = public != NULL && strcmp(secret, public) == 0;
    nl_free_secret(secret);
    return is_public ? nl_config_refuse(&s->origins, error, "jwt-public-client-secret",
                                        "would publish the secret of the web UI's client; remove "
                                        "it, or use the secret of a public client")
                     : NL_OK;
}

static int check_other_issuers(const struct nl_settings *s, struct nl_config_error *error) {
    static const char KEY[] = "jwt-other-issuers";
    const struct nl_config_list *list = &s->jwt_other_issuers;
    struct nl_issuer_entry entry, earlier;
    char why[NL_ISSUER_WHY];
    if (list->count > NL_OTHER_ISSUERS_MAX) {
        return nl_config_refuse(&s->origins, error, KEY, "has more than %d issuers; remove some",
                                NL_OTHER_ISSUERS_MAX);
    }
    for (size_t i = 0; i < list->count; i++) {
        if (!nl_issuer_entry_parse(list->items[i], &entry, why)) {
            return nl_config_refuse(&s->origins, error, KEY, "entry %zu %s", i + 1, why);
        }
        bool repeated = s->jwt_issuer != NULL && strcmp(entry.url, s->jwt_issuer) == 0;
        for (size_t j = 0; j < i; j++) {
            repeated |= nl_issuer_entry_parse(list->items[j], &earlier, why) &&
                        strcmp(entry.url, earlier.url) == 0;
        }
        if (repeated) {
            return nl_config_refuse(
                &s->origins, error, KEY,
                "entry %zu is listed twice, or is also jwt-issuer; name it only once", i + 1);
        }
    }
    return NL_OK;
}

static int check_login(const struct nl_settings *s, struct nl_config_error *error) {
    const char *problem = s->jwt_keys_url == NULL ? NULL
                          : s->jwt_keys_file != NULL
                              ? "cannot be combined with jwt-keys-file; set only one of them"
                              : nl_download_url_problem(s->jwt_keys_url);
    if (problem != NULL) {
        return nl_config_refuse(&s->origins, error, "jwt-keys-url", "%s", problem);
    }
    // Without them a token that the provider made for something else would do.
    if ((s->jwt_keys_file != NULL || s->jwt_keys_url != NULL) &&
        (s->jwt_issuer == NULL || (s->jwt_audience == NULL && s->jwt_client_id == NULL))) {
        return nl_config_refuse(
            &s->origins, error, s->jwt_issuer == NULL ? "jwt-issuer" : "jwt-audience",
            "is missing; %s needs jwt-issuer and jwt-audience (or jwt-client-id)",
            s->jwt_keys_url != NULL ? "jwt-keys-url" : "jwt-keys-file");
    }
    return s->jwt_client_id != NULL ? check_single_sign_on(s, error) : NL_OK;
}

static int check_traces(struct nl_settings *s, struct nl_config_error *error) {
    const char *text = s->trace_ratio_text;
    char *end = NULL;
    s->trace_ratio = text != NULL ? strtod(text, &end) : 1;
    if (text != NULL && (text[strspn(text, "0123456789.")] != '\0' || end == text || *end != '\0' ||
                         s->trace_ratio > 1)) {
        return nl_config_refuse(&s->origins, error, "trace-ratio", "must be a number from 0 to 1");
    }
    const struct nl_otlp_settings otlp = {s->trace_endpoint, s->trace_headers_file};
    return nl_otlp_check(&otlp, &s->origins, &s->tracing, error);
}

int nl_settings_check(struct nl_settings *s, struct nl_config_error *error) {
    if (s->data_dir != NULL) {
        nl_tls_store_use_beside(s->data_dir);
        nl_tls_trust_use(s->data_dir, s->tls_ca_file, s->tls_cert_file);
    }
    int rv = check_addresses(s, error);
    if (rv == NL_OK) {
        rv = parse_members(s, error);
    }
    if (rv == NL_OK) {
        rv = complete_self(s, error);
    }
    if (rv == NL_OK) {
        rv = check_values(s, error);
    }
    if (rv == NL_OK) {
        rv = nl_web_settings_check(s, error);
    }
    if (rv == NL_OK) {
        rv = parse_hashes(s, error);
    }
    if (rv == NL_OK) {
        rv = check_login(s, error);
    }
    if (rv == NL_OK) {
        rv = check_web_client(s, error);
    }
    if (rv == NL_OK) {
        rv = check_other_issuers(s, error);
    }
    if (rv == NL_OK) {
        rv = check_traces(s, error);
    }
    return rv;
}

void nl_settings_close(struct nl_settings *s) {
    for (size_t i = 0; s->member_storage != NULL && s->member_storage[i] != NULL; i++) {
        free(s->member_storage[i]);
    }
    free(s->member_storage);
    free(s->members);
    free(s->admin_hashes);
    nl_config_close(nl_settings_keys, s);
    nl_config_origins_close(&s->origins);
    *s = (struct nl_settings){0};
}

// ---- reload ----------------------------------------------------------------

static void swap(void *a, void *b, size_t len) {
    char tmp[sizeof(struct nl_config_list)];
    memcpy(tmp, a, len);
    memcpy(a, b, len);
    memcpy(b, tmp, len);
}

static void swap_field(enum nl_config_type type, void *a, void *b) {
    swap(a, b,
         type == NL_CONFIG_LIST     ? sizeof(struct nl_config_list)
         : type == NL_CONFIG_STRING ? sizeof(char *)
         : type == NL_CONFIG_BOOL   ? sizeof(bool)
                                    : sizeof(uint64_t));
}

void nl_settings_reload(struct nl_settings *s, struct nl_settings *fresh,
                        void (*restart_needed)(void *user, const char *key), void *user) {
    for (const struct nl_config_key *key = nl_settings_keys; key->key != NULL; key++) {
        void *ours = (char *)s + key->offset, *theirs = (char *)fresh + key->offset;
        if (nl_config_value_equal(key->type, ours, theirs)) {
            continue;
        }
        if (nl_text_is_listed(key->key, reloadable)) {
            swap_field(key->type, ours, theirs);
        } else {
            restart_needed(user, key->key);
        }
    }
    swap(&s->origins.lines, &fresh->origins.lines, sizeof s->origins.lines);
    swap(&s->admin_hashes, &fresh->admin_hashes, sizeof s->admin_hashes);
    swap(&s->n_admin_hashes, &fresh->n_admin_hashes, sizeof s->n_admin_hashes);
}
