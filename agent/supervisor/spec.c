// Builds the arguments, environment and directory of a task's process from its request.
#include <pwd.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "agent/supervisor/secrets.h"
#include "agent/supervisor/shell/command.h"
#include "agent/supervisor/shell/login.h"
#include "agent/supervisor/spawn.h"
#include "agent/supervisor/tree.h"
#include "common/base/err.h"
#include "common/base/text.h"
#include "common/proto/script.h"
#include "common/proto/streams.h"
#include "common/tls/seal.h"

void sup_spec_free(struct sup_spec *spec) {
    if (spec == NULL) {
        return;
    }
    nl_text_list_free(spec->argv);
    nl_text_list_free(spec->envp);
    nl_text_list_free(spec->candidates);
    free(spec->working_dir);
    free(spec->child);
    free(spec->docker);
    free(spec->terminal);
    nl_task_user_free(spec->user);
    free(spec->bounds);
    if (spec->group_fd >= 0) {
        close(spec->group_fd);
    }
    if (spec->request != NULL) {
        nodelink__v1__sup_run__free_unpacked(spec->request, NULL);
    }
    free(spec->sealed);
    free(spec);
}

struct sup_spec *sup_spec_empty(void) {
    struct sup_spec *spec = calloc(1, sizeof *spec);
    if (spec != NULL) {
        spec->in_fd = spec->group_fd = -1;
    }
    return spec;
}

static char **copy_strings(char *const *from, size_t n) {
    char **list = calloc(n + 1, sizeof *list);
    for (size_t i = 0; list != NULL && i < n; i++) {
        list[i] = strdup(from[i]);
        if (list[i] == NULL) {
            nl_text_list_free(list);
            return NULL;
        }
    }
    return list;
}

// Returns the passwd entry of the agent's user. Cached, because the lookup may use the network.
static const struct passwd *get_agent_passwd(void) {
    static struct passwd entry, *found;
    static char text[4096], none[] = "", root[] = "/", shell[] = "/bin/sh";
    if (found == NULL && getpwuid_r(geteuid(), &entry, text, sizeof text, &found) == 0 &&
        found != NULL) {
        return found;
    }
    if (found == NULL) {
        entry = (struct passwd){.pw_name = none, .pw_dir = root, .pw_shell = shell};
        found = &entry;
    }
    return found;
}

void sup_spec_read_own_user(void) {
    get_agent_passwd();
}

struct login {
    const char *name, *home, *shell;  // name NULL: unknown user
};

static struct login get_login_info(const struct sup_spec_context *context) {
    const struct nl_task_user *user = context->user;
    if (user != NULL) {
        return (struct login){user->name, user->home, user->shell};
    }
    const struct passwd *own = get_agent_passwd();
    return (struct login){own->pw_name[0] != '\0' ? own->pw_name : NULL, own->pw_dir,
                          own->pw_shell};
}

static bool is_login_shell(const Nodelink__V1__SupRun *run) {
    const Nodelink__V1__ShellOptions *options = run->options;
    return options != NULL && options->terminal != NULL && options->terminal->login;
}

static bool is_builtin(const Nodelink__V1__SupRun *run) {
    return run->shell != NULL && run->options != NULL && run->options->builtin[0] != '\0';
}

static char **builtin_argv(const Nodelink__V1__ShellOptions *options,
                           const struct sup_spec_context *context) {
    char **argv = calloc(options->n_argv + 3, sizeof *argv), *state_dir = NULL;
    size_t n = 0;
    if (argv == NULL) {
        return NULL;
    }
    argv[n++] = (char *)(uintptr_t) "nodelink-agent";
    argv[n++] = options->builtin;
    if (strcmp(options->builtin, "recording") == 0) {  // reads this supervisor's files
        state_dir = realpath(context->state_dir, NULL);
        argv[n++] = state_dir != NULL ? state_dir : (char *)(uintptr_t)context->state_dir;
    }
    memcpy(argv + n, options->argv, options->n_argv * sizeof *argv);
    char **copy = copy_strings(argv, n + options->n_argv);
    free(state_dir);
    free(argv);
    return copy;
}

// As in login(1), a leading '-' in argv[0] makes the shell read its profile.
static char **login_argv(const char *shell) {
    const char *slash = strrchr(shell, '/');
    char *name = NULL;
    if (asprintf(&name, "-%s", slash != NULL ? slash + 1 : shell) < 0) {
        return NULL;
    }
    char **argv = copy_strings(&name, 1);
    free(name);
    return argv;
}

