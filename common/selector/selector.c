#include "common/selector/selector.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/selector/internal.h"

enum { KEY_MAX = 64, PATTERN_MAX = 512, GROUP_MAX = 128 };

struct nl_selector *nl_selector_new(void) {
    return calloc(1, sizeof(struct nl_selector));
}

void nl_selector_free(struct nl_selector *c) {
    if (c == NULL) {
        return;
    }
    for (size_t i = 0; i < c->n_wilds; i++) {
        nl_pattern_close(&c->wilds[i].pattern);
        free(c->wilds[i].text);
    }
    for (size_t i = 0; i < c->n_labels; i++) {
        free(c->labels[i].key);
        free(c->labels[i].fact);
    }
    for (size_t i = 0; i < c->n_groups; i++) {
        nl_selector_free(c->groups[i].choose);
        free(c->groups[i].name);
    }
    nl_buf_close(&c->storage);
    nl_buf_close(&c->texts);
    nl_buf_close(&c->limits);
    free(c->groups);
    free(c->names);
    free(c->wilds);
    free(c->labels);
    free(c);
}

bool nl_selector_is_expression(const char *text) {
    return text[strcspn(text, ",!&@=*?[")] != '\0' || nl_fact_is_term(text, strlen(text));
}

// ---- reading ---------------------------------------------------------------

// One term of a selector: the `len` bytes at text + at, without surrounding whitespace.
struct term {
    const char *text;
    size_t at, len;
    enum mode mode;
    bool optional;  // the agents that the term names need not exist
};

static int set_parse_error(struct nl_selector_error *error, size_t at, const char *text) {
    error->at = at;
    if (text != error->text) {
        snprintf(error->text, sizeof error->text, "%s", text);
    }
    return NL_EINVAL;
}

static int add_name(void *user, const char *id) {
    struct nl_selector *c = user;
    if (c->n_names == c->names_room) {
        size_t room = c->names_room == 0 ? 16 : 2 * c->names_room;
        struct name *names = realloc(c->names, room * sizeof *names);
        if (names == NULL) {
            return NL_ENOMEM;
        }
        c->names = names;
        c->names_room = room;
    }
    c->names[c->n_names] = (struct name){.at = c->storage.len, .term = c->terms};
    int rv = nl_buf_append(&c->storage, id, strlen(id) + 1);
    c->n_names += rv == NL_OK;
    return rv;
}

// Adds every name that the pattern expands to. Returns NL_EINVAL if there are too many names.
static int add_names(struct nl_selector *c, const struct nl_pattern *pattern,
                     const struct term *t) {
    size_t before = c->n_names;
    if (nl_pattern_count(pattern) > NL_SELECTOR_NAMES_MAX - before) {
        return NL_EINVAL;
    }
    int rv = nl_pattern_names(pattern, add_name, c);
    for (size_t i = before; i < c->n_names; i++) {
        c->names[i].mode = t->mode;
        c->names[i].optional = t->optional;
    }
    if (t->mode == KEEP && c->last_keep != c->terms) {
        c->last_keep = c->terms;
        c->keep_terms++;
    }
    c->sorted = false;
    return rv;
}

// Appends a zeroed element to the array of wildcards, labels or groups. These terms are slow
// because each must be tested against every agent.
static void *append_slow_term(void **array, size_t *n, size_t size) {
    void *larger = realloc(*array, (*n + 1) * size);
    if (larger != NULL) {
        *array = larger;
        memset((char *)larger + *n * size, 0, size);
    }
    return larger != NULL ? (char *)larger + (*n)++ * size : NULL;
}

static int add_wildcard_term(struct nl_selector *c, const struct term *t,
                             struct nl_pattern *pattern) {
    struct wild *wild = append_slow_term((void **)&c->wilds, &c->n_wilds, sizeof *wild);
    size_t at;
    char error[1];
    if (wild == NULL) {
        return NL_ENOMEM;
    }
    // Parse the pattern again from an owned copy of the term, because a pattern borrows its text.
    wild->mode = t->mode;
    wild->text = strndup(t->text + t->at, t->len);
    nl_pattern_close(pattern);
    return wild->text == NULL
               ? NL_ENOMEM
               : nl_pattern_parse(wild->text, t->len, &wild->pattern, &at, error, sizeof error);
}

