// Copies files from many agents. A run starts a task on each agent that sends the files. For each
// task, a child process reads the output and writes the files, so a slow agent or a slow write does
// not delay the others.
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "common/base/buf.h"
#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/base/text.h"
#include "common/term/escape.h"
#include "common/tree/part.h"
#include "tools/copy/copy.h"
#include "tools/copy/key.h"
#include "tools/copy/task.h"
#include "tools/core/format.h"
#include "tools/core/interrupt.h"
#include "tools/core/progress.h"
#include "tools/run/many.h"
#include "tools/task/cancel.h"

enum {
    SAID_MAX = 1 << 20,
    ARGS_MAX = 24,
    // How long a task waits for its reader when its output spool is full. The client may be busy
    // with other agents.
    UNATTENDED_MS = 60 * 60 * 1000,
};

struct job {
    struct many *many;
    struct nl_run_job *run_job;  // set while the child process runs
    char *agent, *target;        // owned
    char **from;                 // owned, with its strings
    uv_process_t process;
    uv_pipe_t out, err;
    struct nl_buf said, complained;
    struct nl_copy_state told;  // progress reported by the process
    uint64_t took_ms;
    Nodelink__V1__CancelTaskRequest cancel;
    unsigned open;  // open libuv handles and unanswered calls
    int exit_code;
    bool alone;      // the copy uses its own task instead of one from the run
    bool has_files;  // the agent's local target directory already exists
    bool done;
};

struct many {
    struct nl_cli *cli;
    const struct nl_copy *copy;
    char **flags;  // for the child processes; owned, with its strings
    size_t n_flags;
    struct job *jobs;
    size_t n;
    struct job **pass;  // owned; the jobs of the current pass, in the order of its agents
    bool reported;      // the current pass has reported its results
    struct nl_copy_progress rate;
};

static struct job *find_copy_job(const struct nl_run_job *run_job) {
    const struct many *m = run_job->many->plan->worker->user;
    return m->pass[run_job - run_job->many->jobs];
}

// ---- one process -----------------------------------------------------------

// Formats the total progress. A copy that has not started is assumed to have the average size of
// the others.
static void format_total_progress(const struct nl_run_many *run, char *out, size_t size) {
    struct many *m = run->plan->worker->user;
    struct nl_copy_state all = {.phase = ""};
    size_t known = 0;
    for (size_t i = 0; i < m->n; i++) {
        const struct nl_copy_state *one = &m->jobs[i].told;
        known += one->size > 0;
        all.bytes += one->bytes;
        all.size += one->size;
    }
    if (all.bytes > 0) {
        all.size += known > 0 ? all.size / known * (m->n - known) : 0;
        all.moved = all.bytes;
        nl_copy_progress_measure(&m->rate, &all, nl_clock_mono_ms());
        nl_copy_progress_text(out, size, "", &all, m->rate.rate);
    }
}

// Prints each line of the process's stderr, prefixed with the agent's name.
static void print_child_stderr(struct job *job) {
    nl_run_many_clear(job->run_job->many);
    char *rest = (char *)job->complained.data, *line;
    while ((line = strsep(&rest, "\n")) != NULL && (*line != '\0' || rest != NULL)) {
        // The process always runs with -o json.
        json_t *object = nl_output_is_text(job->many->cli) ? json_loads(line, 0, NULL) : NULL;
        const char *error = json_string_value(json_object_get(object, "error"));
        fprintf(stderr, "%s | %s", job->agent, error != NULL ? "nodelink: " : "");
        nl_print_escaped(stderr, error != NULL ? error : line, 2);
        fputc('\n', stderr);
        const char *next = json_string_value(json_object_get(object, "next"));
        if (next != NULL) {
            fprintf(stderr, "%s | next: ", job->agent);
            nl_print_escaped(stderr, next, 2);
            fputc('\n', stderr);
        }
        json_decref(object);
    }
}

