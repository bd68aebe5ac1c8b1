// Escapes untrusted text for display, so that it can neither forge a line nor control a terminal.
// Control characters become visible ("\x1b"), as do C1 controls and characters that change the text
// direction ("\u202e"). Any thread.
#ifndef NODELINK_COMMON_TERM_ESCAPE_H
#define NODELINK_COMMON_TERM_ESCAPE_H

#include <stdio.h>

// Returns the text as a single line, with "\n" and "\t" escaped too. The caller frees it. Returns
// NULL if memory runs out.
char *nl_text_escaped(const char *text);
// Keeps line breaks, but indents the lines after the first so that they cannot pass as other text.
void nl_print_escaped(FILE *out, const char *text, int indent);

#endif
