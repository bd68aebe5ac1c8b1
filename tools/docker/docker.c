#include "tools/docker/docker.h"

#include <jansson.h>
#include <string.h>

#include "common/base/text.h"
#include "common/docker/validate.h"
#include "common/selector/selector.h"

// Parses text with one JSON document per line into an array.
static json_t *parse_json_lines(const char *text, size_t len) {
    json_t *list = json_array();
    while (len > 0) {
        const char *end = memchr(text, '\n', len);
        size_t n = end != NULL ? (size_t)(end - text) + 1 : len;
        json_t *item = json_loadb(text, n, 0, NULL);
        if (item == NULL || json_array_append_new(list, item) != 0) {
            json_decref(list);
            return NULL;
        }
        text += n;
        len -= n;
    }
    return list;
}

static bool lists_objects(Nodelink__V1__DockerOperation__OperationCase which) {
    return which == NL_DOCKER_CASE(LIST) || which == NL_DOCKER_CASE(IMAGES) ||
           which == NL_DOCKER_CASE(INSPECT);
}

static int print_agents(struct nl_cli *cli, const struct nl_wanted *who) {
    struct nl_selected chosen;
    int rc = nl_select_single(cli, who, &chosen);
    rc = rc == NL_EXIT_OK ? nl_selected_print(cli, &chosen) : rc;
    nl_selected_close(&chosen);
    return rc;
}

int nl_docker_task(struct nl_cli *cli, const struct nl_operands *operands,
                   const struct nl_docker_options *options,
                   Nodelink__V1__DockerOperation__OperationCase which, void *message,
                   void (*render)(const char *text, size_t len)) {
    const struct nl_run_options *o = &options->run;
    Nodelink__V1__DockerOperation operation = NODELINK__V1__DOCKER_OPERATION__INIT;
    operation.operation_case = which;
    operation.run = message;  // all members of the union are pointers
    struct nl_run_plan plan = {
        .options = o,
        .who = {.selection = operands->items[0]},
        .parallel_given = nl_args_was_typed(operands, "parallel"),
        .spec = NODELINK__V1__TASK_SPEC__INIT,
        .render = !nl_output_is_text(cli) ? NULL : render,
        .objects = !nl_output_is_text(cli) && lists_objects(which) ? parse_json_lines : NULL,
    };
    const char *agent = operands->items[0], *problem = nl_docker_problem(&operation);
    bool many = nl_selector_is_expression(agent);
    if (!many && !nl_text_id_ok(agent)) {
        return nl_cli_usage(cli, "'%s' is not a valid agent id", agent);
    }
    if (many && (o->interactive || o->tty || o->task_id != NULL)) {
        return nl_cli_usage(cli, "-i, -t and --task-id work with only one agent");
    }
    if (o->task_id != NULL && !nl_text_id_ok(o->task_id)) {
        return nl_cli_usage(
            cli, "--task-id %s: use at most 128 letters, digits and the characters . _ : -",
            o->task_id);
    }
    if (plan.parallel_given && (o->parallel == 0 || o->parallel > NL_RUN_PARALLEL_LIMIT)) {
        return nl_cli_usage(cli, "--parallel must be between 1 and %d", NL_RUN_PARALLEL_LIMIT);
    }
    if (problem != NULL) {
        return nl_cli_usage(cli, "%s", problem);
    }
    operation.detached =
        o->detach && (which == NL_DOCKER_CASE(RUN) || which == NL_DOCKER_CASE(EXEC));
    plan.spec.docker = &operation;
    plan.spec.timeout_ms = o->spec.timeout_ms;
    plan.spec.kill_grace_ms = o->kill_grace_ms;
    int rc = nl_run_wait(cli, &plan);
    rc = rc == NL_EXIT_OK ? nl_run_set_terminal(cli, &plan) : rc;
    if (rc == NL_EXIT_OK && o->dry_run) {
        return print_agents(cli, &plan.who);
    }
    return rc != NL_EXIT_OK ? rc : many ? nl_run_many(cli, &plan) : nl_run_one(cli, &plan, agent);
}
