#include "tools/run/mistakes.h"

#include <poll.h>
#include <stdio.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/stat.h>
#include <unistd.h>

#include "common/mistakes/command.h"
#include "common/proto/messages.h"
#include "tools/core/empty_input.h"

typedef Nodelink__V1__TaskSpec Spec;

// The wait for a silent pipe is short, because its writer may be waiting for the command's output.
enum { FIRST_INPUT_MS = 1000 };

// ---- standard input ------------------------------------------------------------

enum input {
    INPUT_NONE,
    INPUT_OF_LOOP,  // a file that another program has started to read, as `while read` does
    INPUT_AWAITED,  // an open pipe that is still empty
    INPUT_PRESENT,
};

static enum input examine_standard_input(void) {
    struct stat st;
    if (fstat(STDIN_FILENO, &st) != 0) {
        return INPUT_NONE;
    }
    if (S_ISREG(st.st_mode)) {
        off_t offset = lseek(STDIN_FILENO, 0, SEEK_CUR);
        if (offset < 0 || offset >= st.st_size) {
            return INPUT_NONE;
        }
        return offset > 0 ? INPUT_OF_LOOP : INPUT_PRESENT;
    }
    if (!S_ISFIFO(st.st_mode) && !S_ISSOCK(st.st_mode)) {
        return INPUT_NONE;
    }
    // Test for the end first, because a writer can add data and exit between the two calls.
    bool ended = poll(&(struct pollfd){.fd = STDIN_FILENO, .events = POLLIN}, 1, 0) > 0;
    int waiting = 0;
    if (ioctl(STDIN_FILENO, FIONREAD, &waiting) == 0 && waiting > 0) {
        return INPUT_PRESENT;
    }
    return ended ? INPUT_NONE : INPUT_AWAITED;
}

static bool is_standard_input(const char *path) {
    struct stat named, input;
    if (path == NULL) {
        return false;
    }
    return strcmp(path, "-") == 0 || (stat(path, &named) == 0 && fstat(STDIN_FILENO, &input) == 0 &&
                                      named.st_dev == input.st_dev && named.st_ino == input.st_ino);
}

static bool has_use_for_input(const struct nl_cli *cli, const struct nl_run_plan *plan) {
    const struct nl_run_options *o = plan->options;
    bool used = o->interactive || o->tty || o->no_input || plan->script.len > 0 ||
                is_standard_input(o->hosts_from) || is_standard_input(cli->token_file);
    for (size_t i = 0; !used && i < o->secrets.count; i++) {
        const char *equals = strchr(o->secrets.items[i], '=');
        used = equals != NULL && is_standard_input(equals + 1);
    }
    for (size_t i = 0; !used && i < o->env_files.count; i++) {
        used = is_standard_input(o->env_files.items[i]);
    }
    return used;
}

static void check_input(const struct nl_cli *cli, const struct nl_run_plan *plan,
                        struct nl_mistakes *found) {
    enum input input = has_use_for_input(cli, plan) ? INPUT_NONE : examine_standard_input();
    if (input == INPUT_NONE) {
        return;
    }
    bool can_send = nl_args_find(cli->command->args, "interactive") != NULL;
    enum nl_input_use use = nl_command_input_use(plan->job != NULL ? plan->job->spec : &plan->spec);
    bool suspected = use == NL_INPUT_UNKNOWN && input == INPUT_PRESENT && can_send;
    if (use != NL_INPUT_REQUIRED && use != NL_INPUT_LIKELY && !suspected) {
        return;
    }
    enum nl_mistake_level level = NL_MISTAKE_HARMFUL;
    const char *text = "standard input is redirected, but is not sent to the command";
    if (use == NL_INPUT_REQUIRED) {
        text =
            "standard input is redirected, but is not sent to the command, which would read an "
            "empty input";
        level = input != INPUT_OF_LOOP ? NL_MISTAKE_CERTAIN : level;
    }
    nl_mistakes_add(found, NL_RULE_IGNORED_INPUT, level, "input", text,
                    can_send ? "add -i to send the input, or -n to send none"
                             : "jobs and schedules get no input; copy the file with nodelink cp, "
                               "or add </dev/null");
}

static void add_empty_input(struct nl_mistakes *found) {
    nl_mistakes_add(found, NL_RULE_EMPTY_INPUT, NL_MISTAKE_HARMFUL, "input",
                    "standard input is empty, so the command would empty a file or do nothing",
                    "check the command that produces the input, or use -n instead of -i");
}

static void check_empty_input(const struct nl_run_plan *plan, struct nl_mistakes *found) {
    if (plan->options->interactive && !plan->options->tty &&
        nl_command_input_use(&plan->spec) == NL_INPUT_REQUIRED &&
        nl_input_is_empty(FIRST_INPUT_MS)) {
        add_empty_input(found);
    }
}

int nl_run_report_empty_upload(struct nl_cli *cli, const struct nl_run_plan *plan) {
    struct nl_mistakes found = nl_warnings_begin(cli);
    if (nl_command_input_use(&plan->spec) == NL_INPUT_REQUIRED) {
        add_empty_input(&found);
    }
    return nl_warnings_report(cli, &found, NL_WARN_OF_WORK);
}

