#include "server/jobs/run_groups.h"

#include <glib.h>
#include <stdlib.h>
#include <string.h>

#include "cluster/state/orphans.h"
#include "common/base/crypto.h"
#include "common/json/view.h"
#include "common/proto/messages.h"
#include "common/proto/runs.h"

#define MARK(name) NODELINK__V1__RUN_MARK__RUN_##name
#define DETAIL(name) NODELINK__V1__RUN_DETAIL__RUN_DETAIL_##name
#define COMPARE(a, b) (((a) > (b)) - ((a) < (b)))

enum {
    GROUPS_MAX = 20,  // for each state; the remaining hosts of that state form one more group
    HOSTS_MAX = 20,   // the most host names listed for one group
};

enum output {
    OUTPUT_NONE,
    OUTPUT_SAME,
    OUTPUT_RUNNING,
    OUTPUT_PRIVATE,
    OUTPUT_PRUNED,
    OUTPUT_UNKNOWN,
    OUTPUT_MIXED,
    OUTPUT_HIDDEN,
    OUTPUT_SECRET,
};
static const char *const OUTPUT_NAMES[] = {"none",    "same",  "running", "private", "pruned",
                                           "unknown", "mixed", "hidden",  "secret"};

struct host {
    uint32_t step;
    uint8_t mark, detail, late;
    bool unfinished, resumed;
    enum output output;
    const struct nl_task *task;  // or NULL
};

// Hosts with the same outcome. It refers to them by their place, because tasks can be pruned.
struct group {
    uint8_t mark;
    bool sample_is_connected;
    uint32_t n, sample;  // the output is read from the sample's task
    uint32_t first[HOSTS_MAX];
};

struct nl_run_groups {
    GHashTable *by_outcome;  // owns its keys
    GPtrArray *list;         // owns the groups
};

// ---- hosts -------------------------------------------------------------------

static const struct nl_task *find_host_task(const struct nl_state *state, const struct nl_who *who,
                                            const Nodelink__V1__Run *run, size_t i) {
    const char *agent = run->plan->agents[i];
    Nodelink__V1__RunDetail detail = nl_run_host_detail(run, i);
    bool keyed = run->plan->task_key[0] != '\0';
    char id[NL_RUN_TASK_ID_SIZE];
    if (run->marks.data[i] == MARK(WAITING) ||
        detail == NODELINK__V1__RUN_DETAIL__RUN_DETAIL_ID_TAKEN) {
        return NULL;
    }
    if (keyed) {
        nl_keyed_task_id(run->plan->task_key, agent, id);
    } else {
        nl_run_host_task_id(run->id, (uint32_t)i + 1, detail, id);
    }
    const struct nl_task *task = nl_state_task(state, id);
    bool ours = task != NULL && (keyed || strcmp(task->spec->run, run->id) == 0);
    return ours && nl_access_shows(state, who, agent, task) ? task : NULL;
}

static enum output classify_output(uint8_t mark, const struct nl_task *task) {
    if (mark == MARK(WAITING) || mark == MARK(UNREACHED) || mark == MARK(SKIPPED)) {
        return OUTPUT_NONE;
    }
    if (task != NULL && task->spec->private_output) {
        return OUTPUT_PRIVATE;
    }
    if (mark == MARK(BEGUN)) {
        return OUTPUT_RUNNING;
    }
    if (task == NULL) {
        return OUTPUT_PRUNED;
    }
    if (task->result == NULL || mark == MARK(LOST)) {
        return task->dispatched_ms == 0 && task->earlier == NULL ? OUTPUT_NONE : OUTPUT_UNKNOWN;
    }
    if (task->result->secret_in_output) {
        return OUTPUT_SECRET;  // without digests, outputs cannot be compared
    }
    return task->result->stdout_bytes + task->result->stderr_bytes > 0 ? OUTPUT_SAME : OUTPUT_NONE;
}

// Returns the task's result, or NULL while the task is still running on the host.
static const Nodelink__V1__TaskResult *finished_result(const struct host *host) {
    return host->task != NULL && host->mark != MARK(BEGUN) ? host->task->result : NULL;
}

static const char *finished_reason(const struct host *host) {
    return nl_message_text(
        host->task != NULL && host->mark != MARK(BEGUN) ? nl_task_shown_reason(host->task) : NULL);
}

