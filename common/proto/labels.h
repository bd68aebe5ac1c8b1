// Converts labels from KEY=VALUE text to protobuf messages, and validates and matches them. Any
// thread.
#ifndef NODELINK_COMMON_PROTO_LABELS_H
#define NODELINK_COMMON_PROTO_LABELS_H

#include <nodelink/v1/task.pb-c.h>
#include <stddef.h>

struct nl_labels {
    Nodelink__V1__Label *list;
    Nodelink__V1__Label **pointers;  // points into `list`, as protobuf-c requires
    char **storage;
    size_t count;
};
// Parses KEY=VALUE texts. Close *ret even after an error. On NL_EINVAL, *ret_bad is the malformed
// text. Can also fail with NL_ENOMEM.
int nl_labels_parse(const char *const *texts, size_t n, struct nl_labels *ret,
                    const char **ret_bad);
// Like nl_labels_parse, but one text may list several labels ("a=1,b=2"). Use it to select agents,
// whose label values contain no commas.
int nl_labels_parse_lists(const char *const *texts, size_t n, struct nl_labels *ret,
                          const char **ret_bad);
void nl_labels_close(struct nl_labels *labels);
// Returns whether `labels` was parsed from exactly these texts, in this order.
bool nl_labels_are(const struct nl_labels *labels, const char *const *texts, size_t n);

// Returns whether there are at most `max` labels, each with a key of 1 to 64 characters that are
// valid in ids and a value of at most 256 bytes.
bool nl_labels_ok(Nodelink__V1__Label *const *labels, size_t n, size_t max);
// Returns whether `labels` contains every label in `wanted`.
bool nl_labels_match(Nodelink__V1__Label *const *labels, size_t n,
                     Nodelink__V1__Label *const *wanted, size_t n_wanted);

#endif
