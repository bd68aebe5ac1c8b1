// Selectors choose agents: "web-[01-20],!web-07", "role=web,&zone=eu".
//
// Terms are separated by commas, and their order does not matter. A plain term adds agents, "&term"
// must match every selected agent, and "!term" excludes agents. A term is a label KEY=VALUE or an
// id pattern, where * and ? match any characters and [1-3,9] or [1-9/4] match numbers. Plain labels
// with the same key are alternatives, and every key must match; the same holds for "&" labels.
// "@NAME" stands for the agents of a group, whose own selector cannot contain groups.
//
// A term about a host fact (fact.h) combines like a label, except that every plain or "&" term with
// < or > must match. An agent without facts is selected only if its facts could not change that.
//
// Terms about an agent's state (presence.h) combine in the same way, but never exclude an agent
// whose state the caller leaves out. An ephemeral agent that is gone counts as retired, unless the
// selector has such a term without "!".
//
// Call nl_selector_takes once for each agent. After that, the selector also knows which names match
// no agent. Not thread-safe.
#ifndef NODELINK_COMMON_SELECTOR_SELECTOR_H
#define NODELINK_COMMON_SELECTOR_SELECTOR_H

#include <nodelink/v1/control.pb-c.h>
#include <stdbool.h>
#include <stddef.h>

#include "common/base/buf.h"
#include "common/selector/presence.h"

enum {
    NL_SELECTOR_NAMES_MAX = 100000,  // total names that ranges expand to
    NL_SELECTOR_TERMS_MAX = 200,     // wildcard, label, fact and group terms
};

struct nl_selector;

struct nl_selector_error {
    size_t at;       // byte offset of the error
    char text[320];  // the message
};

struct nl_selector_agent {
    const char *id;
    Nodelink__V1__Label *const *labels;
    size_t n_labels;
    bool retired;                          // out of service: matches only its exact name
    const Nodelink__V1__HostFacts *facts;  // NULL: not known
    uint64_t now_ms;                       // wall clock, for its uptime
    const char *version;                   // of its link process; NULL or "": not known
    struct nl_presence presence;
};

// Whether the text is a selector rather than a single id.
bool nl_selector_is_expression(const char *text);

struct nl_selector *nl_selector_new(void);  // NULL: no memory
void nl_selector_free(struct nl_selector *c);

// Adds the terms of `text`; several calls build one selector. NL_EINVAL with *ret_error; NL_ENOMEM.
int nl_selector_add(struct nl_selector *c, const char *text, struct nl_selector_error *ret_error);
// Returns the selector of the group "@NAME": "" if it is empty, NULL if there is no such group. The
// text is read before the next call. Without this callback, groups are refused.
typedef const char *(*nl_selector_find)(void *user, const char *name);
void nl_selector_groups(struct nl_selector *c, nl_selector_find find, void *user);
// The same for groups stored in the cluster, which are looked up second. They may still name agents
// that have been deleted.
void nl_selector_kept_groups(struct nl_selector *c, nl_selector_find find, void *user);
// Marks the selector as a group's definition, which cannot contain other groups.
void nl_selector_inside_group(struct nl_selector *c);
// Restricts the result to these comma-separated names, which need not exist. Errors as above.
int nl_selector_limit(struct nl_selector *c, const char *names,
                      struct nl_selector_error *ret_error);
// Adds the term "&KEY=VALUE". NL_ENOMEM.
int nl_selector_narrow(struct nl_selector *c, const char *key, const char *value);
// Adds every agent that is in service, like "*".
void nl_selector_everybody(struct nl_selector *c);
// Whether any term adds agents. Without one, the selector matches nothing.
bool nl_selector_adds(const struct nl_selector *c);
// Whether any term, also inside a group, is about a host fact.
bool nl_selector_uses_facts(const struct nl_selector *c);
// The same for terms about an agent's state.
bool nl_selector_uses_presence(const struct nl_selector *c);

// Whether the agent matches.
bool nl_selector_takes(struct nl_selector *c, const struct nl_selector_agent *agent);
// Whether the agent does not match only because its facts are not known.
bool nl_selector_lacks_facts(struct nl_selector *c, const struct nl_selector_agent *agent);

// Call after testing all agents. Returns how many names matched no agent, and one of them.
size_t nl_selector_unknown(struct nl_selector *c, const char **ret_name);
// Iterates over the terms that matched no agent, except names. *state starts at 0. False: done.
bool nl_selector_idle(const struct nl_selector *c, size_t *state, char *out, size_t size);

// A client can send its selector to a node, which then lists only the agents that matter for it.
//
// *ret borrows from `c` and is freed with free(). NULL: the selector is so large that listing all
// agents is cheaper, or there is no memory.
Nodelink__V1__Selector *nl_selector_export(const struct nl_selector *c);
// NULL: it is invalid or too large, or there is no memory.
struct nl_selector *nl_selector_import(const Nodelink__V1__Selector *message);
// As nl_selector_takes, but also true for an agent that lacks facts, or without which
// nl_selector_unknown or nl_selector_idle could give another answer.
bool nl_selector_needs(struct nl_selector *c, const struct nl_selector_agent *agent);
// Whether nl_selector_needs can be true only for the ids that nl_selector_next_name gives.
bool nl_selector_only_names(const struct nl_selector *c);
// The first name that sorts after this one, by strcmp; NULL: there is none. Borrowed.
const char *nl_selector_next_name(struct nl_selector *c, const char *after);

// A set of agents that an index can find without looking at the others.
struct nl_selector_source {
    enum { NL_SOURCE_NAME, NL_SOURCE_PREFIX, NL_SOURCE_LABEL } kind;
    const char *text;  // the id, the start of the ids, or the label's key
    size_t len;        // of `text`, which may continue
    const char *value;
};
// Returns the number of agents in the source. `chosen`: they are candidates.
typedef size_t (*nl_selector_visit)(void *user, const struct nl_selector_source *source,
                                    bool chosen);
// Finds small sources that together contain every agent that the selector takes, and returns the
// sum of their sizes. With `choose`, it also visits each of them as chosen.
size_t nl_selector_sources(struct nl_selector *c, nl_selector_visit visit, void *user, bool choose);

// Compares ids in natural order: a2 before a10.
int nl_selector_order(const char *a, const char *b);
// Appends distinct ids, given in any order, as a selector: "web-[1-20],db". NL_OK, NL_ENOMEM.
int nl_selector_fold(const char *const *ids, size_t n, struct nl_buf *out);

#endif
