#include "common/docker/validate.h"

#include <stdint.h>
#include <string.h>

#include "common/docker/values.h"

enum {
    REF_LEN_MAX = 255,
    IMAGE_LEN_MAX = 512,
    WORD_LEN_MAX = 128 * 1024 - 1,  // MAX_ARG_STRLEN of Linux
    WORDS_MAX = 8192,
    WORDS_LEN_MAX = 768 * 1024,
    LIST_MAX = 64,
    FILTER_LEN_MAX = 512,
    LOG_OPT_NAME_LEN_MAX = 64,
    SIGNAL_LEN_MAX = 16,
    USER_LEN_MAX = 256,
    HOSTNAME_LEN_MAX = 63,
    LABEL_VALUE_LEN_MAX = 256,
    TAIL_LINES_MAX = 100000000,
    CPU_MILLIS_MIN = 10,  // the kernel's smallest quota: 1 ms in 100 ms
    CPU_MILLIS_MAX = 1000000,
};
static const uint64_t STOP_MS_MAX = 24 * 3600 * 1000ull;
static const uint64_t MEMORY_BYTES_MIN = 6ull << 20;  // the engine's own
static const uint64_t MEMORY_BYTES_MAX = 1ull << 50;
static const uint64_t WALL_MS_MAX = 1ull << 52;

// ---- texts -----------------------------------------------------------------

// A container's name or (a beginning of) its id: goes into paths of the engine's API.
static bool ref_ok(const char *s) {
    return nl_docker_name_ok(s, strlen(s), REF_LEN_MAX, "_.-") && strlen(s) >= 2;
}

static bool printable(const char *s, size_t max) {
    size_t len = strnlen(s, max + 1);
    for (size_t i = 0; i < len; i++) {
        if ((unsigned char)s[i] < ' ' || s[i] == 0x7f) {
            return false;
        }
    }
    return len <= max;
}

static const char *container_problem(const char *s) {
    return ref_ok(s) ? NULL
                     : "container: use 2 to 255 letters, digits and . _ -, starting with a letter "
                       "or digit";
}

static const char *image_problem(const char *s) {
    bool ok = nl_docker_name_ok(s, strlen(s), IMAGE_LEN_MAX, "._:/@-") && strstr(s, "..") == NULL &&
              strstr(s, "//") == NULL;
    return ok ? NULL : "image: 1 to 512 letters, digits, . _ : / @ -, without .. and //";
}

// ---- lists -----------------------------------------------------------------

static const char *words_problem(char *const *words, size_t n, size_t *total) {
    if (n > WORDS_MAX) {
        return "command or env: more than 8192 entries";
    }
    for (size_t i = 0; i < n; i++) {
        size_t len = strlen(words[i]);
        if (len > WORD_LEN_MAX) {
            return "command or env: an entry is longer than 128 KiB";
        }
        *total += len + 1;
    }
    return *total > WORDS_LEN_MAX ? "command and env are larger than 768 KiB" : NULL;
}

static const char *env_problem(char *const *env, size_t n, size_t *total) {
    for (size_t i = 0; i < n; i++) {
        if (env[i][0] == '=' || env[i][0] == '\0') {
            return "an entry of env is not of the form KEY=VALUE, nor a KEY to be removed";
        }
    }
    return words_problem(env, n, total);
}

static bool filter_ok(const char *s) {
    const char *equals = strchr(s, '=');
    return equals != NULL && nl_docker_name_ok(s, (size_t)(equals - s), 32, "-_") &&
           equals[1] != '\0' && printable(s, FILTER_LEN_MAX);
}

static const char *filters_problem(char *const *filters, size_t n) {
    for (size_t i = 0; i < n; i++) {
        if (n > LIST_MAX || !filter_ok(filters[i])) {
            return "filters: at most 64 of the form NAME=VALUE, each of at most 512 bytes";
        }
    }
    return NULL;
}

static bool log_opt_ok(const char *s) {
    const char *equals = strchr(s, '=');
    return equals != NULL &&
           nl_docker_name_ok(s, (size_t)(equals - s), LOG_OPT_NAME_LEN_MAX, "-_.") &&
           printable(s, FILTER_LEN_MAX);
}

