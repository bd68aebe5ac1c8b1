// Translates the settings and the description of the operating system into options of the core.
#ifndef NODELINK_AGENT_LINK_CORE_OPTIONS_H
#define NODELINK_AGENT_LINK_CORE_OPTIONS_H

#include <sys/utsname.h>

#include "agent/link/core/core.h"
#include "agent/link/settings.h"

struct nl_link_system {
    struct utsname os;
    char os_text[200];
    char boot_id[40];
};

// Fills in *system. The result borrows from both arguments. It lacks the facts, the fingerprint,
// the route and everything that comes from the state directory.
struct nl_link_core_options nl_link_core_options_make(const struct nl_link_settings *s,
                                                      struct nl_link_system *system);

#endif
