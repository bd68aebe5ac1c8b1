// Finds out whether standard input is empty, without consuming any of it.
#ifndef NODELINK_TOOLS_CORE_EMPTY_INPUT_H
#define NODELINK_TOOLS_CORE_EMPTY_INPUT_H

// Waits up to `wait_ms` (-1: without limit) for the first byte or the end of a pipe. A terminal,
// and a pipe that is still silent, do not count as empty.
bool nl_input_is_empty(int wait_ms);

#endif
