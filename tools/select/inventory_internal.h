// Types and helpers that the inventory parsers share.
#ifndef NODELINK_TOOLS_SELECT_INVENTORY_INTERNAL_H
#define NODELINK_TOOLS_SELECT_INVENTORY_INTERNAL_H

#include <stddef.h>

#include "tools/select/inventory.h"

// The advice in errors about an inventory that only Ansible can read.
#define NL_INVENTORY_CONVERT "pipe 'ansible-inventory -i SOURCE --list' into --hosts-from -"

struct nl_inventory_list {
    struct nl_inventory_item **items;
    size_t count;
};

// A host or a group. The two have separate name spaces.
struct nl_inventory_item {
    const char *name;  // points to `storage`
    size_t visit;      // number of the last nl_inventory_hosts call that visited this item
    bool grouped;      // a host that is listed in a group other than "all" and "ungrouped"
    // The rest applies to groups.
    struct nl_inventory_list hosts, children;
    size_t line;   // the line that first mentions the group
    bool defined;  // false if the group is only named in an INI [NAME:children] section
    bool skipped;  // some of its contents were skipped
    char storage[];
};

struct nl_inventory {
    struct nl_inventory_hooks hooks;
    void *host_index, *group_index;          // tsearch trees
    struct nl_inventory_list hosts, groups;  // own the items, in the order of first mention
    struct nl_inventory_item *all, *ungrouped;
    size_t members;  // entries in the lists of all groups
    size_t visit;
    const char *file;  // the file being parsed, for messages
    size_t line;       // from 1; 0: the message is about the whole file
    char error[640];
};

// Both functions prefix the message with the file and line. nl_inventory_fail returns NL_EINVAL.
int nl_inventory_fail(struct nl_inventory *inventory, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
void nl_inventory_warn(struct nl_inventory *inventory, const char *format, ...)
    __attribute__((format(printf, 2, 3)));

// The functions below return NL_OK, NL_EINVAL or NL_ENOMEM.

// Finds the group, or creates it as not yet defined.
int nl_inventory_group(struct nl_inventory *inventory, const char *name,
                       struct nl_inventory_item **ret);
int nl_inventory_add_child(struct nl_inventory *inventory, struct nl_inventory_item *parent,
                           struct nl_inventory_item *child);
int nl_inventory_add_host(struct nl_inventory *inventory, struct nl_inventory_item *group,
                          const char *name);

// Adds the hosts of a pattern such as www[01:50]:2222. Set `plain_list` if the pattern comes from a
// plain list of names. In such a list, an agent called NAME:PORT takes precedence over an agent
// called NAME.
int nl_inventory_add_pattern(struct nl_inventory *inventory, struct nl_inventory_item *group,
                             const char *pattern, bool plain_list);

int nl_inventory_parse_ini(struct nl_inventory *inventory, char *text);
int nl_inventory_parse_yaml(struct nl_inventory *inventory, const char *text);

#endif
