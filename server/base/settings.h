// What nodelinkd can be told: one table of keys, and the checks that need more than one key.
//
// Loop thread. Strings belong to the settings and live until nl_settings_close.
#ifndef NODELINK_SERVER_BASE_SETTINGS_H
#define NODELINK_SERVER_BASE_SETTINGS_H

#include <stddef.h>
#include <stdint.h>

#include "cluster/cluster.h"
#include "common/base/crypto.h"
#include "common/config/config.h"

#define NL_SETTINGS_ENV_FILE "NODELINKD_CONFIG"
#define NL_SETTINGS_MEMBERS_MAX 9

// What has a limit a second.
enum nl_limit {
    NL_LIMIT_NONE,
    NL_LIMIT_SUBMITS,
    NL_LIMIT_READS,
    NL_LIMIT_CONNECTIONS,
    NL_LIMIT_KINDS,
};

struct nl_settings {
    // As given; the offsets of the key table point here.
    struct nl_config_list members_text, admin_hashes_text;
    char *cluster_name, *node_name, *data_dir, *grpc_address, *raft_address;
    char *cluster_secret_file, *tls_ca_file, *tls_cert_file, *tls_key_file;
    char *tls_issuer_cert_file, *tls_issuer_key_file;
    char *public_tls_address;
    char *http_listen, *http_allow_origin, *http_public_url;
    char *http_advertise_host, *http_tls_cert_file, *http_tls_key_file;  // or NULL
    char *log_level, *log_format, *pid_file;
    bool bootstrap, insecure, tls_client_auth, dev, help, version;
    uint64_t node_id, tls_issuer_days;
    uint64_t heartbeat_ms, election_timeout_ms, snapshot_threshold, snapshot_trailing;
    uint64_t rebalance_after_ms;  // 0: never
    uint64_t leaderless_grace_ms, node_down_after_ms, unreachable_after_ms, disconnect_grace_ms;
    bool leave_orphans, record_sessions;
    uint64_t reader_timeout_ms;
    uint64_t agent_ping_interval_ms, retention_time_ms, retention_failed_ms, retention_count;
    uint64_t specs_max, retention_output_size;  // bytes
    uint64_t uploads_max;
    uint64_t transfer_memory_max;
    uint64_t audit_max;  // bytes; 0: none is kept
    bool audit_commands, audit_ssh_commands;
    bool strict;
    char *jwt_keys_file, *jwt_issuer, *jwt_audience, *jwt_claim;  // or NULL
    char *jwt_keys_url, *jwt_keys_ca_file;                        // or NULL
    char *jwt_client_id, *jwt_public_client_secret;               // or NULL
    char *jwt_web_client_id, *jwt_web_client_secret_file;         // or NULL
    struct nl_config_list jwt_other_issuers;                      // see issuer_entry.h
    char *jwt_scopes, *jwt_redirect_uri, *jwt_groups_claim;
    uint64_t jwt_keys_every_ms, jwt_login_lifetime_ms;
    char *trace_endpoint, *trace_headers_file;  // or NULL
    char *trace_ratio_text;
    char *backup_dir;  // or NULL
    uint64_t backup_every_ms, backup_keep;
    uint64_t agents_max, standbys_max, connections_max, http_connections_max, watches_max;
    // A second; 0: none. Of a user, and of an agent.
    uint64_t limits[NL_LIMIT_KINDS], agent_limits[NL_LIMIT_KINDS];
    bool limit_settings_tokens;
    uint64_t drain_notice_ms, drain_timeout_ms;

    struct nl_config_origins origins;

    // Derived by nl_settings_check.
    struct nl_cluster_member *members;  // by id, this node included; strings point into storage
    size_t n_members;
    char **member_storage;  // the split texts, one per member
    uint8_t (*admin_hashes)[NL_SHA256_LEN];
    size_t n_admin_hashes;
    char http_path_prefix[200];   // the path of http-public-url, without a trailing slash
    bool tracing;                 // a setting or the environment names a collector
    double trace_ratio;           // 0 to 1
    const char *advertised_grpc;  // this node's address as the others and agents know it
};

extern const struct nl_config_key nl_settings_keys[];

// Defaults, file, environment, flags, in rising order. `ret` is zeroed by the caller and closed in
// every case. NL_EINVAL with a sentence naming file, line and key. Does not check across keys.
int nl_settings_load(struct nl_settings *ret, const char *file, int argc, char **argv,
                     int *ret_argi, struct nl_config_error *error);
// The checks across keys; fills the derived fields.
int nl_settings_check(struct nl_settings *settings, struct nl_config_error *error);
void nl_settings_print_help(void);
void nl_settings_close(struct nl_settings *settings);

// Takes over from `fresh` what can change while the node runs (timeouts, limits of housekeeping,
// admin tokens, log levels). Calls restart_needed with the key of each other difference.
void nl_settings_reload(struct nl_settings *settings, struct nl_settings *fresh,
                        void (*restart_needed)(void *user, const char *key), void *user);

#endif
