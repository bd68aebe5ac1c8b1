#include "common/mistakes/mistakes.h"

#include <assert.h>
#include <stdio.h>
#include <string.h>

#include "common/base/text.h"
#include "common/proto/messages.h"
#include "common/proto/plan.h"

static const char *const RULE_NAMES[NL_RULE_COUNT] = {
    [NL_RULE_OUTDATED_KEY] = "outdated-key",
    [NL_RULE_SOFT_REBOOT] = "soft-reboot",
    [NL_RULE_WIDE_SELECTOR] = "wide-selector",
    [NL_RULE_IGNORED_INPUT] = "ignored-input",
    [NL_RULE_BASH_SYNTAX] = "bash-syntax",
    [NL_RULE_NO_SHELL] = "no-shell",
    [NL_RULE_CRON_ESCAPE] = "cron-escape",
    [NL_RULE_PARAMETER_SPELLING] = "parameter-spelling",
    [NL_RULE_EMPTY_VALUE] = "empty-value",
    [NL_RULE_SKIPPED_FILE] = "skipped-file",
    [NL_RULE_LITERAL_TARGET] = "literal-target",
    [NL_RULE_EMPTY_INPUT] = "empty-input",
    [NL_RULE_EMPTY_SECRET] = "empty-secret",
    [NL_RULE_UNQUOTED_PARAMETER] = "unquoted-parameter",
    [NL_RULE_OVERRIDDEN_FILE] = "overridden-file",
    [NL_RULE_SECRET_VARIABLE] = "secret-variable",
    [NL_RULE_NO_EFFECT] = "no-effect",
    [NL_RULE_SCHEDULE_CONFLICT] = "schedule-conflict",
    [NL_RULE_PARAMETER_AS_CODE] = "parameter-as-code",
    [NL_RULE_LAST_HOST] = "last-host",
    [NL_RULE_LOCK_IN_DOUBT] = "lock-in-doubt",
    [NL_RULE_MIXED_VERSIONS] = "mixed-versions",
    [NL_RULE_MISSING_UNIT] = "missing-unit",
    [NL_RULE_NESTED_COPY] = "nested-copy",
    [NL_RULE_LOST_SECRETS] = "lost-secrets",
    [NL_RULE_MISSING_SECRETS] = "missing-secrets",
    [NL_RULE_LOST_LIMIT] = "lost-limit",
    [NL_RULE_BROKEN_DEPENDENT] = "broken-dependent",
    [NL_RULE_LINE_ENDINGS] = "line-endings",
    [NL_RULE_UNKNOWN_VARIABLE] = "unknown-variable",
    [NL_RULE_UNKNOWN_EXCLUSION] = "unknown-exclusion",
    [NL_RULE_REPEATED_FLAG] = "repeated-flag",
    [NL_RULE_UNCHECKED_CANARY] = "unchecked-canary",
    [NL_RULE_SINGLE_BATCH] = "single-batch",
    [NL_RULE_TASK_LABEL] = "task-label",
    [NL_RULE_FORCED_REBOOT] = "forced-reboot",
    [NL_RULE_IGNORED_TIMEZONE] = "ignored-timezone",
};

// Scripts and stored definitions may still turn these off.
static const char *const DELETED_RULES[] = {
    "directory-owner", "early-rotation", "ignored-interpreter", "impossible-time", "label-list",
    "outdated-retry",  nullptr};

const char *nl_mistake_rule_name(enum nl_mistake_rule rule) {
    assert(rule < NL_RULE_COUNT);
    return RULE_NAMES[rule];
}

// Returns NL_RULE_COUNT if there is no such rule.
static unsigned find_rule(const char *name) {
    unsigned rule = 0;
    while (rule < NL_RULE_COUNT && strcmp(name, RULE_NAMES[rule]) != 0) {
        rule++;
    }
    return rule;
}

