// Reads and prints one object of the configuration, for every kind (common/json/definition.h).
#ifndef NODELINK_TOOLS_CORE_DEFINITIONS_H
#define NODELINK_TOOLS_CORE_DEFINITIONS_H

#include "common/json/definition.h"
#include "tools/core/cli.h"

// For `show` commands that print something else by default. Their options are one bool.
extern const struct nl_arg NL_DEFINITION_ARGS[];

// Returns the reply that owns *ret_record. NULL: the failure was printed, and *ret_exit is set.
ProtobufCMessage *nl_definition_read(const struct nl_cli *cli, enum nl_kind kind, const char *name,
                                     const ProtobufCMessage **ret_record, int *ret_exit);
// Prints the fields and the revision. Returns an exit code.
int nl_definition_show(const struct nl_cli *cli, enum nl_kind kind, const char *name);

// Prints on stderr that the object was created or is unchanged, or each changed field. `report` is
// NULL from an older node. Prints nothing with -o json.
void nl_definition_confirm(const struct nl_cli *cli, enum nl_kind kind, const char *name,
                           const Nodelink__V1__EditReport *report, bool dry_run);
// The same, or with -o json prints `value` together with the report. Takes `value`.
void nl_definition_result(const struct nl_cli *cli, enum nl_kind kind, const char *name,
                          const Nodelink__V1__EditReport *report, bool dry_run, json_t *value);

#endif
