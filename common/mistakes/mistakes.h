// The check for likely mistakes: its rules, and the list of what it has found. Pure; any thread.
#ifndef NODELINK_COMMON_MISTAKES_MISTAKES_H
#define NODELINK_COMMON_MISTAKES_MISTAKES_H

#include <nodelink/v1/header.pb-c.h>
#include <stddef.h>
#include <stdint.h>

#include "common/proto/revision.h"

enum nl_mistake_rule {
    NL_RULE_OUTDATED_KEY,
    NL_RULE_SOFT_REBOOT,
    NL_RULE_WIDE_SELECTOR,
    NL_RULE_IGNORED_INPUT,
    NL_RULE_BASH_SYNTAX,
    NL_RULE_NO_SHELL,
    NL_RULE_CRON_ESCAPE,
    NL_RULE_PARAMETER_SPELLING,
    NL_RULE_EMPTY_VALUE,
    NL_RULE_SKIPPED_FILE,
    NL_RULE_LITERAL_TARGET,
    NL_RULE_EMPTY_INPUT,
    NL_RULE_EMPTY_SECRET,
    NL_RULE_UNQUOTED_PARAMETER,
    NL_RULE_OVERRIDDEN_FILE,
    NL_RULE_SECRET_VARIABLE,
    NL_RULE_NO_EFFECT,
    NL_RULE_SCHEDULE_CONFLICT,
    NL_RULE_PARAMETER_AS_CODE,
    NL_RULE_LAST_HOST,
    NL_RULE_LOCK_IN_DOUBT,
    NL_RULE_MIXED_VERSIONS,
    NL_RULE_MISSING_UNIT,
    NL_RULE_NESTED_COPY,
    NL_RULE_LOST_SECRETS,
    NL_RULE_MISSING_SECRETS,
    NL_RULE_LOST_LIMIT,
    NL_RULE_BROKEN_DEPENDENT,
    NL_RULE_LINE_ENDINGS,
    NL_RULE_UNKNOWN_VARIABLE,
    NL_RULE_UNKNOWN_EXCLUSION,
    NL_RULE_REPEATED_FLAG,
    NL_RULE_UNCHECKED_CANARY,
    NL_RULE_SINGLE_BATCH,
    NL_RULE_TASK_LABEL,
    NL_RULE_FORCED_REBOOT,
    NL_RULE_IGNORED_TIMEZONE,
    NL_RULE_COUNT,
};

// A set of rules is a uint64_t. NL_RULE_COUNT stands for an unknown rule.
#define NL_RULE_BIT(rule) (UINT64_C(1) << (rule))
static_assert(NL_RULE_COUNT < 64, "a set of rules has a bit for each");

// The rules that depend on earlier runs or on the node's plan, and that a client cannot check.
#define NL_RULES_OF_NODE                                                        \
    (NL_RULE_BIT(NL_RULE_OUTDATED_KEY) | NL_RULE_BIT(NL_RULE_LAST_HOST) |       \
     NL_RULE_BIT(NL_RULE_LOCK_IN_DOUBT) | NL_RULE_BIT(NL_RULE_MIXED_VERSIONS) | \
     NL_RULE_BIT(NL_RULE_SINGLE_BATCH))

// The rules about one change or one call of the client. --no-warn does not store them in a
// definition, where they would stay off for later changes. Nor does it store a deleted rule.
#define NL_RULES_NOT_STORED                                                      \
    (NL_RULE_BIT(NL_RULE_LOST_SECRETS) | NL_RULE_BIT(NL_RULE_MISSING_SECRETS) |  \
     NL_RULE_BIT(NL_RULE_LOST_LIMIT) | NL_RULE_BIT(NL_RULE_BROKEN_DEPENDENT) |   \
     NL_RULE_BIT(NL_RULE_EMPTY_SECRET) | NL_RULE_BIT(NL_RULE_UNKNOWN_VARIABLE) | \
     NL_RULE_BIT(NL_RULE_COUNT) | NL_RULE_BIT(NL_RULE_MISSING_UNIT) |            \
     NL_RULE_BIT(NL_RULE_NESTED_COPY) | NL_RULE_BIT(NL_RULE_REPEATED_FLAG) |     \
     NL_RULE_BIT(NL_RULE_TASK_LABEL))

