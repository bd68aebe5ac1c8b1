#include "tools/core/complete.h"

#include <fcntl.h>
#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

#include "common/base/text.h"
#include "common/proto/names.h"
#include "tools/core/commands.h"
#include "tools/core/help.h"
#include "tools/core/lookup.h"

enum { WORDS_MAX = 64, CONNECTION_MAX = 16, WORD_MAX = 256, LIST_SECONDS = 2 };

// The characters allowed in a completed name. A shell could interpret any other character as
// syntax.
#define NAME_LETTERS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._:@-"

struct line {
    const char *current;     // the word being completed
    size_t kept;             // length of the prefix of `current` before the selector's last term
    char *words[WORDS_MAX];  // the command's name and operands
    int n_words;
    char *connection[CONNECTION_MAX];  // the flags that select the cluster
    int n_connection;
    const struct nl_command *command;  // or NULL
    int command_words;
    const struct nl_arg *flag;  // the flag whose value is being completed, or NULL
    const char *job;            // the value of --job, or NULL
    bool no_answer;             // the cluster did not answer, so it is not asked again
};

static void offer_completion(const struct line *l, const char *prefix, const char *word,
                             const char *about) {
    char whole[WORD_MAX];
    snprintf(whole, sizeof whole, "%s%s", prefix, word);
    if (strncmp(whole, l->current + l->kept, strlen(l->current + l->kept)) == 0) {
        printf("%.*s%s%s%.*s\n", (int)l->kept, l->current, whole, *about != '\0' ? "\t" : "",
               (int)strcspn(about, "\n"), about);
    }
}

// ---- names from the cluster ------------------------------------------------

[[noreturn]] static void exec_list_command(const struct line *l, const char *command, int out) {
    char text[WORD_MAX];
    char *argv[WORDS_MAX] = {0};
    int argc = 0;
    snprintf(text, sizeof text, "nodelink %s --timeout 1s", command);
    for (char *rest = text; rest != NULL;) {
        argv[argc++] = strsep(&rest, " ");
    }
    for (int i = 0; i < l->n_connection; i++) {
        argv[argc++] = l->connection[i];
    }
    int null = open("/dev/null", O_RDWR | O_CLOEXEC);
    if (dup2(out, STDOUT_FILENO) < 0 || null < 0 || dup2(null, STDERR_FILENO) < 0) {
        _exit(NL_EXIT_FAILED);
    }
    alarm(LIST_SECONDS);
    _exit(nl_cli_main(argc, argv));
}

struct listing {
    pid_t child;
    FILE *output;  // NULL: the command did not start
};

// Runs a list command in a child process. Call end_listing afterwards.
static struct listing start_listing(const struct line *l, const char *command) {
    int ends[2];
    fflush(stdout);
    if (l->no_answer || pipe2(ends, O_CLOEXEC) != 0) {
        return (struct listing){0};
    }
    struct listing listing = {.child = fork()};
    if (listing.child == 0) {
        close(ends[0]);
        exec_list_command(l, command, ends[1]);
    }
    close(ends[1]);
    listing.output = fdopen(ends[0], "r");
    if (listing.output == NULL) {
        close(ends[0]);
    }
    return listing;
}

static void end_listing(struct line *l, struct listing listing) {
    int status = 0;
    if (listing.output != NULL) {
        fclose(listing.output);
    }
    if (listing.child > 0 && waitpid(listing.child, &status, 0) > 0) {
        l->no_answer = WIFSIGNALED(status) || WEXITSTATUS(status) == NL_EXIT_UNREACHABLE;
    }
}

// Offers the first column of a list command, between `prefix` and `suffix`.
static void offer_first_column(struct line *l, const char *prefix, const char *suffix,
                               const char *command) {
    struct listing table = start_listing(l, command);
    char *row = NULL, word[WORD_MAX];
    size_t size = 0;
    for (size_t i = 0; table.output != NULL && getline(&row, &size, table.output) > 0; i++) {
        size_t len = strspn(row, NAME_LETTERS);
        if (i > 0 && len > 0 && (row[len] == ' ' || row[len] == '\n')) {
            snprintf(word, sizeof word, "%.*s%s", (int)len, row, suffix);
            offer_completion(l, prefix, word, "");
        }
    }
    free(row);
    end_listing(l, table);
}

static void offer_listed_names(struct line *l, const char *prefix, const char *command) {
    offer_first_column(l, prefix, "", command);
}

// Returns what a list command prints with -o json, or NULL.
static json_t *read_listing(struct line *l, const char *command) {
    struct listing listing = start_listing(l, command);
    json_t *list = listing.output != NULL ? json_loadf(listing.output, 0, NULL) : NULL;
    end_listing(l, listing);
    return list;
}