// Adds a NAME=VALUE entry, replacing any entry of the same name. `list` must have room for it.
static int put_env(char **list, size_t *count, const char *entry) {
    size_t name_len = strcspn(entry, "=") + 1;
    char *copy = strdup(entry);
    if (copy == NULL) {
        return NL_ENOMEM;
    }
    for (size_t i = 0; i < *count; i++) {
        if (strncmp(list[i], entry, name_len) == 0) {
            free(list[i]);
            list[i] = copy;
            return NL_OK;
        }
    }
    list[(*count)++] = copy;
    return NL_OK;
}

__attribute__((format(printf, 3, 4))) static int put_env_format(char **list, size_t *count,
                                                                const char *fmt, ...) {
    char *entry = NULL;
    va_list args;
    va_start(args, fmt);
    int n = vasprintf(&entry, fmt, args);
    va_end(args);
    if (n < 0) {
        return NL_ENOMEM;
    }
    int rv = put_env(list, count, entry);
    free(entry);
    return rv;
}

static const char *const LOCALE_VARIABLES[] = {
    "LANG",    "LANGUAGE",   "LC_ALL",       "LC_CTYPE",       "LC_NUMERIC",
    "LC_TIME", "LC_COLLATE", "LC_MONETARY",  "LC_MESSAGES",    "LC_PAPER",
    "LC_NAME", "LC_ADDRESS", "LC_TELEPHONE", "LC_MEASUREMENT", "LC_IDENTIFICATION"};
enum { LOCALE_VARIABLE_COUNT = sizeof LOCALE_VARIABLES / sizeof *LOCALE_VARIABLES };

static bool request_sets(const Nodelink__V1__SupRun *run, const char *name) {
    size_t len = strlen(name);
    for (size_t i = 0; run->shell != NULL && i < run->shell->n_env; i++) {
        if (strncmp(run->shell->env[i], name, len) == 0 && run->shell->env[i][len] == '=') {
            return true;
        }
    }
    return false;
}

// A request that chooses a locale gets neither the host's categories nor its list of languages,
// because they would take precedence.
static bool inherits_locale_variable(const Nodelink__V1__SupRun *run, const char *name) {
    if (strcmp(name, "LANG") == 0 || strcmp(name, "LC_ALL") == 0) {
        return true;
    }
    if (strcmp(name, "LANGUAGE") == 0 &&
        (request_sets(run, "LC_ALL") || request_sets(run, "LC_MESSAGES"))) {
        return false;
    }
    return !request_sets(run, "LANG");
}

static int put_locale_env(char **list, size_t *count, const Nodelink__V1__SupRun *run) {
    int rv = NL_OK;
    for (size_t i = 0; i < LOCALE_VARIABLE_COUNT && rv == NL_OK; i++) {
        const char *value = getenv(LOCALE_VARIABLES[i]);
        if (value != NULL && inherits_locale_variable(run, LOCALE_VARIABLES[i])) {
            rv = put_env_format(list, count, "%s=%s", LOCALE_VARIABLES[i], value);
        }
    }
    return rv;
}

// Copies the supervisor's environment variables. If the task runs as another user, copies only the
// host-wide ones.
static int put_base_env(char **list, size_t *count, const Nodelink__V1__SupRun *run,
                        const struct sup_spec_context *context) {
    const struct login user = get_login_info(context);
    const struct {
        const char *name, *fallback;
        bool of_host;
    } base[] = {{"PATH", "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", false},
                {"HOME", user.home, false},
                {"USER", user.name, false},
                {"LOGNAME", user.name, false},
                {"SHELL", user.shell, false},
                {"TZ", NULL, true},
                {"TMPDIR", NULL, false}};
    int rv = NL_OK;
    for (size_t i = 0; i < sizeof base / sizeof base[0] && rv == NL_OK; i++) {
        bool inherited = context->user == NULL || base[i].of_host;
        const char *value = inherited ? getenv(base[i].name) : NULL;
        value = value != NULL ? value : base[i].fallback;
        if (value != NULL) {
            rv = put_env_format(list, count, "%s=%s", base[i].name, value);
        }
    }
    return rv == NL_OK ? put_locale_env(list, count, run) : rv;
}