// Ends the job when its last handle or call is released.
static void release_job(struct job *job) {
    if (--job->open > 0) {
        return;
    }
    job->told.bytes = job->told.size;
    if (job->complained.len > 0 && nl_buf_append(&job->complained, "", 1) == NL_OK) {
        print_child_stderr(job);
    }
    nl_run_job_end(
        job->run_job,
        (struct nl_verdict){job->exit_code == 0 ? "completed" : "failed", job->exit_code}, NULL);
}

static void on_task_cancelled(void *user, const struct nl_client_error *error,
                              ProtobufCMessage *reply) {
    (void)error;  // the task then ends after UNATTENDED_MS at the latest
    nl_rpc_message_free(reply);
    release_job(user);
}

// Cancels the task that the run has started, which would otherwise wait for a reader.
static void cancel_unread_task(struct job *job) {
    if (job->run_job->task_id == NULL) {
        return;
    }
    const struct nl_client_call call = nl_cancel_call(&job->cancel, job->run_job->task_id,
                                                      "the client could not receive the copy");
    if (nl_client_start(job->run_job->many->client, &call, on_task_cancelled, job) == NL_OK) {
        job->open++;
    }
}

static void on_handle_closed(uv_handle_t *handle) {
    struct job *job = handle->data;
    // A process without a result has not ended its task. An interrupt cancels the whole run.
    if (job->open == 1 && job->said.len == 0 && nl_interrupt_count() == 0) {
        cancel_unread_task(job);
    }
    release_job(job);
}

static void on_child_exit(uv_process_t *process, int64_t status, int signal) {
    struct job *job = process->data;
    job->exit_code = signal != 0 ? 128 + signal : (int)status;
    if (signal != 0 && nl_interrupt_count() == 0) {
        nl_buf_printf(
            &job->complained,
            "nodelink: the local copy process ended with signal %d (%s); repeat the command\n",
            signal, strsignal(signal));
    }
    uv_close((uv_handle_t *)process, on_handle_closed);
}

static void on_alloc(uv_handle_t *handle, size_t suggested, uv_buf_t *buf) {
    static char piece[16384];
    (void)handle;
    (void)suggested;
    *buf = uv_buf_init(piece, sizeof piece);
}

static void on_read(uv_stream_t *stream, ssize_t n, const uv_buf_t *buf) {
    struct job *job = stream->data;
    struct nl_buf *to = stream == (uv_stream_t *)&job->out ? &job->said : &job->complained;
    if (n < 0) {
        uv_close((uv_handle_t *)stream, on_handle_closed);
    } else {
        nl_buf_append(to, buf->base, (size_t)n);  // truncated at the buffer's limit
        nl_buf_consume(&job->said, nl_copy_progress_told((const char *)job->said.data,
                                                         job->said.len, &job->told));
    }
}

static size_t add_global_flags(const struct nl_cli *cli, char **args) {
    const struct {
        const char *flag, *value;
    } given[] = {{"--addr", cli->address_flag},
                 {"--cluster", cli->cluster},
                 {"--token-file", cli->token_file}};
    size_t n = 0;
    for (size_t i = 0; i < 3; i++) {
        if (given[i].value != NULL) {
            args[n++] = (char *)(uintptr_t)given[i].flag;
            args[n++] = (char *)(uintptr_t)given[i].value;
        }
    }
    if (cli->insecure) {
        args[n++] = (char *)(uintptr_t) "--insecure";
    }
    args[n++] = (char *)(uintptr_t) "--no-warn=unknown-variable";  // this process has checked them
    return n;
}