// Offers KEY=VALUE, unless `offered` has it already. Hosts choose their own labels, so a value
// that a shell could interpret is left out.
static void offer_pair(const struct line *l, const char *key, const char *value, json_t *offered) {
    char pair[WORD_MAX];
    if (key == NULL || value == NULL || key[strspn(key, NAME_LETTERS)] != '\0' ||
        value[strspn(value, NAME_LETTERS "/+")] != '\0' ||
        snprintf(pair, sizeof pair, "%s=%s", key, value) >= WORD_MAX ||
        json_object_get(offered, pair) != NULL) {
        return;
    }
    json_object_set_new(offered, pair, json_true());
    offer_completion(l, "", pair, "");
}

static void offer_labels(struct line *l) {
    json_t *agents = read_listing(l, "agent list --stale -o json"), *offered = json_object();
    for (size_t i = 0; i < json_array_size(agents); i++) {
        json_t *labels = json_object_get(json_array_get(agents, i), "labels");
        for (void *at = json_object_iter(labels); at != NULL;
             at = json_object_iter_next(labels, at)) {
            offer_pair(l, json_object_iter_key(at), json_string_value(json_object_iter_value(at)),
                       offered);
        }
    }
    json_decref(offered);
    json_decref(agents);
}

static bool has_parameter_operand(const struct line *l, const char *name) {
    size_t len = strlen(name);
    for (int i = l->command_words; i < l->n_words; i++) {
        if (strncmp(l->words[i], name, len) == 0 && l->words[i][len] == '=') {
            return true;
        }
    }
    return false;
}

// Offers NAME=CHOICE for each choice of a parameter, or NAME= if it takes any value.
static void offer_parameter(const struct line *l, const json_t *parameter, json_t *offered) {
    const char *name = json_string_value(json_object_get(parameter, "name"));
    const json_t *choices = json_object_get(parameter, "choices");
    if (name == NULL || has_parameter_operand(l, name)) {
        return;
    }
    if (json_array_size(choices) == 0) {
        offer_pair(l, name, "", offered);
    }
    for (size_t i = 0; i < json_array_size(choices); i++) {
        offer_pair(l, name, json_string_value(json_array_get(choices, i)), offered);
    }
}

static void offer_parameters(struct line *l, const char *job_name) {
    json_t *jobs = read_listing(l, "job list -o json"), *offered = json_object();
    for (size_t i = 0; i < json_array_size(jobs); i++) {
        const json_t *job = json_array_get(jobs, i);
        const char *name = json_string_value(json_object_get(job, "name"));
        const json_t *parameters = json_object_get(job, "parameters");
        bool wanted = name != NULL && strcmp(name, job_name) == 0;
        for (size_t k = 0; wanted && k < json_array_size(parameters); k++) {
            offer_parameter(l, json_array_get(parameters, k), offered);
        }
    }
    json_decref(offered);
    json_decref(jobs);
}

static bool is_command_named(const struct line *l, const char *name) {
    return l->command != NULL && strcmp(l->command->name, name) == 0;
}

// Completes only the text after the last of these separators.
static const char *keep_earlier_terms(struct line *l, const char *separators) {
    for (size_t i = 0; l->current[i] != '\0'; i++) {
        l->kept = strchr(separators, l->current[i]) != NULL ? i + 1 : l->kept;
    }
    return l->current + l->kept;
}

static void offer_agents(struct line *l) {
    const char *term = keep_earlier_terms(l, ",!&");
    if (*term != '@' && strchr(term, '=') == NULL) {
        offer_listed_names(l, "", "agent list --stale");
    }
    if (*term == '@' || *term == '\0') {
        offer_listed_names(l, "@", "group list");
    }
    if (*term != '@') {
        offer_labels(l);
    }
}

// Offers AGENT: and @GROUP: beside local files. A word with a slash needs no call to the cluster.
static void offer_copy_operand(struct line *l) {
    const char *word = l->current;
    if (word[strcspn(word, ":/")] != ':') {
        puts(":files");
    }
    if (strchr(word, '/') != NULL || *word == '.' || *word == '~') {
        return;
    }
    const char *term = keep_earlier_terms(l, ",!&");
    if (*term != '@') {
        offer_first_column(l, "", ":", "agent list --stale");
    }
    if (*term == '@' || *term == '\0') {
        offer_first_column(l, "@", ":", "group list");
    }
}

static void offer_names(const struct line *l, const char *const *names) {
    for (; *names != NULL; names++) {
        offer_completion(l, "", *names, "");
    }
}

