#include "server/jobs/run_keys.h"

#include <jansson.h>
#include <stdio.h>
#include <string.h>

#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/proto/runs.h"

typedef Nodelink__V1__RunPlan Plan;

// The number of unrelated runs that can have the same key at one time.
enum { RUNS_PER_KEY = 32 };

struct search {
    const struct nl_state *state;
    const struct nl_who *who;
    const Plan *plan;  // or NULL
    json_t *hosts;     // the plan's agents, as keys
};

static void format_id(const char *id, int number, char out[NL_STATE_ID_MAX + 1]) {
    if (number == 1) {
        snprintf(out, NL_STATE_ID_MAX + 1, "%s", id);
    } else {
        snprintf(out, NL_STATE_ID_MAX + 1, "%s.%d", id, number);
    }
}

// Another user's run on the same host counts, because a key must not run a command twice when a
// pipeline gets another user.
static bool is_related(const struct search *s, const Nodelink__V1__TaskSpec *spec,
                       char *const *agents, size_t n_agents) {
    bool related = nl_access_owns(s->state, s->who, &(struct nl_wish){.about = spec});
    for (size_t i = 0; !related && s->plan != NULL && i < n_agents; i++) {
        related = json_object_get(s->hosts, agents[i]) != NULL;
    }
    return related;
}

// Returns the number of the id to use. It tries all numbers, because runs expire in any order.
static int find_number(const struct search *s, const char *id) {
    char candidate[NL_STATE_ID_MAX + 1];
    int unused = 0;
    if (!nl_is_keyed_task_id(id) || strlen(id) >= NL_KEYED_TASK_ID_SIZE) {
        return 1;
    }
    for (int number = 1; number <= RUNS_PER_KEY; number++) {
        format_id(id, number, candidate);
        const struct nl_run *run = nl_state_run(s->state, candidate);
        if (run != NULL && is_related(s, run->plan->spec, run->plan->agents, run->plan->n_agents)) {
            return number;
        }
        if (run != NULL || s->plan == NULL || unused != 0) {
            continue;
        }
        // The failed tasks of a run outlive it. Those of a related run must refuse the request.
        const struct nl_task *task = nl_state_run_id_taken(s->state, candidate, s->plan);
        if (task == NULL || is_related(s, task->spec, &task->spec->agent_id, 1)) {
            unused = number;
        }
    }
    return unused != 0 ? unused : 1;
}

int nl_run_id_for_key(const struct nl_state *state, const struct nl_who *who, const char *id,
                      const Plan *plan, char out[NL_STATE_ID_MAX + 1]) {
    struct search s = {state, who, plan, json_object()};
    bool ok = s.hosts != NULL;
    for (size_t i = 0; ok && i < plan->n_agents; i++) {
        ok = json_object_set_new_nocheck(s.hosts, plan->agents[i], json_true()) == 0;
    }
    format_id(id, ok ? find_number(&s, id) : 1, out);
    json_decref(s.hosts);
    return ok ? NL_OK : NL_ENOMEM;
}

void nl_run_own_id(const struct nl_state *state, const struct nl_who *who, const char *id,
                   char out[NL_STATE_ID_MAX + 1]) {
    format_id(id, find_number(&(struct search){.state = state, .who = who}, id), out);
}

static const char HTTP_PREFIX[] = "http-";

// The id is a digest, because a key may contain any characters, and because users choose their keys
// independently of each other.
void nl_http_key_id(const char *user, const char *key, char out[NL_HTTP_KEY_ID_SIZE]) {
    uint8_t digest[NL_SHA256_LEN];
    nl_hmac_sha256(user, strlen(user) + 1, key, strlen(key), digest);
    memcpy(out, HTTP_PREFIX, sizeof HTTP_PREFIX);
    nl_hex_encode(digest, (NL_HTTP_KEY_ID_SIZE - sizeof HTTP_PREFIX) / 2,
                  out + strlen(HTTP_PREFIX));
}

bool nl_is_http_key_id(const char *id) {
    size_t prefix = strlen(HTTP_PREFIX);
    return strncmp(id, HTTP_PREFIX, prefix) == 0 && strlen(id) == NL_HTTP_KEY_ID_SIZE - 1 &&
           id[prefix + strspn(id + prefix, "0123456789abcdef")] == '\0';
}
