#include "tools/run/mistakes.h"

#include <limits.h>
#include <poll.h>
#include <stdio.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/stat.h>
#include <unistd.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/mistakes/command.h"
#include "common/proto/messages.h"
#include "common/proto/plan.h"
#include "common/proto/task_features.h"
#include "common/shell/program.h"
#include "tools/cluster/probe.h"
#include "tools/core/empty_input.h"
#include "tools/run/batches.h"

typedef Nodelink__V1__TaskSpec Spec;

// The wait for a silent pipe whose writer may be waiting for the command's output.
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

// A loop, or a script in a CI job, passes its own input to every command. A shell whose descriptor
// differs from ours has redirected it for this command alone.
enum origin { ORIGIN_UNKNOWN, ORIGIN_INHERITED, ORIGIN_REDIRECTED };

static enum origin find_origin(int fd) {
    char path[64], program[PATH_MAX] = "";
    struct stat own, of_parent;
    snprintf(path, sizeof path, "/proc/%d/exe", (int)getppid());
    const char *slash =
        readlink(path, program, sizeof program - 1) > 0 ? strrchr(program, '/') : NULL;
    snprintf(path, sizeof path, "/proc/%d/fd/%d", (int)getppid(), fd);
    if (slash == NULL || !nl_shell_is_shell(slash + 1) || stat(path, &of_parent) != 0 ||
        fstat(fd, &own) != 0) {
        return ORIGIN_UNKNOWN;
    }
    bool same = own.st_dev == of_parent.st_dev && own.st_ino == of_parent.st_ino;
    return same ? ORIGIN_INHERITED : ORIGIN_REDIRECTED;
}

static bool is_pipe(int fd) {
    struct stat st;
    return fstat(fd, &st) == 0 && (S_ISFIFO(st.st_mode) || S_ISSOCK(st.st_mode));
}