// Offers the completions for a placeholder in the command table, such as AGENT or TASK.
static void offer_placeholder(struct line *l, const char *placeholder) {
    static const char *const LISTS[][2] = {
        {"AGENT", "agent list --stale"}, {"TASK", "task list --stale"},
        {"SESSION", "session list"},     {"RUN", "run list"},
        {"NODE", "node list"},           {"JOB", "job list"},
        {"ROLE", "role list"},           {"SCHEDULE", "schedule list"},
        {"TOKEN", "token list"},         {"JOIN-TOKEN", "agent join-token list"},
        {"CLUSTER", "cluster list"},
    };
    static const char *const PATHS[] = {"FILE", "SOURCE", "TARGET", NULL};
    char name[WORD_MAX];
    placeholder += *placeholder == '[';
    snprintf(name, sizeof name, "%.*s", (int)strcspn(placeholder, " |[].="), placeholder);
    if (strcmp(name, "AGENTS") == 0) {
        offer_agents(l);
    } else if (nl_text_is_listed(name, PATHS) || strcmp(name, "DIR") == 0) {
        puts(strcmp(name, "DIR") == 0 ? ":dirs" : ":files");
    } else if (strcmp(name, "TASK") == 0 && is_command_named(l, "task cancel")) {
        offer_listed_names(l, "",
                           "task list --stale -s pending -s dispatched -s running -s unknown");
    } else {
        for (size_t i = 0; i < sizeof LISTS / sizeof LISTS[0]; i++) {
            if (strcmp(name, LISTS[i][0]) == 0) {
                offer_listed_names(l, "", LISTS[i][1]);
            }
        }
    }
    if (strcmp(placeholder, "TASK|RUN") == 0) {
        offer_listed_names(l, "", "run list");
    }
}

// Offers the values of a lowercase placeholder such as "a|b|c". Returns false if `choices` is not
// such a list.
static bool offer_choices(const struct line *l, const char *choices) {
    char word[WORD_MAX];
    if (strchr(choices, '|') == NULL || *choices < 'a' || *choices > 'z') {
        return false;
    }
    while (*choices != '\0') {
        size_t len = strcspn(choices, "|");
        snprintf(word, sizeof word, "%.*s", (int)len, choices);
        offer_completion(l, "", word, "");
        choices += len + (choices[len] == '|');
    }
    return true;
}

// ---- the parts of a command line -------------------------------------------

// The other commands with --label mean the labels of tasks or containers.
static bool takes_agent_labels(const struct line *l) {
    return l->command != NULL && !nl_command_in_group(l->command, "task") &&
           !nl_command_in_group(l->command, "docker");
}

static void offer_flag_value(struct line *l) {
    const char *name = l->flag->name;
    const char *value = l->flag->value != NULL ? l->flag->value : "";
    if (strcmp(name, "cluster") == 0) {
        offer_listed_names(l, "", "cluster list");
    } else if (strcmp(name, "schedule") == 0) {
        offer_placeholder(l, "SCHEDULE");
    } else if (strcmp(name, "label") == 0 && takes_agent_labels(l)) {
        keep_earlier_terms(l, ",");
        offer_labels(l);
    } else if (strcmp(name, "param") == 0 && l->job != NULL) {
        offer_parameters(l, l->job);
    } else if (strcmp(name, "notify") == 0) {
        offer_listed_names(l, "", "notify list");
    } else if (strcmp(name, "agent") == 0 && strcmp(value, "AGENTS") != 0) {
        offer_placeholder(l, "AGENT");
    } else if (strcmp(name, "state") == 0 &&
               (is_command_named(l, "task list") || is_command_named(l, "task cancel"))) {
        offer_names(l, nl_task_state_names);
    } else if (strcmp(name, "state") == 0 && is_command_named(l, "agent list")) {
        offer_names(l, nl_connection_names);
        offer_completion(l, "", "paused", "");
    } else if (!offer_choices(l, value)) {
        offer_placeholder(l, value);
    }
}

static void offer_flags(const struct line *l) {
    const struct nl_arg *own = l->command != NULL ? l->command->args : NULL;
    for (const struct nl_arg *arg = own; arg != NULL && arg->name != NULL; arg++) {
        char text[NL_HELP_TEXT_MAX];
        nl_help_flag_description(text, l->command, arg);
        offer_completion(l, "--", arg->name, text);
    }
    for (const struct nl_arg *arg = NL_GLOBAL_ARGS; arg->name != NULL; arg++) {
        if (nl_args_find(own, arg->name) == NULL) {
            offer_completion(l, "--", arg->name, arg->help);
        }
    }
}

