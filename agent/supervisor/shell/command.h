// Chooses the program and arguments that run a task's command line or script.
//
// The text of a command is not one of its shell's arguments, because `pgrep -f NAME` would then
// find that shell. The shell runs `eval "$_nl0"` instead, and the first statement in that variable
// unsets it. This needs no file and no descriptor, and leaves standard input to the command.
#ifndef NODELINK_AGENT_SUPERVISOR_SHELL_COMMAND_H
#define NODELINK_AGENT_SUPERVISOR_SHELL_COMMAND_H

#include <stddef.h>

// A list of owned strings that ends with NULL. Initialize with {0}.
struct sup_words {
    char **items;
    size_t count;
    bool failed;  // memory ran out, and the list is incomplete
};
void sup_words_add(struct sup_words *words, const char *word);
void sup_words_add_all(struct sup_words *words, char *const *from, size_t n);
void sup_words_close(struct sup_words *words);

struct sup_command {
    struct sup_words argv;
    struct sup_words env;  // the NAME=VALUE entries that hold the text
};
void sup_command_close(struct sup_command *command);

// The start of the path of a script's temporary file. It differs for each attempt of a task.
struct sup_script_prefix {
    char path[48];
};
struct sup_script_prefix sup_script_prefix(const char *journal_id, const char *task_id,
                                           unsigned attempt);
// Deletes the empty file that remains if a task is killed while it creates its script's file.
void sup_script_remove(struct sup_script_prefix prefix);

struct sup_command_request {
    const char *cmd;  // used only without argv
    char *const *argv;
    size_t n_argv;
    const char *shell;  // the shell that the task names; or empty
    bool health_check;
    struct sup_script_prefix script;
};

// What a task needs in the login environment of its account.
struct sup_login_request {
    const char *shell;        // of the account
    bool profile;             // the account's shell reads its profile first
    bool interactive;         // the task is the account's shell itself
    char *const *env;         // variables that override the profile's; ends with NULL
    const char *working_dir;  // or empty
};

// Both functions return NL_ENOMEM, or NL_EINVAL with `reason`. Close *ret in every case.
int sup_command_build(const struct sup_command_request *request, char reason[256],
                      struct sup_command *ret);
// Here ret->argv starts with the program's path, and argv[0] follows it.
int sup_command_build_login(const struct sup_command_request *request,
                            const struct sup_login_request *login, char reason[256],
                            struct sup_command *ret);

// Writes the name of the program that /bin/sh resolves to, such as "dash", or "" if there is none.
void sup_system_shell(char *out, size_t size);

#endif