static bool has_secrets(const Nodelink__V1__SupRun *run) {
    return run->shell != NULL && run->options != NULL && run->options->sealed_secrets.len > 0;
}

// Sets the variables that identify the task. They are set last, so that a request cannot override
// them and disguise its processes as another task's.
static int put_task_identity_env(char **list, size_t *count, const Nodelink__V1__SupRun *run,
                                 const struct sup_spec_context *context) {
    int rv = put_env_format(list, count, "NODELINK_TASK_ID=%s", run->task_id);
    if (rv == NL_OK) {
        rv = put_env_format(list, count, "NODELINK_ATTEMPT=%u", run->attempt);
    }
    if (rv == NL_OK) {
        rv = put_env_format(list, count, SUP_TREE_MARK "%s", context->journal_id);
    }
    if (rv == NL_OK && context->agent_id != NULL) {
        rv = put_env_format(list, count, "NODELINK_AGENT_ID=%s", context->agent_id);
    }
    if (rv == NL_OK && has_secrets(run)) {  // the directory name has the form of sup_task.key
        rv = put_env_format(list, count, "NODELINK_SECRETS=%s/%s.%u", context->secrets_root,
                            run->task_id, run->attempt);
    }
    return rv;
}

// Sets the variables that terminal programs need. The request's environment overrides them.
static int put_terminal_env(char **list, size_t *count, const Nodelink__V1__SupRun *run) {
    const Nodelink__V1__Terminal *terminal =
        run->options != NULL && run->shell != NULL ? run->options->terminal : NULL;
    if (terminal == NULL) {
        return NL_OK;
    }
    int rv =
        put_env_format(list, count, "TERM=%s", terminal->term[0] != '\0' ? terminal->term : "dumb");
    if (rv == NL_OK && getenv("LANG") == NULL && getenv("LC_ALL") == NULL) {
        rv = put_env(list, count, "LANG=C.UTF-8");
    }
    return rv;
}

// Sealed secrets are not bound to these variables, so a node must not set any other one with them.
static bool is_context_variable(const char *entry) {
    static const char *const PREFIXES[] = {"NODELINK_LABEL_", "NODELINK_PARAM_",
                                           "TRACEPARENT=", "TRACESTATE="};
    for (size_t i = 0; i < sizeof PREFIXES / sizeof *PREFIXES; i++) {
        if (strncmp(entry, PREFIXES[i], strlen(PREFIXES[i])) == 0) {
            return strchr(entry, '=') != NULL;
        }
    }
    return false;
}

// Sets the variables that the request asks for, and then those that identify the task.
static int put_request_env(char **list, size_t *count, const Nodelink__V1__SupRun *run,
                           const struct sup_spec_context *context, char reason[256]) {
    size_t given = run->shell != NULL ? run->shell->n_env : 0;
    size_t of_context = run->options != NULL ? run->options->n_context_env : 0;
    int rv = NL_OK;
    for (size_t i = 0; i < of_context && rv == NL_OK; i++) {
        if (is_context_variable(run->options->context_env[i])) {
            rv = put_env(list, count, run->options->context_env[i]);
        }
    }
    for (size_t i = 0; i < given && rv == NL_OK; i++) {
        const char *entry = run->shell->env[i];
        const char *equals = strchr(entry, '=');
        if (equals == NULL || equals == entry) {
            snprintf(reason, 256, "environment entry %zu is not of the form KEY=VALUE", i + 1);
            return NL_EINVAL;
        }
        rv = put_env(list, count, entry);
    }
    return rv == NL_OK ? put_task_identity_env(list, count, run, context) : rv;
}

// Returns an empty list with room for all variables of the task and `more` others, or NULL.
static char **new_env(const Nodelink__V1__SupRun *run, size_t more) {
    size_t given = run->shell != NULL ? run->shell->n_env : 0;
    size_t of_context = run->options != NULL ? run->options->n_context_env : 0;
    return calloc(of_context + given + more + LOCALE_VARIABLE_COUNT + 20, sizeof(char *));
}