static const char *log_problem(const Nodelink__V1__DockerRun *run) {
    const char *driver = run->log_driver;
    if (driver[0] != '\0' && !nl_docker_name_ok(driver, strlen(driver), REF_LEN_MAX, "_.-/:")) {
        return "log_driver: a driver's name, as local, json-file or journald";
    }
    for (size_t i = 0; i < run->n_log_opts; i++) {
        if (run->n_log_opts > LIST_MAX || !log_opt_ok(run->log_opts[i])) {
            return "log_opts: at most 64 of the form NAME=VALUE, each of at most 512 bytes";
        }
    }
    return NULL;
}

static bool label_ok(const Nodelink__V1__Label *label) {
    return nl_docker_name_ok(label->key, strlen(label->key), REF_LEN_MAX, "_.-/") &&
           strncmp(label->key, NL_DOCKER_LABEL_PREFIX, strlen(NL_DOCKER_LABEL_PREFIX)) != 0 &&
           printable(label->value, LABEL_VALUE_LEN_MAX);
}

static bool network_ok(const char *s) {
    static const char SHARED[] = "container:";
    size_t shared = strlen(SHARED);
    if (strncmp(s, SHARED, shared) == 0) {
        return ref_ok(s + shared);
    }
    return *s == '\0' || nl_docker_name_ok(s, strlen(s), REF_LEN_MAX, "_.-");
}

// ---- operations ------------------------------------------------------------

// Whether a request's list of needed fields, "a,b", has this one.
static bool is_needed(const Nodelink__V1__DockerRun *run, const char *field) {
    size_t len = strlen(field);
    for (size_t i = 0; i < run->n_labels; i++) {
        const char *at = run->labels[i]->value;
        if (strcmp(run->labels[i]->key, NL_DOCKER_LABEL_NEEDS) != 0) {
            continue;
        }
        for (; *at != '\0'; at += strcspn(at, ","), at += *at == ',') {
            if (strcspn(at, ",") == len && strncmp(at, field, len) == 0) {
                return true;
            }
        }
    }
    return false;
}

static bool knows_fields(const char *needs) {
    char name[LABEL_VALUE_LEN_MAX + 1];
    for (; *needs != '\0'; needs += *needs == ',') {
        size_t len = strcspn(needs, ",");
        if (len > LABEL_VALUE_LEN_MAX) {
            return false;
        }
        memcpy(name, needs, len);
        name[len] = '\0';
        if (protobuf_c_message_descriptor_get_field_by_name(&nodelink__v1__docker_run__descriptor,
                                                            name) == NULL) {
            return false;
        }
        needs += len;
    }
    return true;
}

static const char *labels_problem(const Nodelink__V1__DockerRun *run) {
    for (size_t i = 0; i < run->n_labels; i++) {
        if (strcmp(run->labels[i]->key, NL_DOCKER_LABEL_NEEDS) == 0) {
            if (!knows_fields(run->labels[i]->value)) {
                return "this version does not support all requested container options (label "
                       "nodelink.needs); upgrade it";
            }
        } else if (!label_ok(run->labels[i])) {
            return "labels: keys of letters, digits, . _ - /, not beginning with nodelink.; "
                   "values of at most 256 printable bytes";
        }
    }
    return NULL;
}

static const char *restart_problem(const Nodelink__V1__DockerRun *run) {
    struct nl_docker_restart restart;
    if (run->restart[0] == '\0') {
        return NULL;
    }
    if (!nl_docker_restart_parse(run->restart, &restart)) {
        return "restart: no, always, unless-stopped, on-failure or on-failure:TRIES";
    }
    return is_needed(run, "restart") ? NULL
                                     : "restart: the label nodelink.needs must list it, because "
                                       "older agents would ignore it";
}

static const char *run_lists_problem(const Nodelink__V1__DockerRun *run) {
    struct nl_docker_ports ports;
    if (run->n_binds > LIST_MAX || run->n_ports > LIST_MAX || run->n_labels > LIST_MAX) {
        return "binds, ports, labels: at most 64 of each";
    }
    for (size_t i = 0; i < run->n_binds; i++) {
        if (!nl_docker_volume_ok(run->binds[i])) {
            return "binds: expected /on/host:/inside or VOLUME:/inside, optionally with a suffix "
                   "such as :ro or :z; paths must be absolute and without ..";
        }
    }
    for (size_t i = 0; i < run->n_ports; i++) {
        if (!nl_docker_ports_parse(run->ports[i], &ports)) {
            return "ports: [ADDRESS:][HOST-PORT:]PORT[/tcp|/udp|/sctp], ports from 1 to 65535, or "
                   "ranges of the same length (8000-8010:8000-8010), of at most 1000";
        }
    }
    return labels_problem(run);
}