enum nl_mistake_level {
    NL_MISTAKE_MINOR,    // harmless, or only a guess: a warning, which strict mode refuses
    NL_MISTAKE_HARMFUL,  // refused, unless the caller turns the rule off
};

enum { NL_MISTAKES_MAX = 8, NL_MISTAKE_TEXT_SIZE = 320, NL_MISTAKE_LINE_SIZE = 960 };

struct nl_mistake {
    enum nl_mistake_rule rule;
    enum nl_mistake_level level;
    bool stored;                      // it was saved earlier, so an edit may keep it
    char source[NL_REVISION_SIZE];    // the checksum of the command that has it; or empty
    char field[32];                   // of the JSON form, such as "verify"; or empty
    char text[NL_MISTAKE_TEXT_SIZE];  // what would happen
    char fix[NL_MISTAKE_TEXT_SIZE];   // the corrected form
};

// Initialize with {0}. It holds one mistake for each rule and field.
struct nl_mistakes {
    uint64_t silenced;              // a bit for each rule that is off
    char source[NL_REVISION_SIZE];  // for the mistakes that are added next
    size_t count;
    struct nl_mistake items[NL_MISTAKES_MAX];
};

const char *nl_mistake_rule_name(enum nl_mistake_rule rule);
// Returns whether a saved definition keeps this rule off; see NL_RULES_NOT_STORED.
bool nl_mistake_rule_is_stored(const char *name);
// Turns the named rules off, and ignores other names.
void nl_mistakes_silence(struct nl_mistakes *found, char *const *names, size_t n_names);
// Returns whether every name is a rule, or was one. If not, explains that in `problem`.
bool nl_mistakes_names_ok(char *const *names, size_t n_names, char problem[NL_MISTAKE_LINE_SIZE]);

// Adds a mistake unless its rule is off. Long texts are cut. `text` and `fix` are phrases that
// start in lower case and have no final period. They must not contain a secret.
void nl_mistakes_add(struct nl_mistakes *found, enum nl_mistake_rule rule,
                     enum nl_mistake_level level, const char *field, const char *text,
                     const char *fix);
// Adds the mistakes of a stored definition.
void nl_mistakes_add_stored(struct nl_mistakes *found, const struct nl_mistakes *stored);
// Marks the mistakes that are also in `stored`, in the same command. A changed command can have a
// new mistake behind the first one of its rule.
void nl_mistakes_mark_stored(struct nl_mistakes *found, const struct nl_mistakes *stored);
void nl_mistakes_remove(struct nl_mistakes *found, enum nl_mistake_rule rule);
bool nl_mistakes_have(const struct nl_mistakes *found, enum nl_mistake_rule rule);

// Writes "TEXT; FIX [RULE]".
void nl_mistake_format(const struct nl_mistake *mistake, char line[NL_MISTAKE_LINE_SIZE]);
// Returns whether the message ends with a rule, as those of nl_mistake_format do. Only such a
// message is called a warning. Any other is a note.
bool nl_mistake_is_named_in(const char *message);
// Returns the most serious mistake that refuses the request, or NULL.
const struct nl_mistake *nl_mistakes_refused(const struct nl_mistakes *found, bool strict);
// Returns whether the request must be refused. If so, writes the error message.
bool nl_mistakes_refusal(const struct nl_mistakes *found, bool strict,
                         char message[NL_MISTAKE_LINE_SIZE]);

// The mistakes as messages for a reply. They point into the list of mistakes.
struct nl_warnings {
    size_t count;
    Nodelink__V1__Warning *list[NL_MISTAKES_MAX], storage[NL_MISTAKES_MAX];
};
void nl_mistakes_to_warnings(const struct nl_mistakes *found, struct nl_warnings *ret);

#endif
