// Finds the files that the receivers of a copy already have (README.md). Pure.
#ifndef NODELINK_COMMON_TREE_COMPARE_H
#define NODELINK_COMMON_TREE_COMPARE_H

#include <stddef.h>
#include <stdint.h>

#include "common/base/buf.h"
#include "common/tree/digests.h"

enum { NL_TREE_ANSWER_MAX = 2 << 20 };

// A client that downloads files may write one of these as the first line of input to the agent's
// `send` builtin.
// The agent sends queries before the files. The client writes each answer as one line.
#define NL_TREE_REQUEST_COMPARE "compare"
#define NL_TREE_REQUEST_DIGESTS "digests"  // send only digests, for a dry run

// The receiver's answer to one round of queries, in which the sender asks which files the receiver
// already has. "3,1,96" means that 3 files match, the next one differs, and the next 96 match. All
// remaining files count as different, so an answer that reaches its size limit is still correct.
struct nl_tree_answer {
    struct nl_buf text;
    uint64_t run;
    bool differing, full;
};

void nl_tree_answer_init(struct nl_tree_answer *answer, size_t limit);
void nl_tree_answer_add(struct nl_tree_answer *answer, bool matches);
// Finishes the answer and returns its text, which is valid until the answer is closed. Nothing can
// be added afterwards.
const char *nl_tree_answer_end(struct nl_tree_answer *answer);
void nl_tree_answer_close(struct nl_tree_answer *answer);

// The sender's record of which files the receivers already have. Zero it before use.
struct nl_tree_comparison {
    struct nl_tree_digests files;  // by name
    struct nl_buf asked;           // the uint32_t index of each file queried in this round
};

// Registers a file or link during the first round of queries, and returns whether to ask the
// receivers about it. Only entries with `has_content` are queried.
bool nl_tree_comparison_add(struct nl_tree_comparison *c, const char *name, uint64_t stamp,
                            bool has_content);
// Returns this version of the file if no receiver has reported a difference so far, else NULL.
struct nl_tree_digest *nl_tree_comparison_find(const struct nl_tree_comparison *c, const char *name,
                                               uint64_t stamp);
// nl_tree_comparison_start_round starts a round of queries, and nl_tree_comparison_ask records each
// query. If nl_tree_comparison_ask returns false, do not query the file.
void nl_tree_comparison_start_round(struct nl_tree_comparison *c);
bool nl_tree_comparison_ask(struct nl_tree_comparison *c, struct nl_tree_digest *file);
// Applies one receiver's answer to the current round. "" means that all files differ. Returns
// whether any file still matches on all receivers.
bool nl_tree_comparison_apply(struct nl_tree_comparison *c, const char *answer);
void nl_tree_comparison_close(struct nl_tree_comparison *c);

#endif
