// Names of agents in a file: one or more on a line, or an Ansible inventory as it is, as INI, YAML
// or the JSON that ansible-inventory prints.
#ifndef NODELINK_TOOLS_SELECT_INVENTORY_H
#define NODELINK_TOOLS_SELECT_INVENTORY_H

#include <stdbool.h>
#include <stddef.h>

#include "common/base/buf.h"

// A host or a group in a group. A host may have numbers in brackets: web-[01-20].
struct nl_host {
    char *group;  // owned; "": none
    char *name;   // owned
    bool is_group;
    bool taken;  // by nl_inventory_group
};

struct nl_inventory {
    struct nl_host *items;
    size_t n;
    size_t line;      // where it is wrong, from 1 on
    char error[200];  // why
};

// To be closed in every case, and zeroed before. The text is changed. NL_EINVAL: `line` and `error`
// say why; NL_ENOMEM.
int nl_inventory_parse(struct nl_inventory *hosts, char *text);
void nl_inventory_close(struct nl_inventory *hosts);

// Appends the hosts of a group and of those in it, joined by commas; "all": every host. false:
// there is no such group, or no memory.
bool nl_inventory_group(struct nl_inventory *hosts, const char *group, struct nl_buf *out);

// ---- for those who read one form -------------------------------------------

// A host; a range as Ansible writes it, [01:50], becomes ours. NL_EINVAL as above, without the
// line.
int nl_inventory_add(struct nl_inventory *hosts, const char *group, const char *name);
int nl_inventory_add_group(struct nl_inventory *hosts, const char *group, const char *name);
// Of what is YAML or JSON for certain (hosts_yaml.c).
int nl_inventory_parse_yaml(struct nl_inventory *hosts, const char *text);

#endif
