// `run --dry-run` and `job run --dry-run`: asks a node for the plan that it would store.
#include <stdlib.h>
#include <string.h>

#include "common/proto/messages.h"
#include "common/proto/plan.h"
#include "common/proto/temporary.h"
#include "common/selector/selector.h"
#include "common/term/escape.h"
#include "tools/core/warnings.h"
#include "tools/run/batches.h"
#include "tools/run/mistakes.h"
#include "tools/run/replay.h"
#include "tools/run/secrets.h"

static void print_note(const char *what, const char *why) {
    fprintf(stderr, "nodelink: note: %s: ", what);
    nl_print_escaped(stderr, why, 0);
    fputc('\n', stderr);
}

static void print_reply(const Nodelink__V1__CreateRunReply *reply) {
    const Nodelink__V1__RunPlan *plan = reply->run->plan;
    nl_run_print_preview(plan);
    for (size_t i = 0; i < plan->n_agents && i < reply->paused.len && i < reply->connections.len;
         i++) {
        if (reply->paused.data[i] != 0 && !plan->spec->allow_paused) {
            nl_run_print_field(stderr, "paused", plan->agents[i]);
        } else if (reply->connections.data[i] != NODELINK__V1__AGENT_CONNECTION__AGENT_CONNECTED) {
            nl_run_print_field(stderr, "not connected", plan->agents[i]);
        }
    }
    if (reply->obstacle[0] != '\0') {
        print_note("the run could not start now", reply->obstacle);
    }
}

// Prints each host once, although steps may share it. This sorts the plan's agents.
static int print_plan_hosts(const struct nl_cli *cli, Nodelink__V1__RunPlan *plan) {
    struct nl_selected hosts = {.ids = calloc(plan->n_agents, sizeof(char *))};
    if (hosts.ids == NULL) {
        return nl_cli_usage(cli, "out of memory");
    }
    qsort((void *)plan->agents, plan->n_agents, sizeof(char *), nl_selector_compare);
    for (size_t i = 0; i < plan->n_agents; i++) {
        if (i == 0 || strcmp(plan->agents[i], plan->agents[i - 1]) != 0) {
            hosts.ids[hosts.n++] = plan->agents[i];
        }
    }
    int rc = nl_selected_print(cli, &hosts);
    free((void *)hosts.ids);
    return rc;
}

// A dry run reads no secrets, input or script, so it cannot identify a plan that has any of them.
static bool is_whole_plan(const struct nl_run_plan *of) {
    return of->options->secrets.count == 0 && !of->options->interactive &&
           strcmp(nl_message_text(of->spec.cmd), NL_RUN_UNREAD_COMMAND) != 0;
}

// Returns whether the node's refusal of the plan makes the dry run fail. Without rollout options,
// the list of agents is the main result, and a read-only user may request it too. Such a dry run
// fails only if the command itself is invalid or exceeds a limit.
static bool is_refused(const struct nl_run_plan *of, const Nodelink__V1__CreateRunRequest *request,
                       const struct nl_client_error *error) {
    if (nl_run_is_rollout(of)) {
        return error->code != NL_RPC_FAILED_PRECONDITION;
    }
    if (request->selection[0] == '\0' &&
        (request->plan->n_agents == 0 || nl_run_plan_is_too_large(request->plan))) {
        return false;  // the real command does not send this plan
    }
    return error->code == NL_RPC_INVALID_ARGUMENT ||
           (error->code == NL_RPC_RESOURCE_EXHAUSTED && !nl_refusal_is_temporary(error->text));
}

// Asks a node for the plan and prints it.
static int fetch_and_print_plan(struct nl_cli *cli, const struct nl_run_plan *of,
                                Nodelink__V1__CreateRunRequest request,
                                const struct nl_selected *chosen) {
    // A read is sent before the node's version is known. A node that would ignore `dry_run`, and
    // start the run, does not have this method.
    const struct nl_client_call call = {.method = "CreateExtendedRun", .request = &request.base};
    struct nl_client_error error;
    int rc = NL_EXIT_OK;
    request.client_version = NL_PLAN_RESUME_VERSION;
    request.if_plan = nl_message_text(of->options->if_plan);
    request.dry_run = request.with_plan = true;
    nl_run_let_node_select(of, &request);
    Nodelink__V1__CreateRunReply *reply = nl_cli_try(cli, NULL, &call, &error);
    if (reply == NULL && is_refused(of, &request, &error)) {
        nl_run_name_flags(error.text);
        nl_cli_fail_call(cli, &error, "plan the run");
        return NL_EXIT_CLUSTER;
    }
    if (reply == NULL) {
        print_note("cannot show the plan", error.text);
    } else {
        print_reply(reply);
        nl_run_note_unselected(cli, reply, reply->run->plan);
        if (of->retried != NULL) {
            nl_run_print_retry_notes(of->retried, reply->run->plan);
        }
        nl_run_print_field(stderr, "plan digest", is_whole_plan(of) ? reply->plan_digest : "");
    }
    if (reply != NULL && nl_warnings_report_of_node(cli, reply->warnings, reply->n_warnings,
                                                    NL_WARN_OF_WORK) != NL_EXIT_OK) {
        rc = NL_EXIT_USAGE;
    } else if (reply != NULL &&
               (reply->run->plan->n_step_plans > 0 || request.selection[0] != '\0')) {
        rc = print_plan_hosts(cli, reply->run->plan);
    } else {
        rc = nl_selected_print(cli, chosen);
    }
    nl_rpc_message_free((ProtobufCMessage *)reply);
    return rc;
}

int nl_run_preview(struct nl_cli *cli, const struct nl_run_plan *plan,
                   const struct nl_selected *chosen) {
    Nodelink__V1__TaskSpec spec = plan->spec;
    nl_warnings_silence_in(cli, &spec);
    struct nl_run_batches request;
    int rc = nl_run_check_secret_flags(cli, &plan->options->secrets);
    rc = rc == NL_EXIT_OK ? nl_run_read_batches(cli, plan, &request) : rc;
    if (rc != NL_EXIT_OK) {
        return rc;
    }
    request.plan.spec = &spec;
    request.plan.agents = chosen->ids;
    request.plan.n_agents = chosen->n;
    if (nl_run_check_older_shell(cli, &request.plan, plan->job) != NL_EXIT_OK) {
        return NL_EXIT_USAGE;
    }
    Nodelink__V1__CreateRunRequest create = NODELINK__V1__CREATE_RUN_REQUEST__INIT;
    char id[NL_TASK_ID_SIZE];
    const char *key = plan->options->idempotency_key;
    if (key != NULL && nl_run_is_rollout(plan)) {
        create.run_id = nl_message_text(nl_run_task_id(plan->options, "", id));
        create.idempotency_key = nl_message_text(key);
    }
    if (nl_run_check_key(cli, plan, (const char *const *)chosen->ids, chosen->n) != NL_EXIT_OK) {
        return NL_EXIT_CLUSTER;
    }
    create.plan = &request.plan;
    create.parallel_is_default = request.parallel_is_default;
    create.selector = chosen->selector;
    create.retry_unknown = plan->options->retry_unknown;
    create.overwrite_newer = plan->options->overwrite_newer;
    return fetch_and_print_plan(cli, plan, create, chosen);
}
