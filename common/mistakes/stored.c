#include "common/mistakes/stored.h"

#include <ctype.h>
#include <stdio.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/mistakes/exclusion.h"
#include "common/mistakes/request.h"

typedef struct nl_stored_view View;

static constexpr size_t UNKNOWN_NAMES_MAX = 16;  // each costs a pass over the hosts

// ---- misspelled exclusions -----------------------------------------------------

// Whether only case, punctuation or a domain differs, as between web2 and Web-2.example.com.
static bool is_written_differently(const char *name, const char *id) {
    size_t len = strcspn(name, ".");
    if (name[len] == '.' && strlen(id) == len && strncmp(name, id, len) == 0) {
        return true;
    }
    for (const char *a = name, *b = id;; a++, b++) {
        // In web-1-2, the dash between the digits has a meaning.
        if (*a != *b && (a == name || !isdigit((unsigned char)a[-1]))) {
            a += strspn(a, "-_.");
            b += strspn(b, "-_.");
        }
        if (tolower((unsigned char)*a) != tolower((unsigned char)*b) || *a == '\0') {
            return *a == '\0' && *b == '\0';
        }
    }
}

// Whether `longer` has one more letter at `at`, inside a word or as a repetition.
static bool has_extra_letter(const char *longer, const char *shorter, size_t at) {
    return at > 0 && isalpha((unsigned char)longer[at - 1]) && isalpha((unsigned char)longer[at]) &&
           (isalpha((unsigned char)longer[at + 1]) || longer[at] == longer[at - 1]) &&
           strcmp(longer + at + 1, shorter + at) == 0;
}

// The cluster forgets deleted hosts, so only the spelling tells them from typos. Hosts of one fleet
// differ in a number or a letter, as web-7 and web-1 or db-a and db-b do, so those never count.
static bool is_typo_of(const char *name, const char *id) {
    size_t at = 0;
    while (name[at] != '\0' && name[at] == id[at]) {
        at++;
    }
    bool swapped = isalpha((unsigned char)name[at]) && isalpha((unsigned char)id[at]) &&
                   name[at] == id[at + 1] && name[at + 1] == id[at] &&
                   strcmp(name + at + 2, id + at + 2) == 0;
    return swapped || has_extra_letter(name, id, at) || has_extra_letter(id, name, at) ||
           is_written_differently(name, id);
}

// Returns whether the unknown name stands for a group, or for a label or host that is selected.
static bool guess_name(const View *view, struct nl_selector *selector,
                       struct nl_name_guess *guess) {
    // A label such as primary=db-1 may name a deleted host.
    bool may_be_label =
        strchr(guess->name, ':') != nullptr || strpbrk(guess->name, "0123456789") == nullptr;
    guess->is_group = view->group(view->user, guess->name) != nullptr;
    for (size_t i = 0; !guess->is_group && guess->label[0] == '\0' && i < view->n_hosts; i++) {
        struct nl_selector_agent host = view->host(view->user, i);
        host.facts = nullptr;  // facts change by themselves, so they do not rule a host out
        if (host.id == nullptr || !(view->ids_only || nl_selector_takes(selector, &host) ||
                                    nl_selector_lacks_facts(selector, &host))) {
            continue;
        }
        if (is_typo_of(guess->name, host.id)) {
            nl_text_format(guess->nearest, sizeof guess->nearest, "%s", host.id);
            return true;
        }
        nl_name_guess_add_labels(guess, host.labels, may_be_label ? host.n_labels : 0);
    }
    return guess->is_group || guess->label[0] != '\0';
}

// Clears `text` if the result does not fit, or if the name is part of a range.
static void correct_exclusion(const struct nl_name_guess *guess,
                              char text[NL_STORED_SELECTOR_SIZE]) {
    char old[NL_STORED_SELECTOR_SIZE];
    const char *meant = guess->nearest[0] != '\0' ? guess->nearest : guess->label;
    size_t len = strlen(guess->name);
    memcpy(old, text, sizeof old);
    text[0] = '\0';
    for (const char *at = old; (at = strchr(at, '!')) != nullptr;) {
        at += 1 + strspn(at + 1, " ");
        if (strncmp(at, guess->name, len) == 0 && strchr(", ", at[len]) != nullptr) {
            int n = snprintf(text, sizeof old, "%.*s%s%s%s", (int)(at - old), old,
                             guess->is_group ? "@" : "", guess->is_group ? guess->name : meant,
                             at + len);
            text[n < (int)sizeof old ? n : 0] = '\0';
            return;
        }
    }
}

