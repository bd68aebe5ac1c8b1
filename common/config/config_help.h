// Prints a table of settings as help text. deploy/man-page and scripts/gen-config-reference parse
// this output, so change them together with its layout.
#ifndef NODELINK_COMMON_CONFIG_CONFIG_HELP_H
#define NODELINK_COMMON_CONFIG_CONFIG_HELP_H

#include "common/config/config.h"

// A heading, printed before the setting `first_key`.
struct nl_config_section {
    const char *first_key, *title;
};

// `sections` is in table order and ends with a zeroed entry. `reloadable` lists the keys that take
// effect on SIGHUP and ends with NULL.
void nl_config_print_sections(const struct nl_config_key *keys,
                              const struct nl_config_section *sections,
                              const char *const *reloadable);

#endif
