// Formats agents as the JSON that an Ansible inventory script prints for --list.
#ifndef NODELINK_TOOLS_AGENT_ANSIBLE_H
#define NODELINK_TOOLS_AGENT_ANSIBLE_H

#include <jansson.h>
#include <nodelink/v1/control.pb-c.h>
#include <stdio.h>

struct nl_ansible;

struct nl_ansible *nl_ansible_new(void);  // NULL: out of memory
void nl_ansible_free(struct nl_ansible *ansible);
// An agent that is not `listed` only keeps other hosts from taking the names of its groups.
// NL_ENOMEM.
int nl_ansible_add(struct nl_ansible *ansible, const Nodelink__V1__Agent *agent, bool listed);
// Returns the inventory, which the caller owns, and prints warnings about its names. Call it once.
// NULL: out of memory.
json_t *nl_ansible_finish(struct nl_ansible *ansible, FILE *warnings);

#endif
