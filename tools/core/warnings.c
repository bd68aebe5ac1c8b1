#include "tools/core/warnings.h"

#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/stat.h>
#include <unistd.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/config/value.h"
#include "common/json/warnings.h"
#include "common/proto/messages.h"
#include "common/term/escape.h"

int nl_warnings_setup(struct nl_cli *cli) {
    const char *variable = nl_environment("NODELINK_STRICT");
    bool strict = false;
    if (variable != NULL && nl_parse_bool(variable, &strict) != NL_OK) {
        return nl_cli_usage(cli, "NODELINK_STRICT is '%.64s'; set it to true or false", variable);
    }
    cli->strict = cli->strict || strict;
    char problem[NL_MISTAKE_LINE_SIZE];
    if (!nl_mistakes_names_ok((char *const *)cli->no_warn.items, cli->no_warn.count, problem)) {
        return nl_cli_usage(cli, "--no-warn: %s", problem);
    }
    cli->no_warn_once = nl_warnings_begin(cli).silenced & NL_RULES_NOT_STORED;
    size_t kept = 0;
    for (size_t i = 0; i < cli->no_warn.count; i++) {
        if (nl_mistake_rule_is_stored(cli->no_warn.items[i])) {
            cli->no_warn.items[kept++] = cli->no_warn.items[i];
        }
    }
    cli->no_warn.count = kept;
    return NL_EXIT_OK;
}

struct nl_mistakes nl_warnings_begin(const struct nl_cli *cli) {
    struct nl_mistakes found = {.silenced = cli->no_warn_once};
    nl_mistakes_silence(&found, (char *const *)cli->no_warn.items, cli->no_warn.count);
    return found;
}

// If the node does not answer, the caller's next request reports the failure.
bool nl_warnings_node_is_strict(const struct nl_cli *cli) {
    const Nodelink__V1__WhoAmIReply *reply = nl_cli_whoami(cli, NULL, NULL);
    return reply != NULL && reply->strict;
}

// ---- asking --------------------------------------------------------------------

static bool is_pipe(int fd) {
    struct stat st;
    return fstat(fd, &st) == 0 && (S_ISFIFO(st.st_mode) || S_ISSOCK(st.st_mode));
}

// A script shares its terminal with its commands, so a terminal alone proves nothing. Only an
// interactive shell gives each command a foreground process group of its own. A session leader was
// started by a program such as `ssh -t` or `docker run -t`, where nobody may be there to answer.
static bool was_typed_at_a_prompt(void) {
    pid_t self = getpid();
    return getpgrp() == self && getsid(0) != self && tcgetpgrp(STDERR_FILENO) == self &&
           !is_pipe(STDIN_FILENO) && !is_pipe(STDOUT_FILENO);
}

// Reads the answer from the terminal, because standard input may be a file.
static bool person_agrees(void) {
    char answer[64] = "";
    int terminal = open("/dev/tty", O_RDONLY | O_CLOEXEC);
    if (terminal < 0) {
        return false;
    }
    fputs("Continue anyway? [y/N] ", stderr);
    ssize_t n = read(terminal, answer, sizeof answer - 1);
    close(terminal);
    if (n <= 0) {
        fputc('\n', stderr);
    }
    answer[strcspn(answer, " \r\n")] = '\0';
    return strcasecmp(answer, "y") == 0 || strcasecmp(answer, "yes") == 0;
}

// ---- printing ------------------------------------------------------------------

static void print_warning(const char *kind, const char *name, const struct nl_mistake *mistake) {
    char line[NL_MISTAKE_LINE_SIZE];
    nl_mistake_format(mistake, line);
    fflush(stdout);
    fputs("nodelink: warning: ", stderr);
    if (kind != NULL) {
        fprintf(stderr, "%s %s: ", kind, name);
    }
    nl_print_escaped(stderr, line, 2);
    fputc('\n', stderr);
}

void nl_warnings_print_message(const char *text) {
    fflush(stdout);
    fputs(nl_mistake_is_named_in(text) ? "nodelink: warning: " : "nodelink: note: ", stderr);
    nl_print_escaped(stderr, text, 2);
    fputc('\n', stderr);
}

void nl_warnings_show_definition(const struct nl_cli *cli, const char *kind, const char *name,
                                 const ProtobufCMessage *definition) {
    struct nl_mistakes found = nl_warnings_begin(cli);
    nl_mistakes_of_definition(definition, NULL, &found);
    for (size_t i = 0; nl_output_is_text(cli) && i < found.count; i++) {
        print_warning(kind, name, &found.items[i]);
    }
}