struct parsing {
    const View *view;
    uint64_t silenced;
    struct nl_stored *refused;  // receives the first group with a mistake; NULL: check none
    bool is_refused;
};

static bool check_object(const View *view, const ProtobufCMessage *definition, uint64_t silenced,
                         struct nl_stored *ret);

static const char *find_group(void *user, const char *name) {
    struct parsing *p = user;
    const Nodelink__V1__GroupSet *group = p->view->group(p->view->user, name);
    if (group != nullptr && p->refused != nullptr && !p->is_refused) {
        p->is_refused = check_object(p->view, &group->base, p->silenced, p->refused);
    }
    return group != nullptr ? group->selection : "";
}

// Returns NULL for an invalid selector, which is reported when it is evaluated.
static struct nl_selector *parse(struct parsing *p, const char *text) {
    struct nl_selector *selector = nl_selector_new();
    struct nl_selector_error ignored;
    if (selector == nullptr) {
        return nullptr;
    }
    nl_selector_kept_groups(selector, find_group, p);
    if (nl_selector_add(selector, text, &ignored) != NL_OK) {
        nl_selector_free(selector);
        return nullptr;
    }
    return selector;
}

static void check_exclusions(const View *view, struct nl_stored *s) {
    if (strchr(s->selector, '!') == nullptr ||
        (s->found.silenced & NL_RULE_BIT(NL_RULE_UNKNOWN_EXCLUSION)) != 0) {
        return;
    }
    struct parsing parsing = {.view = view};
    struct nl_selector *selector = parse(&parsing, s->selector);
    const char *name = "";
    for (size_t n = 0; selector != nullptr && n < UNKNOWN_NAMES_MAX &&
                       (name = nl_selector_next_name(selector, name)) != nullptr;) {
        if (!nl_selector_needs_excluded(selector, name) || view->has_agent(view->user, name)) {
            continue;
        }
        struct nl_name_guess guess = {.name = name};
        n++;
        if (guess_name(view, selector, &guess)) {
            nl_mistakes_of_exclusion(&guess, 0, &s->found);
            correct_exclusion(&guess, s->corrected);
        }
    }
    nl_selector_free(selector);
}

// ---- objects -------------------------------------------------------------------

struct nl_stored nl_stored_describe(const ProtobufCMessage *definition) {
    if (definition->descriptor == &nodelink__v1__group_set__descriptor) {
        const Nodelink__V1__GroupSet *group = (const void *)definition;
        return (struct nl_stored){
            .kind = "group", .name = group->name, .selector = group->selection};
    }
    if (definition->descriptor == &nodelink__v1__job_set__descriptor) {
        const Nodelink__V1__JobSet *job = (const void *)definition;
        return (struct nl_stored){.kind = "job",
                                  .name = job->name,
                                  .selector = job->selection,
                                  .spec = job->spec,
                                  .rules = job->rollout};
    }
    const Nodelink__V1__Schedule *schedule = (const void *)definition;
    return (struct nl_stored){.kind = "schedule",
                              .name = schedule->name,
                              .selector = schedule->selection,
                              .spec = schedule->plan->spec,
                              .rules = schedule->plan};
}

static bool is_harmful(const View *view, const struct nl_mistake *mistake) {
    bool sh_is_bash = mistake->rule == NL_RULE_BASH_SYNTAX && strcmp(mistake->field, "cmd") == 0;
    for (size_t i = 0; sh_is_bash && i < view->n_hosts; i++) {
        sh_is_bash = nl_sh_is_bash(view->host(view->user, i).facts);
    }
    return mistake->level == NL_MISTAKE_HARMFUL && !sh_is_bash;
}