// Copies this command's flags as typed, except for those that select agents, control the rollout or
// were overridden.
static int build_child_flags(struct many *m) {
    static const char *const OURS[] = {"all", "label", "hosts-from", NULL};
    const struct nl_operands *typed = m->copy->typed;
    m->flags = calloc(typed->n_flags + 1, sizeof *m->flags);
    for (size_t i = 0; m->flags != NULL && i < typed->n_flags; i++) {
        const struct nl_arg_typed *flag = &typed->flags[i];
        bool has_value = flag->value != NULL;
        const struct nl_operands later = {.flags = typed->flags + i + 1,
                                          .n_flags = typed->n_flags - i - 1};
        bool is_list = nl_args_find(m->cli->command->args, flag->name)->type == NL_ARG_LIST;
        if (nl_text_is_listed(flag->name, OURS) || nl_rollout_find(flag->name) != nullptr ||
            (!is_list && nl_args_was_typed(&later, flag->name))) {
            continue;
        }
        if (asprintf(&m->flags[m->n_flags], "--%s%s%s", flag->name, has_value ? "=" : "",
                     has_value ? flag->value : "") < 0) {
            m->flags[m->n_flags] = NULL;
            return NL_ENOMEM;
        }
        m->n_flags++;
    }
    return m->flags != NULL ? NL_OK : NL_ENOMEM;
}

// Returns a copy of the environment with two more entries. The caller frees the array, but not its
// strings.
static char **extend_environment(char *first, char *second) {
    size_t n = 0;
    while (environ[n] != NULL) {
        n++;
    }
    char **env = calloc(n + 3, sizeof *env);
    if (env != NULL) {
        memcpy(env, environ, n * sizeof *env);
        env[n] = first;
        env[n + 1] = second;
    }
    return env;
}

static int spawn_child(struct job *job, uv_loop_t *loop, char **env) {
    struct many *m = job->many;
    const struct nl_copy *copy = m->copy;
    char **args = calloc(copy->n_paths + m->n_flags + ARGS_MAX, sizeof *args);
    if (args == NULL) {
        return NL_ENOMEM;
    }
    const char *const first[] = {"nodelink", "cp", "-o", "json"};
    size_t n = sizeof first / sizeof first[0];
    memcpy(args, first, sizeof first);
    n += add_global_flags(m->cli, args + n);
    if (copy->allows_no_effect) {
        args[n++] = (char *)(uintptr_t) "--no-warn=no-effect";
    }
    memcpy(args + n, m->flags, m->n_flags * sizeof *args);
    n += m->n_flags;
    for (size_t i = 0; i < copy->n_paths; i++) {
        args[n++] = job->from[i];
    }
    args[n] = job->target;
    uv_pipe_init(loop, &job->out, 0);
    uv_pipe_init(loop, &job->err, 0);
    job->out.data = job->err.data = job->process.data = job;
    uv_stdio_container_t stdio[] = {
        {.flags = UV_IGNORE},
        {.flags = UV_CREATE_PIPE | UV_WRITABLE_PIPE, .data.stream = (uv_stream_t *)&job->out},
        {.flags = UV_CREATE_PIPE | UV_WRITABLE_PIPE, .data.stream = (uv_stream_t *)&job->err}};
    uv_process_options_t options = {.exit_cb = on_child_exit,
                                    .file = "/proc/self/exe",
                                    .args = args,
                                    .env = env,
                                    .stdio_count = 3,
                                    .stdio = stdio};
    job->open = 3;
    int rv = uv_spawn(loop, &job->process, &options);
    free(args);
    if (rv != 0) {
        const char *why = uv_strerror(rv);
        job->exit_code = NL_EXIT_FAILED;
        nl_buf_append(&job->complained, "can't start a process: ", 23);
        nl_buf_append(&job->complained, why, strlen(why));
        uv_close((uv_handle_t *)&job->process, on_handle_closed);
        uv_close((uv_handle_t *)&job->out, on_handle_closed);
        uv_close((uv_handle_t *)&job->err, on_handle_closed);
        return NL_OK;
    }
    uv_read_start((uv_stream_t *)&job->out, on_alloc, on_read);
    uv_read_start((uv_stream_t *)&job->err, on_alloc, on_read);
    return NL_OK;
}

