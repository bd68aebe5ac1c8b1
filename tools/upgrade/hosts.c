#include "tools/upgrade/hosts.h"

#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/proto/facts.h"

int nl_upgrade_skip(void *user, const char *id) {
    struct nl_upgrade_skipped *skipped = user;
    char **ids = realloc(skipped->ids, (skipped->n + 1) * sizeof *ids);
    if (ids == NULL) {
        return NL_ENOMEM;
    }
    skipped->ids = ids;
    ids[skipped->n] = strdup(id);
    if (ids[skipped->n] == NULL) {
        return NL_ENOMEM;
    }
    skipped->n++;
    return NL_OK;
}

int nl_upgrade_skip_if_unavailable(void *user, const Nodelink__V1__Agent *agent) {
    bool available = agent->connection == NODELINK__V1__AGENT_CONNECTION__AGENT_CONNECTED &&
                     agent->paused[0] == '\0';
    // An agent older than 0.5.0, after a downgrade, could not fall back to the proven settings.
    if (agent->facts != NULL &&
        nl_facts_config_problem(agent->facts->config_error) == NL_CONFIG_FAILING) {
        available = false;
    }
    return available ? NL_OK : nl_upgrade_skip(user, agent->id);
}

size_t nl_upgrade_put_skipped_last(struct nl_upgrade_skipped *skipped, struct nl_selected *chosen) {
    size_t ready = 0, n = skipped->n - skipped->moved;
    if (n == 0) {
        return chosen->n;
    }
    char **added = skipped->ids + skipped->moved;
    skipped->moved = skipped->n;
    qsort(added, n, sizeof *added, nl_text_compare);
    for (size_t i = 0; i < chosen->n; i++) {
        char *id = chosen->ids[i];
        if (bsearch(&id, added, n, sizeof id, nl_text_compare) == NULL) {
            chosen->ids[i] = chosen->ids[ready];
            chosen->ids[ready++] = id;
        }
    }
    return ready;
}

void nl_upgrade_skipped_close(struct nl_upgrade_skipped *skipped) {
    for (size_t i = 0; i < skipped->n; i++) {
        free(skipped->ids[i]);
    }
    free(skipped->ids);
    *skipped = (struct nl_upgrade_skipped){0};
}
