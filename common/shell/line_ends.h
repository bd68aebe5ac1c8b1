// Windows line endings (CRLF) in a script. Pure; any thread.
#ifndef NODELINK_COMMON_SHELL_LINE_ENDS_H
#define NODELINK_COMMON_SHELL_LINE_ENDS_H

enum nl_line_ends {
    NL_LINE_ENDS_KEPT,       // there are none, or they are data, as in a here-document
    NL_LINE_ENDS_CONVERTED,  // every CRLF has become LF
    NL_LINE_ENDS_ONLY_CR,    // the lines ended with CR alone, which has become LF
    NL_LINE_ENDS_DOUBTFUL,   // kept, although a shell adds the CR to a command's last argument
};

// Converts the script in place if its CRs cannot be intentional: every line has one, the #! line
// has one, or a shell would look for a program whose name ends with one.
enum nl_line_ends nl_script_convert_line_ends(char *script);

// Returns whether a shell would add the CR of a line ending to a program or to an argument. The
// text is unchanged afterwards.
bool nl_script_has_stray_return(char *script);

#endif