static int add_label(struct nl_selector *c, const char *text, size_t len, enum mode mode) {
    struct label *label = append_slow_term((void **)&c->labels, &c->n_labels, sizeof *label);
    if (label == NULL || (label->key = strndup(text, len)) == NULL) {
        return NL_ENOMEM;
    }
    char *equals = strchr(label->key, '=');
    *equals = '\0';
    label->value = equals + 1;
    label->mode = mode;
    c->sorted = false;
    return NL_OK;
}

// Returns whether the limit allows one more pattern, label or group. If not, fills in `error`.
static bool check_term_limit(const struct nl_selector *c, size_t at,
                             struct nl_selector_error *error) {
    bool room = c->n_wilds + c->n_labels + c->n_groups < NL_SELECTOR_TERMS_MAX;
    if (!room) {
        snprintf(error->text, sizeof error->text,
                 "the selector has more than %d patterns, labels and groups",
                 NL_SELECTOR_TERMS_MAX);
        set_parse_error(error, at, error->text);
    }
    return room;
}

static int read_label(struct nl_selector *c, const struct term *t,
                      struct nl_selector_error *error) {
    const char *text = t->text + t->at;
    size_t key_len = (size_t)((const char *)memchr(text, '=', t->len) - text);
    char key[KEY_MAX + 2];
    snprintf(key, sizeof key, "%.*s", (int)key_len, text);
    if (key_len > 1 && key_len <= KEY_MAX && key[key_len - 1] == '!') {
        snprintf(error->text, sizeof error->text, "to exclude agents with a label, write !%.*s%.*s",
                 (int)key_len - 1, text, (int)(t->len - key_len), text + key_len);
        return set_parse_error(error, t->at + key_len - 1, error->text);
    }
    if (key_len > 1 && key_len <= KEY_MAX && strchr("<>", key[key_len - 1]) != NULL) {
        return set_parse_error(
            error, t->at + key_len - 1,
            "only host facts can be compared; their names start with a dot: .cpus>=8");
    }
    if (key_len > KEY_MAX || !nl_text_label_ok(key, "")) {
        return set_parse_error(error, t->at, "invalid label key; expected KEY=VALUE");
    }
    return check_term_limit(c, t->at, error) ? add_label(c, text, t->len, t->mode) : NL_EINVAL;
}

// Adds a fact term as a label. Labels with the same key are alternatives, so a term with = uses the
// fact's name as its key. A comparison uses its whole text, because every comparison must match:
// ".cpus>=4,.cpus<=8" is a range.
static int read_fact(struct nl_selector *c, const struct term *t, struct nl_selector_error *error) {
    struct nl_fact_term term;
    char key[2 * NL_FACT_TEXT_MAX];
    if (nl_fact_parse(t->text + t->at, t->len, &term, error->text, sizeof error->text) != NL_OK) {
        return set_parse_error(error, t->at, error->text);
    }
    if (!check_term_limit(c, t->at, error)) {
        return NL_EINVAL;
    }
    nl_fact_format(&term, key, sizeof key);
    if (term.accepts == NL_FACT_EQUAL) {
        key[strcspn(key, "=")] = '\0';
    }
    struct label *label = append_slow_term((void **)&c->labels, &c->n_labels, sizeof *label);
    if (label == NULL || (label->key = strdup(key)) == NULL ||
        (label->fact = malloc(sizeof term)) == NULL) {
        return NL_ENOMEM;
    }
    *label->fact = term;
    label->mode = t->mode;
    c->sorted = false;
    c->uses_facts = true;
    return NL_OK;
}

// Adds a .state or .offline term. Several .state terms are alternatives, but every .offline
// comparison must match. Returns NL_ENOTFOUND for any other kind of term.
static int read_presence(struct nl_selector *c, const struct term *t,
                         struct nl_selector_error *error) {
    struct nl_presence_term term;
    int rv = nl_presence_parse(t->text + t->at, t->len, &term, error->text, sizeof error->text);
    if (rv != NL_OK) {
        return rv == NL_EINVAL ? set_parse_error(error, t->at, error->text) : rv;
    }
    if (!check_term_limit(c, t->at, error)) {
        return NL_EINVAL;
    }
    size_t key_len = term.kind == NL_TERM_OFFLINE ? t->len : strlen(".state");
    struct label *label = append_slow_term((void **)&c->labels, &c->n_labels, sizeof *label);
    if (label == NULL || (label->key = strndup(t->text + t->at, key_len)) == NULL) {
        return NL_ENOMEM;
    }
    label->presence = term;
    label->mode = t->mode;
    label->seen = true;  // do not warn if no agent is in this state
    c->sorted = false;
    c->uses_presence = true;
    c->includes_gone = c->includes_gone || t->mode != DROP;
    return NL_OK;
}