void nl_warnings_show_exclusions(const struct nl_cli *cli, const Nodelink__V1__EditReport *report) {
    const enum nl_mistake_rule rule = NL_RULE_UNKNOWN_EXCLUSION;
    struct nl_mistakes found = nl_warnings_begin(cli);
    for (size_t i = 0; i < report->n_warnings; i++) {
        const Nodelink__V1__Warning *w = report->warnings[i];
        if (strcmp(w->rule, nl_mistake_rule_name(rule)) == 0) {
            nl_mistakes_add(&found, rule, NL_MISTAKE_HARMFUL, w->field, w->text, w->fix);
        }
    }
    for (size_t i = 0; nl_output_is_text(cli) && i < found.count; i++) {
        print_warning(NULL, NULL, &found.items[i]);
    }
}

static void add_to_json_output(const struct nl_mistakes *found) {
    struct nl_warnings warnings;
    nl_mistakes_to_warnings(found, &warnings);
    json_t *holder = nl_json_warnings(json_object(), warnings.list, warnings.count);
    nl_output_add_warnings(json_object_get(holder, "warnings"));
    json_decref(holder);
}

static int refuse(const struct nl_cli *cli, const char *text) {
    nl_cli_error(cli, "INVALID_ARGUMENT", NULL, "%s", text);
    return NL_EXIT_USAGE;
}

// The node checks the request again, so it must learn what the person has accepted.
static void accept_mistakes(struct nl_cli *cli, const struct nl_mistakes *found) {
    for (size_t i = 0; i < found->count; i++) {
        if (found->items[i].level == NL_MISTAKE_HARMFUL && !found->items[i].stored) {
            cli->no_warn_once |= NL_RULE_BIT(found->items[i].rule);
        }
    }
}

// Asks the node about its setting only if the answer matters.
static bool is_strict(const struct nl_cli *cli, const struct nl_mistakes *found,
                      enum nl_warned_action action) {
    return cli->strict || (action == NL_WARN_OF_WORK && nl_mistakes_refused(found, true) != NULL &&
                           nl_warnings_node_is_strict(cli));
}

int nl_warnings_report(struct nl_cli *cli, const struct nl_mistakes *found,
                       enum nl_warned_action action) {
    // A command may evaluate its selector more than once. An earlier warning does not excuse a
    // harmful mistake of the same rule.
    struct nl_mistakes unseen = {0};
    for (size_t i = 0; i < found->count; i++) {
        const struct nl_mistake *m = &found->items[i];
        bool refuses = action != NL_WARN_OF_READ && m->level == NL_MISTAKE_HARMFUL && !m->stored;
        if (((refuses ? cli->no_warn_once : cli->warned) & NL_RULE_BIT(m->rule)) == 0) {
            unseen.items[unseen.count++] = *m;
        }
    }
    char refusal[NL_MISTAKE_LINE_SIZE];
    bool strict = is_strict(cli, &unseen, action);
    bool refused = action != NL_WARN_OF_READ && nl_mistakes_refusal(&unseen, strict, refusal);
    bool asks =
        refused && !strict && action == NL_WARN_OF_WORK && !cli->dry_run && was_typed_at_a_prompt();
    if (!nl_output_is_text(cli)) {
        add_to_json_output(&unseen);
    }
    const struct nl_mistake *in_refusal = refused ? nl_mistakes_refused(&unseen, strict) : NULL;
    for (size_t i = 0; i < unseen.count; i++) {
        const struct nl_mistake *mistake = &unseen.items[i];
        cli->warned |= NL_RULE_BIT(mistake->rule);
        if (asks || (mistake != in_refusal && nl_output_is_text(cli))) {
            print_warning(NULL, NULL, mistake);
        }
    }
    if (!asks) {
        return refused ? refuse(cli, refusal) : NL_EXIT_OK;
    }
    if (!person_agrees()) {
        return refuse(cli, "nothing was done");
    }
    accept_mistakes(cli, &unseen);
    return NL_EXIT_OK;
}

int nl_warnings_report_one(const struct nl_cli *cli, enum nl_mistake_rule rule,
                           enum nl_mistake_level level, const char *text, const char *fix) {
    struct nl_cli reporter = *cli;  // the command can have another mistake of this rule
    struct nl_mistakes found = nl_warnings_begin(cli);
    reporter.warned = 0;
    nl_mistakes_add(&found, rule, level, "", text, fix);
    return nl_warnings_report(&reporter, &found,
                              cli->command->local ? NL_WARN_OF_SAVE : NL_WARN_OF_WORK);
}

