// Formats agents as the JSON that an Ansible inventory script prints for --list.
#ifndef NODELINK_TOOLS_AGENT_ANSIBLE_H
#define NODELINK_TOOLS_AGENT_ANSIBLE_H

#include <jansson.h>
#include <nodelink/v1/control.pb-c.h>

json_t *nl_ansible_new(void);                                             // NULL: out of memory
int nl_ansible_add(json_t *inventory, const Nodelink__V1__Agent *agent);  // NL_ENOMEM

#endif
