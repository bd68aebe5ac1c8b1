#include "tests/unit/base/tree_folder.h"

#include <setjmp.h>
#include <spawn.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/wait.h>
#include <unistd.h>

#include <cmocka.h>

#include "common/term/columns.h"

char notes[2000];

void on_note(void *user, const char *text) {
    (void)user;
    nl_text_append(notes, sizeof notes, text);
    nl_text_append(notes, sizeof notes, "\n");
}

int sh(const char *commands) {
    char *const argv[] = {(char *)(uintptr_t) "sh", (char *)(uintptr_t) "-c",
                          (char *)(uintptr_t)commands, NULL};
    pid_t pid = 0;
    int status = -1;
    assert_int_equal(posix_spawn(&pid, "/bin/sh", NULL, NULL, argv, environ), 0);
    assert_int_equal(waitpid(pid, &status, 0), pid);
    return status;
}

void enter(const char *commands) {
    static char path[64];
    snprintf(path, sizeof path, "/tmp/nl-tree-XXXXXX");
    assert_non_null(mkdtemp(path));
    assert_int_equal(chdir(path), 0);
    assert_int_equal(sh(commands), 0);
    notes[0] = '\0';
}

void leave(void) {
    char path[200], command[300];
    assert_non_null(getcwd(path, sizeof path));
    assert_int_equal(chdir("/"), 0);
    snprintf(command, sizeof command, "rm -rf %s", path);
    assert_int_equal(sh(command), 0);
}