static int read_id_pattern(struct nl_selector *c, const struct term *t,
                           struct nl_selector_error *error) {
    struct nl_pattern pattern;
    const char *text = t->text + t->at;
    size_t at = 0;
    int rv = nl_pattern_parse(text, t->len, &pattern, &at, error->text, sizeof error->text);
    if (rv == NL_EINVAL) {
        rv = set_parse_error(error, t->at + at, error->text);
    } else if (rv == NL_OK && (*text == '-' || *text == '.')) {
        rv = set_parse_error(error, t->at, "an agent id cannot start with this character");
    } else if (rv == NL_OK && pattern.wild) {
        rv = t->len > PATTERN_MAX ? set_parse_error(error, t->at, "this pattern is too long")
             : check_term_limit(c, t->at, error) ? add_wildcard_term(c, t, &pattern)
                                                 : NL_EINVAL;
    } else if (rv == NL_OK) {
        rv = add_names(c, &pattern, t);
        if (rv == NL_EINVAL) {
            snprintf(error->text, sizeof error->text,
                     "the selector has more than %d names; use * to match any number of agents",
                     NL_SELECTOR_NAMES_MAX);
            rv = set_parse_error(error, t->at, error->text);
        } else if (rv == NL_ETOOBIG) {
            rv = set_parse_error(error, t->at, "an id has at most 128 characters");
        }
    }
    nl_pattern_close(&pattern);
    return rv;
}

static bool is_blank(char c) {
    return c == ' ' || c == '\t' || c == '\n' || c == '\r';
}

// Returns the term that starts at *at and advances *at, to SIZE_MAX after the last term.
static struct term next_term(const char *text, size_t *at) {
    size_t begin = *at, end = begin;
    // A comma inside brackets does not end the term. An unclosed bracket is an error anyway.
    for (bool inside = false; text[end] != '\0' && (inside || text[end] != ','); end++) {
        inside = text[end] == '[' || (inside && text[end] != ']');
    }
    *at = text[end] == ',' ? end + 1 : SIZE_MAX;
    while (end > begin && is_blank(text[end - 1])) {
        end--;
    }
    while (begin < end && is_blank(text[begin])) {
        begin++;
    }
    return (struct term){.text = text, .at = begin, .len = end - begin};
}

static bool adds_by_filter(const struct term *t) {
    const char *text = t->text + t->at;
    return t->len > 0 && strchr("!&@", *text) == NULL &&
           (*text == '.' || memchr(text, '=', t->len) != NULL);
}

size_t nl_selector_widening_term(const char *text, const char **ret_term, char *narrowed,
                                 size_t size) {
    size_t first_len = 0, used = 0;
    bool has_names = false;
    for (size_t at = 0; at != SIZE_MAX;) {
        struct term t = next_term(text, &at);
        bool filter = adds_by_filter(&t);
        if (filter && first_len == 0) {
            *ret_term = text + t.at;
            first_len = t.len;
        }
        has_names = has_names || (t.len > 0 && !filter && strchr("!&", text[t.at]) == NULL);
        if (t.len > 0 && used < size) {
            used += (size_t)snprintf(narrowed + used, size - used, "%s%s%.*s", used > 0 ? "," : "",
                                     filter ? "&" : "", (int)t.len, text + t.at);
        }
    }
    if (used == 0 || used >= size) {
        narrowed[0] = '\0';
    }
    return has_names ? first_len : 0;
}

// Adds a comma-separated list of names. The whole list counts as one term.
static int add_name_list(struct nl_selector *c, const char *names, enum mode mode, bool optional,
                         struct nl_selector_error *error) {
    int rv = NL_OK;
    c->terms++;
    for (size_t at = 0; rv == NL_OK && at != SIZE_MAX;) {
        struct term t = next_term(names, &at);
        t.mode = mode;
        t.optional = optional;
        rv = t.len > 0 ? read_id_pattern(c, &t, error) : NL_OK;
    }
    return rv;
}

// Returns the selector text of the named group, or NULL if there is no such group. *ret_kept tells
// whether the group is stored in the cluster.
static const char *find_group(const struct nl_selector *c, const char *name, bool *ret_kept) {
    const char *text = c->given.find != NULL ? c->given.find(c->given.user, name) : NULL;
    *ret_kept = text == NULL;
    return text == NULL && c->kept.find != NULL ? c->kept.find(c->kept.user, name) : text;
}

