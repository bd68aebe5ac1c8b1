// Reads an object, changes some of its fields, and saves it unless it has changed meanwhile.
#ifndef NODELINK_TOOLS_EDIT_EDIT_H
#define NODELINK_TOOLS_EDIT_EDIT_H

#include "tools/edit/flags.h"
#include "tools/run/secrets.h"

struct nl_edit_options {
    const char *if_revision;
    bool dry_run;
    struct nl_arg_list secrets;
    // Scratch storage for the parser. All other flags are read from the operands, in the order
    // typed.
    const char *text;
    struct nl_arg_list list;
    bool given;
};

// The following functions print their errors and return an exit code.

int nl_edit_run(struct nl_cli *cli, enum nl_kind kind, const struct nl_edit_flag *flags,
                const struct nl_operands *operands, const struct nl_edit_options *options);

// Checks that the nodes support editing. Older nodes would ignore the revision and --dry-run.
int nl_edit_check_version(const struct nl_cli *cli);
// Returns a record's definition without `paused`, which the node preserves itself. The caller frees
// it. Returns NULL if out of memory.
json_t *nl_edit_definition(enum nl_kind kind, const ProtobufCMessage *record);
// Builds a change that saves the definition only if the object still has this revision. The caller
// frees *ret with nl_change_free, even after an error.
int nl_edit_parse(const struct nl_cli *cli, enum nl_kind kind, json_t *definition,
                  const char *revision, Nodelink__V1__ConfigChange **ret);
// Encrypts the secrets into a job or schedule that nl_edit_parse built. With `with_verify`, also
// encrypts them for the --verify command, which checks each host after the main command.
int nl_edit_seal(struct nl_cli *cli, struct nl_run_secrets *secrets, bool with_verify,
                 Nodelink__V1__ConfigChange *change);
// Sends the change and returns the reply, which the caller frees with nl_rpc_message_free. On
// failure, returns NULL and sets *ret_exit.
ProtobufCMessage *nl_edit_save(const struct nl_cli *cli, enum nl_kind kind, const char *name,
                               const Nodelink__V1__ConfigChange *change, bool dry_run,
                               int *ret_exit);

#endif
