#include "common/proto/outdated.h"

#include <fnmatch.h>
#include <string.h>

#include "common/base/text.h"
#include "common/proto/messages.h"
#include "common/proto/upgrade.h"

// Every release obeys these fields, or else the cluster acts on them without the agent.
// clang-format off
static const char *const PLAIN_SPEC[] = {
    "agent_id", "cmd", "argv", "env", "working_dir", "labels", "job", "job_parameters",
    "timeout_ms", "kill_grace_ms", "wait_for_agent_ms", "allow_paused", "no_warn",
    "attempts", "retry_on", "retry_delay_ms", "retry_delay_max_ms",
    "start_by_ms", "start_within_ms", "finish_by_ms", "finish_within_ms",
    "submitted_by", "submitted_as", "submitter_id", "run", "run_place", "after_boot_id",
    "traceparent", "tracestate", nullptr};
// The second line has what the node adds to any task. A plain command can run without those.
static const char *const PLAIN_OPTIONS[] = {
    "argv", "timeout_ms", "kill_grace_ms", "start_within_ms", "finish_within_ms",
    "record", "keep_failed_ms", "health_check", "administrator", "without_journal", nullptr};
// clang-format on
static const char *const COPY_FIELDS[] = {"builtin", "input", "unattended_ms", "upload", nullptr};

bool nl_version_is_outdated(const char *version) {
    return version != nullptr && fnmatch("0.[0-4].*", version, 0) == 0;
}

// The flags of the copy need no check, because `receive` refuses those that it does not know.
static bool is_upgrade_copy(const char *builtin, char *const *argv, size_t argc) {
    return strcmp(builtin, "receive") == 0 && argc > 0 &&
           strcmp(argv[argc - 1], NL_UPGRADE_DIR) == 0;
}

static enum nl_task_kind classify(const ProtobufCMessage *message, const char *const *plain,
                                  bool is_copy) {
    for (unsigned i = 0; i < message->descriptor->n_fields; i++) {
        const char *name = message->descriptor->fields[i].name;
        if (nl_message_has(message, name) && !nl_text_is_listed(name, plain) &&
            !(is_copy && nl_text_is_listed(name, COPY_FIELDS))) {
            return NL_TASK_KIND_OTHER;
        }
    }
    return is_copy ? NL_TASK_KIND_UPGRADE_COPY : NL_TASK_KIND_PLAIN;
}

enum nl_task_kind nl_task_kind_of_spec(const Nodelink__V1__TaskSpec *spec) {
    return classify(&spec->base, PLAIN_SPEC,
                    is_upgrade_copy(spec->builtin, spec->argv, spec->n_argv));
}

enum nl_task_kind nl_task_kind_of_options(const Nodelink__V1__ShellOptions *options) {
    if (options == nullptr) {
        return NL_TASK_KIND_PLAIN;
    }
    return classify(&options->base, PLAIN_OPTIONS,
                    is_upgrade_copy(options->builtin, options->argv, options->n_argv));
}