static int add_group(struct nl_selector *c, const struct term *t, const char *text, bool kept,
                     struct nl_selector_error *error) {
    struct group *group = append_slow_term((void **)&c->groups, &c->n_groups, sizeof *group);
    if (group == NULL || (group->name = strndup(t->text + t->at, t->len)) == NULL ||
        (group->choose = nl_selector_new()) == NULL) {
        return NL_ENOMEM;
    }
    group->mode = t->mode;
    group->kept = kept;
    nl_selector_inside_group(group->choose);
    int rv = *text != '\0' ? nl_selector_add(group->choose, text, error) : NL_OK;
    c->uses_facts = c->uses_facts || group->choose->uses_facts;
    c->uses_presence = c->uses_presence || group->choose->uses_presence;
    c->includes_gone = c->includes_gone || (t->mode != DROP && group->choose->includes_gone);
    if (rv == NL_EINVAL) {
        char why[sizeof error->text];
        snprintf(why, sizeof why, "%s", error->text);
        nl_text_format(error->text, sizeof error->text, "group %s: %.200s", group->name, why);
        rv = set_parse_error(error, t->at, error->text);
    }
    return rv;
}

static int read_group(struct nl_selector *c, const struct term *t,
                      struct nl_selector_error *error) {
    char name[GROUP_MAX + 1];
    bool kept;
    snprintf(name, sizeof name, "%.*s", (int)t->len - 1, t->text + t->at + 1);
    if (c->is_group) {
        return set_parse_error(error, t->at, "a group cannot contain other groups");
    }
    if (c->given.find == NULL && c->kept.find == NULL) {
        return set_parse_error(
            error, t->at,
            "groups (@NAME) are not available here; give the agents a label and write KEY=VALUE");
    }
    const char *text = t->len - 1 <= GROUP_MAX ? find_group(c, name, &kept) : NULL;
    if (text == NULL) {
        snprintf(error->text, sizeof error->text, "there is no group %s", name);
        return set_parse_error(error, t->at, error->text);
    }
    return check_term_limit(c, t->at, error) ? add_group(c, t, text, kept, error) : NL_EINVAL;
}

static int read_term(struct nl_selector *c, struct term *t, struct nl_selector_error *error) {
    bool drop = t->len > 0 && t->text[t->at] == '!';
    if (drop || (t->len > 0 && t->text[t->at] == '&')) {
        t->mode = drop ? DROP : KEEP;
        do {
            t->at++;
            t->len--;
        } while (t->len > 0 && t->text[t->at] == ' ');
    }
    if (t->len == 0) {
        return set_parse_error(error, t->at, "a name is missing here");
    }
    if (t->text[t->at] == '@') {
        return read_group(c, t, error);
    }
    c->terms++;
    if (nl_fact_is_term(t->text + t->at, t->len)) {
        int rv = read_presence(c, t, error);
        return rv == NL_ENOTFOUND ? read_fact(c, t, error) : rv;
    }
    return memchr(t->text + t->at, '=', t->len) != NULL ? read_label(c, t, error)
                                                        : read_id_pattern(c, t, error);
}

// Replaces the error of a term that is a pattern of Ansible, such as "web:!db".
static void explain_colon(const struct term *t, struct nl_selector_error *error) {
    for (size_t i = t->at; i + 1 < t->at + t->len; i++) {
        if (t->text[i] == ':' && (t->text[i + 1] == '!' || t->text[i + 1] == '&')) {
            set_parse_error(error, i, "separate terms with commas, as in 'web-*,!web-1'");
            return;
        }
    }
}

int nl_selector_add(struct nl_selector *c, const char *text, struct nl_selector_error *ret_error) {
    int rv = nl_buf_append(&c->texts, text, strlen(text) + 1);
    for (size_t at = 0; rv == NL_OK && at != SIZE_MAX;) {
        struct term t = next_term(text, &at);
        rv = read_term(c, &t, ret_error);
        if (rv == NL_EINVAL) {
            explain_colon(&t, ret_error);
        }
    }
    return rv;
}

int nl_selector_limit(struct nl_selector *c, const char *names,
                      struct nl_selector_error *ret_error) {
    int rv = nl_buf_append(&c->limits, names, strlen(names) + 1);
    return rv == NL_OK ? add_name_list(c, names, KEEP, true, ret_error) : rv;
}