static bool is_meant_for_command(enum input input) {
    enum origin origin = is_pipe(STDIN_FILENO) ? find_origin(STDIN_FILENO) : ORIGIN_UNKNOWN;
    return origin == ORIGIN_UNKNOWN ? input == INPUT_PRESENT : origin == ORIGIN_REDIRECTED;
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
                nl_arg_list_any(&o->hosts_from, is_standard_input) ||
                is_standard_input(cli->token_file);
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
    bool refused =
        use == NL_INPUT_REQUIRED || (use == NL_INPUT_LIKELY && is_meant_for_command(input));
    enum nl_mistake_level level = refused ? NL_MISTAKE_HARMFUL : NL_MISTAKE_MINOR;
    const char *text =
        refused ? "standard input is redirected, but is not sent to the command, which would read "
                  "an empty input"
                : "standard input is redirected, but is not sent to the command";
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

// Returns whether the writer of the input may wait for the command's output before it writes.
static bool may_be_dialog(const Spec *spec) {
    bool is_last_in_pipeline = find_origin(STDIN_FILENO) == ORIGIN_REDIRECTED &&
                               find_origin(STDOUT_FILENO) == ORIGIN_INHERITED;
    return !is_last_in_pipeline && is_pipe(STDOUT_FILENO) && nl_command_prints_before_reading(spec);
}

// The command starts only after the first byte, because its shell empties a file before it reads.
// Input for several hosts is checked again after its upload.
static void check_empty_input(const struct nl_run_plan *plan, struct nl_mistakes *found) {
    const struct nl_run_options *o = plan->options;
    if (!o->interactive || o->detach || (found->silenced & NL_RULE_BIT(NL_RULE_EMPTY_INPUT)) != 0 ||
        nl_command_input_use(&plan->spec) != NL_INPUT_REQUIRED) {
        return;
    }
    bool waits = plan->spec.input && !o->dry_run && !may_be_dialog(&plan->spec);
    if (nl_input_is_empty(waits ? -1 : FIRST_INPUT_MS)) {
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

// ---- flags that depend on the number of hosts ------------------------------------

static Nodelink__V1__GetAgentReply *read_agent(const struct nl_cli *cli, const char *agent) {
    Nodelink__V1__GetAgentRequest request = NODELINK__V1__GET_AGENT_REQUEST__INIT;
    request.agent_id = nl_message_text(agent);
    return nl_cli_read(cli, "GetAgent", &request.base, NULL, NULL);
}

// The node lists only the hosts that the user may see.
static bool is_label_of_a_host(const struct nl_cli *cli, Nodelink__V1__Label *label) {
    Nodelink__V1__ListAgentsRequest request = NODELINK__V1__LIST_AGENTS_REQUEST__INIT;
    request.labels = &label;
    request.n_labels = 1;
    request.limit = 1;
    Nodelink__V1__ListAgentsReply *reply =
        nl_cli_read(cli, "ListAgents", &request.base, NULL, NULL);
    bool found = reply != NULL && reply->n_agents > 0;
    nl_rpc_message_free((ProtobufCMessage *)reply);
    return found;
}

// Returns whether the label at `index` is one that hosts use, and would exclude this host in a run
// on several hosts. There, a host needs only one of the values of a key.
static bool would_exclude(const struct nl_cli *cli, const struct nl_labels *labels, size_t index,
                          const Nodelink__V1__Agent *agent) {
    const char *key = labels->list[index].key;
    for (size_t i = 0; i < agent->n_labels; i++) {
        if (strcmp(agent->labels[i]->key, key) != 0) {
            continue;
        }
        for (size_t k = 0; k < labels->count; k++) {
            if (strcmp(labels->list[k].key, key) == 0 &&
                strcmp(labels->list[k].value, agent->labels[i]->value) == 0) {
                return false;
            }
        }
        return true;
    }
    return is_label_of_a_host(cli, labels->pointers[index]);
}

// Only a task for one named host gets the labels of --label.
static void check_task_labels(const struct nl_cli *cli, const struct nl_run_plan *plan,
                              struct nl_mistakes *found) {
    const struct nl_arg_list *given = &plan->options->labels;
    if (plan->labels.count == 0 || (found->silenced & NL_RULE_BIT(NL_RULE_TASK_LABEL)) != 0) {
        return;
    }
    struct nl_labels labels = {0};
    const char *bad = "";
    Nodelink__V1__GetAgentReply *reply = NULL;
    if (nl_labels_parse_lists(given->items, given->count, &labels, &bad) == NL_OK) {
        reply = read_agent(cli, plan->who.selection);
    }
    for (size_t i = 0; reply != NULL && i < labels.count; i++) {
        if (would_exclude(cli, &labels, i, reply->agent)) {
            const char *key = labels.list[i].key, *value = labels.list[i].value;
            char text[NL_MISTAKE_TEXT_SIZE], fix[NL_MISTAKE_TEXT_SIZE];
            nl_text_format(text, sizeof text,
                           "with one host, --label only labels the task, so the command runs on %s "
                           "although that host does not have the label %s=%s",
                           plan->who.selection, key, value);
            nl_text_format(fix, sizeof fix,
                           "to filter, write '%s,&%s=%s'; to label the task, use a key that no "
                           "host has",
                           plan->who.selection, key, value);
            nl_mistakes_add(found, NL_RULE_TASK_LABEL, NL_MISTAKE_HARMFUL, "labels", text, fix);
            break;
        }
    }
    nl_rpc_message_free((ProtobufCMessage *)reply);
    nl_labels_close(&labels);
}

int nl_run_report_unused_keep(struct nl_cli *cli) {
    struct nl_mistakes found = nl_warnings_begin(cli);
    nl_mistakes_add(&found, NL_RULE_NO_EFFECT, NL_MISTAKE_MINOR, "flags",
                    "--keep has no effect in a run on several hosts, which continues without a "
                    "client",
                    "use --timeout to limit the command");
    return nl_warnings_report(cli, &found, NL_WARN_OF_WORK);
}

// ---- the command ---------------------------------------------------------------

// A flag replaces or removes the setting that the retry would inherit.
static bool inherits_stop_rule(const struct nl_run_plan *plan) {
    const struct nl_run_options *o = plan->options;
    Nodelink__V1__RunPlan kept = *plan->inherited;
    kept.check = o->check == NULL ? kept.check : NULL;
    kept.verify = o->verify == NULL ? kept.verify : NULL;
    kept.before = o->before == NULL ? kept.before : NULL;
    kept.after = o->after == NULL ? kept.after : NULL;
    kept.reboot_if = o->reboot_if == NULL ? kept.reboot_if : NULL;
    kept.ask = kept.ask && o->pause == NULL;
    return nl_plan_can_stop(&kept);
}

// Adds the rules of the retried run that decide whether a canary stops the retry.
static void add_inherited_rules(const struct nl_run_plan *plan, Nodelink__V1__RunPlan *rules) {
    bool had_own_rule = nl_plan_can_stop(plan->inherited);
    if (!had_own_rule) {
        rules->failures_max |= nl_plan_can_stop(plan->retried->plan);  // that of its job
    } else if (inherits_stop_rule(plan)) {
        rules->failures_max = 1;
    } else if (plan->options->batch == NULL && plan->inherited->n_batches > 0) {
        rules->batches = plan->inherited->batches;
        rules->n_batches = plan->inherited->n_batches;
    }
}

// Returns the rules that the command line adds, or NULL if a flag is invalid, which is reported
// later.
static const Nodelink__V1__RunPlan *read_rules(const struct nl_run_plan *plan,
                                               struct nl_run_batches *flags) {
    Nodelink__V1__RunPlan *rules = &flags->plan;
    char why[NL_ROLLOUT_WHY_SIZE];
    if (!nl_run_apply_flags(plan->options, nullptr, flags, why)) {
        return NULL;
    }
    // Any size stands for batches that --batch does not give. A retry inherits its batches, and
    // without a job, --check and --pause are a usage error unless there are batches.
    if (rules->n_batches == 0 && (rules->reboot || rules->batch_by[0] != '\0' ||
                                  plan->retried != NULL || plan->job == NULL)) {
        flags->sizes.counts[0] = 1;
        rules->batches = flags->sizes.counts;
        rules->n_batches = 1;
    }
    if (plan->retried != NULL) {
        add_inherited_rules(plan, rules);
    }
    return rules;
}

void nl_run_find_mistakes(const struct nl_cli *cli, struct nl_run_plan *plan,
                          struct nl_mistakes *ret) {
    const struct nl_run_options *o = plan->options;
    Spec spec = plan->spec;
    struct nl_run_batches flags;
    Nodelink__V1__Secrets secrets = NODELINK__V1__SECRETS__INIT;
    secrets.names = (char **)o->secrets.items;  // the check ignores "=FILE"
    secrets.n_names = o->secrets.count;
    spec.secrets = &secrets;
    *ret = nl_warnings_begin(cli);
    nl_mistakes_of_work(&spec, read_rules(plan, &flags), plan->job, ret);
    if (plan->script.large && nl_script_is_for_sh(&plan->script)) {
        spec.cmd = plan->script.text;
        spec.n_argv = 0;
        nl_mistakes_of_work(&spec, NULL, NULL, ret);
    }
    check_input(cli, plan, ret);
    check_empty_input(plan, ret);
    check_task_labels(cli, plan, ret);
    plan->input_awaited = examine_standard_input() == INPUT_AWAITED;
}

static bool has_bash_as_sh(const struct nl_cli *cli, const char *agent) {
    Nodelink__V1__GetAgentReply *reply = read_agent(cli, agent);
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
    nl_warnings_silence_in(cli, &plan->spec);
    return nl_warnings_report(cli, &found, NL_WARN_OF_SAVE);
}

// ---- nodes and agents of 0.5.0 ---------------------------------------------------

// An agent can move to another node at any time, so every node counts.
static bool has_older_node(const struct nl_cli *cli) {
    enum { PROBE_MS = 3000 };
    struct nl_client *client = nl_cli_client(cli);
    struct nl_probes probes = {};
    bool found = false;
    if (client != nullptr) {
        nl_probes_run(client, &cli->target, true, PROBE_MS, &probes);
    }
    for (size_t i = 0; i < probes.count; i++) {
        const Nodelink__V1__GetStatusReply *reply = probes.items[i].reply;
        found |= reply != nullptr && reply->header != nullptr && reply->header->rules == 0;
    }
    nl_probes_close(&probes);
    nl_client_free(client);
    return found;
}

// With a 0.5.0 node, only hooks and checks get bash for their bash syntax.
static bool misreads(const Nodelink__V1__Agent *agent, const struct nl_plan_command *c,
                     char text[NL_MISTAKE_TEXT_SIZE]) {
    struct nl_agent_features has = nl_task_shell_features(agent->version, agent->facts);
    has.bash_for_checks = (has.bash_for_checks && !c->is_main) || nl_sh_is_bash(agent->facts);
    const char *part = agent->epoch != 0 ? nl_task_misread_part(c->spec, has) : nullptr;
    if (part != nullptr) {
        nl_text_format(text, NL_MISTAKE_TEXT_SIZE,
                       "agent %s and a node are not upgraded yet, so /bin/sh would misread %s",
                       agent->id, part);
    }
    return part != nullptr;
}

static bool any_host_misreads(const struct nl_cli *cli, const struct nl_plan_command *c,
                              char text[NL_MISTAKE_TEXT_SIZE]) {
    bool has_own_host = c->is_hook && c->spec->agent_id[0] != '\0';
    char *const *hosts = has_own_host ? &c->spec->agent_id : c->plan->agents;
    size_t n = has_own_host ? 1 : c->plan->n_agents;
    bool found = false;
    if (n == 1) {
        Nodelink__V1__GetAgentReply *one = read_agent(cli, hosts[0]);
        found = one != nullptr && misreads(one->agent, c, text);
        nl_rpc_message_free((ProtobufCMessage *)one);
        return found;
    }
    static Nodelink__V1__ListAgentsReply *reply;  // read once, because apply has many commands
    if (reply == nullptr) {
        Nodelink__V1__ListAgentsRequest request = NODELINK__V1__LIST_AGENTS_REQUEST__INIT;
        reply = nl_cli_read_all(cli, "ListAgents", &request.base, nullptr, nullptr);
    }
    for (size_t i = 0; !found && reply != nullptr && i < reply->n_agents; i++) {
        bool is_affected = misreads(reply->agents[i], c, text);
        found = is_affected && n == 0;
        for (size_t k = 0; is_affected && !found && k < n; k++) {
            found = strcmp(hosts[k], reply->agents[i]->id) == 0;
        }
    }
    return found;
}

int nl_run_check_older_shell(const struct nl_cli *cli, const Nodelink__V1__RunPlan *request,
                             const Nodelink__V1__JobSet *job) {
    Nodelink__V1__RunPlan plan = *request;
    plan.spec = job != nullptr ? job->spec : plan.spec;
    for (enum nl_plan_extra i = 0; job != nullptr && i < NL_PLAN_EXTRAS; i++) {
        if (job->rollout != nullptr && nl_plan_extra(&plan, i) == nullptr) {
            nl_message_copy_field(&plan.base, &job->rollout->base, NL_PLAN_EXTRA_NAMES[i]);
        }
    }
    struct nl_plan_copy copy;
    nl_plan_copy(&plan, &copy);
    copy.plan.spec = &copy.spec;
    nl_plan_complete(&copy.plan);
    char text[NL_MISTAKE_TEXT_SIZE];
    bool found = false;
    for (struct nl_plan_command c = {.plan = &copy.plan}; !found && nl_plan_next_command(&c);) {
        // The first test needs no round trip, and rules out ordinary commands.
        found = nl_task_misread_part(c.spec, (struct nl_agent_features){}) != nullptr &&
                any_host_misreads(cli, &c, text);
    }
    static bool nodes_are_upgraded;
    if (!found || nodes_are_upgraded) {
        return NL_EXIT_OK;
    }
    nodes_are_upgraded = !has_older_node(cli);
    if (nodes_are_upgraded) {
        return NL_EXIT_OK;
    }
    return nl_warnings_report_one(
        cli, NL_RULE_BASH_SYNTAX, NL_MISTAKE_HARMFUL, text,
        "use --shell bash without a #! line, or upgrade the nodes and agents");
}
