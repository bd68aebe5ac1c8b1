// Writes JSON as YAML that every YAML 1.1 and 1.2 parser reads as the same values. Characters that
// could control a terminal are escaped. This module does no I/O.
#ifndef NODELINK_COMMON_JSON_YAML_WRITE_H
#define NODELINK_COMMON_JSON_YAML_WRITE_H

#include <jansson.h>
#include <stdio.h>

// Returns the object's entries as YAML lines that each end with '\n', or NULL if out of memory. The
// caller frees the result.
char *nl_yaml_write(json_t *object);
// Writes each line of `text`, which must be valid UTF-8, as a comment. Characters that could end
// the comment or control a terminal become '?'.
void nl_yaml_write_comment(FILE *out, const char *text, int indent);

#endif