void nl_selector_groups(struct nl_selector *c, nl_selector_find find, void *user) {
    c->given = (struct finder){find, user};
}

void nl_selector_kept_groups(struct nl_selector *c, nl_selector_find find, void *user) {
    c->kept = (struct finder){find, user};
}

void nl_selector_inside_group(struct nl_selector *c) {
    c->is_group = true;
}

int nl_selector_narrow(struct nl_selector *c, const char *key, const char *value) {
    struct nl_buf text = {0};
    int rv = nl_buf_printf(&text, "%s=%s", key, value);
    rv = rv == NL_OK ? add_label(c, (const char *)text.data, text.len, KEEP) : rv;
    if (rv == NL_OK) {
        c->labels[c->n_labels - 1].given_apart = true;
    }
    nl_buf_close(&text);
    return rv;
}

void nl_selector_everybody(struct nl_selector *c) {
    c->everybody = true;
}

bool nl_selector_adds(const struct nl_selector *c) {
    bool adds = c->everybody;
    for (size_t i = 0; !adds && i < c->n_names; i++) {
        adds = c->names[i].mode == ADD;
    }
    for (size_t i = 0; !adds && i < c->n_wilds; i++) {
        adds = c->wilds[i].mode == ADD;
    }
    for (size_t i = 0; !adds && i < c->n_labels; i++) {
        adds = c->labels[i].mode == ADD;
    }
    for (size_t i = 0; !adds && i < c->n_groups; i++) {
        adds = c->groups[i].mode == ADD;
    }
    return adds;
}

bool nl_selector_uses_facts(const struct nl_selector *c) {
    return c->uses_facts;
}

void nl_selector_include_gone(struct nl_selector *c) {
    c->includes_gone = true;
}

bool nl_selector_uses_presence(const struct nl_selector *c) {
    return c->uses_presence;
}

// ---- matching --------------------------------------------------------------

static int compare_names(const void *left, const void *right) {
    const struct name *a = left, *b = right;
    int order = strcmp(a->id, b->id);
    return order != 0 ? order : (a->term > b->term) - (a->term < b->term);
}

static int compare_labels(const void *left, const void *right) {
    const struct label *a = left, *b = right;
    return a->mode != b->mode ? (int)a->mode - (int)b->mode : strcmp(a->key, b->key);
}

static void sort_names_and_labels(struct nl_selector *c) {
    for (size_t i = 0; i < c->n_names; i++) {
        c->names[i].id = (const char *)c->storage.data + c->names[i].at;
    }
    if (c->n_names > 0) {
        qsort(c->names, c->n_names, sizeof *c->names, compare_names);
    }
    if (c->n_labels > 0) {
        qsort(c->labels, c->n_labels, sizeof *c->labels, compare_labels);
    }
    for (size_t i = c->n_labels; i-- > 0;) {
        bool continues = i + 1 < c->n_labels && compare_labels(&c->labels[i], &c->labels[i + 1]) == 0;
        struct label *label = &c->labels[i];
        label->key_end = continues ? label[1].key_end : i + 1;
        label->is_plain_key = label->value != NULL && (!continues || label[1].is_plain_key);
    }
    c->sorted = true;
}

// The combined result of all terms for one agent.
struct opinion {
    bool added, dropped;
    size_t kept;  // '&' terms with names that match the agent
    bool unkept;  // another kind of '&' term does not match
};

static void record_term_result(struct opinion *o, enum mode mode, bool fits) {
    o->added = o->added || (mode == ADD && fits);
    o->dropped = o->dropped || (mode == DROP && fits);
    o->unkept = o->unkept || (mode == KEEP && !fits);
}

size_t nl_selector_find_name(struct nl_selector *c, const char *id) {
    size_t from = 0, to = c->n_names;
    if (!c->sorted) {
        sort_names_and_labels(c);
    }
    while (from < to) {
        size_t middle = from + (to - from) / 2;
        bool before = strcmp(c->names[middle].id, id) < 0;
        from = before ? middle + 1 : from;
        to = before ? to : middle;
    }
    return from;
}

