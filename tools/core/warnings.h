// Reports the likely mistakes (common/mistakes) of a command before it does anything.
#ifndef NODELINK_TOOLS_CORE_WARNINGS_H
#define NODELINK_TOOLS_CORE_WARNINGS_H

#include "common/mistakes/request.h"
#include "tools/core/cli.h"

// Reads $NODELINK_STRICT and validates --no-warn. Returns NL_EXIT_OK or NL_EXIT_USAGE.
int nl_warnings_setup(struct nl_cli *cli);
// Returns an empty list in which the rules of --no-warn are off.
struct nl_mistakes nl_warnings_begin(const struct nl_cli *cli);

enum nl_warned_action {
    NL_WARN_OF_READ,  // only warn
    NL_WARN_OF_SAVE,  // also refuse; the node applies its own `strict` setting
    NL_WARN_OF_WORK,  // the same, but ask a person at a terminal instead, except in a dry run
};
// Prints the mistakes that were not printed before. Returns NL_EXIT_OK if the command may continue,
// or NL_EXIT_USAGE after printing why not.
int nl_warnings_report(struct nl_cli *cli, const struct nl_mistakes *found,
                       enum nl_warned_action action);
// The same for one mistake that only the client can see.
int nl_warnings_report_one(const struct nl_cli *cli, enum nl_mistake_rule rule,
                           enum nl_mistake_level level, const char *text, const char *fix);
// Adds the rules of --no-warn, and those that a person has accepted, to the spec's `no_warn`.
void nl_warnings_silence_in(const struct nl_cli *cli, Nodelink__V1__TaskSpec *spec);
// Prints a message as a warning if it names a rule, and otherwise as a note.
void nl_warnings_print_message(const char *text);
// Writes the rules of --no-warn for the `no_warn` field of a request, and returns their number.
size_t nl_warnings_list_silenced(const struct nl_cli *cli, char *names[NL_RULE_COUNT]);
// Like nl_warnings_report, for the warnings of a node's reply, without those that the client has
// checked itself.
int nl_warnings_report_of_node(struct nl_cli *cli, Nodelink__V1__Warning *const *warnings, size_t n,
                               enum nl_warned_action action);
// Writes the node's rules that are neither off nor reported yet, and returns their number.
size_t nl_warnings_to_confirm(const struct nl_cli *cli, char *names[NL_RULE_COUNT]);

// Checks a group, job or schedule that is about to be saved. `old` is the stored one, or NULL.
// Returns an exit code.
int nl_warnings_check_definition(struct nl_cli *cli, const ProtobufCMessage *definition,
                                 const ProtobufCMessage *old);
// Prints the mistakes of a stored definition on stderr. JSON output includes them already.
void nl_warnings_show_definition(const struct nl_cli *cli, const char *kind, const char *name,
                                 const ProtobufCMessage *definition);
// Prints the unknown-exclusion warning of a saved definition, which only the node can find.
void nl_warnings_show_exclusions(const struct nl_cli *cli, const Nodelink__V1__EditReport *report);

// Like nl_cli_call. A request that sets or removes a job, group or schedule also gets --strict and
// --no-warn, because only the node sees the effects of a change.
void *nl_warnings_send_change(const struct nl_cli *cli, const struct nl_client_call *call,
                              const char *what, int *ret_exit);

// Returns whether the node refuses likely mistakes. Returns false if no node answers.
bool nl_warnings_node_is_strict(const struct nl_cli *cli);

#endif
