// Tries new connection settings. The attempts run beside those with the settings in use and beside
// the stream that serves, so wrong settings delay neither. An attempt becomes `main` or `spare`
// once a node has accepted its token, and the node's Welcome adopts the settings.
//
// Nothing here logs an address, because it may be a secret that was pasted into the wrong line.
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "agent/link/core/internal.h"
#include "common/base/err.h"
#include "common/link/timing.h"

// How much a failure says about the settings.
enum { RANK_ANY = 1, RANK_LIVE_SERVER, RANK_ANSWER, RANK_REFUSAL };

static void cancel_attempt(struct nl_link_core *core, struct nl_link_conn *conn) {
    if (conn->state != NL_LINK_NONE) {
        nl_link_do(core, NL_LINK_CANCEL, conn->call);
        free(conn->address);
        memset(conn, 0, sizeof *conn);
    }
}

static void cancel_attempts(struct nl_link_core *core) {
    for (size_t i = 0; i < NL_LINK_TRIALS_MAX; i++) {
        cancel_attempt(core, &core->trial.conns[i]);
    }
}

void nl_link_trial_cancel(struct nl_link_core *core) {
    cancel_attempts(core);
    core->trial.in_round = false;
    core->trial.due_ms = core->now_ms;
}

void nl_link_trial_close(struct nl_link_trial *trial) {
    for (size_t i = 0; i < NL_LINK_TRIALS_MAX; i++) {
        free(trial->conns[i].address);
    }
    nl_link_servers_close(&trial->servers);
    free(trial->server);
    memset(trial, 0, sizeof *trial);
}

// ---- addresses -------------------------------------------------------------

// The result borrows from `servers` and `items`.
static struct nl_link_strings list_servers(const struct nl_link_servers *servers,
                                           bool only_configured, char *items[NL_LINK_SERVERS_MAX]) {
    size_t count = 0;
    for (size_t i = 0; i < servers->count; i++) {
        if (servers->items[i].configured || !only_configured) {
            items[count++] = servers->items[i].address;
        }
    }
    return (struct nl_link_strings){items, count};
}

static bool has_same_servers(const struct nl_link_core *core) {
    char *items[NL_LINK_SERVERS_MAX];
    const struct nl_link_strings in_use = list_servers(&core->servers, true, items);
    for (size_t i = 0; i < in_use.count; i++) {
        if (!nl_link_servers_has(&core->trial.servers, in_use.items[i])) {
            return false;
        }
    }
    return in_use.count == core->trial.servers.count;
}

// Learned addresses would hide a wrong list of servers, and may belong to another cluster. With an
// unchanged list they are needed, because the configured nodes may have been replaced.
static void begin_round(struct nl_link_core *core) {
    struct nl_link_trial *t = &core->trial;
    char *items[NL_LINK_SERVERS_MAX];
    bool changed = false;
    if (!t->route.servers_only && (t->same_servers || t->borrows)) {
        const struct nl_link_strings known = list_servers(&core->servers, false, items);
        core->no_memory |= nl_link_servers_set_learned(&t->servers, known, NULL) != NL_OK;
    }
    if (core->servers.last_good != NULL) {
        core->no_memory |=
            nl_link_servers_good(&t->servers, core->servers.last_good, &changed) != NL_OK;
    }
    nl_link_servers_new_round(&t->servers);
    t->in_round = true;
    t->rank = 0;
}

// ---- start and end ---------------------------------------------------------

// The delay spreads the handshakes of many hosts, and lets the command that changed the settings
// report its result first.
static uint64_t first_delay_ms(const struct nl_link_core *core) {
    uint64_t limit_ms = core->standby.within_ms;
    if (limit_ms < NL_LINK_TRIAL_DELAY_MS_MIN) {
        limit_ms = NL_LINK_TRIAL_DELAY_MS_MIN;
    } else if (limit_ms > NL_LINK_TRIAL_DELAY_MS_MAX) {
        limit_ms = NL_LINK_TRIAL_DELAY_MS_MAX;
    }
    return limit_ms - core->random % (limit_ms - NL_LINK_TRIAL_DELAY_MS_MIN / 2);
}