static void evaluate_names(struct nl_selector *c, const char *id, struct opinion *o) {
    size_t from = nl_selector_find_name(c, id), last = 0;
    for (; from < c->n_names && strcmp(c->names[from].id, id) == 0; from++) {
        struct name *name = &c->names[from];
        name->seen = true;
        record_term_result(o, name->mode, true);
        // Count each '&' term only once. Term numbers start at 1, so none equals the initial
        // `last`.
        o->kept += name->mode == KEEP && name->term != last;
        last = name->term;
    }
}

// Evaluates plain labels that have the same key.
static bool has_one_label(const struct nl_selector_agent *agent, struct label *labels, size_t n) {
    bool has = false;
    for (size_t i = 0; i < agent->n_labels; i++) {
        const Nodelink__V1__Label *own = agent->labels[i];
        if (own->key[0] != labels->key[0] || strcmp(own->key, labels->key) != 0) {
            continue;
        }
        for (size_t k = 0; k < n; k++) {
            if (own->value[0] == labels[k].value[0] && strcmp(own->value, labels[k].value) == 0) {
                has = labels[k].seen = true;
            }
        }
    }
    return has;
}

// Decides how a fact term is evaluated when the agent's fact is unknown. AGAINST assumes the result
// that excludes the agent, and IN_FAVOR assumes the result that selects it.
enum guess { AGAINST, IN_FAVOR };

static enum guess guess_for_mode(enum mode mode, enum guess guess) {
    return (mode == DROP) == (guess == AGAINST) ? IN_FAVOR : AGAINST;
}

static bool evaluate_fact(struct label *label, const struct nl_selector_agent *agent,
                          enum guess guess) {
    if (!nl_fact_is_known(label->fact, agent)) {
        return guess_for_mode(label->mode, guess) == IN_FAVOR;
    }
    bool fits = nl_fact_matches(label->fact, agent);
    label->seen = label->seen || fits;
    return fits;
}

// Evaluates a term about the agent's state. `excluding` is true inside a group that follows "!". An
// unknown state never excludes the agent.
static bool evaluate_presence(const struct label *label, const struct nl_selector_agent *agent,
                              bool excluding) {
    if (agent->presence.connection == 0) {
        return (label->mode == DROP) == excluding;
    }
    return nl_presence_matches(&label->presence, &agent->presence, agent->now_ms);
}

static bool evaluate_label(struct label *label, const struct nl_selector_agent *agent,
                           enum guess guess, bool excluding) {
    if (label->presence.kind != NL_TERM_NONE) {
        return evaluate_presence(label, agent, excluding);
    }
    return label->fact != NULL ? evaluate_fact(label, agent, guess) : has_one_label(agent, label, 1);
}

// Evaluates the label terms, which are sorted by mode and key. For each key, at least one label
// must match.
static void evaluate_labels(struct nl_selector *c, const struct nl_selector_agent *agent,
                            enum guess guess, bool excluding, struct opinion *o) {
    bool any = false, all = true;
    for (size_t i = 0; i < c->n_labels; i = c->labels[i].key_end) {
        struct label *first = &c->labels[i];
        bool one = false;
        if (first->is_plain_key) {
            one = has_one_label(agent, first, first->key_end - i);
        }
        for (size_t k = i; !first->is_plain_key && k < first->key_end; k++) {
            one = evaluate_label(&c->labels[k], agent, guess, excluding) || one;
        }
        if (first->mode == ADD) {
            any = true;
            all = all && one;
        } else {
            record_term_result(o, first->mode, one);
        }
    }
    record_term_result(o, ADD, any && all && !agent->retired);
}

static bool evaluate_selector(struct nl_selector *c, const struct nl_selector_agent *agent,
                              enum guess guess, bool excluding) {
    struct opinion o = {.added = c->everybody && !agent->retired};
    evaluate_names(c, agent->id, &o);  // also sorts the labels
    for (size_t i = 0; i < c->n_wilds; i++) {
        struct wild *wild = &c->wilds[i];
        bool fits = nl_pattern_matches(&wild->pattern, agent->id);
        wild->seen = wild->seen || fits;
        record_term_result(&o, wild->mode, fits && (wild->mode != ADD || !agent->retired));
    }
    evaluate_labels(c, agent, guess, excluding, &o);
    for (size_t i = 0; i < c->n_groups; i++) {
        struct group *group = &c->groups[i];
        bool fits = evaluate_selector(group->choose, agent, AGAINST, group->mode == DROP);
        group->seen = group->seen || fits;
        if (!fits && guess_for_mode(group->mode, guess) == IN_FAVOR) {
            fits = group->choose->uses_facts &&
                   evaluate_selector(group->choose, agent, IN_FAVOR, group->mode == DROP);
        }
        record_term_result(&o, group->mode, fits);
    }
    return o.added && !o.dropped && !o.unkept && o.kept == c->keep_terms;
}

