#include "server/control/config/host_sets.h"

#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/proto/messages.h"

enum { BYTES_MAX = 16 << 20, ERROR_SIZE = 512 };

typedef Nodelink__V1__TaskSpec Spec;

static struct nl_host_set *host_set_at(const struct nl_host_sets *sets, size_t position) {
    return (struct nl_host_set *)(void *)sets->sets.data + position;
}

static size_t count_sets(const struct nl_host_sets *sets) {
    return sets->sets.len / sizeof(struct nl_host_set);
}

static void drop_search(struct nl_host_sets *sets) {
    free(sets->searched_key);
    free((void *)sets->search.ids);
    free((void *)sets->search.candidates);
    sets->searched_key = NULL;
    sets->search = (struct nl_host_search){0};
}

void nl_host_sets_clear(struct nl_host_sets *sets) {
    drop_search(sets);
    for (size_t i = 0; i < count_sets(sets); i++) {
        free((void *)host_set_at(sets, i)->ids);
        free(host_set_at(sets, i)->error);
    }
    nl_buf_close(&sets->sets);
    json_decref(sets->positions);
    *sets = (struct nl_host_sets){.index = sets->index};
}

// Appends to the cache key the owner's roles that allow the spec on at least one host. Only those
// roles determine the hosts on which the owner may start the spec.
static int append_roles(struct nl_buf *key, const struct nl_state *state, const Spec *spec) {
    if (spec == NULL || nl_owner_may_start(state, spec, "", NULL)) {
        return nl_buf_printf(key, "*;");
    }
    const Nodelink__V1__User *user = nl_state_owner(state, spec);
    const struct nl_wish wish = {.verb = nl_access_verb(spec), .spec = spec};
    int rv = NL_OK;
    for (size_t i = 0; rv == NL_OK && user != NULL && i < user->n_roles; i++) {
        const Nodelink__V1__Role *role = nl_state_role(state, user->roles[i]);
        if (role != NULL && nl_role_lacks(state, role, &wish) == NL_LACK_NOTHING) {
            rv = nl_buf_printf(key, "%s,", role->name);
        }
    }
    return rv == NL_OK ? nl_buf_printf(key, ";") : rv;
}

// Builds a cache key from every part of the schedule that nl_schedule_agents reads.
static int make_cache_key(struct nl_buf *key, const struct nl_state *state,
                          const Nodelink__V1__Schedule *schedule) {
    const Spec *spec = schedule->plan->spec;
    const Nodelink__V1__JobSet *job = nl_state_job(state, spec->job);
    Spec plain = *spec;
    plain.job = nl_message_text(NULL);
    const Spec *specs[] = {spec, &plain, schedule->plan->verify};
    int rv = NL_OK;
    for (size_t i = 0; rv == NL_OK && i < sizeof specs / sizeof(const Spec *); i++) {
        rv = append_roles(key, state, specs[i]);
    }
    return rv != NL_OK ? rv
                       : nl_buf_printf(key, "%d;%zu;%s%s", spec->secrets != NULL,
                                       strlen(schedule->selection), schedule->selection,
                                       job != NULL ? job->selection : "");
}

void nl_host_set_summarize(struct nl_host_set *set) {
    for (size_t i = 0; i < set->n; i++) {
        set->digest = (set->digest ^ (uintptr_t)set->ids[i]) * 0x9e3779b97f4a7c15ULL;
        set->digest ^= set->digest >> 29;
        set->id_bytes += strlen(set->ids[i]);
    }
}

static int add_host_set(struct nl_host_sets *sets, const char *key, const struct nl_state *state,
                        const Nodelink__V1__Schedule *schedule, struct nl_host_set *ret) {
    char error[ERROR_SIZE];
    *ret = (struct nl_host_set){0};
    if (sets->positions == NULL || sets->bytes > BYTES_MAX) {
        nl_host_sets_clear(sets);
        sets->positions = json_object();
    }
    json_int_t position = (json_int_t)count_sets(sets);
    if (sets->searched_key != NULL && strcmp(sets->searched_key, key) != 0) {
        drop_search(sets);
    }
    int rv =
        nl_schedule_agents_step(state, sets->index, schedule, &sets->search, error, sizeof error);
    if (rv > 0) {
        sets->searched_key = sets->searched_key != NULL ? sets->searched_key : strdup(key);
        return sets->searched_key != NULL ? rv : NL_ENOMEM;
    }
    *ret = (struct nl_host_set){.ids = sets->search.ids, .n = sets->search.n};
    sets->search.ids = NULL;
    drop_search(sets);
    nl_host_set_summarize(ret);
    if (rv == NL_EINVAL) {
        ret->error = strdup(error);
        rv = ret->error != NULL ? NL_OK : NL_ENOMEM;
    }
    if (rv != NL_OK || nl_buf_append(&sets->sets, ret, sizeof *ret) != NL_OK) {
        free((void *)ret->ids);
        free(ret->error);
        return NL_ENOMEM;
    }
    sets->bytes += strlen(key) + ret->n * sizeof(char *);
    return json_object_set_new_nocheck(sets->positions, key, json_integer(position)) == 0
               ? NL_OK
               : NL_ENOMEM;
}

int nl_host_sets_get(struct nl_host_sets *sets, const struct nl_state *state,
                     const Nodelink__V1__Schedule *schedule, struct nl_host_set *ret) {
    struct nl_buf key = {0};
    int rv = make_cache_key(&key, state, schedule);
    const json_t *known =
        rv == NL_OK ? json_object_get(sets->positions, (const char *)key.data) : NULL;
    if (known != NULL) {
        *ret = *host_set_at(sets, (size_t)json_integer_value(known));
    } else if (rv == NL_OK) {
        rv = add_host_set(sets, (const char *)key.data, state, schedule, ret);
    }
    nl_buf_close(&key);
    return rv;
}