static int start_job(struct nl_run_job *run_job) {
    static char tell[] = NL_COPY_TELL "=1";
    struct job *job = find_copy_job(run_job);
    char task[sizeof NL_COPY_TASK + 2 * (size_t)NL_TASK_ID_SIZE];
    snprintf(task, sizeof task, NL_COPY_TASK "=%s",
             run_job->task_id != NULL ? run_job->task_id : "");
    char **env = extend_environment(tell, run_job->task_id != NULL ? task : NULL);
    job->run_job = run_job;
    int rv = env != NULL ? spawn_child(job, nl_client_loop(run_job->many->client), env) : NL_ENOMEM;
    free(env);
    return rv;
}

// Stops the child process. On SIGTERM, it cancels its task and removes incomplete files.
static void stop_job(struct nl_run_job *run_job, bool at_once) {
    struct job *job = find_copy_job(run_job);
    if (job->open > 0 && uv_is_active((uv_handle_t *)&job->process)) {
        uv_process_kill(&job->process, at_once ? SIGKILL : SIGTERM);
    }
}

// ---- the agents ------------------------------------------------------------

static bool was_interrupted(const struct job *job, const struct nl_copy *copy) {
    char key[NL_TREE_KEY_LEN + 1];
    struct nl_copy one = *copy;
    one.target = job->target;
    nl_copy_key(&one, job->agent, key);
    return nl_tree_part_exists(job->target, key);
}

static int init_job(struct job *job, const struct nl_copy *copy) {
    nl_buf_init(&job->said, SAID_MAX);
    nl_buf_init(&job->complained, SAID_MAX);
    job->from = calloc(copy->n_paths, sizeof *job->from);
    size_t len = strlen(copy->target);
    const char *slash = len > 0 && copy->target[len - 1] == '/' ? "" : "/";
    if (job->from == NULL ||
        asprintf(&job->target, "%s%s%s/", copy->target, slash, job->agent) < 0) {
        return NL_ENOMEM;
    }
    for (size_t i = 0; i < copy->n_paths; i++) {
        if (asprintf(&job->from[i], "%s:%s", job->agent, copy->paths[i]) < 0) {
            return NL_ENOMEM;
        }
    }
    job->alone = copy->options->dry_run || was_interrupted(job, copy);
    job->has_files = access(job->target, F_OK) == 0;
    return NL_OK;
}

static int add_jobs(struct many *m, const struct nl_selected *chosen) {
    m->jobs = calloc(chosen->n, sizeof *m->jobs);
    m->pass = calloc(chosen->n, sizeof(struct job *));
    int rv = m->jobs != NULL && m->pass != NULL ? build_child_flags(m) : NL_ENOMEM;
    for (size_t i = 0; rv == NL_OK && i < chosen->n; i++) {
        struct job *job = &m->jobs[m->n++];
        job->many = m;
        job->agent = strdup(chosen->ids[i]);
        rv = job->agent != NULL ? init_job(job, m->copy) : NL_ENOMEM;
    }
    return rv == NL_OK ? NL_EXIT_OK : nl_cli_usage(m->cli, "out of memory");
}

// ---- the result ------------------------------------------------------------

static size_t count_copied(const struct many *m) {
    size_t n = 0;
    for (size_t i = 0; i < m->n; i++) {
        n += m->jobs[i].done && m->jobs[i].exit_code == 0;
    }
    return n;
}