static bool selects_agent(struct nl_selector *c, const struct nl_selector_agent *agent,
                          enum guess guess) {
    if (c->includes_gone || !nl_presence_is_gone(&agent->presence)) {
        return evaluate_selector(c, agent, guess, false);
    }
    // An ephemeral agent that is gone counts as retired, so it matches only its exact name. An
    // excluded group ("!@NAME") must still be able to exclude it, so the selector must match the
    // agent both as it is and as retired.
    struct nl_selector_agent gone = *agent;
    gone.retired = true;
    return evaluate_selector(c, agent, guess, false) && evaluate_selector(c, &gone, guess, false);
}

bool nl_selector_takes(struct nl_selector *c, const struct nl_selector_agent *agent) {
    return selects_agent(c, agent, AGAINST);
}

bool nl_selector_lacks_facts(struct nl_selector *c, const struct nl_selector_agent *agent) {
    return c->uses_facts && selects_agent(c, agent, IN_FAVOR) && !selects_agent(c, agent, AGAINST);
}

// ---- unmatched terms -------------------------------------------------------

// `c` is the selector `whole` or one of its groups.
static size_t count_unknown(struct nl_selector *whole, struct nl_selector *c,
                            const char **ret_name) {
    const char *last = "";
    size_t n = 0;
    *ret_name = NULL;
    if (!c->sorted) {  // no agent has been tested
        sort_names_and_labels(c);
    }
    for (size_t i = 0; i < c->n_names; i++) {
        const struct name *name = &c->names[i];
        if (name->seen || name->optional || strcmp(name->id, last) == 0 ||
            nl_selector_excuses(whole, name->id)) {
            continue;
        }
        last = name->id;
        *ret_name = *ret_name == NULL || nl_selector_order(last, *ret_name) < 0 ? last : *ret_name;
        n++;
    }
    for (size_t i = 0; i < c->n_groups; i++) {
        const char *name = NULL;
        n += c->groups[i].kept ? 0 : count_unknown(whole, c->groups[i].choose, &name);
        *ret_name = *ret_name == NULL ? name : *ret_name;
    }
    return n;
}

size_t nl_selector_unknown(struct nl_selector *c, const char **ret_name) {
    return count_unknown(c, c, ret_name);
}

bool nl_selector_idle(const struct nl_selector *c, size_t *state, char *out, size_t size) {
    size_t labels = c->n_wilds, groups = labels + c->n_labels;
    for (size_t i; (i = *state) < groups + c->n_groups;) {
        ++*state;
        if (i < labels && !c->wilds[i].seen) {
            snprintf(out, size, "%s", c->wilds[i].text);
            return true;
        }
        if (i >= labels && i < groups && !c->labels[i - labels].seen) {
            const struct label *label = &c->labels[i - labels];
            if (label->fact != NULL) {
                nl_fact_format(label->fact, out, size);
            } else {
                snprintf(out, size, "%s=%s", label->key, label->value);
            }
            return true;
        }
        if (i >= groups && !c->groups[i - groups].seen) {
            snprintf(out, size, "%s", c->groups[i - groups].name);
            return true;
        }
    }
    return false;
}

// ---- on behalf of a client -------------------------------------------------

// How many patterns, labels and groups have matched an agent so far.
static size_t count_matched_terms(const struct nl_selector *c) {
    size_t n = 0;
    for (size_t i = 0; i < c->n_wilds; i++) {
        n += c->wilds[i].seen;
    }
    for (size_t i = 0; i < c->n_labels; i++) {
        n += c->labels[i].seen;
    }
    for (size_t i = 0; i < c->n_groups; i++) {
        n += c->groups[i].seen;
    }
    return n;
}

// Returns whether a term requires an agent with this id, so that its absence would be reported.
static bool is_required_name(struct nl_selector *c, const char *id) {
    bool named = false;
    for (size_t i = nl_selector_find_name(c, id); i < c->n_names && strcmp(c->names[i].id, id) == 0;
         i++) {
        named = named || !c->names[i].optional;
    }
    for (size_t i = 0; !named && i < c->n_groups; i++) {
        named = is_required_name(c->groups[i].choose, id);
    }
    return named;
}

