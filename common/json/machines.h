// The machines that were refused under an agent's name, as JSON and as text.
#ifndef NODELINK_COMMON_JSON_MACHINES_H
#define NODELINK_COMMON_JSON_MACHINES_H

#include <jansson.h>
#include <nodelink/v1/control.pb-c.h>
#include <stdio.h>

#define NL_SCHEMA_COPIES                                                    \
    "{\"type\":\"array\",\"items\":{\"type\":\"object\",\"properties\":{"   \
    "\"machine\":{\"type\":\"integer\",\"format\":\"int64\"},"              \
    "\"hostname\":{\"type\":\"string\"},\"address\":{\"type\":\"string\"}," \
    "\"state\":{\"type\":\"string\",\"enum\":[\"waiting\",\"refused\"]},"   \
    "\"seen_ms\":{\"type\":\"integer\",\"format\":\"int64\"}},"             \
    "\"required\":[\"machine\",\"hostname\",\"address\",\"state\",\"seen_ms\"]}}"

#define NL_SCHEMA_PREVIOUS_MACHINE                                          \
    "{\"type\":[\"object\",\"null\"],\"properties\":{"                      \
    "\"hostname\":{\"type\":\"string\"},\"address\":{\"type\":\"string\"}," \
    "\"replaced_ms\":{\"type\":\"integer\",\"format\":\"int64\"}},"         \
    "\"required\":[\"hostname\",\"address\",\"replaced_ms\"]}"

// The `value` and `print` functions of an agent's field `previous_machine`.
json_t *nl_agent_previous_machine_json(const void *agent);
void nl_agent_previous_machine_print(FILE *out, const char *label, const void *agent);
// The `value` and `print` functions of an agent's field `copies`.
json_t *nl_agent_copies_json(const void *agent);
void nl_agent_copies_print(FILE *out, const char *label, const void *agent);
// Writes the cause and the repair if the agent's `shared_by` names a refused machine. Otherwise
// returns false.
bool nl_agent_copy_text(const Nodelink__V1__Agent *agent, char *out, size_t size);

#endif
