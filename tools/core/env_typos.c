#include "tools/core/env_typos.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "common/base/text.h"
#include "tools/core/args.h"
#include "tools/core/warnings.h"

#define PREFIX "NODELINK_"
enum { PREFIX_LEN = sizeof PREFIX - 1, NAME_SIZE = 32 };

static const char *const OURS[] = {"ADDR",        "TOKEN",      "CACERT",
                                   "CLIENT_CERT", "CLIENT_KEY", "REQUEST_ID",
                                   "CLUSTER",     "PROXY",      "PROXY_PASSWORD_FILE",
                                   "STRICT",      NULL};
// Prefixes of the variables that belong to agents, tasks, `local up` and tests.
static const char *const OTHERS[] = {"AGENT_", "TASK_ID", "ATTEMPT", "HTTP", "FAILPOINT", NULL};

static bool begins_with_one_of(const char *name, const char *const *words) {
    for (; *words != NULL; words++) {
        if (strncmp(name, *words, strlen(*words)) == 0) {
            return true;
        }
    }
    return false;
}

int nl_env_typos_warn(const struct nl_cli *cli, bool has_target) {
    struct nl_cli reporter = *cli;
    struct nl_mistakes found = nl_warnings_begin(cli);
    for (char **at = environ; *at != NULL; at++) {
        size_t len = strcspn(*at, "=");
        if (strncmp(*at, PREFIX, PREFIX_LEN) != 0 || len >= PREFIX_LEN + NAME_SIZE) {
            continue;
        }
        char name[NAME_SIZE], meant[PREFIX_LEN + NAME_SIZE];
        snprintf(name, sizeof name, "%.*s", (int)(len - PREFIX_LEN), *at + PREFIX_LEN);
        const char *nearest = nl_args_nearest(name, OURS);
        if (nearest == NULL || nl_text_is_listed(name, OURS) || begins_with_one_of(name, OTHERS)) {
            continue;
        }
        snprintf(meant, sizeof meant, PREFIX "%s", nearest);
        if (getenv(meant) == NULL) {
            char text[NL_MISTAKE_TEXT_SIZE], fix[NL_MISTAKE_TEXT_SIZE];
            snprintf(text, sizeof text, PREFIX "%s is not a known variable and is ignored", name);
            snprintf(fix, sizeof fix, "rename it to %s, or unset it", meant);
            nl_mistakes_add(&found, NL_RULE_UNKNOWN_VARIABLE, NL_MISTAKE_MINOR, name, text, fix);
        }
    }
    if (found.count == 0) {
        return NL_EXIT_OK;
    }
    return nl_warnings_report(&reporter, &found, has_target ? NL_WARN_OF_WORK : NL_WARN_OF_READ);
}
