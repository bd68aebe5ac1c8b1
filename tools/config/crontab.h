// Reads a crontab by the rules of Debian's cron. This module does no I/O.
#ifndef NODELINK_TOOLS_CONFIG_CRONTAB_H
#define NODELINK_TOOLS_CONFIG_CRONTAB_H

#include <stddef.h>

enum nl_crontab_kind {
    NL_CRONTAB_BLANK,
    NL_CRONTAB_COMMENT,
    NL_CRONTAB_VARIABLE,
    NL_CRONTAB_JOB,
    NL_CRONTAB_INVALID,
};

enum { NL_CRONTAB_TEXT_SIZE = 1000 };  // cron's buffer for a command or a variable

struct nl_crontab_line {
    enum nl_crontab_kind kind;
    // A variable.
    char name[NL_CRONTAB_TEXT_SIZE], value[NL_CRONTAB_TEXT_SIZE];
    // A job. `time` is five fields with single spaces between them, or a word such as "@daily".
    char time[NL_CRONTAB_TEXT_SIZE], user[NL_CRONTAB_TEXT_SIZE];
    char command[NL_CRONTAB_TEXT_SIZE];  // as the shell receives it
    char input[NL_CRONTAB_TEXT_SIZE];    // the standard input, from the text after '%'
    bool is_cut;                         // a '%' has ended the command
    // An invalid line: the cause and the next step. They never quote a command or a value.
    char problem[200];
    const char *fix;
};

// Parses one line without its newline. A system crontab has a user column.
void nl_crontab_parse_line(const char *text, bool has_user_column, struct nl_crontab_line *ret);
// Parses one line of /etc/environment or /etc/default/locale by the rules of pam_env.
void nl_crontab_parse_environment_line(const char *text, struct nl_crontab_line *ret);

bool nl_crontab_user_ok(const char *name);

#endif
