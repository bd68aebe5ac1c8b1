// Helpers for file stream tests: a temporary folder for each test, and a record of the sink's
// notes.
#ifndef NODELINK_TESTS_UNIT_BASE_TREE_FOLDER_H
#define NODELINK_TESTS_UNIT_BASE_TREE_FOLDER_H

extern char notes[2000];  // one note per line; cleared by enter()

void on_note(void *user, const char *text);  // sink callback that appends to `notes`
int sh(const char *commands);                // returns the waitpid() status
// Creates a new folder, makes it the current directory and runs the commands in it.
void enter(const char *commands);
void leave(void);  // leaves the folder and removes it

#endif
