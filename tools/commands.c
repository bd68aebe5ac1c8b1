// The arrays of all subcommands and help topics. To add one, edit core/commands.h.
#include "tools/core/commands.h"

#define ADDRESS(NAME) &NL_CMD_##NAME,
const struct nl_command *const NL_COMMANDS[] = {NL_COMMAND_LIST(ADDRESS) NULL};

const struct nl_topic NL_TOPICS[] = {NL_TOPIC_LIST, {0}};
