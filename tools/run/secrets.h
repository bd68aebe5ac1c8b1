// `nodelink run --secret NAME=FILE`: values that only the task can read. They are sealed
// (encrypted) for its agent before they leave this machine.
#ifndef NODELINK_TOOLS_RUN_SECRETS_H
#define NODELINK_TOOLS_RUN_SECRETS_H

#include <nodelink/v1/control.pb-c.h>
#include <stddef.h>

#include "tools/client/client.h"
#include "tools/core/cli.h"

struct nl_run_secrets;

// Reads the secrets' files. *ret is NULL if there are none. `input` means that standard input is
// already in use. Returns NL_EXIT_OK, or NL_EXIT_USAGE after printing an error.
int nl_run_read_secret_files(const struct nl_cli *cli, const struct nl_arg_list *given, bool input,
                             struct nl_run_secrets **ret);
// For a dry run: checks the names, the number and the sizes of the secrets, but reads none.
int nl_run_check_secret_flags(const struct nl_cli *cli, const struct nl_arg_list *given);
// Like nl_run_read_secret_files, and reports an empty secret as a likely mistake.
int nl_run_read_secrets(struct nl_cli *cli, const struct nl_arg_list *given, bool input,
                        struct nl_run_secrets **ret);
// Returns the name of the first secret that has nothing but line breaks, or NULL if there is none.
const char *nl_run_secret_empty(const struct nl_run_secrets *secrets);
void nl_run_secrets_free(struct nl_run_secrets *secrets);  // wipes the values; accepts NULL
// Returns the first name in `wanted` for which `secrets` has no value, or NULL if there is none.
// `wanted` may be NULL.
const char *nl_run_secret_missing(const struct nl_run_secrets *secrets,
                                  const Nodelink__V1__Secrets *wanted);
// Returns the subset of the secrets that `wanted` names, in that order, or NULL if out of memory.
// The result borrows the values.
struct nl_run_secrets *nl_run_secrets_pick(const struct nl_run_secrets *secrets,
                                           const Nodelink__V1__Secrets *wanted);

// Seals the secrets for the command of `spec`, using one certificate per agent (from GetAgent).
// ret->sealed.data is owned, and the names are borrowed. On failure, returns false and sets
// *ret_error.
bool nl_run_seal(const struct nl_run_secrets *secrets, const Nodelink__V1__TaskSpec *spec,
                 char *const *certificates, size_t n, Nodelink__V1__Secrets *ret,
                 struct nl_client_error *ret_error);
// Returns an agent's certificate (borrowed), or NULL with *ret_error if it cannot receive secrets.
char *nl_run_certificate(const Nodelink__V1__GetAgentReply *reply,
                         struct nl_client_error *ret_error);

struct nl_run_plan;
struct nl_run_batches;
struct nl_run_sealed {
    // Secrets are encrypted for one specific command. The main command and the --verify command,
    // which checks each host afterwards, therefore each need their own copy.
    struct nl_run_sealed_copy {
        Nodelink__V1__Secrets secrets;
        ProtobufCBinaryData *groups;  // the caller frees the array and each entry's data
    } command, verify;
    size_t n_groups;
    uint32_t *group_of;  // the group of each agent
};
// The most agents that secrets can be encrypted for without splitting the agents into groups. A
// schedule or a job cannot use groups.
enum { NL_RUN_SEALED_AGENTS_MAX = 100 };
// Encrypts the secrets of `of`, if it has any, and adds them to `request`, which must already have
// its command and agents. The request then points into *ret, which must be zeroed before and closed
// in every case. With `lenient`, an agent without a key does not fail the whole run.
bool nl_run_seal_plan(const struct nl_run_plan *of, struct nl_client *client, bool lenient,
                      struct nl_run_batches *request, struct nl_run_sealed *ret,
                      struct nl_client_error *ret_error);
void nl_run_sealed_close(struct nl_run_sealed *sealed);

// Like nl_run_seal_plan, for the agents that match the selector of a job or schedule now. `kind` is
// "job" or "schedule". Prints errors and returns an exit code.
int nl_run_seal_stored(struct nl_cli *cli, const struct nl_run_plan *plan, const char *kind,
                       const char *selection, struct nl_run_batches *request,
                       struct nl_run_sealed *ret);
// Returns the names of the selected agents that cannot decrypt the secrets, or NULL if `secrets` is
// NULL. The caller frees the array.
json_t *nl_run_hosts_without_secrets(const struct nl_cli *cli, char *selection,
                                     const Nodelink__V1__Secrets *secrets);
// Prints the names of the secrets, and a note for each of these hosts. Both may be NULL.
void nl_run_print_secrets(const Nodelink__V1__Secrets *secrets, const json_t *hosts_without);

#endif
