// Keeps a mistake in the configuration file from making the host unreachable. The text of a file
// that has led to a stable connection is saved in the state directory, and is used while the file
// is invalid. A valid file always wins, because it may tighten a restriction. Blocking calls of
// bounded size.
#ifndef NODELINK_AGENT_LINK_CONFIG_FILE_H
#define NODELINK_AGENT_LINK_CONFIG_FILE_H

#include "agent/link/settings.h"
#include "common/proto/facts.h"

// Zeroed by the caller.
struct nl_link_config {
    char *unsaved;  // owned: what to save once the connection is stable; or NULL
    char error[NL_FACT_CONFIG_ERROR_MAX + 1];  // for the cluster: why the file is not in use; or ""
};

// As nl_link_settings_load. If it returns NL_OK with config->error set, the settings are the last
// working ones, and `error` tells what is wrong with the file.
int nl_link_config_load(struct nl_link_config *config, struct nl_link_settings *ret,
                        const char *file, int argc, char **argv, struct nl_config_error *error);
// Reads the file again. After a failure `current` should stay in use. Close *ret in either case.
int nl_link_config_reload(struct nl_link_config *config, const struct nl_link_settings *current,
                          struct nl_link_settings *ret, int argc, char **argv,
                          struct nl_config_error *error);
// Call it when the settings that were loaded last have worked. Logs a failure.
void nl_link_config_save(struct nl_link_config *config, const char *state_dir);
void nl_link_config_close(struct nl_link_config *config);

#endif