// The variables that hold the command come last, so that tree.c finds the task's mark before them.
static int build_env(const Nodelink__V1__SupRun *run, const struct sup_spec_context *context,
                     const struct sup_words *of_command, struct sup_spec *spec, char reason[256]) {
    size_t count = 0;
    spec->envp = new_env(run, of_command->count);
    if (spec->envp == NULL) {
        return NL_ENOMEM;
    }
    int rv = spec->login ? NL_OK : put_base_env(spec->envp, &count, run, context);
    if (rv == NL_OK) {
        rv = put_terminal_env(spec->envp, &count, run);
    }
    if (rv == NL_OK && spec->login) {
        // The process starts as root, so it must not get variables such as LD_PRELOAD.
        rv = put_task_identity_env(spec->envp, &count, run, context);
    } else if (rv == NL_OK) {
        rv = put_request_env(spec->envp, &count, run, context, reason);
    }
    for (size_t i = 0; i < of_command->count && rv == NL_OK; i++) {
        rv = put_env(spec->envp, &count, of_command->items[i]);
    }
    return rv;
}

static int read_command_request(const Nodelink__V1__SupRun *run, char reason[256],
                                struct sup_command_request *ret) {
    static const Nodelink__V1__ShellOptions NONE = NODELINK__V1__SHELL_OPTIONS__INIT;
    const Nodelink__V1__ShellOptions *options = run->options != NULL ? run->options : &NONE;
    *ret = (struct sup_command_request){.cmd = run->shell != NULL ? run->shell->cmd : "",
                                        .argv = options->argv,
                                        .n_argv = options->n_argv,
                                        .shell = options->shell,
                                        .health_check = options->health_check};
    if (is_login_shell(run) || is_builtin(run)) {
        return NL_OK;
    }
    if (ret->n_argv == 0 && ret->cmd[0] == '\0') {
        snprintf(reason, 256, "there is no command to run");
        return NL_EINVAL;
    }
    if (ret->n_argv > 0 && ret->argv[0][0] == '\0') {
        snprintf(reason, 256, "the program's name is empty");
        return NL_EINVAL;
    }
    return NL_OK;
}

static const char *login_problem(const struct login *user, const char *su) {
    if (geteuid() != 0) {
        return "--login needs an agent that runs as root; leave it out, or use bash -lc COMMAND";
    }
    if (su == NULL) {
        return "--login needs su or runuser, and this host has neither; install util-linux";
    }
    return user->name == NULL ? "--login needs an account, but this host has none for root" : NULL;
}

// Sets spec->argv to the arguments of nl_login_main.
static int build_login_argv(const Nodelink__V1__SupRun *run, const struct sup_spec_context *context,
                            const struct sup_command_request *request, struct sup_command *command,
                            struct sup_spec *spec, char reason[256]) {
    const struct login user = get_login_info(context);
    const char *su = sup_login_find_su(), *problem = login_problem(&user, su);
    if (problem != NULL) {
        snprintf(reason, 256, "%s", problem);
        return NL_EINVAL;
    }
    char **env = new_env(run, 0);
    size_t count = 0;
    int rv = env != NULL ? put_request_env(env, &count, run, context, reason) : NL_ENOMEM;
    // As with sshd, the commands of `nodelink ssh` read no profile. Its output would break rsync.
    const struct sup_login_request login = {
        .shell = user.shell,
        .profile = !run->options->hangs_up || run->options->terminal != NULL,
        .interactive = is_login_shell(run),
        .env = env,
        .working_dir = run->shell->working_dir};
    if (rv == NL_OK) {
        rv = sup_command_build_login(request, &login, reason, command);
    }
    nl_text_list_free(env);
    if (rv != NL_OK) {
        return rv;
    }
    struct sup_words argv = {0};
    const char *const first[] = {"nodelink-agent", "login", su, user.name, user.shell};
    for (size_t i = 0; i < sizeof first / sizeof *first; i++) {
        sup_words_add(&argv, first[i]);
    }
    sup_words_add_all(&argv, command->argv.items, command->argv.count);
    spec->argv = argv.items;
    return argv.failed ? NL_ENOMEM : NL_OK;
}