bool nl_selector_needs(struct nl_selector *c, const struct nl_selector_agent *agent) {
    size_t seen = count_matched_terms(c);
    return nl_selector_takes(c, agent) || count_matched_terms(c) != seen ||
           is_required_name(c, agent->id) || nl_selector_lacks_facts(c, agent);
}

bool nl_selector_only_names(const struct nl_selector *c) {
    bool only = !c->everybody && c->n_wilds == 0 && c->n_labels == 0;
    for (size_t i = 0; only && i < c->n_groups; i++) {
        only = nl_selector_only_names(c->groups[i].choose);
    }
    return only;
}

const char *nl_selector_next_name(struct nl_selector *c, const char *after) {
    size_t at = nl_selector_find_name(c, after);
    while (at < c->n_names && strcmp(c->names[at].id, after) == 0) {
        at++;
    }
    const char *next = at < c->n_names ? c->names[at].id : NULL;
    for (size_t i = 0; i < c->n_groups; i++) {
        const char *name = nl_selector_next_name(c->groups[i].choose, after);
        next = name != NULL && (next == NULL || strcmp(name, next) < 0) ? name : next;
    }
    return next;
}

// ---- for an index ----------------------------------------------------------

// Visits the labels that start at index *at and are alternatives to each other, and advances *at
// past them.
static size_t visit_label_key(const struct nl_selector *c, size_t *at, nl_selector_visit visit,
                              void *user, bool choose) {
    static const struct nl_selector_source ALL = {NL_SOURCE_PREFIX, "", 0, NULL};
    const struct label *first = &c->labels[*at];
    size_t size = 0;
    for (; *at < c->n_labels && compare_labels(first, &c->labels[*at]) == 0; ++*at) {
        const struct label *label = &c->labels[*at];
        const struct nl_selector_source source = {NL_SOURCE_LABEL, label->key, strlen(label->key),
                                                  label->value};
        bool indexed = label->fact == NULL && label->presence.kind == NL_TERM_NONE;
        size += visit(user, indexed ? &source : &ALL, choose);
    }
    return size;
}

// Visits the label key that matches the fewest agents, which is enough because every key must
// match. Returns the number of those agents, or SIZE_MAX if there is no key.
static size_t visit_rarest_key(const struct nl_selector *c, enum mode mode, nl_selector_visit visit,
                               void *user, bool choose) {
    size_t least = SIZE_MAX, rarest = 0;
    for (size_t at = 0; at < c->n_labels;) {
        size_t first = at, size = visit_label_key(c, &at, visit, user, false);
        if (c->labels[first].mode == mode && size < least) {
            least = size;
            rarest = first;
        }
    }
    return choose && least != SIZE_MAX ? visit_label_key(c, &rarest, visit, user, true) : least;
}

static size_t visit_adding_terms(struct nl_selector *c, nl_selector_visit visit, void *user,
                                 bool choose) {
    struct nl_selector_source source = {NL_SOURCE_PREFIX, "", 0, NULL};
    if (c->everybody) {
        return visit(user, &source, choose);
    }
    size_t size = visit_rarest_key(c, ADD, visit, user, choose);
    size = size != SIZE_MAX ? size : 0;
    for (size_t i = 0; i < c->n_wilds; i++) {
        source.text = c->wilds[i].text;
        source.len = strcspn(source.text, "*?[");
        size += c->wilds[i].mode == ADD ? visit(user, &source, choose) : 0;
    }
    for (size_t i = 0; i < c->n_names; i++) {
        const char *id = c->names[i].id;
        source = (struct nl_selector_source){NL_SOURCE_NAME, id, strlen(id), NULL};
        size += c->names[i].mode == ADD ? visit(user, &source, choose) : 0;
    }
    for (size_t i = 0; i < c->n_groups; i++) {
        const struct group *group = &c->groups[i];
        size += group->mode == ADD ? nl_selector_sources(group->choose, visit, user, choose) : 0;
    }
    return size;
}

size_t nl_selector_sources(struct nl_selector *c, nl_selector_visit visit, void *user,
                           bool choose) {
    if (!c->sorted) {
        sort_names_and_labels(c);
    }
    size_t added = visit_adding_terms(c, visit, user, false);
    if (visit_rarest_key(c, KEEP, visit, user, false) < added) {
        return visit_rarest_key(c, KEEP, visit, user, choose);
    }
    return choose ? visit_adding_terms(c, visit, user, true) : added;
}
