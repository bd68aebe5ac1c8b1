#include "tools/config/crontab_name.h"

#include <ctype.h>
#include <stdio.h>
#include <string.h>

#include "common/base/text.h"
#include "common/shell/program.h"
#include "tools/config/crontab.h"
#include "tools/core/args.h"

// Commands that only prepare for the main one.
static const char *const PREPARATIONS[] = {"cd", "test",   "[",      "[[",    "sleep",
                                           ".",  "source", "export", "umask", "command",
                                           "if", "set",    NULL};
// Words that are followed by the main program.
static const char *const WRAPPERS[] = {
    "nice", "ionice", "env",     "flock",  "timeout", "sudo", "exec", "nohup",   "then", "sh",
    "bash", "php",    "python3", "python", "perl",    "ruby", "node", "chronic", NULL};

// Returns the program of a simple command, or NULL. Modifies `command`.
static const char *find_program(char *command) {
    static const char SEPARATORS[] = " \t(){}'\"!";
    char *rest = NULL;
    command[strcspn(command, "<>")] = '\0';
    for (const char *word = strtok_r(command, SEPARATORS, &rest); word != NULL;
         word = strtok_r(NULL, SEPARATORS, &rest)) {
        const char *name = basename(word);
        if (nl_text_is_listed(name, PREPARATIONS)) {
            return NULL;
        }
        bool is_argument = strchr(word, '=') != NULL || strstr(word, ".lock") != NULL ||
                           word[0] == '-' || !isalpha((unsigned char)name[0]);
        if (!is_argument && !nl_text_is_listed(name, WRAPPERS)) {
            return name;
        }
    }
    return NULL;
}

void nl_crontab_program(const char *command, char out[NL_CRONTAB_PROGRAM_SIZE]) {
    char copy[NL_CRONTAB_TEXT_SIZE], *rest = NULL;
    const char *program = NULL;
    size_t len = 0;
    snprintf(copy, sizeof copy, "%s", command);
    for (char *part = strtok_r(copy, ";&|", &rest); part != NULL && program == NULL;
         part = strtok_r(NULL, ";&|", &rest)) {
        program = find_program(part);
    }
    for (const char *at = program != NULL ? program : "job";
         *at != '\0' && *at != '.' && len + 1 < NL_CRONTAB_PROGRAM_SIZE; at++) {
        if (isalnum((unsigned char)*at)) {
            out[len++] = (char)tolower((unsigned char)*at);
        } else if (len > 0 && out[len - 1] != '-') {
            out[len++] = '-';
        }
    }
    len -= len > 0 && out[len - 1] == '-';
    out[len] = '\0';
}