static void offer_commands(struct line *l) {
    for (const struct nl_topic *topic = NL_TOPICS; l->n_words == 0 && topic->name != NULL;
         topic++) {
        offer_completion(l, "", topic->name, nl_topic_summary(topic));
    }
    char group[NL_SPELLING_MAX];
    char word[NL_SPELLING_MAX];
    char previous[NL_SPELLING_MAX] = "";
    if (l->n_words == 0 || nl_lookup_group(l->n_words, l->words, group) != l->n_words) {
        return;
    }
    for (const struct nl_command *const *c = NL_COMMANDS; *c != NULL; c++) {
        if (!nl_command_in_group(*c, group)) {
            continue;
        }
        const char *rest = (*c)->name + strlen(group) + 1;
        snprintf(word, sizeof word, "%.*s", (int)strcspn(rest, " "), rest);
        if (strcmp(word, previous) != 0) {
            offer_completion(l, "", word, strchr(rest, ' ') == NULL ? (*c)->summary : "");
        }
        memcpy(previous, word, sizeof word);
    }
}

static void offer_operand(struct line *l) {
    const char *at = l->command->operands;
    int given = l->n_words - l->command_words;
    if (is_command_named(l, "cp")) {
        offer_copy_operand(l);
        return;
    }
    if (is_command_named(l, "agent label") && given > 0) {
        offer_labels(l);
        return;
    }
    if (is_command_named(l, "job run") && given > 0) {
        offer_parameters(l, l->words[l->command_words]);
        if (given > 1) {
            return;
        }
    }
    for (int i = l->command_words; i < l->n_words; i++) {
        const char *blank = strchr(at, ' ');
        if (blank == NULL && strstr(l->command->operands, "...") == NULL) {
            return;
        }
        at = blank != NULL ? blank + 1 : at;
    }
    // For a NAME operand, offer the names that the `list` command of the same group prints.
    char list[NL_SPELLING_MAX];
    const char *verb = strchr(l->command->name, ' ');
    if (strncmp(at, "NAME", 4) == 0 && at[4] != '=' && verb != NULL && strcmp(verb, " add") != 0) {
        snprintf(list, sizeof list, "%.*s list", (int)(verb - l->command->name), l->command->name);
        offer_listed_names(l, "", list);
    } else if (!offer_choices(l, at)) {
        offer_placeholder(l, at);
    }
}

static const struct nl_arg *find_flag(const struct line *l, const char *word) {
    const struct nl_arg *const tables[] = {l->command != NULL ? l->command->args : NULL,
                                           NL_GLOBAL_ARGS};
    for (size_t i = 0; i < 2; i++) {
        for (const struct nl_arg *arg = tables[i]; arg != NULL && arg->name != NULL; arg++) {
            if (word[1] == '-'
                    ? nl_args_spells(word + 2, strlen(word + 2), arg->name, strlen(arg->name))
                    : arg->short_name == word[strlen(word) - 1]) {
                return arg;
            }
        }
    }
    return NULL;
}

static bool is_connection_flag(const char *word) {
    static const char *const FLAGS[] = {"--addr", "--cluster", "--token-file", "--insecure", NULL};
    char name[WORD_MAX];
    snprintf(name, sizeof name, "%.*s", (int)strcspn(word, "="), word);
    return nl_text_is_listed(name, FLAGS);
}

// Parses the words before the one being completed. Returns false if nodelink should offer nothing,
// for example after "--".
static bool parse_previous_words(struct line *l, int argc, char **argv) {
    for (int i = 0; i < argc; i++) {
        if (strcmp(argv[i], "--") == 0 || l->n_words == WORDS_MAX) {
            return false;
        }
        if (argv[i][0] != '-' || argv[i][1] == '\0') {
            l->words[l->n_words++] = argv[i];
            l->n_words -= l->n_words == 1 && strcmp(argv[i], "help") == 0;
            l->command = nl_lookup_command(l->n_words, l->words, &l->command_words);
            continue;
        }
        const struct nl_arg *flag = find_flag(l, argv[i]);
        int values = flag != NULL && flag->type != NL_ARG_BOOL;
        if (i + values == argc) {
            l->flag = flag;
        } else if (values == 1 && strcmp(flag->name, "job") == 0) {
            l->job = argv[i + 1];
        } else if (is_connection_flag(argv[i]) && l->n_connection + 2 <= CONNECTION_MAX) {
            for (int k = i; k <= i + values; k++) {
                l->connection[l->n_connection++] = argv[k];
            }
        }
        i += values;
    }
    return true;
}

void nl_complete(int argc, char **argv) {
    struct line l = {.current = argc > 0 ? argv[argc - 1] : ""};
    l.current += *l.current == '\'' || *l.current == '"';
    if (!parse_previous_words(&l, argc - 1, argv)) {
        return;
    }
    if (l.flag != NULL) {
        offer_flag_value(&l);
    } else if (l.current[0] == '-') {
        offer_flags(&l);
    } else {
        offer_commands(&l);
        if (l.command != NULL) {
            offer_operand(&l);
        }
    }
}
