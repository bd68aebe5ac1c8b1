// The source of --hosts-from: a list of agent names, or an Ansible inventory (INI, YAML, the JSON
// of ansible-inventory, or a directory of such files). Only hosts and groups are read, not
// variables. docs/reference/inventories.md lists the forms and the differences from Ansible.
#ifndef NODELINK_TOOLS_SELECT_INVENTORY_H
#define NODELINK_TOOLS_SELECT_INVENTORY_H

#include <stddef.h>

#include "common/base/buf.h"

// Both callbacks are optional.
struct nl_inventory_hooks {
    // Reports whether an agent has exactly this name. Called only for a host written as NAME:PORT,
    // because an agent name may contain a colon. An error other than NL_EINVAL is passed on.
    int (*has_agent)(void *user, const char *name, bool *ret_found);
    // Reports a part of the inventory that is skipped, as Ansible skips it.
    void (*warn)(void *user, const char *text);
    void *user;
};

struct nl_inventory;

struct nl_inventory *nl_inventory_new(const struct nl_inventory_hooks *hooks);  // NULL: no memory
void nl_inventory_free(struct nl_inventory *inventory);

// Adds a file or a directory; "-" is standard input. Can fail with NL_ENOMEM, or with NL_EINVAL,
// which nl_inventory_error explains.
int nl_inventory_load(struct nl_inventory *inventory, const char *path);
// Adds the contents of one file, and modifies `text` while parsing. `name` appears in messages.
// Fails like nl_inventory_load.
int nl_inventory_parse(struct nl_inventory *inventory, const char *name, char *text);

// Appends to `out` the hosts of a group and of its descendants, separated by commas and followed by
// a NUL. The groups "all" and "ungrouped" always exist. Fails with NL_ENOTFOUND if there is no such
// group, NL_EINVAL if the group is empty only because its contents were skipped, or NL_ENOMEM.
int nl_inventory_hosts(struct nl_inventory *inventory, const char *group, struct nl_buf *out);

// The reason for the last NL_EINVAL, with the file and the line.
const char *nl_inventory_error(const struct nl_inventory *inventory);

#endif
