#include "common/proto/task_features.h"

#include "common/proto/context_env.h"
#include "common/proto/messages.h"

typedef struct nl_task_feature Feature;

static const Feature DOCKER = {"Docker operations", 2, NULL, 0};
static const Feature INPUT = {"standard input, terminals and copies", 10, "input", 3};
static const Feature HOST = {"--as and resource limits", 13, "hosts", 4};
// A supervisor supports secrets if it has a sealing key, whatever its version.
static const Feature SECRETS = {"secrets", 13, "sealing_certificate", 0};
static const Feature PRIVATE = {"private tasks", 15, NULL, 0};
static const Feature PAUSED = {"tasks on paused agents", 16, NULL, 0};
static const Feature SHELLS = {"--shell and --login", 17, "shells", 6};
static const Feature NO_WARN = {"--no-warn", 17, NULL, 0};
// The text of a command uses this feature, and no field.
static const Feature CONTEXT = {"variables for labels and parameters", 17, NULL, 0};

const struct nl_task_field NL_TASK_FIELDS[] = {
    {"agent_id", "agent", false, NULL},
    {"cmd", "cmd", false, NULL},
    {"argv", "argv", true, NULL},
    {"env", "env", false, NULL},
    {"working_dir", "working_dir", false, NULL},
    {"shell", "shell", true, &SHELLS},
    {"login", "login", true, &SHELLS},
    {"docker", "docker", false, &DOCKER},
    {"labels", "labels", false, NULL},
    {"timeout_ms", "timeout_ms", true, NULL},
    {"kill_grace_ms", "kill_grace_ms", true, NULL},
    {"wait_for_agent_ms", "wait_for_agent_ms", false, NULL},
    {"attempts", "attempts", false, NULL},
    {"retry_on", "retry_on", false, NULL},
    {"retry_delay_ms", "retry_delay_ms", false, NULL},
    {"retry_delay_max_ms", "retry_delay_max_ms", false, NULL},
    {"start_by_ms", "start_by_ms", false, NULL},
    {"start_within_ms", "start_within_ms", false, NULL},
    {"finish_by_ms", "finish_by_ms", false, NULL},
    {"finish_within_ms", "finish_within_ms", false, NULL},
    {"input", "input", true, &INPUT},
    {"terminal", "terminal", true, &INPUT},
    {"unattended_ms", "unattended_ms", true, NULL},  // valid only with input or a terminal
    {"builtin", "builtin", true, &INPUT},
    {"upload", NULL, false, NULL},  // valid only with input
    {"as_user", "as_user", true, &HOST},
    {"bounds", "bounds", true, &HOST},
    {"secrets", "secrets", false, &SECRETS},
    {"private_output", "private", true, &PRIVATE},
    {"allow_paused", "allow_paused", false, &PAUSED},
    {"no_warn", "no_warn", false, &NO_WARN},
    // Jobs need no version check: a node that does not know jobs sees a request without a command
    // and refuses it.
    {"job", "job", false, NULL},
    {"job_parameters", "parameters", false, NULL},
    // The cluster sets the following fields, so requests cannot contain them.
    {"submitted_by", NULL, false, NULL},
    {"submitted_as", NULL, false, NULL},
    {"submitter_id", NULL, false, NULL},
    {"run", NULL, false, NULL},
    {"run_place", NULL, false, NULL},
    {"traceparent", NULL, false, NULL},
    {"tracestate", NULL, false, NULL},  // dropped below feature version 17, and never refused
    {"after_boot_id", NULL, false, NULL},
    {0},
};
static_assert(sizeof NL_TASK_FIELDS / sizeof *NL_TASK_FIELDS <= 64, "one bit for each field");

static uint64_t field_bit(const struct nl_task_field *field) {
    return UINT64_C(1) << (field - NL_TASK_FIELDS);
}

const Feature *nl_task_unsupported_by_nodes(const Nodelink__V1__TaskSpec *spec, uint32_t version) {
    const Feature *newest = NULL;
    for (const struct nl_task_field *f = NL_TASK_FIELDS; f->name != NULL; f++) {
        if (f->feature != NULL && f->feature->node_version > version &&
            nl_message_has(&spec->base, f->name)) {
            newest = f->feature;
            version = newest->node_version;
        }
    }
    return version < CONTEXT.node_version && nl_context_is_used(spec) ? &CONTEXT : newest;
}

const Feature *nl_task_unsupported_by_agent(const Nodelink__V1__TaskSpec *spec,
                                            uint64_t agent_features) {
    for (const struct nl_task_field *f = NL_TASK_FIELDS; f->name != NULL; f++) {
        if (f->feature != NULL && f->feature->hello_field != NULL &&
            (agent_features & field_bit(f)) == 0 && nl_message_has(&spec->base, f->name)) {
            return f->feature;
        }
    }
    return NULL;
}

const Feature *nl_task_unsupported_by_supervisor(const Nodelink__V1__ShellOptions *options,
                                                 uint32_t version) {
    for (const struct nl_task_field *f = NL_TASK_FIELDS; options != NULL && f->name != NULL; f++) {
        if (f->feature != NULL && f->feature->supervisor_version > version &&
            nl_message_has(&options->base, f->name)) {
            return f->feature;
        }
    }
    return NULL;
}

void nl_task_declare_features(Nodelink__V1__Hello *hello) {
    for (const struct nl_task_field *f = NL_TASK_FIELDS; f->name != NULL; f++) {
        if (f->feature == NULL || f->feature->hello_field == NULL) {
            continue;
        }
        const ProtobufCFieldDescriptor *flag =
            nl_message_member(hello->base.descriptor, f->feature->hello_field);
        if (flag->type == PROTOBUF_C_TYPE_BOOL) {
            *(protobuf_c_boolean *)(void *)((char *)hello + flag->offset) = true;
        }
    }
}

uint64_t nl_task_agent_features(const Nodelink__V1__Hello *hello) {
    uint64_t features = 0;
    for (const struct nl_task_field *f = NL_TASK_FIELDS; f->name != NULL; f++) {
        if (f->feature != NULL && f->feature->hello_field != NULL &&
            nl_message_has(&hello->base, f->feature->hello_field)) {
            features |= field_bit(f);
        }
    }
    return features;
}

void nl_task_copy_options(Nodelink__V1__ShellOptions *options, const Nodelink__V1__TaskSpec *spec) {
    for (const struct nl_task_field *f = NL_TASK_FIELDS; f->name != NULL; f++) {
        if (f->is_option) {
            nl_message_copy_field(&options->base, &spec->base, f->name);
        }
    }
}