bool nl_mistake_rule_is_stored(const char *name) {
    return (NL_RULE_BIT(find_rule(name)) & NL_RULES_NOT_STORED) == 0;
}

void nl_mistakes_silence(struct nl_mistakes *found, char *const *names, size_t n_names) {
    for (size_t i = 0; i < n_names; i++) {
        found->silenced |= NL_RULE_BIT(find_rule(names[i]));
    }
}

bool nl_mistakes_names_ok(char *const *names, size_t n_names, char problem[NL_MISTAKE_LINE_SIZE]) {
    size_t i = 0;
    while (i < n_names &&
           (find_rule(names[i]) < NL_RULE_COUNT || nl_text_is_listed(names[i], DELETED_RULES))) {
        i++;
    }
    if (i == n_names) {
        return true;
    }
    int len =
        snprintf(problem, NL_MISTAKE_LINE_SIZE, "unknown rule '%.64s'; the rules are", names[i]);
    for (unsigned rule = 0; rule < NL_RULE_COUNT; rule++) {
        len += snprintf(problem + len, NL_MISTAKE_LINE_SIZE - (size_t)len, "%s %s",
                        rule > 0 ? "," : "", RULE_NAMES[rule]);
    }
    nl_text_utf8_mend(problem);
    return false;
}

// Returns the entry for a new mistake, or NULL if the list has more serious ones only.
static struct nl_mistake *find_slot(struct nl_mistakes *found, enum nl_mistake_rule rule,
                                    enum nl_mistake_level level, const char *field) {
    struct nl_mistake *least = NULL;
    for (size_t i = 0; i < found->count; i++) {
        struct nl_mistake *m = &found->items[i];
        if (m->rule == rule && strcmp(m->field, field) == 0) {
            return m->level < level ? m : NULL;
        }
        if (m->level < level && (least == NULL || m->level < least->level)) {
            least = m;
        }
    }
    return found->count < NL_MISTAKES_MAX ? &found->items[found->count++] : least;
}

// Keeps the user's own characters, except U+0080 to U+009F, which some terminals obey.
static void make_printable(char *text) {
    nl_text_utf8_mend(text);
    for (char *at = text; (at = strchr(at, '\xc2')) != NULL; at++) {
        if ((unsigned char)at[1] < 0xa0) {
            at[0] = at[1] = '?';
        }
    }
}

void nl_mistakes_add(struct nl_mistakes *found, enum nl_mistake_rule rule,
                     enum nl_mistake_level level, const char *field, const char *text,
                     const char *fix) {
    if ((found->silenced & NL_RULE_BIT(rule)) != 0) {
        return;
    }
    struct nl_mistake *m = find_slot(found, rule, level, field);
    if (m == NULL) {
        return;
    }
    m->rule = rule;
    m->level = level;
    m->stored = false;
    memcpy(m->source, found->source, sizeof m->source);
    snprintf(m->field, sizeof m->field, "%s", field);
    snprintf(m->text, sizeof m->text, "%s", text);
    snprintf(m->fix, sizeof m->fix, "%s", fix);
    make_printable(m->text);
    make_printable(m->fix);
}

void nl_mistakes_mark_stored(struct nl_mistakes *found, const struct nl_mistakes *stored) {
    for (size_t i = 0; i < found->count; i++) {
        struct nl_mistake *m = &found->items[i];
        for (size_t k = 0; !m->stored && k < stored->count; k++) {
            const struct nl_mistake *old = &stored->items[k];
            m->stored = m->rule == old->rule && strcmp(m->field, old->field) == 0 &&
                        strcmp(m->source, old->source) == 0 && strcmp(m->text, old->text) == 0 &&
                        strcmp(m->fix, old->fix) == 0;
        }
    }
}

void nl_mistakes_add_stored(struct nl_mistakes *found, const struct nl_mistakes *stored) {
    for (size_t i = 0; i < stored->count; i++) {
        const struct nl_mistake *m = &stored->items[i];
        memcpy(found->source, m->source, sizeof found->source);
        nl_mistakes_add(found, m->rule, m->level, m->field, m->text, m->fix);
    }
    found->source[0] = '\0';
    nl_mistakes_mark_stored(found, stored);
}

