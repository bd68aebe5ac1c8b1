// Writes JSON as YAML that every YAML 1.1 and 1.2 parser reads as the same values. Characters that
// could control a terminal are escaped. Pure.
#ifndef NODELINK_TOOLS_CONFIG_YAML_WRITE_H
#define NODELINK_TOOLS_CONFIG_YAML_WRITE_H

#include <jansson.h>

// The entries of an object, in lines that each end with '\n'. Owned; NULL: no memory.
char *nl_yaml_write(json_t *object);

#endif
