// The settings of nodelink-agent: flags beat NODELINK_AGENT_* beat the file beat the defaults.
#ifndef NODELINK_AGENT_LINK_SETTINGS_H
#define NODELINK_AGENT_LINK_SETTINGS_H

#include <stddef.h>
#include <stdint.h>

#include "common/config/config.h"
#include "common/trace/config.h"

#define NL_LINK_STATE_DIR "/var/lib/nodelink-agent"
#define NL_LINK_CONFIG_ENV "NODELINK_AGENT_CONFIG"

struct nl_link_settings {
    char *agent_id;
    char *token_file;
    struct nl_config_list servers;
    char *servers_file;
    bool servers_only, standby;
    char *proxy, *proxy_password_file;
    char *state_dir;
    bool insecure;
    char *tls_ca_file, *tls_cert_file, *tls_key_file, *tls_server_name;
    struct nl_config_list labels;
    uint64_t capacity;
    uint64_t kill_grace_ms;
    uint64_t backoff_start_ms, backoff_factor_percent, backoff_cap_ms;
    uint64_t connect_timeout_ms, welcome_timeout_ms, stable_after_ms;
    char *log_level, *log_format;
    uint64_t spool_task_bytes_max, spool_total_bytes_max, spool_keep_ms, recording_keep_ms;
    uint64_t tail_bytes_max;
    uint64_t tasks_max;
    uint64_t supervisor_idle_exit_ms;
    char *lost_tasks;  // "kill", "leave"
    struct nl_config_list task_users, forward_targets;
    char *task_group;  // NULL: as it was delegated
    char *docker;      // a text, so that --docker off can be written with a blank
    char *docker_socket;
    uint64_t docker_wait_ms;
    char *spool_full;  // "auto", "wait", "drop"
    char *supervisor_log;
    bool compress;
    char *http_listen;  // NULL: not
    struct nl_otlp_settings trace;
    struct nl_config_origins origins;
};

// Loads and checks. `file` NULL: --config or NODELINK_AGENT_CONFIG, if any. argv[0] is skipped.
// The struct has to be closed after a failure too.
int nl_link_settings_load(struct nl_link_settings *ret, const char *file, int argc, char **argv,
                          struct nl_config_error *error);
// The same, without the checks of the files that the connection settings name.
int nl_link_settings_parse(struct nl_link_settings *ret, const char *file, int argc, char **argv,
                           struct nl_config_error *error);
// Those checks: of the private key's mode and the proxy password, and of the list of servers.
int nl_link_settings_check_secrets(const struct nl_link_settings *s, struct nl_config_error *error);
int nl_link_settings_check_servers(const struct nl_link_settings *s, struct nl_config_error *error);
// Exchanges the settings that make up a connection profile.
void nl_link_settings_swap_connection(struct nl_link_settings *a, struct nl_link_settings *b);
void nl_link_settings_close(struct nl_link_settings *settings);
void nl_link_settings_help(void);
// Lists in `keys` the settings that differ and are not reloadable. Returns whether there are any.
bool nl_link_settings_need_restart(const struct nl_link_settings *started,
                                   const struct nl_link_settings *now, char *keys, size_t size);
bool nl_link_settings_docker(const struct nl_link_settings *settings);  // takes its operations
// How many tasks a node may send at once. The agent would refuse more, so they wait at the node.
uint32_t nl_link_settings_capacity(const struct nl_link_settings *s);

// Servers of the setting and of servers-file (one per line, # comments) in one list; owned, close
// with nl_config_list_close. NL_EINVAL, NL_EIO ... with a sentence.
int nl_link_server_list(const struct nl_link_settings *settings, struct nl_config_list *ret,
                        struct nl_config_error *error);

#endif
