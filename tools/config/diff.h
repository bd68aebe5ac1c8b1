// A line-by-line comparison of two texts.
#ifndef NODELINK_TOOLS_CONFIG_DIFF_H
#define NODELINK_TOOLS_CONFIG_DIFF_H

#include <stdio.h>

// Prints removed lines with the prefix "-", added lines with "+", and up to three unchanged lines
// around them. Every line of both texts must end with '\n'. Can fail with NL_ENOMEM.
int nl_diff_print(FILE *out, const char *before, const char *after, bool color);

#endif