static void print_table(const struct many *m) {
    static const char *const TITLES[] = {"AGENT",   "STATE",     "SIZE",   "TIME",
                                         "CHANGED", "UNCHANGED", "SHA256", NULL};
    struct nl_table table;
    nl_table_init(&table, TITLES);
    for (size_t i = 0; i < m->n; i++) {
        const struct job *job = &m->jobs[i];
        char size[32], took[32];
        json_t *said = json_loadb((const char *)job->said.data, job->said.len, 0, NULL);
        nl_format_size(size, (uint64_t)json_integer_value(json_object_get(said, "bytes")));
        nl_text_duration(took, job->took_ms);
        nl_table_add(&table, "%s", job->agent);
        nl_table_add(&table, !job->done            ? "not started"
                             : job->exit_code == 0 ? "copied"
                                                   : "failed");
        nl_table_add(&table, "%s", job->done ? size : "-");
        nl_table_add(&table, "%s", job->done ? took : "-");
        nl_copy_add_counts(&table, said);
        const char *sum = json_string_value(json_object_get(said, "sha256"));
        nl_table_add(&table, "%s", sum != NULL ? sum : "");
        json_decref(said);
    }
    nl_table_flush(&table, stderr);
    nl_table_close(&table);
}

static void print_json(const struct many *m) {
    json_t *list = json_array();
    size_t copied = count_copied(m);
    for (size_t i = 0; i < m->n; i++) {
        const struct job *job = &m->jobs[i];
        json_t *said = json_loadb((const char *)job->said.data, job->said.len, 0, NULL);
        if (!json_is_object(said)) {
            json_decref(said);
            said = json_pack("{s:s, s:s}", "agent", job->agent, "outcome",
                             job->done ? "failed" : "not_begun");
        }
        json_array_append_new(list, said);
    }
    nl_output_print(json_pack("{s:I, s:I, s:o}", "succeeded", (json_int_t)copied, "failed",
                              (json_int_t)(m->n - copied), "copies", list));
}

static void free_jobs(struct many *m) {
    for (size_t i = 0; i < m->n; i++) {
        struct job *job = &m->jobs[i];
        for (size_t k = 0; job->from != NULL && k < m->copy->n_paths; k++) {
            free(job->from[k]);
        }
        free(job->from);
        free(job->agent);
        free(job->target);
        nl_buf_close(&job->said);
        nl_buf_close(&job->complained);
    }
    free(m->jobs);
    free(m->pass);
    for (size_t i = 0; i < m->n_flags; i++) {
        free(m->flags[i]);
    }
    free(m->flags);
}

// ---- the run ---------------------------------------------------------------

// Stores the run's result in each job and prints its errors, including those of agents for which
// the run started no task.
static void collect_results(const struct nl_run_many *run, bool ok) {
    struct many *m = run->plan->worker->user;
    (void)ok;
    m->reported = true;
    for (size_t i = 0; i < run->n; i++) {
        const struct nl_run_job *result = &run->jobs[i];
        struct job *job = m->pass[i];
        job->done = result->done;
        job->exit_code = result->verdict.exit_code;
        job->took_ms = result->took_ms;
        if (result->why != NULL) {
            fprintf(stderr, "%s | nodelink: ", job->agent);
            nl_print_escaped(stderr, result->why, 2);
            fputc('\n', stderr);
        }
    }
}

// Adds the internal flags to argv. If any agent's local target directory exists, adds --from. That
// flag makes the agent wait for the client's request to compare existing files (see
// agent/files/README.md).
static void add_internal_flags(const struct many *m, struct nl_copy_task *task,
                               char place[NL_TREE_PLACE_TEXT_MAX]) {
    const char *const flags[] = {"--size", "--from", place};
    bool has_files = false;
    for (size_t i = 0; i < m->n; i++) {
        has_files = has_files || m->jobs[i].has_files;
    }
    nl_tree_place_print(&(struct nl_tree_place){0}, place);
    nl_copy_task_add_flags(task, flags, has_files ? 3 : 1);
}

