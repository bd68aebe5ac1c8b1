#include "tools/task/run_tasks.h"

#include <jansson.h>
#include <stdlib.h>

#include "common/json/view.h"
#include "common/selector/selector.h"
#include "tools/core/cli.h"

enum { PAGE = 1000, POLL_MS = 300 };

struct walker {
    struct nl_client *client;
    struct nl_run_tasks *walk;
    struct nl_client_error *error;
    Nodelink__V1__ReadOptions read;
    bool ended, stopped;
    json_t *seen;   // task id -> true
    json_t *fresh;  // task id -> agent, for tasks not yet passed to the callback
};

static bool set_no_memory_error(struct walker *w) {
    *w->error = (struct nl_client_error){.code = NL_RPC_INTERNAL, .text = "out of memory"};
    return false;
}

static bool call_read_method(struct walker *w, const char *method, const ProtobufCMessage *request,
                             ProtobufCMessage **ret) {
    const struct nl_client_call call = {.method = method,
                                        .request = request,
                                        .min_index = &w->read.min_index,
                                        .repeat = NL_CLIENT_READ,
                                        .timeout_ms = w->walk->timeout_ms};
    return nl_client_wait(w->client, &call, ret, w->error);
}

static bool read_run(struct walker *w) {
    Nodelink__V1__GetRunRequest request = NODELINK__V1__GET_RUN_REQUEST__INIT;
    ProtobufCMessage *reply = NULL;
    request.read = &w->read;
    request.run_id = (char *)(uintptr_t)w->walk->run_id;
    request.brief = true;
    if (!call_read_method(w, "GetRun", &request.base, &reply)) {
        return false;
    }
    const Nodelink__V1__Run *run = ((const Nodelink__V1__GetRunReply *)reply)->run;
    uint64_t agents = 0;
    for (size_t i = 0; i < run->n_counts; i++) {
        agents += run->counts[i];
    }
    agents -= run->unused;
    w->walk->exists = true;
    w->ended = run->finished_ms != 0;
    w->walk->succeeded =
        w->ended && nl_run_count(run, NODELINK__V1__RUN_MARK__RUN_SUCCEEDED) == agents;
    nl_rpc_message_free(reply);
    return true;
}

static bool record_new_tasks(struct walker *w, const Nodelink__V1__ListTasksReply *page) {
    for (size_t i = 0; i < page->n_tasks; i++) {
        const Nodelink__V1__Task *task = page->tasks[i];
        if (json_object_get(w->seen, task->id) == NULL &&
            (json_object_set_new(w->seen, task->id, json_true()) != 0 ||
             json_object_set_new(w->fresh, task->id, json_string(task->spec->agent_id)) != 0)) {
            return set_no_memory_error(w);
        }
    }
    return true;
}

static bool read_tasks(struct walker *w) {
    Nodelink__V1__ListTasksRequest request = NODELINK__V1__LIST_TASKS_REQUEST__INIT;
    ProtobufCMessage *previous = NULL;
    bool ok = true;
    request.read = &w->read;
    request.run = (char *)(uintptr_t)w->walk->run_id;
    request.brief = true;
    request.limit = PAGE;
    do {
        ProtobufCMessage *reply = NULL;
        ok = call_read_method(w, "ListTasks", &request.base, &reply);
        nl_rpc_message_free(previous);
        previous = ok ? reply : NULL;
        if (ok) {
            const Nodelink__V1__ListTasksReply *page = (const void *)reply;
            request.page_token = page->next_page_token;
            ok = record_new_tasks(w, page);
        }
    } while (ok && request.page_token[0] != '\0');
    nl_rpc_message_free(previous);
    return ok;
}

static int compare_task_ids(const void *a, const void *b) {
    return nl_selector_order(*(const char *const *)a, *(const char *const *)b);
}

static bool deliver_new_tasks(struct walker *w) {
    const char **ids = calloc(json_object_size(w->fresh) + 1, sizeof *ids);
    size_t n = 0;
    if (ids == NULL) {
        return set_no_memory_error(w);
    }
    for (void *at = json_object_iter(w->fresh); at != NULL;
         at = json_object_iter_next(w->fresh, at)) {
        ids[n++] = json_object_iter_key(at);
    }
    qsort(ids, n, sizeof *ids, compare_task_ids);
    for (size_t i = 0; i < n && !w->stopped; i++) {
        const char *agent = json_string_value(json_object_get(w->fresh, ids[i]));
        w->walk->n_tasks++;
        w->stopped = !w->walk->each(w->walk->user, ids[i], agent);
    }
    free(ids);
    json_object_clear(w->fresh);
    return true;
}

bool nl_run_tasks_each(struct nl_client *client, struct nl_run_tasks *walk,
                       struct nl_client_error *ret_error) {
    struct walker w = {.client = client,
                       .walk = walk,
                       .error = ret_error,
                       .read = NODELINK__V1__READ_OPTIONS__INIT,
                       .seen = json_object(),
                       .fresh = json_object()};
    w.read.stale = walk->stale;
    bool ok = (w.seen != NULL && w.fresh != NULL) || set_no_memory_error(&w);
    while (ok) {
        // Read the run before its tasks. If the run has ended, the task list is then known to be
        // complete.
        ok = read_run(&w) && read_tasks(&w) && deliver_new_tasks(&w);
        if (!ok || w.stopped || w.ended || !walk->follow) {
            break;
        }
        nl_cli_pause_ms(POLL_MS);
    }
    json_decref(w.seen);
    json_decref(w.fresh);
    return ok;
}
