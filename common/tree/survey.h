// Examines the target of a copy for the check for likely mistakes. A survey writes nothing.
#ifndef NODELINK_COMMON_TREE_SURVEY_H
#define NODELINK_COMMON_TREE_SURVEY_H

#include "common/base/buf.h"
#include "common/tree/sink.h"

// With this flag, the agent's `send` prints an outline, and `receive` prints a report.
#define NL_TREE_FLAG_SURVEY "--survey"

// Writes an outline of the sources: a stream with only the first of them that is a directory or
// "-", without content. The caller closes *ret.
void nl_tree_outline(const char *const *paths, size_t n, const struct nl_tree_excludes *excludes,
                     struct nl_buf *ret);

struct nl_tree_survey;

// Starts a survey for a sink with these options. Returns NULL if memory runs out.
struct nl_tree_survey *nl_tree_survey_new(const struct nl_tree_sink_options *options);
// Takes the next part of an outline or of a whole stream. Returns false if the rest of it cannot
// change the report.
bool nl_tree_survey_write(struct nl_tree_survey *s, const void *data, size_t len);
// Frees the survey. Returns its report, which the caller frees, or NULL if memory runs out. The
// report is a JSON object with these fields, of which only the first is always present:
//   creates_directory: whether the target is a directory that the copy creates
//   replaced, replaced_bytes: the file that the first entry replaces, and its size
//   nested: the directory that the first entry would nest into the target (see target.h)
//   finished: whether the target is a finished copy of the first entry
//   pending: whether the target is missing, or is a copy of the first entry
char *nl_tree_survey_end(struct nl_tree_survey *s);

#endif