static int run_copy_tasks(struct many *m, const struct nl_selected *agents, bool alone) {
    char place[NL_TREE_PLACE_TEXT_MAX];
    const struct nl_run_worker worker = {
        .start = start_job, .stop = stop_job, .user = m, .without_run = alone};
    struct nl_run_options options = nl_copy_run_options(m->copy->options);
    options.parallel = m->copy->options->parallel;  // a task must not start without its reader
    struct nl_run_plan plan = {
        .options = &options,
        .chosen = agents,
        .no_wait = m->copy->options->wait_for_agent_ms == 0,
        .parallel_given = true,
        .parallel_is_default = !nl_args_was_typed(m->copy->typed, "parallel"),
        .worker = &worker,
        .report = collect_results,
        .progress = format_total_progress};
    struct nl_copy_task task;
    int rc = NL_EXIT_FAILED;
    if (nl_copy_task_init(&task, m->copy) == NL_OK) {
        add_internal_flags(m, &task, place);
        plan.spec = task.spec;
        plan.spec.unattended_ms = UNATTENDED_MS;
        rc = nl_run_many(m->cli, &plan);
    }
    nl_copy_task_close(&task);
    return rc;
}

// Runs one of the two passes of a copy from many agents. The first pass (`alone`) completes
// interrupted copies. Each needs its own task, to tell its agent where to resume. The second pass
// copies from the other agents with a run, whose tasks all have the same arguments. Returns
// NL_EXIT_OK unless the pass could not start.
static int run_pass(struct many *m, bool alone) {
    struct nl_selected agents = {.ids = calloc(m->n + 1, sizeof(char *))};
    if (agents.ids == NULL) {
        return nl_cli_usage(m->cli, "out of memory");
    }
    for (size_t i = 0; i < m->n; i++) {
        if (m->jobs[i].alone == alone) {
            m->pass[agents.n] = &m->jobs[i];
            agents.ids[agents.n++] = m->jobs[i].agent;
        }
    }
    m->reported = false;
    int rc = agents.n > 0 ? run_copy_tasks(m, &agents, alone) : NL_EXIT_OK;
    free(agents.ids);
    return m->reported ? NL_EXIT_OK : rc;
}

int nl_copy_from_many(struct nl_cli *cli, const struct nl_copy *copy,
                      const struct nl_selected *chosen) {
    struct many m = {.cli = cli, .copy = copy};
    int rc = add_jobs(&m, chosen);
    if (rc == NL_EXIT_OK && mkdir(copy->target, 0777) != 0 &&
        (errno != EEXIST || access(copy->target, W_OK) != 0)) {
        rc = nl_cli_error(cli, "IO", NULL, "can't write to %s: %s", copy->target, strerror(errno));
    }
    rc = rc == NL_EXIT_OK ? run_pass(&m, true) : rc;
    rc = rc == NL_EXIT_OK && nl_interrupt_count() == 0 ? run_pass(&m, false) : rc;
    if (rc == NL_EXIT_OK) {
        if (!nl_output_is_text(cli)) {
            print_json(&m);
        } else {
            print_table(&m);
        }
        rc = count_copied(&m) == m.n ? NL_EXIT_OK : NL_EXIT_FAILED;
    }
    free_jobs(&m);
    return rc;
}

int nl_copy_check_from_many(struct nl_cli *cli, const struct nl_copy *copy,
                            const struct nl_selected *chosen, json_t *list) {
    struct nl_copy_options options = *copy->options;
    struct nl_copy unbatched = *copy;
    options.run = (struct nl_run_options){};
    unbatched.options = &options;
    struct many m = {.cli = cli, .copy = &unbatched};
    int rc = add_jobs(&m, chosen);
    rc = rc == NL_EXIT_OK ? run_pass(&m, true) : rc;
    rc = rc == NL_EXIT_OK && nl_interrupt_count() > 0 ? NL_EXIT_FAILED : rc;
    for (size_t i = 0; rc == NL_EXIT_OK && i < m.n; i++) {
        const struct job *job = &m.jobs[i];
        json_t *said = json_loadb((const char *)job->said.data, job->said.len, 0, NULL);
        json_t *check = json_array_get(json_object_get(said, "copies"), 0);
        json_array_append_new(list, check != NULL
                                        ? json_incref(check)
                                        : nl_copy_dry_run_check(job->agent, NULL, false, NULL));
        json_decref(said);
    }
    free_jobs(&m);
    return rc;
}
