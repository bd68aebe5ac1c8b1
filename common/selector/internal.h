// The parsed form of a selector. Private to common/selector.
#ifndef NODELINK_COMMON_SELECTOR_INTERNAL_H
#define NODELINK_COMMON_SELECTOR_INTERNAL_H

#include "common/selector/fact.h"
#include "common/selector/pattern.h"
#include "common/selector/selector.h"

// A plain term adds agents, '&' keeps only those that match, and '!' excludes them.
enum mode { ADD, KEEP, DROP };

// One name that a term expands to.
struct name {
    size_t at;       // offset in `storage`, from which `id` is set later
    const char *id;  // points into `storage`
    size_t term;     // the term that it comes from
    enum mode mode;
    bool seen, optional;
};

struct wild {
    char *text;  // owned, without its sign
    struct nl_pattern pattern;
    enum mode mode;
    bool seen;
};

// A label, or a term about a host fact. Terms with the same mode and key are alternatives.
struct label {
    char *key;                  // owned
    const char *value;          // in the same allocation as `key`
    struct nl_fact_term *fact;  // owned; NULL: it is a label
    struct nl_presence_term presence;
    enum mode mode;
    bool seen;
    size_t key_end;    // once sorted: the index after its last alternative
    bool is_plain_key;  // once sorted: neither it nor a later alternative is a fact or a state
    bool given_apart;  // added by nl_selector_narrow, not parsed from text
};

struct group {
    char *name;                  // owned, with its @
    struct nl_selector *choose;  // owned
    enum mode mode;
    bool seen, kept;
};

struct finder {
    nl_selector_find find;
    void *user;
};

struct nl_selector {
    struct nl_buf storage;  // NUL-terminated ids
    struct name *names;     // owned, as are the other two; sorted once `sorted` is true
    struct wild *wilds;
    struct label *labels;
    struct group *groups;
    size_t n_names, n_wilds, n_labels, n_groups;
    size_t names_room;
    size_t terms;                  // number of terms parsed
    size_t keep_terms, last_keep;  // '&' terms with names: their count and the last one
    bool everybody, sorted;
    bool is_group, uses_facts;
    bool uses_presence, includes_gone;
    bool allows_unknown_exclusions;
    struct nl_buf texts, limits;  // the original texts, each NUL-terminated
    struct finder given, kept;
};

// Returns the index of the first name that does not sort before `id`.
size_t nl_selector_find_name(struct nl_selector *c, const char *id);
// Returns whether the selector excludes this host in a way that needs no agent with that name.
bool nl_selector_excuses(struct nl_selector *c, const char *id);

#endif
