#include "server/auth/rate_limit.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <xxhash.h>

#include "common/base/clock.h"
#include "common/base/crypto.h"
#include "server/auth/auth.h"
#include "server/auth/auth_limit.h"
#include "server/auth/token_bucket.h"

enum { HOST_LEN = 128, NS_PER_MS = 1000000 };

struct nl_rate_limits {
    struct nl_token_buckets *rates;
    uint64_t seed;  // random, so that nobody can choose a name that shares another caller's bucket
};

struct nl_rate_limits *nl_rate_limits_new(void) {
    struct nl_rate_limits *limits = calloc(1, sizeof *limits);
    struct nl_token_buckets *rates = nl_token_buckets_new();
    if (limits == NULL || rates == NULL) {
        free(limits);
        nl_token_buckets_free(rates);
        return NULL;
    }
    limits->rates = rates;
    nl_random_bytes(&limits->seed, sizeof limits->seed);
    return limits;
}

void nl_rate_limits_free(struct nl_rate_limits *limits) {
    if (limits != NULL) {
        nl_token_buckets_free(limits->rates);
        free(limits);
    }
}

// ---- messages ------------------------------------------------------------------

static const struct {
    enum nl_rejection why;
    const char *setting;
    const char *caller[2], *agent[2];  // the verb and the unit
} WORDS[NL_LIMIT_KINDS] = {
    [NL_LIMIT_SUBMITS] = {NL_REJECT_LIMIT_SUBMITS,
                          "submits",
                          {"submit", "tasks"},
                          {"get", "tasks"}},
    [NL_LIMIT_READS] = {NL_REJECT_LIMIT_READS,
                        "reads",
                        {"read", "times"},
                        {"be asked about", "times"}},
    [NL_LIMIT_CONNECTIONS] = {NL_REJECT_LIMIT_CONNECTIONS,
                              "connections",
                              {"open", "streams"},
                              {"have", "new streams"}},
};

static void report_rate_limited(struct nl_server *server, enum nl_limit kind, bool of_agent,
                                const char *who, uint64_t rate, uint64_t wait_ns,
                                struct nl_limited *ret) {
    const char *const *words = of_agent ? WORDS[kind].agent : WORDS[kind].caller;
    nl_figures_reject(&server->figures, WORDS[kind].why);
    ret->retry_ms = wait_ns / NS_PER_MS + 1;
    snprintf(ret->text, sizeof ret->text,
             "failed: limit-%s%s of node %s: %s may %s %" PRIu64
             " %s a second there; nothing was done, try again in %" PRIu64 " ms",
             of_agent ? "agent-" : "", WORDS[kind].setting, server->settings->node_name, who,
             words[0], rate, words[1], ret->retry_ms);
}

// ---- choosing the bucket -------------------------------------------------------

static uint64_t make_bucket_key(const struct nl_rate_limits *limits, const void *name, size_t len,
                                char type, enum nl_limit kind) {
    return XXH3_64bits_withSeed(name, len, limits->seed + (uint64_t)type * 256 + (uint64_t)kind);
}

// Returns the caller's allowed rate per second for this kind of request, or 0 if it is unlimited.
static uint64_t get_caller_rate(const struct nl_server *server, enum nl_limit kind,
                                const struct nl_who *who) {
    const struct nl_settings *s = server->settings;
    bool free = kind == NL_LIMIT_NONE || who->kind == NL_WHO_NODE ||
                (who->kind == NL_WHO_SETTINGS && !s->limit_settings_tokens);
    return free ? 0 : s->limits[kind];
}

static uint64_t take_caller_token(const struct nl_server *server, enum nl_limit kind,
                                  const struct nl_who *who, const char *peer, uint64_t rate,
                                  bool owes) {
    const struct nl_rate_limits *limits = nl_auth_limits(server->auth);
    char host[HOST_LEN];
    uint64_t key;
    if (who->kind == NL_WHO_USER) {
        key = make_bucket_key(limits, who->user, strlen(who->user), 'u', kind);
    } else if (who->kind == NL_WHO_SETTINGS) {
        key = make_bucket_key(limits, &who->of_settings, sizeof who->of_settings, 's', kind);
    } else {
        nl_auth_peer_host(peer, host, sizeof host);
        key = make_bucket_key(limits, host, strlen(host), 'h', kind);
    }
    return nl_token_buckets_step(limits->rates, nl_clock_mono_ns(), key, rate, owes);
}

bool nl_rate_limits_agent(struct nl_server *server, enum nl_limit kind, const char *agent_id,
                          struct nl_limited *ret) {
    uint64_t rate = agent_id != NULL ? server->settings->agent_limits[kind] : 0;
    if (rate == 0) {
        return true;
    }
    const struct nl_rate_limits *limits = nl_auth_limits(server->auth);
    uint64_t key = make_bucket_key(limits, agent_id, strlen(agent_id), 'a', kind);
    uint64_t wait_ns = nl_token_buckets_step(limits->rates, nl_clock_mono_ns(), key, rate, false);
    if (wait_ns > 0) {
        char who[160];
        snprintf(who, sizeof who, "agent %.128s", agent_id);
        report_rate_limited(server, kind, true, who, rate, wait_ns, ret);
    }
    return wait_ns == 0;
}

bool nl_rate_limits_allow(struct nl_server *server, enum nl_limit kind, const struct nl_who *who,
                          const char *peer, const char *agent_id, struct nl_limited *ret) {
    uint64_t rate = get_caller_rate(server, kind, who);
    uint64_t wait_ns = rate != 0 ? take_caller_token(server, kind, who, peer, rate, false) : 0;
    if (wait_ns > 0) {
        char name[sizeof who->user + 32];
        snprintf(name, sizeof name, "%s%s",
                 who->kind == NL_WHO_USER       ? "user "
                 : who->kind == NL_WHO_SETTINGS ? "an admin token"
                                                : "an address without a token",
                 who->user);
        report_rate_limited(server, kind, false, name, rate, wait_ns, ret);
        return false;
    }
    return nl_rate_limits_agent(server, kind, agent_id, ret);
}

uint64_t nl_rate_limits_slow_ms(struct nl_server *server, const struct nl_who *who) {
    uint64_t rate = get_caller_rate(server, NL_LIMIT_SUBMITS, who);
    return rate != 0
               ? take_caller_token(server, NL_LIMIT_SUBMITS, who, NULL, rate, true) / NS_PER_MS
               : 0;
}