static struct host describe_host(const struct nl_state *state, const struct nl_who *who,
                                 const Nodelink__V1__Run *run, size_t i, uint8_t late) {
    const struct nl_task *task = find_host_task(state, who, run, i);
    enum output output = classify_output(run->marks.data[i], task);
    const struct nl_run_part part = nl_run_part_at(run->plan, (uint32_t)i);
    bool resumed = i - part.start < part.plan->resumed;
    if (resumed && output == OUTPUT_PRUNED) {
        output = OUTPUT_NONE;  // the host had no command in this run
    }
    // Digests, and even groups of equal output, would let the caller confirm a guess.
    const struct nl_wish wish = {.verb = "output", .agent = run->plan->agents[i], .task = task};
    if (output == OUTPUT_SAME && !nl_access_allows(state, who, &wish, NULL, NULL)) {
        output = OUTPUT_HIDDEN;
    }
    return (struct host){.step = part.plan->step,
                         .unfinished = i - part.start < part.plan->unfinished,
                         .resumed = resumed,
                         .mark = run->marks.data[i],
                         .detail = (uint8_t)nl_run_host_detail(run, i),
                         .late = late,
                         .output = output,
                         .task = task};
}

// A host can succeed without a task to show, as when a retry continues it after its command.
static json_t *exit_code_to_json(const struct host *host) {
    const Nodelink__V1__TaskResult *result = finished_result(host);
    if (nl_result_has_exit_code(result)) {
        return json_integer(result->exit_code);
    }
    return host->mark == MARK(SUCCEEDED) && host->task == NULL ? json_integer(0) : json_null();
}

// Returns the fields that all hosts of a group have in common.
static json_t *outcome_to_json(const struct host *host) {
    const Nodelink__V1__TaskResult *result = finished_result(host);
    Nodelink__V1__RunMark late = (Nodelink__V1__RunMark)host->late;
    const char *note = late != MARK(WAITING)
                           ? nl_run_late_note(late)
                           : nl_run_mark_note((Nodelink__V1__RunMark)host->mark,
                                              (Nodelink__V1__RunDetail)host->detail);
    return json_pack(
        "{s:s, s:s, s:s, s:o, s:o, s:s, s:s}", "state",
        host->mark < NL_RUN_MARK_NAMES ? nl_run_mark_names[host->mark] : "?", "note", note,
        "reason", finished_reason(host), "exit_code", exit_code_to_json(host), "signal",
        result != NULL && result->signal != 0 ? json_integer(result->signal) : json_null(),
        "output", OUTPUT_NAMES[host->output], "late_result", nl_run_late_name(late));
}

// Adds the fields of `more` to `object`. Takes both, and returns NULL if either is NULL.
static json_t *merge(json_t *object, json_t *more) {
    if (json_object_update_new(object, more) != 0) {
        json_decref(object);
        return NULL;
    }
    return object;
}

static json_t *digest_to_json(const ProtobufCBinaryData *digest) {
    char hex[2 * NL_SHA256_LEN + 1] = "";
    if (digest->len == NL_SHA256_LEN) {
        nl_hex_encode(digest->data, digest->len, hex);
    }
    return json_string(hex);
}

json_t *nl_run_host_result(const struct nl_state *state, const struct nl_who *who,
                           const Nodelink__V1__Run *run, size_t i, uint8_t late) {
    const struct host host = describe_host(state, who, run, i, late);
    json_t *object = json_pack("{s:I, s:s, s:s?}", "index", (json_int_t)i, "agent",
                               run->plan->agents[i], "task", host.task ? host.task->id : NULL);
    object = merge(nl_json_host_place(object, run, i), outcome_to_json(&host));
    if (host.output != OUTPUT_SAME) {
        return object;
    }
    const Nodelink__V1__TaskResult *result = host.task->result;
    return merge(object,
                 json_pack("{s:o, s:o}", "stdout_sha256", digest_to_json(&result->stdout_sha256),
                           "stderr_sha256", digest_to_json(&result->stderr_sha256)));
}

// ---- groups ------------------------------------------------------------------