void nl_link_trial_set(struct nl_link_core *core, const struct nl_link_proposal *proposal) {
    struct nl_link_trial *t = &core->trial;
    struct nl_link_conn *opening = core->main.trial ? &core->main : &core->spare;
    if (opening->trial) {
        nl_link_conn_drop(core, opening, "the settings have changed");
    }
    cancel_attempts(core);
    nl_link_trial_close(t);
    if (proposal == NULL) {
        return;
    }
    const struct nl_link_route *route = &proposal->route;
    if (nl_link_servers_init(&t->servers, core->options.agent_id) != NL_OK ||
        nl_link_servers_set_configured(&t->servers, route->servers, NULL) != NL_OK) {
        core->no_memory = true;
        return;
    }
    t->active = true;
    t->route = *route;
    t->route.servers = (struct nl_link_strings){0};
    t->same_servers = has_same_servers(core);
    t->same_ca = proposal->same_ca;
    t->only_certificates = proposal->only_certificates;
    t->backoff = core->backoff;
    nl_link_backoff_reset(&t->backoff);
    t->due_ms = core->now_ms + (nl_link_conn_serving(core) != NULL ? first_delay_ms(core) : 0);
}

void nl_link_trial_again(struct nl_link_core *core) {
    struct nl_link_trial *t = &core->trial;
    t->yields = t->has_head_start = false;
    nl_link_backoff_reset(&t->backoff);
    if (!t->in_round) {
        t->due_ms = core->now_ms;
    }
}

// The handshake has proven new certificates. A Hello would add nothing, and a rotation would then
// cost every host its stream.
bool nl_link_trial_is_enough(struct nl_link_core *core, const struct nl_link_conn *conn) {
    if (!core->trial.only_certificates || core->main.state != NL_LINK_UP) {
        return false;
    }
    nl_link_do(core, NL_LINK_ADOPT, conn->call);
    cancel_attempts(core);
    nl_link_trial_close(&core->trial);
    return true;
}

struct nl_link_conn *nl_link_trial_won(struct nl_link_core *core, struct nl_link_conn *conn) {
    conn = nl_link_race_won(core, conn);
    cancel_attempts(core);
    core->trial.due_ms = core->now_ms;
    return conn;
}

void nl_link_trial_adopt(struct nl_link_core *core, struct nl_link_conn *conn) {
    struct nl_link_trial *t = &core->trial;
    char *items[NL_LINK_SERVERS_MAX];
    if (!t->same_servers && !t->borrows) {
        nl_link_servers_set_learned(&core->servers, (struct nl_link_strings){0}, NULL);
    }
    t->route.servers = list_servers(&t->servers, true, items);
    nl_link_conn_set_route(core, &t->route);
    nl_link_do(core, NL_LINK_SAVE_SERVERS, 0);
    nl_link_standby_reset(core);
    nl_link_trial_close(t);
    conn->trial = false;
}

// ---- failures --------------------------------------------------------------

static unsigned rank_failure(const struct nl_link_core *core, const struct nl_link_conn *conn,
                             const char *answer, bool is_refusal) {
    if (answer != NULL) {
        return is_refusal ? RANK_REFUSAL : RANK_ANSWER;
    }
    const char *live = core->servers.last_good;
    return live != NULL && strcmp(live, conn->address) == 0 ? RANK_LIVE_SERVER : RANK_ANY;
}

