// A reader's place in the events, as text that means the same on every node.
//
// "INDEX-SEQUENCE": the last change that was told (cluster/state's events). Of one task also its
// output: "INDEX-SEQUENCE.ATTEMPT.STDOUT.STDERR", and ".end" behind its end.
//
// A restored cluster uses indexes again, so its cursors have a tag that identifies the incarnation.
// The tag forms the leading digits of SEQUENCE, because programs compare cursors as two integers.
#ifndef NODELINK_SERVER_HTTP_CURSOR_H
#define NODELINK_SERVER_HTTP_CURSOR_H

#include <stddef.h>
#include <stdint.h>

#include "cluster/state/state.h"
#include "server/output/feed.h"

struct nl_cursor {
    uint64_t index;
    uint32_t sequence;
    uint32_t tag;
    bool of_task;
    struct nl_output_place output;
    bool end;
};

// Returns 0 only for the first incarnation.
uint32_t nl_cursor_tag(const char *incarnation);

enum { NL_CURSOR_TEXT = 128 };
void nl_cursor_format(const struct nl_cursor *cursor, char out[NL_CURSOR_TEXT]);
// false: not one of this kind.
bool nl_cursor_parse(const char *text, bool of_task, struct nl_cursor *ret);

// The position in a run's events is "INDEX-CREATED_MS", followed by ".FIRST-LAST" for each range of
// hosts whose final results were sent, or by ".end". The text has only the longest ranges, so the
// other hosts are sent again after a resume.
struct nl_run_cursor {
    uint64_t index, created_ms;
    bool end;
    uint32_t limit;                                       // the highest received host, plus 1
    uint8_t received[(NL_STATE_RUN_AGENTS_MAX + 7) / 8];  // as in WatchRunRequest
};

enum { NL_RUN_CURSOR_RANGES = 32, NL_RUN_CURSOR_TEXT = 48 + NL_RUN_CURSOR_RANGES * 22 };
bool nl_run_cursor_has(const struct nl_run_cursor *cursor, uint32_t host);
void nl_run_cursor_add(struct nl_run_cursor *cursor, uint32_t host);
void nl_run_cursor_format(const struct nl_run_cursor *cursor, char out[NL_RUN_CURSOR_TEXT]);
bool nl_run_cursor_parse(const char *text, struct nl_run_cursor *ret);

#endif
