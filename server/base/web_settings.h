// Checks the settings that decide how browsers reach this node. Loop thread.
#ifndef NODELINK_SERVER_BASE_WEB_SETTINGS_H
#define NODELINK_SERVER_BASE_WEB_SETTINGS_H

#include "server/base/settings.h"

// Part of nl_settings_check. Fills http_path_prefix.
int nl_web_settings_check(struct nl_settings *settings, struct nl_config_error *error);
// Reads the browser certificate and its key, if they are configured. After NL_OK, `warning` is ""
// or explains why browsers may reject the certificate.
int nl_web_settings_check_files(const struct nl_settings *settings, struct nl_config_error *error,
                                char *warning, size_t size);
// Logs what nl_web_settings_check_files finds.
void nl_web_settings_log_problems(const struct nl_settings *settings);

enum { NL_WEB_OWN_URL_SIZE = 300 };
// Writes the origin under which browsers reach this node's HTTP API, or "" if it is not known.
void nl_web_settings_own_url(const struct nl_settings *settings, char out[NL_WEB_OWN_URL_SIZE]);

#endif
