// What every subcommand shares: the table of subcommands, the global flags, how results and
// failures are printed.
#ifndef NODELINK_TOOLS_CORE_CLI_H
#define NODELINK_TOOLS_CORE_CLI_H

#include <jansson.h>
#include <nodelink/v1/access.pb-c.h>
#include <stddef.h>
#include <stdint.h>

#include "common/contexts/contexts.h"
#include "tools/client/client.h"
#include "tools/core/args.h"
#include "tools/core/output.h"

// Exit codes; docs/reference/exit-codes.md lists them for users.
enum nl_exit {
    NL_EXIT_OK = 0,
    NL_EXIT_FAILED = 1,
    NL_EXIT_USAGE = 2,
    NL_EXIT_UNREACHABLE = 3,  // of `status` and `cluster verify`
    NL_EXIT_TIMED_OUT = 124,
    NL_EXIT_CLUSTER = 125,
    NL_EXIT_AGENT = 126,
    NL_EXIT_UNKNOWN = 127,
    NL_EXIT_UNREAD = 141,  // as if SIGPIPE had ended it
};

struct nl_command;

// The state of a command's blocking calls (calls.c). Copies of a struct nl_cli share it.
struct nl_cli_shared {
    const struct nl_client_target *target;  // of the original struct nl_cli
    struct nl_client *client;               // owned; NULL until it is needed
    Nodelink__V1__WhoAmIReply *whoami;      // owned; NULL until it is needed
};

struct nl_cli {
    // Global flags.
    const char *address_flag;
    const char *cluster;
    const char *token_file;
    const char *output;
    uint64_t timeout_ms;
    bool insecure;
    bool strict;
    struct nl_arg_list no_warn;  // without NL_RULES_NOT_STORED, which are in no_warn_once
    uint64_t no_warn_once;
    bool help;
    const struct nl_command *command;  // the one that is running
    bool replaces;                     // it was typed with the verb `set`, and not `add`
    bool dry_run;                      // it was given --dry-run
    uint64_t warned;                   // a bit for each rule that it has warned about (warnings.h)
    // The id that the command was given (or NULL), and the kinds that it accepts (resolve.h).
    const char *id;
    unsigned id_kinds;
    // Made from the flags and the environment.
    bool color;                      // stdout is a terminal and NO_COLOR is not set
    bool one_node;                   // --addr named exactly one: speak to that node only
    struct nl_client_target target;  // owned (target.c)
    struct nl_context known;         // whose files the target names
    struct nl_cli_shared *shared;
};

struct nl_command {
    const char *name;  // "task list"
    // Other names, separated by commas; or NULL. Synonyms of the verb need no entry (lookup.c).
    const char *alias;
    // For the usage line, "NAME [AGENTS]"; or "". Completion and the expansion of id prefixes know
    // placeholders such as AGENTS, TASK, RUN and FILE, here and as the values of flags.
    const char *operands;
    // For the usage line: the flags that the command needs, such as "--dir DIR"; or NULL.
    const char *required_flags;
    const char *summary;  // imperative, capitalized, no full stop: "List tasks, newest first"
    // Paragraphs separated by an empty line; --help wraps them. A line of the form "  TERM  text"
    // is a list entry. Or NULL.
    const char *details;
    // Lines of at most 78 columns that can be pasted into a shell; "# ..." explains the next one.
    const char *examples;
    const struct nl_arg *args;  // ended by name NULL
    // The command whose flags of the same name describe those in `args` that have no help; or NULL.
    const struct nl_command *help_from;
    // Flags that people know from another program, all NL_ARG_REFUSED; or NULL.
    const struct nl_arg *refused;
    // The filters that are refused if they are given with different values, ended by NULL; or NULL.
    const char *const *single_filters;
    size_t options_size;  // of the struct that args describe
    size_t min, max;      // operands before `--`
    // For a command that takes a list of operands: the words of the error for more than `max`.
    struct {
        const char *name;  // plural, such as "labels"
        size_t others;     // how many of `max` are not part of the list
        const char *next;  // what to do instead; NULL: use several commands
    } list;
    bool takes_command;  // `-- CMD` is allowed
    bool own_parser;     // `run` gets all arguments, unparsed, as the command
    bool has_ansible_output;
    bool local;  // needs no cluster: addresses and token are not looked at
    // Returns the exit code. `options` is the filled struct.
    int (*run)(struct nl_cli *cli, const struct nl_operands *operands, const void *options);
};
// All subcommands, ended by NULL (commands.c).
extern const struct nl_command *const NL_COMMANDS[];
extern const struct nl_arg NL_GLOBAL_ARGS[];
extern const struct nl_arg NL_NO_ARGS[];  // for a command without flags of its own

#define NL_PROGRAM_SUMMARY "Run commands on many hosts through a fault-tolerant cluster"

// A line of `nodelink --help`: a command, or the first word of several.
struct nl_topic {
    const char *heading;  // starts a new section; or NULL
    const char *name;     // NULL ends the table
    const char *summary;  // NULL: that of the command with this name
};
extern const struct nl_topic NL_TOPICS[];

// The program without `main`: exit code. argv as main gets it.
int nl_cli_main(int argc, char **argv);

// ---- output ----------------------------------------------------------------

// `{"error","code","outcome"}` or "nodelink: text" with a second line "next: ..." on stderr.
// code: "NOT_FOUND", "USAGE", ...; outcome: "failed" (nothing was done), "unknown" or NULL.
struct nl_failure {
    const char *code;
    const char *outcome;
    const char *next;     // what to do; or NULL
    const char *request;  // its id, to look for in the logs; or NULL
};
// Returns NL_EXIT_FAILED.
int nl_cli_fail(const struct nl_cli *cli, const struct nl_failure *failure, const char *fmt, ...)
    __attribute__((format(printf, 3, 4)));
