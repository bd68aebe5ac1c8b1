#include "common/mistakes/exclusion.h"

#include <stdio.h>
#include <string.h>

#include "common/base/spelling.h"
#include "common/base/text.h"

// Whether the name is the label's value, alone or as in "role:web".
static bool describes_label(const char *name, const Nodelink__V1__Label *label) {
    size_t key_len = strlen(label->key);
    bool has_key = strncmp(name, label->key, key_len) == 0 && name[key_len] == ':';
    return strcmp(has_key ? name + key_len + 1 : name, label->value) == 0;
}

void nl_name_guess_add(struct nl_name_guess *guess, const char *id,
                       Nodelink__V1__Label *const *labels, size_t n_labels) {
    size_t distance = nl_spelling_likeness(guess->name, id);
    if (distance != SIZE_MAX && (guess->nearest[0] == '\0' || distance < guess->distance)) {
        snprintf(guess->nearest, sizeof guess->nearest, "%s", id);
        guess->distance = distance;
    }
    nl_name_guess_add_labels(guess, labels, n_labels);
}

void nl_name_guess_add_labels(struct nl_name_guess *guess, Nodelink__V1__Label *const *labels,
                              size_t n_labels) {
    for (size_t i = 0; guess->label[0] == '\0' && i < n_labels; i++) {
        if (describes_label(guess->name, labels[i])) {
            nl_text_format(guess->label, sizeof guess->label, "%s=%s", labels[i]->key,
                           labels[i]->value);
        }
    }
}

void nl_mistakes_of_exclusion(const struct nl_name_guess *guess, size_t more,
                              struct nl_mistakes *found) {
    char text[NL_MISTAKE_TEXT_SIZE], fix[NL_MISTAKE_TEXT_SIZE], others[64] = "";
    if (more > 0) {
        snprintf(others, sizeof others, " (the same applies to %zu more)", more);
    }
    nl_text_format(text, sizeof text, "no agent is called %s, so this name excludes no host%s",
                   guess->name, others);
    if (guess->is_group) {
        nl_text_format(fix, sizeof fix, "to exclude the group, write '!@%s'", guess->name);
    } else if (guess->label[0] != '\0') {
        nl_text_format(fix, sizeof fix, "to exclude hosts by label, write '!%s'", guess->label);
    } else if (guess->nearest[0] != '\0') {
        nl_text_format(fix, sizeof fix, "if you meant %s, write '!%s'", guess->nearest,
                       guess->nearest);
    } else {
        snprintf(fix, sizeof fix, "correct or remove the name (see nodelink agent list)");
    }
    nl_mistakes_add(found, NL_RULE_UNKNOWN_EXCLUSION, NL_MISTAKE_HARMFUL, "selection", text, fix);
}
