#include "common/json/view.h"

static const char *find_member_name(Nodelink__V1__Member *const *members, size_t n, uint64_t id) {
    for (size_t i = 0; i < n; i++) {
        if (members[i]->id == id) {
            return members[i]->name;
        }
    }
    return NULL;
}

json_t *nl_json_members(Nodelink__V1__Member *const *members, size_t n, uint64_t leader_id) {
    json_t *list = json_array();
    for (size_t i = 0; i < n; i++) {
        const Nodelink__V1__Member *m = members[i];
        json_t *seen =
            m->last_seen_ms == UINT64_MAX ? json_null() : json_integer((json_int_t)m->last_seen_ms);
        json_array_append_new(
            list, json_pack("{s:s, s:I, s:s, s:s, s:s, s:b, s:b, s:o, s:s?}", "name", m->name, "id",
                            (json_int_t)m->id, "role", m->role, "raft_address", m->raft_address,
                            "grpc_address", m->grpc_address, "leads", m->id == leader_id, "up",
                            (int)m->up, "last_seen_ms", seen, "replaces",
                            m->replaces != 0 ? find_member_name(members, n, m->replaces) : NULL));
    }
    return list;
}
