#include "common/selector/presence.h"

#include <ctype.h>
#include <stdio.h>
#include <string.h>
#include <strings.h>

#include "common/base/err.h"
#include "common/config/value.h"
#include "common/proto/names.h"

#define CONNECTION(name) NODELINK__V1__AGENT_CONNECTION__AGENT_##name

struct nl_presence nl_presence_of(const Nodelink__V1__Agent *agent) {
    return (struct nl_presence){.connection = agent->connection,
                                .paused = agent->paused[0] != '\0',
                                .ephemeral = agent->ephemeral_ms != 0,
                                .created_ms = agent->created_ms,
                                .disconnected_ms = agent->disconnected_ms};
}

bool nl_presence_is_gone(const struct nl_presence *presence) {
    return presence->ephemeral && (presence->connection == CONNECTION(LOST) ||
                                   presence->connection == CONNECTION(NEVER_CONNECTED));
}

// ---- parsing ---------------------------------------------------------------

static const char *skip_blanks(const char *text) {
    return text + strspn(text, " ");
}

// Returns the operator that follows the name, or NULL if the term has another name.
static const char *skip_term_name(const char *term, const char *name) {
    if (strncmp(term, name, strlen(name)) != 0) {
        return NULL;
    }
    const char *rest = skip_blanks(term + strlen(name));
    return strspn(rest, "=<>!") > 0 ? rest : NULL;
}

static bool parse_state(const char *text, struct nl_presence_term *ret) {
    const char *value = skip_blanks(text + 1);
    ret->kind = strcasecmp(value, "paused") == 0 ? NL_TERM_PAUSED : NL_TERM_CONNECTION;
    ret->connection = (Nodelink__V1__AgentConnection)nl_number_of(nl_connection_names, value);
    return text[0] == '=' && (ret->kind == NL_TERM_PAUSED ||
                              (ret->connection != 0 && ret->connection <= CONNECTION(LOST)));
}

static bool parse_offline(const char *text, struct nl_presence_term *ret) {
    ret->kind = NL_TERM_OFFLINE;
    ret->longer = text[0] == '>';
    ret->inclusive = text[1] == '=';
    const char *value = skip_blanks(text + 1 + ret->inclusive);
    return (ret->longer || text[0] == '<') && value[0] != '\0' &&
           isalpha((unsigned char)value[strlen(value) - 1]) &&
           nl_parse_duration_ms(value, &ret->offline_ms) == NL_OK;
}

int nl_presence_parse(const char *text, size_t len, struct nl_presence_term *ret, char *error,
                      size_t error_size) {
    char term[96];
    snprintf(term, sizeof term, "%.*s", (int)len, text);
    const char *state = skip_term_name(term, ".state"), *offline = skip_term_name(term, ".offline");
    bool whole = len < sizeof term;
    *ret = (struct nl_presence_term){0};
    if (state != NULL && !(whole && parse_state(state, ret))) {
        snprintf(error, error_size,
                 ".state needs = and one of connected, disconnected, unreachable, lost, "
                 "never_connected and paused; to exclude agents, write !.state=lost");
        return NL_EINVAL;
    }
    if (offline != NULL && !(whole && parse_offline(offline, ret))) {
        snprintf(error, error_size,
                 ".offline needs < or > and a duration with a unit; example: .offline>1h");
        return NL_EINVAL;
    }
    return ret->kind != NL_TERM_NONE ? NL_OK : NL_ENOTFOUND;
}

// ---- matching --------------------------------------------------------------

// Returns how long the agent has been offline. An agent that has never connected counts from its
// creation.
static uint64_t offline_duration_ms(const struct nl_presence *p, uint64_t now_ms) {
    uint64_t since_ms = p->disconnected_ms > p->created_ms ? p->disconnected_ms : p->created_ms;
    if (p->connection == CONNECTION(CONNECTED)) {
        return 0;
    }
    return now_ms > since_ms ? now_ms - since_ms : 1;  // the cluster's clock may be ahead
}

bool nl_presence_matches(const struct nl_presence_term *term, const struct nl_presence *presence,
                         uint64_t now_ms) {
    if (term->kind == NL_TERM_PAUSED) {
        return presence->paused;
    }
    if (term->kind == NL_TERM_CONNECTION) {
        return presence->connection == term->connection;
    }
    uint64_t ms = offline_duration_ms(presence, now_ms);
    return ms == term->offline_ms ? term->inclusive : (ms > term->offline_ms) == term->longer;
}
