// Reads an object, changes some of its fields, and saves it unless it has changed meanwhile.
#ifndef NODELINK_TOOLS_EDIT_EDIT_H
#define NODELINK_TOOLS_EDIT_EDIT_H

#include "tools/edit/flags.h"
#include "tools/run/options.h"
#include "tools/run/secrets.h"

struct nl_edit_options {
    struct nl_run_options run;  // must be first, for the flags that are shared with `run`
    const char *if_revision;
    uint64_t every_ms;
    // Scratch storage for the parser. The flags that set fields are read from the operands, in the
    // order typed.
    const char *text;
    struct nl_arg_list list;
    bool given;
};
// The type and offset of a flag that takes one, many or no values.
#define NL_EDIT_OPTION(f) offsetof(struct nl_edit_options, f)
#define NL_EDIT_ONE NL_ARG_STRING, NL_EDIT_OPTION(text)
#define NL_EDIT_MANY NL_ARG_LIST, NL_EDIT_OPTION(list)
#define NL_EDIT_NONE NL_ARG_BOOL, NL_EDIT_OPTION(given)

extern const struct nl_edit_flag NL_EDIT_JOB_FLAGS[], NL_EDIT_SCHEDULE_FLAGS[];

// One edit. Set the first three members, and close it in every case.
struct nl_edit {
    struct nl_cli *cli;
    enum nl_kind kind;
    const ProtobufCMessage *record;  // the stored object; NULL: the edit creates or replaces it
    struct nl_run_script script;     // from standard input, if there is one
    Nodelink__V1__ConfigChange *change;
};
void nl_edit_close(struct nl_edit *edit);
// Returns the command and rules of a job or a schedule. The result points into `change`.
Nodelink__V1__RunPlan nl_edit_plan(const Nodelink__V1__ConfigChange *change);

// The following functions print their errors and return an exit code.

int nl_edit_run(struct nl_cli *cli, enum nl_kind kind, const struct nl_edit_flag *flags,
                const struct nl_operands *operands, const struct nl_edit_options *options);

// Applies the flags to `definition`, which it frees, and sets edit->change. For `revision`, see
// nl_edit_parse.
int nl_edit_build(struct nl_edit *edit, json_t *definition, const struct nl_edit_flag *flags,
                  const struct nl_operands *operands, const char *revision);
// Uploads the change's script if that is large, and adds the secrets.
int nl_edit_finish(struct nl_edit *edit, const struct nl_arg_list *secrets);

// Returns a record's definition without `paused`, which the node preserves itself. The caller frees
// it. Returns NULL if out of memory.
json_t *nl_edit_definition(enum nl_kind kind, const ProtobufCMessage *record);
// Builds a change that saves the definition only if the object still has this revision. If that is
// NULL, the change replaces any object. The caller frees *ret with nl_change_free, even after an
// error.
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
