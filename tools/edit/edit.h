// Reads an object, changes some of its fields, and saves it unless it has changed meanwhile.
#ifndef NODELINK_TOOLS_EDIT_EDIT_H
#define NODELINK_TOOLS_EDIT_EDIT_H

#include "tools/edit/flags.h"
#include "tools/run/secrets.h"

struct nl_edit_options {
    const char *if_revision;
    bool dry_run;
    struct nl_arg_list secrets;
    // The parser's storage for all other flags, which are read from the operands in their order.
    const char *text;
    struct nl_arg_list list;
    bool given;
};

// These print their failures, and return an exit code.

int nl_edit_run(struct nl_cli *cli, enum nl_kind kind, const struct nl_edit_flag *flags,
                const struct nl_operands *operands, const struct nl_edit_options *options);

// Older nodes would ignore the revision and a dry run.
int nl_edit_check_version(const struct nl_cli *cli);
// The definition of a record, without what the node keeps by itself. Owned; NULL: no memory.
json_t *nl_edit_definition(enum nl_kind kind, const ProtobufCMessage *record);
// The change that saves the definition if the object has this revision. The caller frees *ret with
// nl_change_free in every case.
int nl_edit_parse(const struct nl_cli *cli, enum nl_kind kind, json_t *definition,
                  const char *revision, Nodelink__V1__ConfigChange **ret);
// Encrypts the secrets into a schedule of nl_edit_parse, and into its verify command if requested.
int nl_edit_seal(struct nl_cli *cli, struct nl_run_secrets *secrets, bool with_verify,
                 Nodelink__V1__Schedule *schedule);
// The reply is freed with nl_rpc_message_free. NULL: *ret_exit is set.
ProtobufCMessage *nl_edit_save(const struct nl_cli *cli, enum nl_kind kind, const char *name,
                               const Nodelink__V1__ConfigChange *change, bool dry_run,
                               int *ret_exit);

#endif
