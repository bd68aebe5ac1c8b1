// The rules of the mistake check that read one command. Pure; any thread.
#ifndef NODELINK_COMMON_MISTAKES_COMMAND_H
#define NODELINK_COMMON_MISTAKES_COMMAND_H

#include <nodelink/v1/command.pb-c.h>

#include "common/mistakes/mistakes.h"

struct nl_command_context {
    const char *field;                // for nl_mistake.field
    const Nodelink__V1__JobSet *job;  // the job that the command defines; or NULL
    bool is_check;                    // a health check, whose exit code decides a rollout
    bool reboots;                     // the run waits for a new boot ID after this command
};

// Applies the rules bash-syntax, no-shell, cron-escape, parameter-spelling, unquoted-parameter,
// parameter-as-code, secret-variable, soft-reboot, forced-reboot, line-endings and
// empty-value.
void nl_mistakes_of_command(const Nodelink__V1__TaskSpec *spec,
                            const struct nl_command_context *context, struct nl_mistakes *found);

// Returns how the command behaves differently than with 0.5.0, which ran it with /bin/sh, and how
// to keep the old behavior. Returns NULL if no difference is known. The result is a static string.
const char *nl_command_shell_change(const Nodelink__V1__TaskSpec *spec);

// Returns whether the command is a file transfer, or only writes its input to a file.
bool nl_command_only_copies(const Nodelink__V1__TaskSpec *spec);

enum nl_input_use {
    NL_INPUT_UNUSED,    // it does not read its standard input: `uptime`, `cat FILE`
    NL_INPUT_UNKNOWN,   // `./deploy.sh`
    NL_INPUT_LIKELY,    // it reads input if there is any: `psql`, `grep WORD`
    NL_INPUT_REQUIRED,  // without input it empties a file or does nothing: `cat >FILE`, `bash -s`
};

enum nl_input_use nl_command_input_use(const Nodelink__V1__TaskSpec *spec);
// Returns whether the command may print something before it reaches the part that requires input.
bool nl_command_prints_before_reading(const Nodelink__V1__TaskSpec *spec);

#endif
