#include "common/proto/task_features.h"

#include "common/proto/messages.h"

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

struct nl_agent_features nl_task_agent_features(const Nodelink__V1__Hello *hello) {
    // A task with secrets also needs ShellOptions.context_env, which `shells` declares.
    return (struct nl_agent_features){
        .input = hello->input,
        .hosts = hello->hosts,
        .shells = hello->shells,
        .secrets = hello->shells && hello->sealing_certificate[0] != '\0'};
}

void nl_task_declare_features(Nodelink__V1__Hello *hello) {
    hello->input = hello->hosts = hello->shells = true;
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
    return !declared.secrets && spec->secrets != nullptr ? "secrets" : nullptr;
}

void nl_task_copy_options(Nodelink__V1__ShellOptions *options, const Nodelink__V1__TaskSpec *spec) {
    for (const struct nl_task_field *f = NL_TASK_FIELDS; f->name != NULL; f++) {
        if (f->is_option) {
            nl_message_copy_field(&options->base, &spec->base, f->name);
        }
    }
}
