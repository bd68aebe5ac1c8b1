#include "tools/ssh/rsync.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

// Returns the text that follows "ssh" in an argument --rsh=[DIRECTORY/]ssh, or NULL for any other
// argument.
static const char *get_rsh_ssh_flags(const char *arg) {
    if (strncmp(arg, "--rsh=", strlen("--rsh=")) != 0) {
        return NULL;
    }
    const char *end = arg + strcspn(arg, " "), *name = end - strlen("/ssh");
    return strncmp(name, "/ssh", 4) == 0 || strncmp(name, "=ssh", 4) == 0 ? end : NULL;
}

int nl_rsync_main(char **argv) {
    static char rsync[] = "rsync";
    int rv = setenv("RSYNC_RSH", "nodelink-ssh", 1);
    argv[0] = rsync;
    for (char **arg = argv + 1; rv >= 0 && *arg != NULL && strcmp(*arg, "--") != 0; arg++) {
        const char *flags = get_rsh_ssh_flags(*arg);
        if (flags != NULL) {
            rv = asprintf(arg, "--rsh=nodelink-ssh%s", flags);
        }
    }
    if (rv >= 0) {
        execvp(rsync, argv);
    }
    fprintf(stderr, "nodelink-rsync: cannot run rsync: %s; check that it is installed\n",
            strerror(errno));
    return 127;
}