static const char *run_texts_problem(const Nodelink__V1__DockerRun *run) {
    size_t total = 0;
    const char *problem = image_problem(run->image);
    if (problem == NULL && run->name[0] != '\0') {
        problem = ref_ok(run->name) ? NULL : "name: 2 to 255 letters, digits, . _ -";
    }
    if (problem == NULL) {
        problem = words_problem(run->command, run->n_command, &total);
    }
    if (problem == NULL) {
        problem = words_problem(run->entrypoint, run->n_entrypoint, &total);
    }
    if (problem == NULL) {
        problem = env_problem(run->env, run->n_env, &total);
    }
    if (problem == NULL && run->working_dir[0] != '\0' &&
        !nl_docker_path_ok(run->working_dir, strlen(run->working_dir))) {
        problem = "working_dir is not an absolute path";
    }
    if (problem == NULL && !printable(run->user, USER_LEN_MAX)) {
        problem = "user: at most 256 printable bytes";
    }
    if (problem == NULL && run->hostname[0] != '\0' &&
        !nl_docker_name_ok(run->hostname, strlen(run->hostname), HOSTNAME_LEN_MAX, ".-")) {
        problem = "hostname: at most 63 letters, digits, . -";
    }
    return problem;
}

static const char *run_problem(const Nodelink__V1__DockerRun *run) {
    const char *problem = run_texts_problem(run);
    if (problem == NULL) {
        problem = run_lists_problem(run);
    }
    if (problem == NULL) {
        problem = restart_problem(run);
    }
    if (problem == NULL) {
        problem = log_problem(run);
    }
    if (problem != NULL) {
        return problem;
    }
    if (!network_ok(run->network)) {
        return "network: a network's name, host, none, bridge, or container:NAME";
    }
    if (run->memory_bytes != 0 &&
        (run->memory_bytes < MEMORY_BYTES_MIN || run->memory_bytes > MEMORY_BYTES_MAX)) {
        return "memory_bytes: 0, or from 6 MiB to 1 PiB";
    }
    if (run->cpu_millis > CPU_MILLIS_MAX) {
        return "cpu_millis: at most 1000000, which are 1000 processors";
    }
    if (run->cpu_millis != 0 && run->cpu_millis < CPU_MILLIS_MIN) {
        return "cpu_millis: 0, or at least 10, which is one hundredth of a processor";
    }
    if ((int)run->pull < NODELINK__V1__DOCKER_RUN__PULL__PULL_MISSING ||
        run->pull > NODELINK__V1__DOCKER_RUN__PULL__PULL_NEVER) {
        return "pull: not a known policy";
    }
    return NULL;
}

static const char *exec_problem(const Nodelink__V1__DockerExec *exec) {
    size_t total = 0;
    const char *problem = container_problem(exec->container);
    if (problem == NULL && (exec->n_command == 0 || exec->command[0][0] == '\0')) {
        problem = "exec: a command is missing";
    }
    if (problem == NULL) {
        problem = words_problem(exec->command, exec->n_command, &total);
    }
    if (problem == NULL) {
        problem = env_problem(exec->env, exec->n_env, &total);
    }
    if (problem == NULL && exec->working_dir[0] != '\0' &&
        !nl_docker_path_ok(exec->working_dir, strlen(exec->working_dir))) {
        problem = "working_dir is not an absolute path";
    }
    if (problem == NULL && !printable(exec->user, USER_LEN_MAX)) {
        problem = "user: at most 256 printable bytes";
    }
    return problem;
}

static const char *stop_problem(const char *container, uint64_t timeout_ms) {
    const char *problem = container_problem(container);
    return problem == NULL && timeout_ms > STOP_MS_MAX ? "timeout_ms: at most 24 hours" : problem;
}

static const char *logs_problem(const Nodelink__V1__DockerLogs *logs) {
    const char *problem = container_problem(logs->container);
    if (problem == NULL && (logs->since_ms > WALL_MS_MAX || logs->until_ms > WALL_MS_MAX)) {
        problem = "since_ms, until_ms: not a time";
    }
    return problem == NULL && logs->tail > TAIL_LINES_MAX ? "tail: at most 100000000 lines"
                                                          : problem;
}