void nl_mistakes_remove(struct nl_mistakes *found, enum nl_mistake_rule rule) {
    size_t kept = 0;
    for (size_t i = 0; i < found->count; i++) {
        if (found->items[i].rule != rule) {
            found->items[kept++] = found->items[i];
        }
    }
    found->count = kept;
}

bool nl_mistakes_have(const struct nl_mistakes *found, enum nl_mistake_rule rule) {
    for (size_t i = 0; i < found->count; i++) {
        if (found->items[i].rule == rule) {
            return true;
        }
    }
    return false;
}

void nl_mistake_format(const struct nl_mistake *mistake, char line[NL_MISTAKE_LINE_SIZE]) {
    bool of_check = false;
    for (size_t i = 0; i < NL_PLAN_EXTRAS; i++) {
        of_check = of_check || strcmp(mistake->field, NL_PLAN_EXTRA_NAMES[i]) == 0;
    }
    snprintf(line, NL_MISTAKE_LINE_SIZE, "%s%s%s; %s [%s]", of_check ? mistake->field : "",
             of_check ? ": " : "", mistake->text, mistake->fix, RULE_NAMES[mistake->rule]);
}

bool nl_mistake_is_named_in(const char *message) {
    const char *bracket = strrchr(message, '[');
    for (unsigned rule = 0; bracket != NULL && rule < NL_RULE_COUNT; rule++) {
        size_t len = strlen(RULE_NAMES[rule]);
        if (strncmp(bracket + 1, RULE_NAMES[rule], len) == 0 &&
            strcmp(bracket + 1 + len, "]") == 0) {
            return true;
        }
    }
    return false;
}

const struct nl_mistake *nl_mistakes_refused(const struct nl_mistakes *found, bool strict) {
    const struct nl_mistake *worst = nullptr;
    for (size_t i = 0; i < found->count; i++) {
        const struct nl_mistake *m = &found->items[i];
        bool is_refused = m->level == NL_MISTAKE_HARMFUL || strict;
        if (!m->stored && is_refused && (worst == nullptr || m->level > worst->level)) {
            worst = m;
        }
    }
    return worst;
}

bool nl_mistakes_refusal(const struct nl_mistakes *found, bool strict,
                         char message[NL_MISTAKE_LINE_SIZE]) {
    const struct nl_mistake *worst = nl_mistakes_refused(found, strict);
    if (worst == nullptr) {
        return false;
    }
    nl_mistake_format(worst, message);
    size_t len = strlen(message);
    snprintf(message + len, NL_MISTAKE_LINE_SIZE - len, ". Nothing was done%s",
             worst->level == NL_MISTAKE_MINOR ? ", because strict mode is on" : "");
    len = strlen(message);
    if (strstr(worst->fix, "--no-warn") == nullptr) {
        snprintf(message + len, NL_MISTAKE_LINE_SIZE - len,
                 ". If this is intended, add --no-warn %s (in YAML and JSON, the list no_warn)",
                 RULE_NAMES[worst->rule]);
    }
    return true;
}

void nl_mistakes_to_warnings(const struct nl_mistakes *found, struct nl_warnings *ret) {
    ret->count = found->count;
    for (size_t i = 0; i < found->count; i++) {
        const struct nl_mistake *m = &found->items[i];
        Nodelink__V1__Warning *warning = ret->list[i] = &ret->storage[i];
        nodelink__v1__warning__init(warning);
        warning->rule = nl_message_text(RULE_NAMES[m->rule]);
        warning->field = nl_message_text(m->field);
        warning->text = nl_message_text(m->text);
        warning->fix = nl_message_text(m->fix);
        warning->harmful = m->level != NL_MISTAKE_MINOR && !m->stored;
    }
}