// The same with the outcome "failed". `next` may be NULL.
int nl_cli_error(const struct nl_cli *cli, const char *code, const char *next, const char *fmt, ...)
    __attribute__((format(printf, 4, 5)));
// The same for a failed call; `what` says what was tried to what ("submit task x to agent a1").
// Prints nothing if `what` is NULL. Returns NL_EXIT_UNREACHABLE or NL_EXIT_FAILED.
int nl_cli_fail_call(const struct nl_cli *cli, const struct nl_client_error *error,
                     const char *what);
// Wrong usage found by a subcommand: NL_EXIT_USAGE.
int nl_cli_usage(const struct nl_cli *cli, const char *fmt, ...)
    __attribute__((format(printf, 2, 3)));

// Confirms a change on stderr: "Removed user ann." Prints nothing with -o json.
void nl_cli_confirm(const struct nl_cli *cli, const char *fmt, ...)
    __attribute__((format(printf, 2, 3)));

// The value of --since or --until: a time, or a duration back from now. NULL leaves *ret as it is.
// NL_EXIT_OK or NL_EXIT_USAGE.
int nl_cli_parse_when(const struct nl_cli *cli, const char *flag, const char *text, uint64_t *ret);

// Corrects the end of a period as nl_period_fit_end does, and refuses a period that ends before it
// starts. The texts may be NULL. NL_EXIT_OK or NL_EXIT_USAGE.
int nl_cli_fit_period(const struct nl_cli *cli, const char *since, const char *until,
                      uint64_t since_ms, uint64_t *until_ms);

// Refuses text that is not UTF-8; NULL is allowed. NL_EXIT_OK or NL_EXIT_USAGE.
int nl_cli_check_utf8(const struct nl_cli *cli, const char *what, const char *text);

void nl_cli_pause_ms(uint64_t ms);

// ---- calls -----------------------------------------------------------------

// The blocking calls of a command share one client, which keeps its connection and never reads
// older state than it has seen. Leave the request's `read` unset. --timeout applies to each call.
//
// These functions return the reply; free it with nl_rpc_message_free. After a failure, they print
// it as nl_cli_fail_call does, set *ret_exit unless it is NULL, and return NULL. If the request has
// a field `page_size` that is 0, they read the list in pages and return the pages merged.
void *nl_cli_read(const struct nl_cli *cli, const char *method, const ProtobufCMessage *request,
                  const char *what, int *ret_exit);
// Merges the pages of any list that has a `page_token`.
void *nl_cli_read_all(const struct nl_cli *cli, const char *method, const ProtobufCMessage *request,
                      const char *what, int *ret_exit);
// A write that must not be sent twice (NL_CLIENT_ONCE).
void *nl_cli_change(const struct nl_cli *cli, const char *method, const ProtobufCMessage *request,
                    const char *what, int *ret_exit);
// A write that may be repeated on another node (NL_CLIENT_IDEMPOTENT).
void *nl_cli_change_idempotent(const struct nl_cli *cli, const char *method,
                               const ProtobufCMessage *request, const char *what, int *ret_exit);
// A call with further options, such as `stale`, `only` or `timeout_ms`.
void *nl_cli_call(const struct nl_cli *cli, const struct nl_client_call *call, const char *what,
                  int *ret_exit);
// The same on `client`; NULL selects the shared client.
void *nl_cli_call_on(const struct nl_cli *cli, struct nl_client *client,
                     const struct nl_client_call *call, const char *what, int *ret_exit);
// Like nl_cli_call_on, but sets *ret_error instead of printing a failure.
void *nl_cli_try(const struct nl_cli *cli, struct nl_client *client,
                 const struct nl_client_call *call, struct nl_client_error *ret_error);
// The caller's identity and permissions, requested once. Do not free the reply.
const Nodelink__V1__WhoAmIReply *nl_cli_whoami(const struct nl_cli *cli, const char *what,
                                               int *ret_exit);
// Whether the current user has submitted this task or run. All admin tokens count as one user.
// Returns false if no node tells who the user is.
bool nl_cli_owns(const struct nl_cli *cli, const Nodelink__V1__TaskSpec *work);

// Reads a list one page at a time. The request may be changed between pages.
//
//     struct nl_pages pages = {.call = {.method = "ListRuns", .request = &request.base}};
//     while ((reply = nl_cli_next_page(cli, &pages)) != NULL) { ... }
//     return nl_cli_end_pages(cli, &pages, "list runs");
struct nl_pages {
    struct nl_client_call call;
    struct nl_client *client;  // NULL: the shared client
    ProtobufCMessage *page;    // the current page; owned
    bool failed;
    struct nl_client_error error;  // if it has failed
};
// Returns a page that is valid until the next call, or NULL at the end or after a failure.
void *nl_cli_next_page(const struct nl_cli *cli, struct nl_pages *pages);
// Frees the current page. Returns NL_EXIT_OK, or reports the failure with nl_cli_fail_call.
int nl_cli_end_pages(const struct nl_cli *cli, struct nl_pages *pages, const char *what);

// The next two functions print an error and return NULL if they cannot create a client.
// Returns the shared client, for blocking calls only. Do not free it. It is valid until the next
// call of nl_cli_client or nl_cli_disconnect.
struct nl_client *nl_cli_shared_client(const struct nl_cli *cli);
// Returns a client for code with callbacks. Free it with nl_client_free, which runs the last ones.
// It takes over the shared client, so a later blocking call connects again.
struct nl_client *nl_cli_client(const struct nl_cli *cli);
// Frees the shared client and the reply of nl_cli_whoami; the next call connects again. Call it
// before changing cli->target, and before a long wait such as an editor session.
void nl_cli_disconnect(const struct nl_cli *cli);

#endif
