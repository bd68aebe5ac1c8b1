// Decides which names of a selector must belong to an agent, where exclusions are involved.
#include <string.h>

#include "common/selector/internal.h"

static bool has_name(struct nl_selector *c, const char *id, enum mode mode) {
    size_t i = nl_selector_find_name(c, id);
    for (; i < c->n_names && strcmp(c->names[i].id, id) == 0; i++) {
        if (c->names[i].mode == mode) {
            return true;
        }
    }
    return false;
}

static bool has_pattern(struct nl_selector *c, const char *id, enum mode mode) {
    for (size_t i = 0; i < c->n_wilds; i++) {
        if (c->wilds[i].mode == mode && nl_pattern_matches(&c->wilds[i].pattern, id)) {
            return true;
        }
    }
    return false;
}

// Whether a name, a range, a group's list or the list of nl_selector_limit brings in this host.
static bool is_listed(struct nl_selector *c, const char *id) {
    bool listed = has_name(c, id, ADD) || has_name(c, id, KEEP);
    for (size_t i = 0; !listed && i < c->n_groups; i++) {
        listed = is_listed(c->groups[i].choose, id);
    }
    return listed;
}

// Whether a "!" term removes this host, judged by its name alone.
static bool is_excluded(struct nl_selector *c, const char *id) {
    bool excluded = has_name(c, id, DROP) || has_pattern(c, id, DROP);
    for (size_t i = 0; !excluded && i < c->n_groups; i++) {
        struct nl_selector *group = c->groups[i].choose;
        excluded = c->groups[i].mode == DROP &&
                   (has_name(group, id, ADD) || has_pattern(group, id, ADD)) &&
                   !is_excluded(group, id);
    }
    return excluded;
}

bool nl_selector_excuses(struct nl_selector *c, const char *id) {
    return is_excluded(c, id) && (c->allows_unknown_exclusions || is_listed(c, id));
}

bool nl_selector_needs_excluded(struct nl_selector *c, const char *id) {
    return has_name(c, id, DROP) && !nl_selector_excuses(c, id);
}

void nl_selector_allow_unknown_exclusions(struct nl_selector *c) {
    c->allows_unknown_exclusions = true;
}
