// Examines the target of a copy for the check for likely mistakes. A survey writes nothing.
#ifndef NODELINK_COMMON_TREE_SURVEY_H
#define NODELINK_COMMON_TREE_SURVEY_H

#include "common/base/buf.h"
#include "common/tree/sink.h"

// With this flag, the agent's `send` prints an outline, and `receive` prints a report.
#define NL_TREE_FLAG_SURVEY "--survey"

enum { NL_TREE_OUTLINE_MAX = 900 << 10 };

// Writes an outline of the sources: a stream with their directories and, for "-", a file without
// content. If it would exceed NL_TREE_OUTLINE_MAX, the deepest directories are left out. The caller
// closes *ret.
void nl_tree_outline(const char *const *paths, size_t n, const struct nl_tree_excludes *excludes,
                     struct nl_buf *ret);

struct nl_tree_survey;

// Starts a survey for a sink with these options. Returns NULL if memory runs out.
struct nl_tree_survey *nl_tree_survey_new(const struct nl_tree_sink_options *options);
// Takes the next part of an outline or of a whole stream. Returns false if the rest of it cannot
// change the report.
bool nl_tree_survey_write(struct nl_tree_survey *s, const void *data, size_t len);
// Frees the survey. Returns its report, which the caller frees, or NULL if memory runs out. The
// report is a JSON object with these fields, of which the paths and names may be missing:
//   creates_directory: whether the target is a directory that the copy creates
//   replaced, replaced_bytes: the file that the first entry replaces, and its size
//   new_owners: the number of existing directories that would get another owner
//   directory, old_owner, new_owner: the first of those directories
//   nested: a new directory for the first entry, inside a directory that has the same name or is
//     marked
//   marked: whether a copy of a directory with the first entry's name has created the target
//   finished: whether a copy of the first entry to many hosts has created the target, and finished
//   pending: whether the target is missing, or is an unfinished copy of the first entry
char *nl_tree_survey_end(struct nl_tree_survey *s);

#endif
