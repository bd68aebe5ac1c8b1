#include "tools/task/search.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/config/relative_time.h"
#include "common/config/value.h"
#include "common/selector/selector.h"
#include "tools/core/format.h"
#include "tools/core/view.h"
#include "tools/select/select.h"

#define STATE(name) NODELINK__V1__TASK_STATE__TASK_##name

enum { PAGE = 500, STATES_MAX = 16, EXITS_MAX = 32 };

static const Nodelink__V1__TaskState OPEN[] = {STATE(PENDING), STATE(DISPATCHED), STATE(RUNNING),
                                               STATE(UNKNOWN)};

struct listing {
    const struct nl_task_search *search;
    uint64_t left;
    bool more;  // a task matched after the limit was reached
    // The client applies these filters itself, because a node cannot filter by several agents or by
    // alternative values of one label.
    struct nl_selector *choose;  // owned; or NULL
    struct nl_selected agents;   // empty means any agent
};

static bool matches_client_filter(struct listing *to, const Nodelink__V1__Task *task) {
    const Nodelink__V1__TaskSpec *spec = task->spec;
    if (spec == NULL) {
        return true;
    }
    if (to->agents.n > 0 && bsearch(&spec->agent_id, to->agents.ids, to->agents.n,
                                    sizeof *to->agents.ids, nl_selector_compare) == NULL) {
        return false;
    }
    const struct nl_selector_agent asked = {
        .id = spec->agent_id, .labels = spec->labels, .n_labels = spec->n_labels};
    return to->choose == NULL || nl_selector_takes(to->choose, &asked);
}

// Passes the page's matching tasks to the callback. Returns false if out of memory.
static bool deliver_page(struct listing *to, const Nodelink__V1__ListTasksReply *reply) {
    Nodelink__V1__Task *wanted[PAGE];
    size_t n = 0;
    for (size_t i = 0; i < reply->n_tasks && n < PAGE && !to->more; i++) {
        if (!matches_client_filter(to, reply->tasks[i])) {
            continue;
        }
        to->more = to->left == 0;
        if (!to->more) {
            wanted[n++] = reply->tasks[i];
            to->left--;
        }
    }
    return to->search->each(to->search->user, wanted, n, reply->header);
}

static int deliver_all_tasks(struct nl_cli *cli, Nodelink__V1__ListTasksRequest *request,
                             struct listing *to) {
    struct nl_pages pages = {
        .call = {.method = "ListTasks", .request = &request->base, .stale = to->search->stale}};
    bool all = to->choose == NULL && to->agents.n == 0;
    while (!to->more && !pages.failed && !ferror(stdout)) {
        // One task beyond the limit shows whether the list is complete.
        request->limit = all && to->left < PAGE ? (uint32_t)to->left + 1 : PAGE;
        const Nodelink__V1__ListTasksReply *reply = nl_cli_next_page(cli, &pages);
        if (reply == NULL) {
            break;
        }
        if (!deliver_page(to, reply)) {
            pages.failed = true;
            pages.error =
                (struct nl_client_error){.code = NL_RPC_INTERNAL, .text = "out of memory"};
        }
    }
    return nl_cli_end_pages(cli, &pages, "list tasks");
}

static int parse_states(const struct nl_cli *cli, const struct nl_task_search *search,
                        Nodelink__V1__ListTasksRequest *request) {
    const struct nl_arg_list *names = &search->filter->states;
    if (names->count > STATES_MAX) {
        return nl_cli_usage(cli, "too many --state: at most %d", STATES_MAX);
    }
    for (size_t i = 0; i < names->count; i++) {
        Nodelink__V1__TaskState state = nl_parse_task_state(names->items[i]);
        if (state == STATE(STATE_UNSPECIFIED) ||
            (search->only_open && nl_task_is_terminal(state))) {
            return nl_cli_usage(cli, "--state %s: valid states are %s", names->items[i],
                                search->only_open ? NL_TASK_OPEN_STATES : NL_TASK_STATES);
        }
        request->states[request->n_states++] = state;
    }
    if (names->count == 0 && search->only_open) {
        memcpy(request->states, OPEN, sizeof OPEN);
        request->n_states = sizeof OPEN / sizeof *OPEN;
    }
    return NL_EXIT_OK;
}

