// Formats one agent's output line for a terminal that also shows other agents' lines.
#ifndef NODELINK_TOOLS_OUTPUT_LINE_H
#define NODELINK_TOOLS_OUTPUT_LINE_H

#include <stddef.h>
#include <stdint.h>

#include "common/base/buf.h"

// Appends `prefix`, the line (given without its '\n') and a newline. Repeats the prefix wherever
// the line returns to its start, as progress bars do. With `end_colours`, finally resets any colors
// that the line set. Returns NL_OK or NL_ENOMEM.
int nl_run_line(struct nl_buf *out, const char *prefix, const uint8_t *line, size_t len,
                bool end_colours);
// Does the same for the complete lines at the start of `data`, as many as fit into PIPE_BUF bytes.
// One write of `out` then cannot mix with the lines of another process. Returns how many bytes of
// `data` it has used, which is 0 if the first line is incomplete or too long.
size_t nl_run_lines(struct nl_buf *out, const char *prefix, const uint8_t *data, size_t len,
                    bool end_colours);

#endif
