#include "tools/core/lookup.h"

#include <stdint.h>
#include <stdio.h>
#include <string.h>

#include "common/base/spelling.h"
#include "common/base/text.h"

enum { SYNONYMS_MAX = 4, TOO_FAR = 1000 };

static const char *const SYNONYMS[][SYNONYMS_MAX] = {
    {"add", "create", "set"}, {"remove", "delete", "rm"}, {"list", "ls"},
    {"show", "get"},          {"resume", "unpause"},
};
static const char *const DESTRUCTIVE[] = {
    "remove", "remove-node", "delete",  "rm",        "revoke", "cancel", "kill",
    "stop",   "down",        "replace", "rotate-ca", "drill",  NULL,
};

static const char *last_word(const char *name) {
    const char *blank = strrchr(name, ' ');
    return blank != NULL ? blank + 1 : name;
}

// Replaces the verb of `name` with its synonym number *index (1 is the first). If the verb has
// fewer synonyms, subtracts their number from *index and returns false.
static bool apply_verb_synonym(char name[NL_SPELLING_MAX], size_t *index) {
    size_t at = (size_t)(last_word(name) - name);
    for (size_t i = 0; at > 0 && i < sizeof SYNONYMS / sizeof SYNONYMS[0]; i++) {
        if (!nl_text_is_listed(name + at, SYNONYMS[i])) {
            continue;
        }
        for (const char *const *verb = SYNONYMS[i]; *verb != NULL; verb++) {
            if (strcmp(*verb, name + at) != 0 && --*index == 0) {
                snprintf(name + at, NL_SPELLING_MAX - at, "%s", *verb);
                return true;
            }
        }
    }
    return false;
}

bool nl_command_spelling(const struct nl_command *command, size_t index,
                         char out[NL_SPELLING_MAX]) {
    const char *aliases = command->alias != NULL ? command->alias : "";
    snprintf(out, NL_SPELLING_MAX, "%s", command->name);
    while (index > 0 && !apply_verb_synonym(out, &index)) {
        size_t len = strcspn(aliases, ",");
        if (len == 0) {
            return false;
        }
        snprintf(out, NL_SPELLING_MAX, "%.*s", (int)len, aliases);
        aliases += len + (aliases[len] == ',');
        index--;
    }
    return true;
}

bool nl_command_in_group(const struct nl_command *command, const char *group) {
    size_t len = strlen(group);
    return strncmp(command->name, group, len) == 0 && command->name[len] == ' ';
}

// Returns the number of words in `name` if argv starts with those words, otherwise 0.
static int count_matched_words(const char *name, int argc, char **argv) {
    int words = 0;
    for (; *name != '\0'; words++) {
        size_t len = strcspn(name, " ");
        if (words >= argc || !nl_args_spells(argv[words], strlen(argv[words]), name, len)) {
            return 0;
        }
        name += len + (name[len] == ' ');
    }
    return words;
}

static const struct nl_command *find_longest_match(int argc, char **argv, bool takes_command,
                                                   int *ret_words) {
    const struct nl_command *found = NULL;
    char spelling[NL_SPELLING_MAX];
    *ret_words = 0;
    for (const struct nl_command *const *c = NL_COMMANDS; *c != NULL; c++) {
        for (size_t i = 0; nl_command_spelling(*c, i, spelling); i++) {
            int words = count_matched_words(spelling, argc, argv);
            // A command's own name wins over another command's alias.
            bool better = words > *ret_words || (words > 0 && words == *ret_words && i == 0);
            if (better && (!takes_command || (*c)->takes_command)) {
                *ret_words = words;
                found = *c;
            }
        }
    }
    return found;
}

const struct nl_command *nl_lookup_command(int argc, char **argv, int *ret_words) {
    const struct nl_command *found = NULL;
    // If the command line contains "--", prefer a nodelink command that accepts a remote command
    // after it. For example, `run list -- uptime` runs uptime on the agent named "list".
    for (int i = 0; i < argc; i++) {
        if (strcmp(argv[i], "--") == 0) {
            found = find_longest_match(argc, argv, true, ret_words);
            break;
        }
    }
    return found != NULL ? found : find_longest_match(argc, argv, false, ret_words);
}

int nl_lookup_group(int argc, char **argv, char out[NL_SPELLING_MAX]) {
    char group[NL_SPELLING_MAX];
    int most = 0;
    out[0] = '\0';
    for (const struct nl_command *const *c = NL_COMMANDS; *c != NULL; c++) {
        snprintf(group, sizeof group, "%s", (*c)->name);
        for (char *blank = strrchr(group, ' '); blank != NULL; blank = strrchr(group, ' ')) {
            *blank = '\0';
            int words = count_matched_words(group, argc, argv);
            if (words > most) {
                most = words;
                memcpy(out, group, sizeof group);
            }
        }
    }
    return most;
}

// Returns the edit distance, or TOO_FAR unless `typed` is a plausible typo or abbreviation of
// `word`. With two edits, the first letter must match, so "unlabel" is not a typo of "label".
static size_t typo_distance(const char *typed, const char *word) {
    size_t len = strlen(typed);
    size_t distance = nl_spelling_distance(typed, word);
    if (distance > 1 && len >= 3 && strncmp(typed, word, len) == 0) {
        return 1;
    }
    return distance <= 1 || (distance == 2 && len > 4 && *typed == *word) ? distance : TOO_FAR;
}

// Rates how well argv matches a command's spelling. Lower is better: more matching words win, then
// fewer edits. The first `known` words of argv are already valid, so a match must cover at least
// one more.
static size_t score_spelling(const char *spelling, int argc, char **argv, int known) {
    char word[NL_SPELLING_MAX];
    size_t total = TOO_FAR / 2;
    int i = 0;
    for (; *spelling != '\0'; i++) {
        size_t len = strcspn(spelling, " ");
        snprintf(word, sizeof word, "%.*s", (int)len, spelling);
        size_t distance = i < argc ? typo_distance(argv[i], word) : TOO_FAR;
        if (distance == TOO_FAR) {
            return TOO_FAR;
        }
        total = total + distance - 10;
        spelling += len + (spelling[len] == ' ');
    }
    return i > known ? total : TOO_FAR;
}

const char *nl_lookup_suggestion(int argc, char **argv) {
    char spelling[NL_SPELLING_MAX];
    const char *best = NULL;
    size_t best_score = TOO_FAR;
    int known = nl_lookup_group(argc, argv, spelling);
    for (const struct nl_command *const *c = NL_COMMANDS; *c != NULL; c++) {
        bool destructive = nl_text_is_listed(last_word((*c)->name), DESTRUCTIVE);
        for (size_t i = 0; nl_command_spelling(*c, i, spelling); i++) {
            size_t s = score_spelling(spelling, argc, argv, known);
            // If the best match is a destructive command, suggest neither it nor the second-best
            // match.
            if (s < best_score || (s == best_score && destructive)) {
                best = destructive ? NULL : (*c)->name;
                best_score = s;
            }
        }
    }
    for (const struct nl_topic *topic = NL_TOPICS; best == NULL && topic->name != NULL; topic++) {
        if (!nl_text_is_listed(topic->name, DESTRUCTIVE) &&
            score_spelling(topic->name, argc, argv, known) != TOO_FAR) {
            best = topic->name;
        }
    }
    return best;
}

const char *nl_topic_summary(const struct nl_topic *topic) {
    for (const struct nl_command *const *c = NL_COMMANDS; topic->summary == NULL && *c != NULL;
         c++) {
        if (strcmp((*c)->name, topic->name) == 0) {
            return (*c)->summary;
        }
    }
    return topic->summary;
}