static void append_counted(GByteArray *key, const void *data, size_t len) {
    g_byte_array_append(key, (const guint8 *)&len, sizeof len);
    if (len > 0) {
        g_byte_array_append(key, data, (guint)len);
    }
}

// Returns bytes that are equal for all hosts of a group.
static GBytes *encode_outcome(const struct host *host) {
    const Nodelink__V1__TaskResult *result = finished_result(host);
    const int64_t numbers[] = {host->mark,
                               host->step,
                               host->unfinished,
                               host->resumed,
                               host->detail,
                               host->late,
                               host->output,
                               result != NULL,
                               result != NULL ? result->exit_code : 0,
                               result != NULL ? result->signal : 0};
    const char *reason = finished_reason(host);
    GByteArray *key = g_byte_array_sized_new(256);
    append_counted(key, numbers, sizeof numbers);
    append_counted(key, reason, strlen(reason));
    if (result != NULL && host->output == OUTPUT_SAME) {
        append_counted(key, result->stdout_sha256.data, result->stdout_sha256.len);
        append_counted(key, result->stderr_sha256.data, result->stderr_sha256.len);
    }
    return g_byte_array_free_to_bytes(key);
}

static void free_key(void *key) {
    g_bytes_unref(key);
}

struct nl_run_groups *nl_run_groups_new(void) {
    struct nl_run_groups *groups = g_new(struct nl_run_groups, 1);
    groups->by_outcome = g_hash_table_new_full(g_bytes_hash, g_bytes_equal, free_key, NULL);
    groups->list = g_ptr_array_new_with_free_func(g_free);
    return groups;
}

void nl_run_groups_free(struct nl_run_groups *groups) {
    if (groups != NULL) {
        g_hash_table_unref(groups->by_outcome);
        g_ptr_array_unref(groups->list);
        g_free(groups);
    }
}

void nl_run_groups_add(struct nl_run_groups *groups, const struct nl_state *state,
                       const struct nl_who *who, const Nodelink__V1__Run *run, size_t i) {
    const struct host host =
        describe_host(state, who, run, i, (uint8_t)nl_run_late_mark_at(run, i));
    g_autoptr(GBytes) key = encode_outcome(&host);
    struct group *group = g_hash_table_lookup(groups->by_outcome, key);
    if (group == NULL) {
        group = g_new(struct group, 1);
        *group = (struct group){.mark = host.mark, .sample = (uint32_t)i};
        g_hash_table_insert(groups->by_outcome, g_bytes_ref(key), group);
        g_ptr_array_add(groups->list, group);
    }
    if (group->n < HOSTS_MAX) {
        group->first[group->n] = (uint32_t)i;
    }
    group->n++;
    // A connected agent may have more of the output than the cluster.
    if (host.output == OUTPUT_SAME && !group->sample_is_connected) {
        const struct nl_agent *agent = nl_state_agent(state, host.task->spec->agent_id);
        group->sample_is_connected = agent != NULL && agent->connection == NL_AGENT_CONNECTED;
        group->sample = group->sample_is_connected ? (uint32_t)i : group->sample;
    }
}

static int compare_state_then_size(const void *left, const void *right) {
    const struct group *a = *(struct group *const *)left, *b = *(struct group *const *)right;
    int order = COMPARE(a->mark, b->mark);
    order = order != 0 ? order : COMPARE(b->n, a->n);
    return order != 0 ? order : COMPARE(a->first[0], b->first[0]);
}

// Returns one JSON object that merges `n` groups with the same state.
static json_t *merged_groups_to_json(const struct nl_state *state, const struct nl_who *who,
                                     const Nodelink__V1__Run *run, struct group *const *groups,
                                     size_t n) {
    struct host common = {.mark = groups[0]->mark, .output = OUTPUT_MIXED};
    json_t *hosts = json_array();
    size_t count = 0, sample = groups[0]->sample;
    for (size_t g = 0; g < n; g++) {
        for (size_t i = 0; i < groups[g]->n && count + i < HOSTS_MAX; i++) {
            uint32_t place = groups[g]->first[i];
            const struct nl_task *task = find_host_task(state, who, run, place);
            json_array_append_new(hosts, json_pack("{s:s, s:s?}", "agent", run->plan->agents[place],
                                                   "task", task != NULL ? task->id : NULL));
        }
        count += groups[g]->n;
    }
    if (n == 1) {
        common = describe_host(state, who, run, sample, (uint8_t)nl_run_late_mark_at(run, sample));
    }
    json_t *outcome = outcome_to_json(&common);
    if (n > 1) {
        json_object_set_new(outcome, "note", json_string(""));
    } else {
        nl_json_host_place(outcome, run, groups[0]->first[0]);
    }
    return merge(outcome, json_pack("{s:I, s:o, s:s?}", "count", (json_int_t)count, "hosts", hosts,
                                    "task", common.output == OUTPUT_SAME ? common.task->id : NULL));
}