static int build_argv_and_env(const Nodelink__V1__SupRun *run,
                              const struct sup_spec_context *context, struct sup_spec *spec,
                              char reason[256]) {
    struct sup_command_request request;
    struct sup_command command = {0};
    int rv = read_command_request(run, reason, &request);
    if (rv != NL_OK) {
        return rv;
    }
    request.script = sup_script_prefix(context->journal_id, run->task_id, run->attempt);
    spec->login =
        run->shell != NULL && run->options != NULL && run->options->login && !is_builtin(run);
    if (spec->login) {
        rv = build_login_argv(run, context, &request, &command, spec, reason);
    } else if (is_login_shell(run)) {
        spec->argv = login_argv(get_login_info(context).shell);
    } else if (is_builtin(run)) {
        spec->argv = builtin_argv(run->options, context);
    } else {
        rv = sup_command_build(&request, reason, &command);
        spec->argv = command.argv.items;
        command.argv = (struct sup_words){0};
    }
    if (rv == NL_OK) {
        rv = spec->argv != NULL ? build_env(run, context, &command.env, spec, reason) : NL_ENOMEM;
    }
    sup_command_close(&command);
    return rv;
}

static const char *program_of(const Nodelink__V1__SupRun *run,
                              const struct sup_spec_context *context, const struct sup_spec *spec) {
    if (spec->login || (is_builtin(run) && !is_login_shell(run))) {
        return "/proc/self/exe";  // works even after an upgrade has replaced the file
    }
    return is_login_shell(run) ? get_login_info(context).shell : spec->argv[0];
}

static const char *find_env(char *const *envp, const char *name) {
    size_t len = strlen(name);
    for (; *envp != NULL; envp++) {
        if (strncmp(*envp, name, len) == 0 && (*envp)[len] == '=') {
            return *envp + len + 1;
        }
    }
    return NULL;
}

// Lists the paths to try along PATH before the fork, because execvp is not async-signal-safe.
static int build_exec_candidates(struct sup_spec *spec, const char *program) {
    const char *path = find_env(spec->envp, "PATH");
    bool search = strchr(program, '/') == NULL && path != NULL && path[0] != '\0';
    size_t n = 1;
    for (const char *p = path; search && *p != '\0'; p++) {
        n += *p == ':';
    }
    spec->candidates = calloc(n + 1, sizeof *spec->candidates);
    if (spec->candidates == NULL) {
        return NL_ENOMEM;
    }
    for (size_t i = 0; i < n; i++) {
        size_t len = search ? strcspn(path, ":") : 0;
        int rv = len > 0 ? asprintf(&spec->candidates[i], "%.*s/%s", (int)len, path, program)
                         : asprintf(&spec->candidates[i], "%s%s", search ? "./" : "", program);
        if (rv < 0) {
            spec->candidates[i] = NULL;
            return NL_ENOMEM;
        }
        path = search ? path + len + 1 : NULL;
    }
    return NL_OK;
}

bool sup_wants_input(const Nodelink__V1__ShellOptions *options) {
    return options != NULL && (options->input || options->terminal != NULL);
}

bool sup_wants_user(const Nodelink__V1__ShellOptions *options) {
    return options != NULL && options->as_user[0] != '\0';
}

static uint16_t clamp_terminal_size(uint32_t n, uint16_t fallback) {
    return n == 0 ? fallback : (uint16_t)(n < UINT16_MAX ? n : UINT16_MAX);
}

static int build_input(const Nodelink__V1__SupRun *run, struct sup_spec *spec) {
    spec->input = sup_wants_input(run->options);
    const Nodelink__V1__Terminal *terminal = spec->input ? run->options->terminal : NULL;
    if (terminal == NULL) {
        return NL_OK;
    }
    struct sup_size *size = malloc(sizeof *size);
    if (size != NULL) {
        *size = (struct sup_size){.columns = clamp_terminal_size(terminal->columns, 80),
                                  .rows = clamp_terminal_size(terminal->rows, 24),
                                  .record = run->options->record};
        snprintf(size->term, sizeof size->term, "%s", terminal->term);
    }
    spec->terminal = size;
    return size != NULL ? NL_OK : NL_ENOMEM;
}

static int build_resource_limits(const Nodelink__V1__SupRun *run, struct sup_spec *spec) {
    const Nodelink__V1__Bounds *given = run->options != NULL ? run->options->bounds : NULL;
    if (given == NULL) {
        return NL_OK;
    }
    spec->bounds = malloc(sizeof *spec->bounds);
    if (spec->bounds == NULL) {
        return NL_ENOMEM;
    }
    *spec->bounds = (struct sup_bounds){.memory_bytes = given->memory_bytes,
                                        .cpu_millis = given->cpu_millis,
                                        .processes = given->processes};
    return NL_OK;
}

