// The text of upgrade.sh, which the build embeds.
#ifndef NODELINK_TOOLS_UPGRADE_UPGRADE_SCRIPT_H
#define NODELINK_TOOLS_UPGRADE_UPGRADE_SCRIPT_H

extern const char nl_upgrade_script[];

#endif