void nl_link_trial_failed(struct nl_link_core *core, const struct nl_link_conn *conn,
                          const char *answer, bool is_refusal) {
    struct nl_link_trial *t = &core->trial;
    unsigned rank = rank_failure(core, conn, answer, is_refusal);
    if (rank > t->rank) {
        t->rank = rank;
        free(t->server);
        t->server = nl_link_strdup(core, conn->address);
        snprintf(t->answer, sizeof t->answer, "%s", answer != NULL ? answer : "");
    }
    t->due_ms = core->now_ms;
    // It has displaced an attempt with the settings in use. A server that accepts the token but
    // never sends a Welcome must not do that again and again.
    if (conn == &core->main) {
        t->yields = true;
        nl_link_servers_new_round(&core->servers);
        core->retry_at_ms = core->now_ms;
    }
}

static void end_round(struct nl_link_core *core) {
    struct nl_link_trial *t = &core->trial;
    if (t->rank != 0 && t->server != NULL) {
        nl_link_do_trial_failed(core, t->server, t->rank >= RANK_ANSWER ? t->answer : NULL);
    }
    if (t->has_head_start) {
        core->retry_at_ms = core->now_ms;
    }
    t->in_round = t->has_head_start = false;
    uint64_t wait_ms = nl_link_backoff_next_ms(&t->backoff, core->random);
    wait_ms = nl_link_backoff_limit_ms(wait_ms, nl_link_grace_pause_max_ms(core), core->random);
    t->due_ms = core->now_ms + wait_ms;
}

// ---- time ------------------------------------------------------------------

static bool may_connect(const struct nl_link_core *core) {
    return core->trial.active && !core->trial.yields && !core->main.trial && !core->spare.trial &&
           !core->stopping && core->boot_id != NULL && !core->sup_gone;
}

static struct nl_link_conn *find_slot(struct nl_link_trial *t, bool used) {
    for (size_t i = 0; i < NL_LINK_TRIALS_MAX; i++) {
        if ((t->conns[i].state != NL_LINK_NONE) == used) {
            return &t->conns[i];
        }
    }
    return NULL;
}

static void start_attempt(struct nl_link_core *core, struct nl_link_conn *conn,
                          const char *address) {
    struct nl_link_trial *t = &core->trial;
    char *copy = nl_link_strdup(core, address);
    if (copy == NULL) {
        return;
    }
    // After a restart, settings that work should not cost a registration with the old ones.
    if (core->next_call == 0) {
        t->has_head_start = true;
        core->retry_at_ms = core->now_ms + NL_LINK_TRIAL_HEAD_START_MS;
    }
    nl_link_servers_tried(&t->servers, address);
    *conn = (struct nl_link_conn){.state = NL_LINK_CONNECTING,
                                  .call = ++core->next_call,
                                  .address = copy,
                                  .trial = true,
                                  .begun_ms = core->now_ms,
                                  .deadline_ms = core->now_ms + t->route.connect_ms};
    nl_link_grace_connecting(core);
    nl_link_do_connect(core, conn);
    t->due_ms = core->now_ms + NL_LINK_LATE_MS;
}

void nl_link_trial_tick(struct nl_link_core *core) {
    struct nl_link_trial *t = &core->trial;
    if (!may_connect(core) || t->due_ms > core->now_ms) {
        return;
    }
    if (!t->in_round) {
        begin_round(core);
    }
    const char *address = nl_link_servers_pick(&t->servers, NULL);
    struct nl_link_conn *free_slot = find_slot(t, false);
    if (address != NULL && free_slot != NULL) {
        start_attempt(core, free_slot, address);
    } else if (find_slot(t, true) != NULL) {
        t->due_ms = UINT64_MAX;  // until an attempt ends
    } else {
        end_round(core);
    }
}

uint64_t nl_link_trial_deadline_ms(const struct nl_link_core *core) {
    uint64_t at = may_connect(core) ? core->trial.due_ms : UINT64_MAX;
    for (size_t i = 0; i < NL_LINK_TRIALS_MAX; i++) {
        uint64_t deadline_ms = core->trial.conns[i].deadline_ms;
        if (deadline_ms != 0 && deadline_ms < at) {
            at = deadline_ms;
        }
    }
    return at;
}
