// `run --secret NAME=FILE`: values that only the task can read, sealed for its agent before they
// leave this machine.
#ifndef NODELINK_TOOLS_RUN_SECRETS_H
#define NODELINK_TOOLS_RUN_SECRETS_H

#include <nodelink/v1/control.pb-c.h>
#include <stdbool.h>
#include <stddef.h>

#include "tools/client/client.h"
#include "tools/core/cli.h"

struct nl_run_secrets;

// Reads the files; none given: *ret is NULL. `input`: standard input has something else to say.
// NL_EXIT_OK, or NL_EXIT_USAGE, said on stderr.
int nl_run_read_secrets(const struct nl_cli *cli, const struct nl_arg_list *given, bool input,
                        struct nl_run_secrets **ret);
void nl_run_secrets_free(struct nl_run_secrets *secrets);  // wipes; NULL is allowed

// For the command of `spec` on these agents. ret->sealed.data is owned, the names are borrowed.
// false: *ret_error says why. Each agent has one certificate, as GetAgent says it.
bool nl_run_seal(const struct nl_run_secrets *secrets, const Nodelink__V1__TaskSpec *spec,
                 char *const *certificates, size_t n, Nodelink__V1__Secrets *ret,
                 struct nl_client_error *ret_error);
// An agent's certificate, borrowed; NULL: it can't have secrets, *ret_error says why.
char *nl_run_certificate(const Nodelink__V1__GetAgentReply *reply,
                         struct nl_client_error *ret_error);
// Asks each agent's first, and waits.
bool nl_run_seal_for_all(const struct nl_run_secrets *secrets, const Nodelink__V1__TaskSpec *spec,
                         struct nl_client *client, char *const *agents, size_t n,
                         Nodelink__V1__Secrets *ret, struct nl_client_error *ret_error);

struct nl_run_plan;
struct nl_run_sealed {
    Nodelink__V1__Secrets secrets;
    ProtobufCBinaryData *groups;
    uint32_t *group_of;  // each agent
    size_t owned;        // groups whose bytes are owned
};
// Puts the secrets of `of`, if it has any, into a plan that has its command and agents. The plan
// points into *ret, which starts zeroed and is closed in every case. `lenient`: an agent without a
// key does not fail the whole run.
bool nl_run_seal_plan(const struct nl_run_plan *of, struct nl_client *client, bool lenient,
                      Nodelink__V1__RunPlan *plan, struct nl_run_sealed *ret,
                      struct nl_client_error *ret_error);
void nl_run_sealed_close(struct nl_run_sealed *sealed);

#endif
