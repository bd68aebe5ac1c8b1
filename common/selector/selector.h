// Which agents are meant: "web-[01-20],!web-07", "role=web,&zone=eu".
//
// Terms are joined by commas, and their order never matters. A plain term adds agents, "&term" has
// to hold for each, "!term" leaves out. A term is an id, where * and ? stand for any characters and
// [1-3,9] or [1-9/4] for numbers, or a label KEY=VALUE. Of plain labels with the same key one has
// to hold, and of each key; the same goes for those with "&". "@NAME" is a group, if there are any:
// all that its own selection means, which holds no other groups.
//
// Each agent of the list is asked about once; then a name that nobody has is known, too. Not
// thread-safe.
#ifndef NODELINK_COMMON_SELECTOR_SELECTOR_H
#define NODELINK_COMMON_SELECTOR_SELECTOR_H

#include <nodelink/v1/control.pb-c.h>
#include <stdbool.h>
#include <stddef.h>

#include "common/base/buf.h"

enum {
    NL_SELECTOR_NAMES_MAX = 100000,  // that ranges stand for, in all
    NL_SELECTOR_TERMS_MAX = 200,     // that have a * or ?, or are labels
};

struct nl_selector;

struct nl_selector_error {
    size_t at;       // byte of the text where it is wrong
    char text[320];  // for a person
};

struct nl_selector_agent {
    const char *id;
    Nodelink__V1__Label *const *labels;
    size_t n_labels;
    bool retired;  // taken out of service: only its own name means it
};

// Whether the text can only be a selection: an id never is one.
bool nl_selector_is_expression(const char *text);

struct nl_selector *nl_selector_new(void);  // NULL: no memory
void nl_selector_free(struct nl_selector *c);

// Adds the terms of a text; several texts together are one selection. NL_EINVAL: *ret_error says
// what is wrong; NL_ENOMEM.
int nl_selector_add(struct nl_selector *c, const char *text, struct nl_selector_error *ret_error);
// Returns the selector of the group "@NAME": "" if it is empty, NULL if there is no such group. The
// text is read before the next call. Without this callback, groups are refused.
typedef const char *(*nl_selector_find)(void *user, const char *name);
void nl_selector_groups(struct nl_selector *c, nl_selector_find find, void *user);
// The same for groups that the cluster keeps, which are looked for after those: an agent that was
// deleted since may still be named in one.
void nl_selector_kept_groups(struct nl_selector *c, nl_selector_find find, void *user);
// What is read is a group itself, and holds no others.
void nl_selector_inside_group(struct nl_selector *c);
// Only agents among these names, joined by commas, which need not be known. Errors as above.
int nl_selector_limit(struct nl_selector *c, const char *names,
                      struct nl_selector_error *ret_error);
// As "&KEY=VALUE". NL_ENOMEM.
int nl_selector_narrow(struct nl_selector *c, const char *key, const char *value);
// Every agent that is in service, as "*".
void nl_selector_everybody(struct nl_selector *c);
// Some term adds agents: without one nobody would be left.
bool nl_selector_adds(const struct nl_selector *c);

// Whether the agent is meant.
bool nl_selector_takes(struct nl_selector *c, const struct nl_selector_agent *agent);

// When all agents were asked about. The names that nobody has: how many, and one of them.
size_t nl_selector_unknown(struct nl_selector *c, const char **ret_name);
// The next pattern or label that fits nobody, without its sign; *state begins at 0. false: no more.
bool nl_selector_idle(const struct nl_selector *c, size_t *state, char *out, size_t size);

// A client can send its selector to a node, which then lists only the agents that matter for it.
//
// *ret borrows from `c` and is freed with free(). NULL: the selector is so large that listing all
// agents is cheaper, or there is no memory.
Nodelink__V1__Selector *nl_selector_export(const struct nl_selector *c);
// NULL: it is invalid or too large, or there is no memory.
struct nl_selector *nl_selector_import(const Nodelink__V1__Selector *message);
// As nl_selector_takes, but also true for an agent without which nl_selector_unknown or
// nl_selector_idle could give another answer.
bool nl_selector_needs(struct nl_selector *c, const struct nl_selector_agent *agent);
// Whether nl_selector_needs can be true only for the ids that nl_selector_next_name gives.
bool nl_selector_only_names(const struct nl_selector *c);
// The first name that sorts after this one, by strcmp; NULL: there is none. Borrowed.
const char *nl_selector_next_name(struct nl_selector *c, const char *after);

// Ids in the order of people: a2 before a10.
int nl_selector_order(const char *a, const char *b);
// Appends ids, in any order and none twice, as a selection: "web-[1-20],db". NL_OK, NL_ENOMEM.
int nl_selector_fold(const char *const *ids, size_t n, struct nl_buf *out);

#endif