json_t *nl_run_groups_to_json(struct nl_run_groups *groups, const struct nl_state *state,
                              const struct nl_who *who, const Nodelink__V1__Run *run) {
    json_t *list = json_array();
    g_ptr_array_sort(groups->list, compare_state_then_size);
    struct group *const *sorted = (struct group *const *)groups->list->pdata;
    for (size_t begin = 0, end = 0; begin < groups->list->len; begin = end) {
        while (end < groups->list->len && sorted[end]->mark == sorted[begin]->mark) {
            end++;
        }
        size_t rest = end - begin > GROUPS_MAX ? begin + GROUPS_MAX : end;
        for (size_t i = begin; i < rest; i++) {
            json_array_append_new(list, merged_groups_to_json(state, who, run, &sorted[i], 1));
        }
        if (rest < end) {
            json_array_append_new(
                list, merged_groups_to_json(state, who, run, &sorted[rest], end - rest));
        }
    }
    return list;
}

// ---- batches -----------------------------------------------------------------

// The state keeps only the current batch, so this repeats the calculation in
// cluster/state/runs/engine.c.
uint32_t nl_run_next_batch(const Nodelink__V1__Run *run, uint32_t start, uint32_t *stage) {
    uint32_t end = nl_run_batch_end(run->plan, *stage, start);
    uint32_t limit = nl_run_group_end(run->plan, start);
    bool adapts = run->details.len > 0, widens = !adapts;
    for (uint32_t i = start; i < end; i++) {
        uint8_t mark = run->marks.data[i];
        Nodelink__V1__RunDetail detail = nl_run_host_detail(run, i);
        bool unchanged =
            mark == MARK(SKIPPED) || mark == MARK(UNREACHED) || detail == DETAIL(NOT_NEEDED);
        bool prepared = detail == DETAIL(BEFORE_FAILED) || detail == DETAIL(LEFT_OUT) ||
                        detail == DETAIL(NOT_STARTED);
        end += adapts && unchanged && !prepared && end < limit;
        widens = widens || (mark <= MARK(SUCCEEDED) && !unchanged);
    }
    *stage = end < nl_run_part_at(run->plan, start).end ? *stage + widens : 0;
    return end > start ? end : start + 1;
}

json_t *nl_run_batch_sizes(const Nodelink__V1__Run *run) {
    json_t *sizes = json_array(), *count = NULL;
    uint32_t previous = 0;
    for (uint32_t start = 0, stage = 0; start < run->marks.len; start += previous) {
        uint32_t size = nl_run_next_batch(run, start, &stage) - start;
        if (size != previous) {
            count = json_integer(0);
            json_t *entry = json_pack("{s:I, s:o}", "hosts", (json_int_t)size, "count", count);
            if (json_array_append_new(sizes, entry) != 0) {
                json_decref(sizes);
                return NULL;
            }
        }
        json_integer_set(count, json_integer_value(count) + 1);
        previous = size;
    }
    return sizes;
}

json_t *nl_run_batch_host(const struct nl_state *state, const struct nl_who *who,
                          const Nodelink__V1__Run *run, size_t i) {
    const struct nl_task *task = find_host_task(state, who, run, i);
    uint8_t mark = run->marks.data[i];
    json_t *host = json_pack("{s:s, s:s, s:s, s:s?}", "agent", run->plan->agents[i], "state",
                             mark < NL_RUN_MARK_NAMES ? nl_run_mark_names[mark] : "?", "note",
                             nl_run_host_remark(run, i), "task", task != NULL ? task->id : NULL);
    return nl_json_host_place(host, run, i);
}