// Only the job tells which values a schedule may give it. The job's own mistakes are added as
// stored ones.
static void check_parameters(const View *view, struct nl_stored *s) {
    const Nodelink__V1__JobSet *job = s->spec != nullptr && s->spec->n_job_parameters > 0
                                          ? view->job(view->user, s->spec->job)
                                          : nullptr;
    uint64_t silenced = s->found.silenced;
    if (job != nullptr) {
        nl_mistakes_of_work(s->spec, nullptr, job, &s->found);
    }
    s->found.silenced = silenced;
}

static bool check_object(const View *view, const ProtobufCMessage *definition, uint64_t silenced,
                         struct nl_stored *ret) {
    struct nl_mistakes *found = &ret->found;
    const char *term;
    size_t kept = 0;
    *ret = nl_stored_describe(definition);
    found->silenced = silenced | NL_STORED_HARMLESS;
    nl_mistakes_of_definition(definition, nullptr, found);
    check_parameters(view, ret);
    for (size_t i = 0; i < found->count; i++) {
        if (!found->items[i].stored && is_harmful(view, &found->items[i])) {
            found->items[kept++] = found->items[i];
        }
    }
    found->count = kept;
    if (nl_mistakes_have(found, NL_RULE_WIDE_SELECTOR)) {
        nl_selector_widening_term(ret->selector, &term, ret->corrected, sizeof ret->corrected);
    } else if (strlen(ret->selector) < sizeof ret->corrected) {
        nl_text_format(ret->corrected, sizeof ret->corrected, "%s", ret->selector);
    }
    check_exclusions(view, ret);
    return found->count > 0;
}

bool nl_stored_group_is_refused(const View *view, const char *selector, uint64_t silenced,
                                struct nl_stored *ret) {
    struct parsing parsing = {.view = view, .silenced = silenced, .refused = ret};
    if (strchr(selector, '@') != nullptr) {
        nl_selector_free(parse(&parsing, selector));
    }
    return parsing.is_refused;
}

static bool check_with_groups(const View *view, const ProtobufCMessage *definition,
                              struct nl_stored *ret) {
    return check_object(view, definition, 0, ret) ||
           nl_stored_group_is_refused(view, ret->selector, ret->found.silenced, ret);
}

bool nl_stored_is_refused(const View *view, const ProtobufCMessage *definition,
                          struct nl_stored *ret) {
    const struct nl_stored own = nl_stored_describe(definition);
    if (check_with_groups(view, definition, ret)) {
        return true;
    }
    const Nodelink__V1__JobSet *job =
        own.spec != nullptr ? view->job(view->user, own.spec->job) : nullptr;
    if (job != nullptr && check_with_groups(view, &job->base, ret)) {
        return true;
    }
    const Nodelink__V1__RunPlan *rules = job != nullptr ? job->rollout : own.rules;
    for (size_t i = 0; rules != nullptr && i < rules->n_steps; i++) {
        const Nodelink__V1__JobSet *step = view->job(view->user, rules->steps[i]);
        if (step != nullptr && check_with_groups(view, &step->base, ret)) {
            return true;
        }
    }
    return false;
}

bool nl_stored_takes_no_warn(const struct nl_stored *stored) {
    return stored->rules == nullptr || stored->rules->n_steps == 0 || stored->spec->job[0] != '\0';
}

void nl_stored_refusal(const struct nl_stored *stored, char out[NL_STORED_REFUSAL_SIZE]) {
    char line[NL_MISTAKE_LINE_SIZE], next[NL_STORED_REFUSAL_SIZE / 2];
    bool can_keep = nl_stored_takes_no_warn(stored);
    nl_mistake_format(&stored->found.items[0], line);
    nl_text_format(next, sizeof next, ". Correct it with nodelink %s edit %s%s%s", stored->kind,
                   stored->name,
                   can_keep ? "; if it is intended, give that command --no-warn " : "",
                   can_keep ? nl_mistake_rule_name(stored->found.items[0].rule) : "");
    // A long explanation is cut, so that the next step always fits.
    nl_text_format(out, NL_STORED_REFUSAL_SIZE - strlen(next), "%s %s has a mistake: %s",
                   stored->kind, stored->name, line);
    nl_text_format(out + strlen(out), NL_STORED_REFUSAL_SIZE - strlen(out), "%s", next);
}
