#include "common/proto/task_features.h"

#include <fnmatch.h>
#include <nodelink/version.h>
#include <string.h>

#include "common/proto/display.h"
#include "common/proto/messages.h"
#include "common/shell/bash.h"
#include "common/shell/interpreter.h"

const struct nl_task_field NL_TASK_FIELDS[] = {
    {"agent_id", "agent", false},
    {"cmd", "cmd", false},
    {"argv", "argv", true},
    {"env", "env", false},
    {"working_dir", "working_dir", false},
    {"shell", "shell", true},
    {"login", "login", true},
    {"docker", "docker", false},
    {"labels", "labels", false},
    {"timeout_ms", "timeout_ms", true},
    {"kill_grace_ms", "kill_grace_ms", true},
    {"wait_for_agent_ms", "wait_for_agent_ms", false},
    {"attempts", "attempts", false},
    {"retry_on", "retry_on", false},
    {"retry_delay_ms", "retry_delay_ms", false},
    {"retry_delay_max_ms", "retry_delay_max_ms", false},
    {"start_by_ms", "start_by_ms", false},
    {"start_within_ms", "start_within_ms", false},
    {"finish_by_ms", "finish_by_ms", false},
    {"finish_within_ms", "finish_within_ms", false},
    {"input", "input", true},
    {"terminal", "terminal", true},
    {"unattended_ms", "unattended_ms", true},
    {"builtin", "builtin", true},
    {"upload", NULL, false},
    {"as_user", "as_user", true},
    {"bounds", "bounds", true},
    {"secrets", "secrets", false},
    {"private_output", "private", true},
    {"allow_paused", "allow_paused", false},
    {"no_warn", "no_warn", false},
    {"job", "job", false},
    {"job_parameters", "parameters", false},
    // The cluster sets the following fields, so requests cannot contain them.
    {"submitted_by", NULL, false},
    {"submitted_as", NULL, false},
    {"submitter_id", NULL, false},
    {"run", NULL, false},
    {"run_place", NULL, false},
    {"traceparent", NULL, false},
    {"tracestate", NULL, false},
    {"after_boot_id", NULL, false},
    {0},
};

// The supervisor starts the command, and it may be older than the rest of its agent. A build
// between two releases has the number of the earlier one.
static bool chooses_shell(const Nodelink__V1__Hello *hello) {
    bool is_known = hello->facts != nullptr && hello->facts->supervisor_version[0] != '\0';
    const char *version = is_known ? hello->facts->supervisor_version : hello->version;
    return strcmp(version, NL_VERSION) == 0 || fnmatch("0.[0-5].*", version, 0) != 0;
}

struct nl_agent_features nl_task_agent_features(const Nodelink__V1__Hello *hello) {
    bool chooses = hello->shells && chooses_shell(hello);
    bool busybox = hello->facts != nullptr && strcmp(hello->facts->sh, "busybox") == 0;
    // A task with secrets also needs ShellOptions.context_env, which `shells` declares.
    return (struct nl_agent_features){
        .input = hello->input,
        .hosts = hello->hosts,
        .shells = hello->shells,
        .chooses_shell = chooses,
        // For BusyBox, such an agent would also refuse the syntax that works there.
        .bash_for_checks = hello->shells && !chooses && !busybox,
        .busybox = busybox,
        .secrets = hello->shells && hello->sealing_certificate[0] != '\0'};
}

void nl_task_declare_features(Nodelink__V1__Hello *hello) {
    hello->input = hello->hosts = hello->shells = true;
}

struct nl_agent_features nl_task_shell_features(const char *version,
                                                Nodelink__V1__HostFacts *facts) {
    Nodelink__V1__Hello hello = NODELINK__V1__HELLO__INIT;
    hello.version = nl_message_text(version);
    hello.facts = facts;
    hello.shells = hello.version[0] != '\0';
    return nl_task_agent_features(&hello);
}

const char *nl_task_misread_part(const Nodelink__V1__TaskSpec *spec,
                                 struct nl_agent_features declared) {
    struct nl_interpreter line;
    bool is_inline = nl_script_form(spec->argv, spec->n_argv) == NL_SCRIPT_INLINE;
    if (declared.chooses_shell || (spec->n_argv > 0 && !is_inline) || !nl_spec_uses_shell(spec)) {
        return nullptr;
    }
    for (size_t i = 0; i < spec->n_no_warn; i++) {
        if (strcmp(spec->no_warn[i], "bash-syntax") == 0 ||
            strcmp(spec->no_warn[i], "ignored-interpreter") == 0) {
            return nullptr;
        }
    }
    const char *text = is_inline ? spec->argv[2] : spec->cmd;
    bool has_shell = spec->shell[0] != '\0';
    if (nl_interpreter_of(text, &line) &&
        !nl_interpreter_is_only(&line, has_shell ? basename(spec->shell) : "bash")) {
        return "the #! line of a command line";
    }
    if (has_shell || spec->login || declared.bash_for_checks) {
        return nullptr;
    }
    const struct nl_bash_syntax *syntax =
        nl_shell_syntax_missing_in(declared.busybox ? "busybox" : "dash", text);
    return syntax != nullptr && syntax->silent ? "bash syntax in a command line" : nullptr;
}

const char *nl_task_undeclared_feature(const Nodelink__V1__TaskSpec *spec,
                                       struct nl_agent_features declared) {
    if (!declared.shells && (spec->shell[0] != '\0' || spec->login)) {
        return "--shell and --login";
    }
    if (!declared.input && (spec->input || spec->terminal != nullptr || spec->builtin[0] != '\0')) {
        return "standard input, terminals and copies";
    }
    if (!declared.hosts && (spec->as_user[0] != '\0' || spec->bounds != nullptr)) {
        return "--as and resource limits";
    }
    if (!declared.secrets && spec->secrets != nullptr) {
        return "secrets";
    }
    return nl_task_misread_part(spec, declared);
}

void nl_task_copy_options(Nodelink__V1__ShellOptions *options, const Nodelink__V1__TaskSpec *spec) {
    for (const struct nl_task_field *f = NL_TASK_FIELDS; f->name != NULL; f++) {
        if (f->is_option) {
            nl_message_copy_field(&options->base, &spec->base, f->name);
        }
    }
}