// Chooses the working directory. It defaults to the home directory, because another user may have
// no access to the supervisor's working directory.
static int build_working_dir(const Nodelink__V1__SupRun *run,
                             const struct sup_spec_context *context, struct sup_spec *spec) {
    const char *dir = run->shell != NULL ? run->shell->working_dir : "";
    if (spec->login) {
        dir = "/";  // the user's own shell changes the directory
    }
    spec->builtin = is_builtin(run) && strcmp(run->options->builtin, NL_FORWARD_BUILTIN) != 0;
    spec->any_dir =
        dir[0] == '\0' && (is_login_shell(run) || is_builtin(run) || context->user != NULL);
    dir = spec->any_dir ? get_login_info(context).home : dir;
    if (dir[0] == '\0') {
        return NL_OK;
    }
    spec->working_dir = strdup(dir);
    return spec->working_dir != NULL ? NL_OK : NL_ENOMEM;
}

static Nodelink__V1__SupRun *copy_request(const Nodelink__V1__SupRun *run) {
    size_t len = nodelink__v1__sup_run__get_packed_size(run);
    uint8_t *bytes = malloc(len);
    if (bytes == NULL) {
        return NULL;
    }
    nodelink__v1__sup_run__pack(run, bytes);
    Nodelink__V1__SupRun *copy = nodelink__v1__sup_run__unpack(NULL, len, bytes);
    free(bytes);
    return copy;
}

// The client encrypted the secrets for one specific command. Derive that command's digest from what
// will actually run, so that no other command can use the secrets.
static int build_secrets(const Nodelink__V1__SupRun *run, const struct sup_spec_context *context,
                         struct sup_spec *spec, char reason[256]) {
    if (!has_secrets(run)) {
        return NL_OK;
    }
    if (context->secrets_root == NULL || context->secrets_root[0] == '\0') {
        snprintf(reason, 256,
                 "the agent found no writable in-memory file system (/run or /dev/shm) for the "
                 "task's secrets");
        return NL_EINVAL;
    }
    const Nodelink__V1__ShellOptions *options = run->options;
    const ProtobufCBinaryData *sealed = &options->sealed_secrets;
    const Nodelink__V1__Terminal *terminal = options->terminal;
    bool uses_shell = nl_command_uses_shell(run->shell->cmd, options->argv, options->n_argv);
    const struct nl_seal_use use = {.cmd = run->shell->cmd,
                                    .argv = options->argv,
                                    .n_argv = options->n_argv,
                                    .env = run->shell->env,
                                    .n_env = run->shell->n_env,
                                    .working_dir = run->shell->working_dir,
                                    .as_user = options->as_user,
                                    .input = options->input,
                                    .terminal = terminal != NULL,
                                    .login = terminal != NULL && terminal->login,
                                    .shell = uses_shell ? options->shell : NULL,
                                    .login_environment = options->login};
    spec->sealed = malloc(sizeof *spec->sealed + sealed->len);
    if (spec->sealed == NULL) {
        return NL_ENOMEM;
    }
    nl_seal_use_digest(&use, spec->sealed->use);
    spec->sealed->len = sealed->len;
    memcpy(spec->sealed->data, sealed->data, sealed->len);
    return NL_OK;
}

int sup_spec_new(const Nodelink__V1__SupRun *run, const struct sup_spec_context *context,
                 char reason[256], struct sup_spec **ret) {
    snprintf(reason, 256, "out of memory");
    struct sup_spec *spec = sup_spec_empty();
    int rv = spec == NULL ? NL_ENOMEM : build_argv_and_env(run, context, spec, reason);
    if (rv == NL_OK) {
        rv = build_exec_candidates(spec, program_of(run, context, spec));
    }
    if (rv == NL_OK) {
        rv = build_working_dir(run, context, spec);
    }
    if (rv == NL_OK) {
        rv = build_input(run, spec);
    }
    if (rv == NL_OK) {
        rv = build_resource_limits(run, spec);
    }
    if (rv == NL_OK) {
        rv = build_secrets(run, context, spec, reason);
    }
    if (rv == NL_OK && sup_wants_user(run->options) && context->user == NULL) {
        spec->request = copy_request(run);
        rv = spec->request != NULL ? NL_OK : NL_ENOMEM;
    }
    if (rv != NL_OK) {
        sup_spec_free(spec);
        return rv;
    }
    *ret = spec;
    return NL_OK;
}
