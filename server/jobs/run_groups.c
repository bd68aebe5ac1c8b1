#include "server/jobs/run_groups.h"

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
    size_t place;
    uint32_t step;
    uint8_t mark, detail, late;
    bool unfinished, resumed;
    enum output output;
    const struct nl_task *task;  // or NULL
};

struct group {
    const struct host *hosts;
    size_t n;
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
    return (struct host){.place = i,
                         .step = part.plan->step,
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

static int compare_bytes(const ProtobufCBinaryData *a, const ProtobufCBinaryData *b) {
    return a->len != b->len || a->len == 0 ? COMPARE(a->len, b->len)
                                           : memcmp(a->data, b->data, a->len);
}

static int compare_results(const struct host *x, const struct host *y) {
    const Nodelink__V1__TaskResult *a = finished_result(x), *b = finished_result(y);
    if (a == NULL || b == NULL) {
        return COMPARE(a != NULL, b != NULL);
    }
    int order = COMPARE(a->exit_code, b->exit_code);
    order = order != 0 ? order : COMPARE(a->signal, b->signal);
    if (order == 0 && x->output == OUTPUT_SAME) {
        order = compare_bytes(&a->stdout_sha256, &b->stdout_sha256);
        order = order != 0 ? order : compare_bytes(&a->stderr_sha256, &b->stderr_sha256);
    }
    return order;
}

// Orders hosts by their outcome. Returns 0 if both belong to the same group.
static int compare_hosts(const struct host *a, const struct host *b) {
    int order = COMPARE(a->mark, b->mark);
    order = order != 0 ? order : COMPARE(a->step, b->step);
    order = order != 0 ? order : COMPARE(a->unfinished, b->unfinished);
    order = order != 0 ? order : COMPARE(a->resumed, b->resumed);
    order = order != 0 ? order : COMPARE(a->detail, b->detail);
    order = order != 0 ? order : COMPARE(a->late, b->late);
    order = order != 0 ? order : COMPARE(a->output, b->output);
    order = order != 0 ? order : compare_results(a, b);
    return order != 0 ? order : strcmp(finished_reason(a), finished_reason(b));
}

static int compare_group_then_position(const void *left, const void *right) {
    const struct host *a = left, *b = right;
    int order = compare_hosts(a, b);
    return order != 0 ? order : COMPARE(a->place, b->place);
}

// ---- groups ------------------------------------------------------------------

static int compare_state_then_size(const void *left, const void *right) {
    const struct group *a = left, *b = right;
    int order = COMPARE(a->hosts->mark, b->hosts->mark);
    order = order != 0 ? order : COMPARE(b->n, a->n);
    return order != 0 ? order : COMPARE(a->hosts->place, b->hosts->place);
}

// Chooses the task from which to read the group's output. Prefers a connected agent, which may have
// more of the output than the cluster.
static const char *choose_sample_task(const struct nl_state *state, const struct group *group) {
    for (size_t i = 0; i < group->n; i++) {
        const struct nl_task *task = group->hosts[i].task;
        const struct nl_agent *agent = nl_state_agent(state, task->spec->agent_id);
        if (agent != NULL && agent->connection == NL_AGENT_CONNECTED) {
            return task->id;
        }
    }
    return group->hosts->task->id;
}

static void add_hosts(json_t *list, const Nodelink__V1__Run *run, const struct group *group) {
    for (size_t i = 0; i < group->n && json_array_size(list) < HOSTS_MAX; i++) {
        const struct host *host = &group->hosts[i];
        json_array_append_new(
            list, json_pack("{s:s, s:s?}", "agent", run->plan->agents[host->place], "task",
                            host->task != NULL ? host->task->id : NULL));
    }
}

// Returns one JSON object that merges `n` groups with the same state.
static json_t *merged_groups_to_json(const struct nl_state *state, const Nodelink__V1__Run *run,
                                     const struct group *groups, size_t n) {
    const struct host mixed = {.mark = groups->hosts->mark, .output = OUTPUT_MIXED};
    const struct host *common = n == 1 ? groups->hosts : &mixed;
    json_t *hosts = json_array();
    size_t count = 0;
    for (size_t i = 0; i < n; i++) {
        add_hosts(hosts, run, &groups[i]);
        count += groups[i].n;
    }
    const char *task = common->output == OUTPUT_SAME ? choose_sample_task(state, groups) : NULL;
    json_t *outcome = outcome_to_json(common);
    if (n > 1) {
        json_object_set_new(outcome, "note", json_string(""));
    } else {
        nl_json_host_place(outcome, run, groups->hosts->place);
    }
    return merge(outcome, json_pack("{s:I, s:o, s:s?}", "count", (json_int_t)count, "hosts", hosts,
                                    "task", task));
}

static size_t make_groups(struct host *hosts, size_t n, struct group *groups) {
    size_t count = 0;
    qsort(hosts, n, sizeof *hosts, compare_group_then_position);
    for (size_t i = 0; i < n; i++) {
        if (i == 0 || compare_hosts(&hosts[i - 1], &hosts[i]) != 0) {
            groups[count++].hosts = &hosts[i];
        }
        groups[count - 1].n++;
    }
    qsort(groups, count, sizeof *groups, compare_state_then_size);
    return count;
}

static json_t *group_list_to_json(const struct nl_state *state, const Nodelink__V1__Run *run,
                                  const struct group *groups, size_t count) {
    json_t *list = json_array();
    for (size_t begin = 0, end = 0; begin < count; begin = end) {
        while (end < count && groups[end].hosts->mark == groups[begin].hosts->mark) {
            end++;
        }
        size_t rest = end - begin > GROUPS_MAX ? begin + GROUPS_MAX : end;
        for (size_t i = begin; i < rest; i++) {
            json_array_append_new(list, merged_groups_to_json(state, run, &groups[i], 1));
        }
        if (rest < end) {
            json_array_append_new(list,
                                  merged_groups_to_json(state, run, &groups[rest], end - rest));
        }
    }
    return list;
}

json_t *nl_run_groups(const struct nl_state *state, const struct nl_who *who,
                      const Nodelink__V1__Run *run) {
    size_t n = run->plan->n_agents < run->marks.len ? run->plan->n_agents : run->marks.len;
    struct host *hosts = calloc(n + 1, sizeof *hosts);
    struct group *groups = calloc(n + 1, sizeof *groups);
    json_t *list = NULL;
    if (hosts != NULL && groups != NULL) {
        for (size_t i = 0; i < n; i++) {
            hosts[i] = describe_host(state, who, run, i, (uint8_t)nl_run_late_mark_at(run, i));
        }
        list = group_list_to_json(state, run, groups, make_groups(hosts, n, groups));
    }
    free(hosts);
    free(groups);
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
