#include "cluster/raft/servers.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cluster/raft/libraft.h"
#include "common/base/err.h"
#include "common/config/config.h"

uint64_t nl_servers_mark(const struct raft *raft) {
    uint64_t committed = raft->configuration_committed_index;
    uint64_t uncommitted = raft->configuration_uncommitted_index;
    return uncommitted != 0 ? 2 * uncommitted + 1 : 2 * committed;
}

const struct raft_server *nl_servers_find(const struct raft *raft, uint64_t id) {
    for (unsigned i = 0; i < raft->configuration.n; i++) {
        if (raft->configuration.servers[i].id == id) {
            return &raft->configuration.servers[i];
        }
    }
    return NULL;
}

// ---- reading -------------------------------------------------------------------

static enum nl_members_role from_libraft_role(int role) {
    return role == RAFT_VOTER     ? NL_MEMBERS_VOTER
           : role == RAFT_STANDBY ? NL_MEMBERS_STANDBY
                                  : NL_MEMBERS_SPARE;
}

static uint64_t parse_u64_or_zero(const char *text) {
    uint64_t n = 0;
    return text != NULL && nl_parse_u64(text, &n) == NL_OK ? n : 0;
}

// Splits "name raft-address grpc-address [replaces [last-id]]" in place.
static void parse_member_address(char *text, struct nl_members_one *ret) {
    char *rest = text;
    const char *first = strsep(&rest, " ");
    if (rest == NULL) {
        ret->raft_address = first;
        return;
    }
    ret->name = first;
    ret->raft_address = strsep(&rest, " ");
    ret->grpc_address = strsep(&rest, " ");
    ret->replaces = parse_u64_or_zero(strsep(&rest, " "));
    ret->last_id = parse_u64_or_zero(rest);
}

static int read_member_list(const struct raft_configuration *conf, struct nl_raft_servers *ret) {
    size_t bytes = conf->n * sizeof *ret->list + 1;
    for (unsigned i = 0; i < conf->n; i++) {
        bytes += strlen(conf->servers[i].address) + 1;
    }
    ret->list = calloc(1, bytes);
    if (ret->list == NULL) {
        return NL_ENOMEM;
    }
    char *at = (char *)(ret->list + conf->n);
    ret->named = conf->n > 0;
    for (unsigned i = 0; i < conf->n; i++) {
        struct nl_members_one *m = &ret->list[ret->n++];
        size_t size = strlen(conf->servers[i].address) + 1;
        memcpy(at, conf->servers[i].address, size);
        m->id = conf->servers[i].id;
        m->role = from_libraft_role(conf->servers[i].role);
        parse_member_address(at, m);
        ret->named = ret->named && m->grpc_address != NULL;
        at += size;
    }
    return NL_OK;
}

int nl_servers_read(const struct raft *raft, struct nl_raft_servers *ret) {
    *ret = (struct nl_raft_servers){.committed = raft->configuration_uncommitted_index == 0};
    ret->index = ret->committed ? raft->configuration_committed_index
                                : raft->configuration_uncommitted_index;
    return read_member_list(&raft->configuration, ret);
}

int nl_servers_read_before(const struct raft *raft, struct nl_raft_servers *ret) {
    *ret =
        (struct nl_raft_servers){.committed = true, .index = raft->configuration_committed_index};
    return raft->configuration_uncommitted_index != 0
               ? read_member_list(&raft->configuration_committed, ret)
               : NL_OK;
}

void nl_raft_servers_free(struct nl_raft_servers *servers) {
    free(servers->list);
    *servers = (struct nl_raft_servers){0};
}

// ---- alternative addresses -----------------------------------------------------

static struct nl_raft_member *find_member(struct nl_raft_member *list, size_t n, uint64_t id) {
    size_t i = 0;
    while (i < n && list[i].id != id) {
        i++;
    }
    return i < n ? &list[i] : NULL;
}

size_t nl_servers_places(const struct nl_raft_servers *before, struct nl_raft_member *list,
                         size_t n) {
    size_t known = n;
    for (size_t i = 0; i < before->n; i++) {
        const struct nl_members_one *m = &before->list[i];
        struct nl_raft_member *at = find_member(list, known, m->id);
        if (at == NULL) {
            const char *name = m->name != NULL ? m->name : m->raft_address;
            list[n++] =
                (struct nl_raft_member){.id = m->id, .name = name, .address = m->raft_address};
        } else if (at->other == NULL && strcmp(at->address, m->raft_address) != 0) {
            at->other = m->raft_address;
        }
    }
    return n;
}

// ---- changing ------------------------------------------------------------------

static int add_to_configuration(struct raft_configuration *conf, const struct nl_members_one *m) {
    static const int ROLES[] = {[NL_MEMBERS_SPARE] = RAFT_SPARE,
                                [NL_MEMBERS_STANDBY] = RAFT_STANDBY,
                                [NL_MEMBERS_VOTER] = RAFT_VOTER};
    char replaces[24] = "", last_id[24] = "", *text = NULL;
    if (m->replaces != 0 || m->last_id != 0) {
        snprintf(replaces, sizeof replaces, " %" PRIu64, m->replaces);
    }
    if (m->last_id != 0) {
        snprintf(last_id, sizeof last_id, " %" PRIu64, m->last_id);
    }
    if (asprintf(&text, "%s %s %s%s%s", m->name, m->raft_address, m->grpc_address, replaces,
                 last_id) < 0) {
        return RAFT_NOMEM;
    }
    int rv = raft_configuration_add(conf, m->id, text, ROLES[m->role]);
    free(text);
    return rv;
}

// Appends a configuration entry like raft_add, but without a request object to report completion.
// None is needed, because the configuration shows whether the entry is committed, even after
// leadership is lost (raft 0.22.1, clientChangeConfiguration).
static int submit_configuration(struct raft *raft, const struct raft_configuration *conf) {
    struct raft_entry entry = {.type = RAFT_CHANGE, .term = raft_current_term(raft)};
    int rv = configurationEncode(conf, &entry.buf);
    if (rv != 0) {
        return rv;
    }
    entry.batch = entry.buf.base;
    struct raft_event event = {.time = raft->io->time(raft->io), .type = RAFT_SUBMIT};
    event.submit.entries = &entry;
    event.submit.n = 1;
    return LegacyForwardToRaftIo(raft, &event);
}

int nl_servers_change(struct raft *raft, const struct nl_members_one *list, size_t n) {
    if (raft_state(raft) != RAFT_LEADER || raft_transferee(raft) != 0) {
        return NL_ENOTLEADER;
    }
    if (membershipCanChangeConfiguration(raft) != 0) {
        return NL_EAGAIN;
    }
    struct raft_configuration conf;
    int rv = 0;
    raft_configuration_init(&conf);
    for (size_t i = 0; rv == 0 && i < n; i++) {
        rv = add_to_configuration(&conf, &list[i]);
    }
    rv = rv == 0 ? submit_configuration(raft, &conf) : rv;
    raft_configuration_close(&conf);
    return rv == 0 ? NL_OK : NL_ENOMEM;
}
