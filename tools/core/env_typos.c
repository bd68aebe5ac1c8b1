#include "tools/core/env_typos.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "common/base/spelling.h"
#include "common/base/text.h"
#include "tools/core/args.h"
#include "tools/core/target.h"
#include "tools/core/warnings.h"

#define PREFIX "NODELINK_"
enum { PREFIX_LEN = sizeof PREFIX - 1, NAME_SIZE = 32 };

static const char *const OURS[] = {"ADDR",        "TOKEN",           "CACERT",
                                   "CLIENT_CERT", "CLIENT_KEY",      "REQUEST_ID",
                                   "CLUSTER",     "PROXY",           "PROXY_PASSWORD_FILE",
                                   "STRICT",      "GITHUB_AUDIENCE", "INSECURE",
                                   NULL};
// Prefixes of the variables that belong to agents, tasks, `local up` and tests.
static const char *const OTHERS[] = {"AGENT_",    "TASK_ID",    "ATTEMPT", "HTTP",
                                     "FAILPOINT", "JOIN_TOKEN", "SECRETS", "PARAM_",
                                     "LABEL_",    "EVENT",      "CP_",     NULL};

static bool begins_with_one_of(const char *name, const char *const *words) {
    for (; *words != NULL; words++) {
        if (strncmp(name, *words, strlen(*words)) == 0) {
            return true;
        }
    }
    return false;
}

// A name that is only roughly similar, such as NODELINK_DIR, may be a script's own variable.
static bool is_surely_meant(const char *name, const char *ours) {
    size_t len = strlen(name);
    return nl_text_starts_with(name, ours) || nl_text_starts_with(ours, name) ||
           nl_spelling_distance(name, ours) <= (len + 2) / 4;
}

static bool has_saved_fallback(const struct nl_cli *cli, const char *ours) {
    if (strcmp(ours, "CLUSTER") == 0 || strcmp(ours, "ADDR") == 0) {
        return cli->known.addresses != NULL && !nl_target_is_named(cli);
    }
    return (strcmp(ours, "TOKEN") == 0 || strcmp(ours, "GITHUB_AUDIENCE") == 0) &&
           cli->known.token_file != NULL && cli->target.token_file == cli->known.token_file;
}

int nl_env_typos_check(const struct nl_cli *cli, bool has_target) {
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
            bool is_harmful = is_surely_meant(name, nearest) && has_saved_fallback(cli, nearest);
            nl_mistakes_add(&found, NL_RULE_UNKNOWN_VARIABLE,
                            is_harmful ? NL_MISTAKE_HARMFUL : NL_MISTAKE_MINOR, name, text, fix);
        }
    }
    if (found.count == 0) {
        return NL_EXIT_OK;
    }
    return nl_warnings_report(&reporter, &found, has_target ? NL_WARN_OF_WORK : NL_WARN_OF_READ);
}