// Moves the label filter from the request to the client, because a node cannot match alternative
// values of one label.
static int filter_labels_locally(struct listing *to, Nodelink__V1__ListTasksRequest *request) {
    to->choose = nl_selector_new();
    int rv = to->choose != NULL ? NL_OK : NL_ENOMEM;
    for (size_t i = 0; rv == NL_OK && i < request->n_labels; i++) {
        rv = nl_selector_narrow(to->choose, request->labels[i]->key, request->labels[i]->value);
    }
    if (rv == NL_OK) {
        nl_selector_everybody(to->choose);
        request->n_labels = 0;
    }
    return rv;
}

static int list_matching_tasks(struct nl_cli *cli, Nodelink__V1__ListTasksRequest *request,
                               const struct nl_task_search *search,
                               const struct nl_labels *labels) {
    struct listing to = {.search = search, .left = search->limit > 0 ? search->limit : UINT64_MAX};
    int rc = NL_EXIT_OK;
    if (nl_selector_is_expression(request->agent_id)) {
        const struct nl_wanted wanted = {
            .selection = request->agent_id, .stale = search->stale, .read_only = true};
        rc = nl_selected_exit(&to.agents, nl_select_single(cli, &wanted, &to.agents));
        request->agent_id = to.agents.n == 1 ? to.agents.ids[0] : (char *)"";
    }
    if (rc == NL_EXIT_OK && !nl_select_one_each(labels) &&
        filter_labels_locally(&to, request) != NL_OK) {
        rc = nl_cli_usage(cli, "out of memory");
    }
    rc = rc == NL_EXIT_OK ? deliver_all_tasks(cli, request, &to) : rc;
    if (search->ret_more != NULL) {
        *search->ret_more = to.more;
    }
    nl_selector_free(to.choose);
    nl_selected_close(&to.agents);
    return rc;
}

static int parse_exit_codes(const struct nl_cli *cli, const struct nl_arg_list *texts,
                            int32_t *codes) {
    for (size_t i = 0; i < texts->count && i < EXITS_MAX; i++) {
        uint64_t code;
        if (nl_parse_u64(texts->items[i], &code) != NL_OK || code > 255) {
            return nl_cli_usage(cli, "--exit %s: must be between 0 and 255", texts->items[i]);
        }
        codes[i] = (int32_t)code;
    }
    return texts->count <= EXITS_MAX ? NL_EXIT_OK
                                     : nl_cli_usage(cli, "too many --exit: at most %d", EXITS_MAX);
}

static int parse_search_filters(struct nl_cli *cli, const struct nl_task_filter *o,
                                Nodelink__V1__ListTasksRequest *request, int32_t *codes) {
    request->submitted_by = (char *)(uintptr_t)(o->by != NULL ? o->by : "");
    request->command = (char *)(uintptr_t)(o->command != NULL ? o->command : "");
    request->run = (char *)(uintptr_t)(o->run != NULL ? o->run : "");
    request->exit_codes = codes;
    request->n_exit_codes = o->exits.count;
    int rc = nl_cli_parse_when(cli, "since", o->since, &request->since_ms);
    rc = rc == NL_EXIT_OK ? nl_cli_parse_when(cli, "until", o->until, &request->until_ms) : rc;
    if (rc == NL_EXIT_OK) {
        rc = nl_cli_fit_period(cli, o->since, o->until, request->since_ms, &request->until_ms);
    }
    return rc == NL_EXIT_OK ? parse_exit_codes(cli, &o->exits, codes) : rc;
}

int nl_task_search(struct nl_cli *cli, const struct nl_task_search *search) {
    const struct nl_task_filter *o = search->filter;
    int32_t codes[EXITS_MAX];
    Nodelink__V1__TaskState states[STATES_MAX];
    Nodelink__V1__ListTasksRequest request = NODELINK__V1__LIST_TASKS_REQUEST__INIT;
    request.states = states;
    if (parse_states(cli, search, &request) != NL_EXIT_OK ||
        parse_search_filters(cli, o, &request, codes) != NL_EXIT_OK) {
        return NL_EXIT_USAGE;
    }
    request.brief = search->brief;
    request.sessions = search->only_sessions;
    request.agent_id = o->agent != NULL ? (char *)o->agent : (char *)"";
    struct nl_labels labels;
    const char *bad = "";
    int rc = NL_EXIT_USAGE;
    if (nl_labels_parse(o->labels.items, o->labels.count, &labels, &bad) == NL_OK) {
        request.labels = labels.pointers;
        request.n_labels = labels.count;
        rc = list_matching_tasks(cli, &request, search, &labels);
    } else {
        nl_cli_usage(cli, "--label %s is not KEY=VALUE", bad);
    }
    nl_labels_close(&labels);
    return rc;
}