int nl_warnings_report_of_node(struct nl_cli *cli, Nodelink__V1__Warning *const *warnings, size_t n,
                               enum nl_warned_action action) {
    struct nl_mistakes found = nl_warnings_begin(cli);
    found.silenced |= ~NL_RULES_OF_NODE;
    for (size_t i = 0; i < n; i++) {
        for (enum nl_mistake_rule rule = 0; rule < NL_RULE_COUNT; rule++) {
            const Nodelink__V1__Warning *w = warnings[i];
            size_t at = found.count;
            if (strcmp(w->rule, nl_mistake_rule_name(rule)) == 0) {
                nl_mistakes_add(&found, rule, w->harmful ? NL_MISTAKE_HARMFUL : NL_MISTAKE_MINOR,
                                w->field, w->text, w->fix);
            }
            if (found.count > at) {  // even strict mode lets a retry finish its run
                found.items[at].stored = !w->harmful && rule == NL_RULE_MIXED_VERSIONS;
            }
        }
    }
    return found.count > 0 ? nl_warnings_report(cli, &found, action) : NL_EXIT_OK;
}

static size_t list_rules(uint64_t rules, char *names[NL_RULE_COUNT]) {
    size_t n = 0;
    for (enum nl_mistake_rule rule = 0; rule < NL_RULE_COUNT; rule++) {
        if ((rules & NL_RULE_BIT(rule)) != 0) {
            names[n++] = nl_message_text(nl_mistake_rule_name(rule));
        }
    }
    return n;
}

size_t nl_warnings_to_confirm(const struct nl_cli *cli, char *names[NL_RULE_COUNT]) {
    return list_rules(NL_RULES_OF_NODE & ~nl_warnings_begin(cli).silenced & ~cli->warned, names);
}

void nl_warnings_silence_in(const struct nl_cli *cli, Nodelink__V1__TaskSpec *spec) {
    static char *names[NL_RULE_COUNT];  // specs are copied by value, and last until the exit
    struct nl_mistakes rules = nl_warnings_begin(cli);
    if ((rules.silenced & ~NL_RULES_NOT_STORED) == 0) {
        return;
    }
    nl_mistakes_silence(&rules, spec->no_warn, spec->n_no_warn);
    spec->n_no_warn = list_rules(rules.silenced & ~NL_RULES_NOT_STORED, names);
    spec->no_warn = names;
}

// ---- requests that change definitions ------------------------------------------

size_t nl_warnings_list_silenced(const struct nl_cli *cli, char *names[NL_RULE_COUNT]) {
    return list_rules(nl_warnings_begin(cli).silenced, names);
}

void *nl_warnings_send_change(const struct nl_cli *cli, const struct nl_client_call *call,
                              const char *what, int *ret_exit) {
    union {
        ProtobufCMessage base;
        Nodelink__V1__SetJobRequest job;
        Nodelink__V1__SetGroupRequest group;
        Nodelink__V1__SetScheduleRequest schedule;
    } copy;
    const ProtobufCMessageDescriptor *type = call->request->descriptor;
    char *names[NL_RULE_COUNT];
    size_t n = nl_warnings_list_silenced(cli, names);
    if (type == &nodelink__v1__set_job_request__descriptor) {
        copy.job = *(const Nodelink__V1__SetJobRequest *)(const void *)call->request;
        copy.job.strict = cli->strict;
        copy.job.no_warn = names;
        copy.job.n_no_warn = n;
    } else if (type == &nodelink__v1__set_group_request__descriptor) {
        copy.group = *(const Nodelink__V1__SetGroupRequest *)(const void *)call->request;
        copy.group.strict = cli->strict;
        copy.group.no_warn = names;
        copy.group.n_no_warn = n;
    } else if (type == &nodelink__v1__set_schedule_request__descriptor) {
        copy.schedule = *(const Nodelink__V1__SetScheduleRequest *)(const void *)call->request;
        copy.schedule.strict = cli->strict;
        copy.schedule.no_warn = names;
        copy.schedule.n_no_warn = n;
    } else {
        return nl_cli_call(cli, call, what, ret_exit);
    }
    struct nl_client_call checked = *call;
    checked.request = &copy.base;
    return nl_cli_call(cli, &checked, what, ret_exit);
}

int nl_warnings_check_definition(struct nl_cli *cli, const ProtobufCMessage *definition,
                                 const ProtobufCMessage *old) {
    struct nl_mistakes found = nl_warnings_begin(cli);
    nl_mistakes_of_definition(definition, old, &found);
    return nl_warnings_report(cli, &found, NL_WARN_OF_SAVE);
}