static const char *kill_problem(const Nodelink__V1__DockerKill *kill) {
    const char *problem = container_problem(kill->container);
    if (problem == NULL && kill->signal[0] != '\0' &&
        !nl_docker_name_ok(kill->signal, strlen(kill->signal), SIGNAL_LEN_MAX, "+-")) {
        problem = "signal: a name like TERM, or a number";
    }
    return problem;
}

static const char *events_problem(const Nodelink__V1__DockerEvents *events) {
    if (events->since_ms > WALL_MS_MAX || events->until_ms > WALL_MS_MAX) {
        return "since_ms, until_ms: not a time";
    }
    return filters_problem(events->filters, events->n_filters);
}

const char *nl_docker_problem(const Nodelink__V1__DockerOperation *o) {
    switch (o->operation_case) {
        case NODELINK__V1__DOCKER_OPERATION__OPERATION_RUN:
            return run_problem(o->run);
        case NODELINK__V1__DOCKER_OPERATION__OPERATION_EXEC:
            return exec_problem(o->exec);
        case NODELINK__V1__DOCKER_OPERATION__OPERATION_LOGS:
            return logs_problem(o->logs);
        case NODELINK__V1__DOCKER_OPERATION__OPERATION_KILL:
            return kill_problem(o->kill);
        case NODELINK__V1__DOCKER_OPERATION__OPERATION_STOP:
            return stop_problem(o->stop->container, o->stop->timeout_ms);
        case NODELINK__V1__DOCKER_OPERATION__OPERATION_RESTART:
            return stop_problem(o->restart->container, o->restart->timeout_ms);
        case NODELINK__V1__DOCKER_OPERATION__OPERATION_LIST:
            return filters_problem(o->list->filters, o->list->n_filters);
        case NODELINK__V1__DOCKER_OPERATION__OPERATION_IMAGES:
            return filters_problem(o->images->filters, o->images->n_filters);
        case NODELINK__V1__DOCKER_OPERATION__OPERATION_EVENTS:
            return events_problem(o->events);
        case NODELINK__V1__DOCKER_OPERATION__OPERATION_PULL:
            return image_problem(o->pull->image);
        case NODELINK__V1__DOCKER_OPERATION__OPERATION__NOT_SET:
            return "docker: the operation is missing, or not supported by this version";
        default:
            return container_problem(nl_docker_subject(o));
    }
}

// ---- names -----------------------------------------------------------------

const char *nl_docker_verb(const Nodelink__V1__DockerOperation *o) {
    const ProtobufCFieldDescriptor *field = protobuf_c_message_descriptor_get_field(
        &nodelink__v1__docker_operation__descriptor, (unsigned)o->operation_case);
    return field != NULL ? field->name : "";
}

const char *nl_docker_subject(const Nodelink__V1__DockerOperation *o) {
    switch (o->operation_case) {
        case NODELINK__V1__DOCKER_OPERATION__OPERATION_RUN:
            return o->run->image;
        case NODELINK__V1__DOCKER_OPERATION__OPERATION_PULL:
            return o->pull->image;
        case NODELINK__V1__DOCKER_OPERATION__OPERATION_START:
            return o->start->container;
        case NODELINK__V1__DOCKER_OPERATION__OPERATION_STOP:
            return o->stop->container;
        case NODELINK__V1__DOCKER_OPERATION__OPERATION_RESTART:
            return o->restart->container;
        case NODELINK__V1__DOCKER_OPERATION__OPERATION_KILL:
            return o->kill->container;
        case NODELINK__V1__DOCKER_OPERATION__OPERATION_PAUSE:
            return o->pause->container;
        case NODELINK__V1__DOCKER_OPERATION__OPERATION_UNPAUSE:
            return o->unpause->container;
        case NODELINK__V1__DOCKER_OPERATION__OPERATION_REMOVE:
            return o->remove->container;
        case NODELINK__V1__DOCKER_OPERATION__OPERATION_INSPECT:
            return o->inspect->container;
        case NODELINK__V1__DOCKER_OPERATION__OPERATION_LOGS:
            return o->logs->container;
        case NODELINK__V1__DOCKER_OPERATION__OPERATION_EXEC:
            return o->exec->container;
        case NODELINK__V1__DOCKER_OPERATION__OPERATION_STATS:
            return o->stats->container;
        default:
            return "";
    }
}
