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
    uint64_t now_ms;                       // wall clock time, to compute the host's uptime
    const char *version;                   // the link process's version; NULL or "": unknown
    struct nl_presence presence;
};

// Whether the text is a selector rather than a single id.
bool nl_selector_is_expression(const char *text);

// Finds a label, fact or state term that adds agents beside a name, pattern or group. Points
// *ret_term at the first one and returns its length, or returns 0. `narrowed` receives the selector
// with "&" before each such term, or an empty string if that does not fit.
size_t nl_selector_widening_term(const char *text, const char **ret_term, char *narrowed,
                                 size_t size);

struct nl_selector *nl_selector_new(void);  // NULL: no memory
void nl_selector_free(struct nl_selector *c);

// Adds the terms in `text`. Several calls build one selector. Fails with NL_EINVAL, which fills in
// *ret_error, or with NL_ENOMEM.
int nl_selector_add(struct nl_selector *c, const char *text, struct nl_selector_error *ret_error);
// Returns the selector of the group "@NAME": "" if it is empty, NULL if there is no such group. The
// text is read before the next call. Without this callback, groups are refused.
typedef const char *(*nl_selector_find)(void *user, const char *name);
void nl_selector_groups(struct nl_selector *c, nl_selector_find find, void *user);
// Like nl_selector_groups, but for the groups stored in the cluster, which are looked up second.
// These groups may still name agents that have been deleted.
void nl_selector_kept_groups(struct nl_selector *c, nl_selector_find find, void *user);
// Marks the selector as a group's definition, which cannot contain other groups.
void nl_selector_inside_group(struct nl_selector *c);
// Restricts the result to these comma-separated names, which need not exist. Errors are as for
// nl_selector_add.
int nl_selector_limit(struct nl_selector *c, const char *names,
                      struct nl_selector_error *ret_error);
// Adds the term "&KEY=VALUE". Can fail with NL_ENOMEM.
int nl_selector_narrow(struct nl_selector *c, const char *key, const char *value);
// Adds every agent that is in service, like "*".
void nl_selector_everybody(struct nl_selector *c);
// Treats ephemeral agents that are gone like all others.
void nl_selector_include_gone(struct nl_selector *c);
// Whether any term adds agents. Without one, the selector matches nothing.
bool nl_selector_adds(const struct nl_selector *c);
// Whether any term, also inside a group, is about a host fact.
bool nl_selector_uses_facts(const struct nl_selector *c);
// Returns whether any term, including those inside groups, is about an agent's state.
bool nl_selector_uses_presence(const struct nl_selector *c);

// Whether the agent matches.
bool nl_selector_takes(struct nl_selector *c, const struct nl_selector_agent *agent);
// Returns whether the agent fails to match only because its facts are unknown.
bool nl_selector_lacks_facts(struct nl_selector *c, const struct nl_selector_agent *agent);

// Call after testing all agents. Returns how many names matched no agent, and one of them. A host
// that the selector both lists and excludes, as in "web-[1-9],!web-7", needs no agent.
size_t nl_selector_unknown(struct nl_selector *c, const char **ret_name);
// Returns whether the selector has the term "!ID", and that id counts as unknown without an agent.
bool nl_selector_needs_excluded(struct nl_selector *c, const char *id);
// After this call, no excluded name needs an agent.
void nl_selector_allow_unknown_exclusions(struct nl_selector *c);
// Writes the next term that matched no agent to `out`, skipping exact names. Start with *state at
// 0. Returns false when there are no more.
bool nl_selector_idle(const struct nl_selector *c, size_t *state, char *out, size_t size);

// Converts the selector to a message, so that a node can list only the agents that the client needs
// to evaluate it.
//
// The result borrows from `c` and is freed with free(). Returns NULL if the selector is so large
// that listing all agents is cheaper, or if memory runs out.
Nodelink__V1__Selector *nl_selector_export(const struct nl_selector *c);
// Builds a selector from a client's message. Returns NULL if the message is invalid or too large,
// or if memory runs out.
struct nl_selector *nl_selector_import(const Nodelink__V1__Selector *message);
// Returns whether a client needs this agent to evaluate the selector itself: the agent matches,
// lacks facts, or could change the result of nl_selector_unknown or nl_selector_idle.
bool nl_selector_needs(struct nl_selector *c, const struct nl_selector_agent *agent);
// Whether nl_selector_needs can be true only for the ids that nl_selector_next_name gives.
bool nl_selector_only_names(const struct nl_selector *c);
// Returns the selector's first name that sorts after `after` by strcmp (borrowed), or NULL if there
// is none.
const char *nl_selector_next_name(struct nl_selector *c, const char *after);

// A set of agents that an index can find without looking at the others.
struct nl_selector_source {
    enum { NL_SOURCE_NAME, NL_SOURCE_PREFIX, NL_SOURCE_LABEL } kind;
    const char *text;  // the id, the start of the ids, or the label's key
    size_t len;        // the length of `text`, which need not end with a NUL
    const char *value;
};
// Returns the number of agents in the source. If `chosen` is true, those agents are candidates for
// the selector.
typedef size_t (*nl_selector_visit)(void *user, const struct nl_selector_source *source,
                                    bool chosen);
// Finds small sources that together contain every agent that the selector matches, and returns the
// sum of their sizes. If `choose` is true, also calls `visit` for each of them with `chosen` set.
size_t nl_selector_sources(struct nl_selector *c, nl_selector_visit visit, void *user, bool choose);

// Compares ids in natural order: a2 before a10.
int nl_selector_order(const char *a, const char *b);
// The same for two elements of an array of ids, for qsort.
int nl_selector_compare(const void *a, const void *b);
// Appends a compact selector such as "web-[1-20],db" for distinct ids, given in any order. Returns
// NL_OK or NL_ENOMEM.
int nl_selector_fold(const char *const *ids, size_t n, struct nl_buf *out);

#endif
