// Text that a person, a host or a command wrote, shown to a person: it can neither forge a line nor
// drive a terminal. Control characters become visible ("\x1b"), and so do C1 controls and what
// turns the direction of text ("\u202e"). Any thread.
#ifndef NODELINK_COMMON_TERM_ESCAPE_H
#define NODELINK_COMMON_TERM_ESCAPE_H

#include <stdio.h>

// In one line: "\n" and "\t" are spelled out, too. Owned; NULL: no memory.
char *nl_text_escaped(const char *text);
// Lines stay lines, and those after the first are indented, so that none looks like another's.
void nl_print_escaped(FILE *out, const char *text, int indent);

#endif