void nl_run_report_late_input(struct nl_cli *cli, const struct nl_run_plan *plan) {
    struct nl_mistakes found = nl_warnings_begin(cli);
    if (plan->input_awaited && nl_output_is_text(cli)) {
        check_input(cli, plan, &found);
        nl_warnings_report(cli, &found, NL_WARN_OF_READ);
    }
}

// ---- the command ---------------------------------------------------------------

static void store_no_warn(const struct nl_cli *cli, Spec *spec) {
    spec->no_warn = (char **)cli->no_warn.items;
    spec->n_no_warn = cli->no_warn.count;
}

// The node evaluates the selector of a job's run again.
static bool node_must_allow_exclusions(const struct nl_cli *cli, const struct nl_run_plan *plan) {
    return plan->job != NULL &&
           (nl_warnings_begin(cli).silenced & NL_RULE_BIT(NL_RULE_UNKNOWN_EXCLUSION)) != 0;
}

static Spec *spec_of_flag(const char *command, Spec *ret) {
    nodelink__v1__task_spec__init(ret);
    ret->cmd = nl_message_text(command);
    return command != NULL ? ret : NULL;
}

void nl_run_find_mistakes(const struct nl_cli *cli, struct nl_run_plan *plan,
                          struct nl_mistakes *ret) {
    const struct nl_run_options *o = plan->options;
    Spec spec = plan->spec, check, verify, before, after, reboot_if;
    Nodelink__V1__RunPlan rules = NODELINK__V1__RUN_PLAN__INIT;
    rules.check = spec_of_flag(o->check, &check);
    rules.verify = spec_of_flag(o->verify, &verify);
    rules.before = spec_of_flag(o->before, &before);
    rules.after = spec_of_flag(o->after, &after);
    rules.reboot_if = spec_of_flag(o->reboot_if, &reboot_if);
    // It only matters here whether there are batches and pauses. A retry inherits its batches, and
    // without a job, --check and --pause are a usage error unless there are batches.
    uint32_t any_size = 1;
    rules.batches = &any_size;
    rules.n_batches = o->batch != NULL || o->rules.reboot ||
                      nl_message_text(o->rules.batch_by)[0] != '\0' || plan->retried != NULL ||
                      plan->job == NULL;
    rules.ask = o->pause != NULL;
    rules.reboot = o->rules.reboot;
    Nodelink__V1__Secrets secrets = NODELINK__V1__SECRETS__INIT;
    secrets.names = (char **)o->secrets.items;  // the check ignores "=FILE"
    secrets.n_names = o->secrets.count;
    spec.secrets = &secrets;
    *ret = nl_warnings_begin(cli);
    nl_mistakes_of_work(&spec, &rules, plan->job, ret);
    if (plan->script.large && nl_script_is_for_sh(&plan->script)) {
        spec.cmd = plan->script.text;
        spec.n_argv = 0;
        nl_mistakes_of_work(&spec, NULL, NULL, ret);
    }
    check_input(cli, plan, ret);
    check_empty_input(plan, ret);
    plan->input_awaited = examine_standard_input() == INPUT_AWAITED;
    // Older nodes do not support the field, so it is sent only if the node would refuse the run.
    if (cli->no_warn.count > 0 &&
        (nl_warnings_node_is_strict(cli) || node_must_allow_exclusions(cli, plan))) {
        store_no_warn(cli, &plan->spec);
    }
}

static bool has_bash_as_sh(const struct nl_cli *cli, const char *agent) {
    Nodelink__V1__GetAgentRequest request = NODELINK__V1__GET_AGENT_REQUEST__INIT;
    request.agent_id = nl_message_text(agent);
    Nodelink__V1__GetAgentReply *reply = nl_cli_read(cli, "GetAgent", &request.base, NULL, NULL);
    bool is_bash = reply != NULL && nl_sh_is_bash(reply->agent->facts);
    nl_rpc_message_free((ProtobufCMessage *)reply);
    return is_bash;
}

int nl_run_report_mistakes(struct nl_cli *cli, const char *agent, struct nl_mistakes *found) {
    if (agent != NULL && nl_mistakes_have(found, NL_RULE_BASH_SYNTAX) &&
        has_bash_as_sh(cli, agent)) {
        nl_mistakes_remove(found, NL_RULE_BASH_SYNTAX);
    }
    return nl_warnings_report(cli, found, NL_WARN_OF_WORK);
}

int nl_run_check_saved_command(struct nl_cli *cli, struct nl_run_plan *plan) {
    struct nl_mistakes found = nl_warnings_begin(cli);
    check_input(cli, plan, &found);
    store_no_warn(cli, &plan->spec);
    int rc = nl_warnings_report(cli, &found, NL_WARN_OF_SAVE);
    return rc == NL_EXIT_OK && cli->no_warn.count > 0 ? nl_run_check_features(cli, plan) : rc;
}
