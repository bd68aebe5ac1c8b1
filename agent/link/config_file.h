// Keeps a mistake in the configuration file from stopping the agent. The text of the last valid
// file is saved in the state directory, and is used while the file is invalid. Whether its
// connection settings work is a matter for profiles.h. The functions block, but read and write a
// bounded amount.
#ifndef NODELINK_AGENT_LINK_CONFIG_FILE_H
#define NODELINK_AGENT_LINK_CONFIG_FILE_H

#include "agent/link/profile.h"
#include "agent/link/settings.h"
#include "common/proto/facts.h"

#define NL_LINK_SAVED_CONFIG_FILE "last-working.conf"

// The state of the configuration file. The caller must zero it before the first use.
struct nl_link_config {
    // The file's text, to be saved once a node has accepted the agent. Owned; may be NULL.
    char *unsaved;
    struct nl_link_profile *proven;  // the saved one; owned until the caller takes it; or NULL
    bool save_failed;                // the caller should try again later
    // Why the file, or a part of it, is not in use, or "". This text is reported to the cluster.
    char error[NL_FACT_CONFIG_ERROR_MAX + 1];
    // The setting that the agent started without, or NULL. A string literal.
    const char *omitted;
};

// Like nl_link_settings_load. If it returns NL_OK with config->error set, the settings are the last
// valid ones, and `error` describes what is wrong with the file.
int nl_link_config_load(struct nl_link_config *config, struct nl_link_settings *ret,
                        const char *file, int argc, char **argv, struct nl_config_error *error);
// Reloads the configuration file into *ret. After a failure, the caller should keep using the
// `current` settings. The caller closes *ret in either case.
int nl_link_config_reload(struct nl_link_config *config, const struct nl_link_settings *current,
                          struct nl_link_settings *ret, int argc, char **argv,
                          struct nl_config_error *error);
// After a successful reload, logs and reports the settings that take effect only after a restart.
// `keeps_tls`: the file turns TLS off, which is one of them.
void nl_link_config_report_unapplied(struct nl_link_config *config,
                                     const struct nl_link_settings *started,
                                     const struct nl_link_settings *now, bool keeps_tls);
// Call this if a setting that tasks do not depend on fails at startup. Returns true, and reports
// the failure, if the agent should start without it because the host is already in service.
bool nl_link_config_omit(struct nl_link_config *config, const char *state_dir, const char *key,
                         const char *reason);
// Returns the supervisor-log setting, or NULL if the file can't be opened and may be omitted.
const char *nl_link_config_supervisor_log(struct nl_link_config *config,
                                          const struct nl_link_settings *settings);
// Saves the last valid file, if that has not been done yet. The first failure is logged.
void nl_link_config_save(struct nl_link_config *config, const char *state_dir);
void nl_link_config_close(struct nl_link_config *config);

#endif
