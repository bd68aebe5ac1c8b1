// Reads and prints one configuration object, such as a job or a role. common/json/definition.h
// lists the kinds of object.
#ifndef NODELINK_TOOLS_CORE_DEFINITIONS_H
#define NODELINK_TOOLS_CORE_DEFINITIONS_H

#include "common/json/definition.h"
#include "tools/core/cli.h"

// The flag that makes a `show` command print the definition instead of its usual output. The
// command's options must be a single bool.
extern const struct nl_arg NL_DEFINITION_ARGS[];

// Reads an object and returns the reply, which owns *ret_record. On failure, prints an error, sets
// *ret_exit and returns NULL.
ProtobufCMessage *nl_definition_read(const struct nl_cli *cli, enum nl_kind kind, const char *name,
                                     const ProtobufCMessage **ret_record, int *ret_exit);
// Prints the fields and the revision. Returns an exit code.
int nl_definition_show(const struct nl_cli *cli, enum nl_kind kind, const char *name);

// Reports on stderr that the object was created or is unchanged, or lists the changed fields.
// Prints nothing with -o json.
void nl_definition_confirm(const struct nl_cli *cli, enum nl_kind kind, const char *name,
                           const Nodelink__V1__EditReport *report, bool dry_run);
// Like nl_definition_confirm, but with -o json it prints `value` together with the report. Takes
// ownership of `value`.
void nl_definition_result(const struct nl_cli *cli, enum nl_kind kind, const char *name,
                          const Nodelink__V1__EditReport *report, bool dry_run, json_t *value);

#endif
