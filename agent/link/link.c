#include "agent/link/link.h"

#include <assert.h>
#include <limits.h>
#include <nodelink/version.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "agent/link/core/core.h"
#include "agent/link/core/subs.h"
#include "agent/link/core_options.h"
#include "agent/link/facts.h"
#include "agent/link/http.h"
#include "agent/link/log.h"
#include "agent/link/output.h"
#include "agent/link/probe.h"
#include "agent/link/profiles.h"
#include "agent/link/renewal.h"
#include "agent/link/state_dir.h"
#include "agent/link/streams.h"
#include "agent/link/sup_client.h"
#include "agent/link/tail.h"
#include "agent/link/traces.h"
#include "agent/supervisor/client.h"
#include "agent/supervisor/disk/calls.h"
#include "agent/supervisor/space.h"
#include "common/base/clock.h"
#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/base/failpoint.h"
#include "common/base/fs.h"
#include "common/base/log.h"
#include "common/base/text.h"
#include "common/metrics/process.h"
#include "common/net/dns.h"
#include "common/systemd/shutdown.h"

#define MODULE "link"

enum {
    PUMP_BYTES_MAX = 1024 * 1024,
    STARTUP_ERROR_LEN = 600,
    SPACE_MS = 5000,  // between measurements of the free space
    QUERY_MS = 5,     // between checks for systemd's answer
    DISK_PATIENCE_MS = 2000,
    ANSWERS_MAX = 16,  // in one step: each attempt to connect, and a new one
};

static const int SIGNALS[] = {SIGTERM, SIGINT, SIGQUIT, SIGHUP, SIGPWR};
#define SIGNAL_COUNT (sizeof SIGNALS / sizeof SIGNALS[0])

struct link {
    struct nl_link_settings settings;
    // The settings from startup, which the core borrows from. Zero until the first reload.
    struct nl_link_settings started;
    struct nl_link_config config;
    struct nl_link_profiles profiles;
    char config_error[NL_FACT_CONFIG_ERROR_MAX + 1];  // as reported to the cluster
    int argc;
    char **argv;
    char *self_exe;        // owned
    char *supervisor_log;  // owned; NULL: stderr
    char **supervisor_args;
    char fingerprint[NL_SUP_FINGERPRINT_SIZE];
    struct nl_link_system system;
    struct nl_link_facts facts;

    struct nl_link_dir dir;
    struct nl_link_core *core;
    struct nl_link_streams streams;
    struct nl_link_sup sup;
    struct nl_link_http http;
    struct nl_link_probe probe;
    struct nl_link_renewal renewal;
    struct nl_link_traces traces;
    struct nl_rpc *rpc;
    uv_loop_t loop;
    uv_timer_t timer;  // the core's deadline
    uv_timer_t space_timer;
    uv_timer_t query_timer;
    struct nl_shutdown_query query;  // open after SIGTERM, until systemd has answered
    bool host_shuts_down;
    bool disk_low;
    uv_idle_t pump;  // active while there is output to send
    uv_signal_t signals[SIGNAL_COUNT];
    bool stepping;  // the core is in a step: events must not nest
    bool ending;
    int exit_status;
    uint8_t chunk[NL_LINK_CHUNK_BYTES_MAX];
};

static void step(struct link *l, struct nl_link_event *event);
static void end(struct link *l);

// ---- actions ---------------------------------------------------------------

// Failover during a DNS outage needs the addresses of nodes that the agent has never used.
static void prefetch_servers(const struct link *l) {
    const struct nl_link_servers *servers = nl_link_core_servers(l->core);
    const struct nl_link_profiles *p = &l->profiles;
    bool is_direct = (p->proven != NULL ? p->proven : p->wanted)->values->proxy[0] == '\0';
    for (size_t i = 0; i < servers->count && is_direct; i++) {
        nl_dns_prefetch(servers->items[i].address, true);
    }
}

static void save_servers(struct link *l) {
    prefetch_servers(l);
    (void)NL_FAILPOINT("link.start.welcomed");
    int rv = nl_link_dir_save_cache(&l->dir, nl_link_core_servers(l->core));
    if (rv != NL_OK) {
        nl_log(NL_LOG_WARN, MODULE, "the server cache can't be written", "reason", nl_strerror(rv),
               NULL);
    }
}

// The result with the end of its output, if that can be read. It is the spool's as it is now, so a
// result that is sent again later may come without.
static int send_with_tail(struct link *l, const struct nl_link_action *action) {
    struct nl_link_tail tail;
    int rv = nl_link_tail_read(l->dir.path, l->sup.windows_fd, &action->tail,
                               l->settings.tail_bytes_max, &tail);
    if (rv != NL_OK) {
        nl_log(NL_LOG_WARN, MODULE, "sending the result without the output tail", "task",
               action->response->task_id, "reason", nl_strerror(rv), NULL);
        return nl_link_streams_send(&l->streams, action->call, action->response);
    }
    Nodelink__V1__TaskResponse response = *action->response;
    response.tail = &tail.message;
    rv = nl_link_streams_send(&l->streams, action->call, &response);
    nl_link_tail_close(&tail);
    return rv;
}

static void send_response(struct link *l, const struct nl_link_action *action) {
    nl_link_log_response(action->response);
    bool tail = action->tail.spool_dir != NULL && l->settings.tail_bytes_max > 0;
    int rv = tail ? send_with_tail(l, action)
                  : nl_link_streams_send(&l->streams, action->call, action->response);
    if (rv != NL_OK && rv != NL_ECLOSED) {
        nl_log(NL_LOG_ERROR, MODULE, "a response was not sent", "task", action->response->task_id,
               "reason", nl_strerror(rv), NULL);
    }
    if (action->response->control_case == NODELINK__V1__TASK_RESPONSE__CONTROL_RESULT) {
        (void)NL_FAILPOINT("link.result_sent");
    }
}

static void send_to_supervisor(struct link *l, const struct nl_link_action *action) {
    if (action->to_sup->body_case == NODELINK__V1__TO_SUPERVISOR__BODY_FORGET) {
        (void)NL_FAILPOINT("link.before_forget");
    }
    int rv = nl_link_sup_send(&l->sup, action->to_sup);
    if (rv != NL_OK && rv != NL_ECLOSED) {
        nl_log(NL_LOG_ERROR, MODULE, "can't send a message to the supervisor", "reason",
               nl_strerror(rv), NULL);
    }
}

// Events that answer an action at once. They come after the step that asked.
struct answers {
    struct nl_link_event events[ANSWERS_MAX];
    char texts[ANSWERS_MAX][400];
    size_t count;
};

static struct nl_link_event *answer(struct answers *a, enum nl_link_event_type type,
                                    uint64_t call) {
    assert(a->count < sizeof a->events / sizeof a->events[0]);
    struct nl_link_event *event = &a->events[a->count++];
    *event = (struct nl_link_event){.type = type, .call = call};
    return event;
}

static void answer_closed(struct answers *a, uint64_t call, int code) {
    const char *text = a->texts[a->count];
    struct nl_link_event *event = answer(a, NL_LINK_CALL_CLOSED, call);
    event->closed.code = code;
    event->closed.message = text;
}

static void collect_facts(struct link *l) {
    nl_link_facts_collect(&l->facts);
    l->facts.message.disk_low = l->disk_low;
    l->facts.message.config_error = l->config_error;
}

static void do_connect(struct link *l, const struct nl_link_action *action, struct answers *a) {
    int code = 0;
    (void)NL_FAILPOINT("link.start.connect");
    collect_facts(l);  // the clock, the hardware or the system may have changed
    int rv =
        nl_link_streams_connect(&l->streams, action, &code, a->texts[a->count], sizeof a->texts[0]);
    if (rv != NL_OK) {
        answer_closed(a, action->call, code);
    }
}

static void do_take_over(struct link *l, const struct nl_link_action *action, struct answers *a) {
    collect_facts(l);
    nl_link_streams_take_over(&l->streams, action->call);
    answer(a, NL_LINK_CALL_HEADERS, action->call)->headers.extended = true;
}

static void do_probe(struct link *l, const struct nl_link_action *action, struct answers *a) {
    if (nl_link_streams_is_connected(&l->streams, action->call)) {
        answer(a, NL_LINK_CALL_UP, action->call);
        return;
    }
    nl_link_streams_cancel(&l->streams, action->call);
    snprintf(a->texts[a->count], sizeof a->texts[0], "no connection in time");
    answer_closed(a, action->call, NL_RPC_DEADLINE_EXCEEDED);
}

static void do_look(struct link *l, const struct nl_link_action *action, struct answers *a) {
    if (!nl_link_streams_is_connected(&l->streams, action->call)) {
        answer(a, NL_LINK_CALL_LATE, action->call);
    }
}

static void do_save_epoch(struct link *l, const struct nl_link_action *action, struct answers *a) {
    int rv = nl_link_dir_save_epoch(&l->dir, action->epoch);
    if (rv != NL_OK) {
        nl_log(NL_LOG_ERROR, MODULE, "the epoch can't be written", "reason", nl_strerror(rv), NULL);
    }
    // A disk fault must not keep out the administrator who would repair it.
    answer(a, NL_LINK_EPOCH_SAVED, 0)->ok = rv == NL_OK || l->dir.unsaved_epoch != 0;
}

static void do_adopt(struct link *l, const struct nl_link_action *action) {
    if (nl_link_streams_adopt(&l->streams, action->call)) {
        memcpy(l->config_error, l->config.error, sizeof l->config_error);  // as in its Hello
    }
}

static void execute(struct link *l, const struct nl_link_action *action, struct answers *a) {
    switch (action->type) {
        case NL_LINK_CONNECT:
            do_connect(l, action, a);
            break;
        case NL_LINK_TAKE_OVER:
            do_take_over(l, action, a);
            break;
        case NL_LINK_PROBE:
            do_probe(l, action, a);
            break;
        case NL_LINK_LOOK:
            do_look(l, action, a);
            break;
        case NL_LINK_SEND:
            send_response(l, action);
            break;
        case NL_LINK_LEAVE:
            nl_link_streams_leave(&l->streams, action->call);
            break;
        case NL_LINK_CANCEL:
            nl_link_streams_cancel(&l->streams, action->call);
            break;
        case NL_LINK_SUP_SEND:
            send_to_supervisor(l, action);
            break;
        case NL_LINK_SUP_INPUT:
            nl_link_sup_send_input(&l->sup, action->call, action->input);
            break;
        case NL_LINK_SUP_DROP:
            nl_link_sup_drop(&l->sup, "it does not answer");
            break;
        case NL_LINK_ADOPT:
            do_adopt(l, action);
            break;
        case NL_LINK_TRIAL_FAILED:
            nl_link_profiles_trial_failed(&l->profiles, action, nl_link_core_state(l->core));
            break;
        case NL_LINK_SAVE_EPOCH:
            do_save_epoch(l, action, a);
            break;
        case NL_LINK_SAVE_SERVERS:
            save_servers(l);
            break;
        case NL_LINK_SAVE_NEWEST:
            nl_link_dir_save_newest(&l->dir, nl_link_core_newest(l->core));
            break;
        case NL_LINK_OUTPUT:
            break;  // step looks itself whether the pump has to run
        case NL_LINK_LOG:
            nl_link_log_action(action);
            break;
        case NL_LINK_EXIT:
            end(l);
            break;
    }
}

// ---- steps -----------------------------------------------------------------

static void on_timer(uv_timer_t *timer) {
    struct nl_link_event event = {.type = NL_LINK_TICK};
    step(timer->data, &event);
}

static void on_pump(uv_idle_t *idle);

static void set_timer(struct link *l) {
    uint64_t at = nl_link_core_deadline_ms(l->core), now = nl_clock_boot_ms();
    if (l->ending || at == UINT64_MAX) {
        uv_timer_stop(&l->timer);
        return;
    }
    uv_update_time(&l->loop);
    uv_timer_start(&l->timer, on_timer, at > now ? at - now : 0, 0);
}

// One event and the answers that its actions gave. Nothing else can come in between: libuv and
// rpc call back from the loop only.
static void step_core(struct link *l, struct nl_link_event *event) {
    assert(!l->stepping);
    l->stepping = true;
    nl_link_probe_note(&l->probe, event);
    nl_random_bytes(&event->random, sizeof event->random);
    struct nl_link_actions actions;
    struct answers a = {.count = 0};
    bool output = false;
    // A host that slept was as deaf as a process that stood still.
    if (nl_link_core_step(l->core, nl_clock_boot_ms(), event, &actions) != NL_OK) {
        // The journal has everything, a core that is half-way has not.
        nl_log(NL_LOG_ERROR, MODULE, "out of memory; exiting while the tasks continue", NULL);
        _exit(1);
    }
    for (size_t i = 0; i < actions.count; i++) {
        output = output || actions.items[i].type == NL_LINK_OUTPUT;
        execute(l, &actions.items[i], &a);
    }
    l->stepping = false;
    if (output && !l->ending) {
        uv_idle_start(&l->pump, on_pump);
    }
    for (size_t i = 0; i < a.count; i++) {
        step_core(l, &a.events[i]);
    }
}

// Tells the core of one change of the profiles or the configuration error. Returns false if there
// is none.
static bool tell_settings(struct link *l) {
    struct nl_link_profiles *p = &l->profiles;
    struct nl_link_event event = {.type = NL_LINK_FACTS};
    struct nl_link_proposal proposal;
    char error[sizeof l->config_error];
    if (p->route_changed) {
        p->route_changed = false;
        p->trial_changed = true;
        event.type = NL_LINK_CONFIG;
        event.config.route = nl_link_profiles_route(p);
        event.config.labels =
            (struct nl_link_strings){l->settings.labels.items, l->settings.labels.count};
    } else if (p->trial_changed) {
        p->trial_changed = false;
        event.type = NL_LINK_TRIAL;
        event.trial = nl_link_profiles_propose(p, &proposal) ? &proposal : NULL;
    } else {
        if (p->cause[0] == '\0' && l->config.error[0] == '\0' && l->config_error[0] == '\0') {
            return false;
        }
        nl_link_profiles_describe(p, l->config.error, error);
        if (strcmp(error, l->config_error) == 0) {
            return false;
        }
        memcpy(l->config_error, error, sizeof error);
    }
    step_core(l, &event);
    return true;
}

static void apply_settings(struct link *l) {
    while (!l->ending && tell_settings(l)) {
    }
    if (l->profiles.proven != NULL && !l->config.save_failed) {
        nl_link_config_save(&l->config, l->dir.path);
    }
    set_timer(l);
}

static void step(struct link *l, struct nl_link_event *event) {
    step_core(l, event);
    apply_settings(l);
}

// ---- output ----------------------------------------------------------------

static int send_chunk(struct link *l, const struct nl_link_output *output) {
    struct nl_link_output_frame frame;
    uint64_t base[2];
    int rv = nl_link_output_read(l->dir.path, l->sup.windows_fd, output, l->chunk, base);
    if (rv != NL_OK && base[output->stream] > output->offset) {
        struct nl_link_event event = {.type = rv == NL_ECORRUPT ? NL_LINK_OUTPUT_DAMAGED
                                                                : NL_LINK_OUTPUT_DROPPED};
        memcpy(event.base, base, sizeof base);
        step(l, &event);
        return NL_OK;
    }
    if (rv != NL_OK) {
        struct nl_link_event event = {.type = NL_LINK_OUTPUT_FAILED};
        event.output_failed.gone = rv == NL_EGAP;
        event.output_failed.message = nl_strerror(rv);
        step(l, &event);
        return NL_OK;
    }
    nl_link_core_output_frame(l->core, l->chunk, &frame);
    rv = nl_link_streams_try_send(&l->streams, output->call, &frame.response);
    if (rv == NL_OK) {
        struct nl_link_event event = {.type = NL_LINK_OUTPUT_SENT};
        step(l, &event);
    }
    return rv;
}

static void on_pump(uv_idle_t *idle) {
    struct link *l = idle->data;
    struct nl_link_output output;
    size_t bytes = 0;
    while (bytes < PUMP_BYTES_MAX) {
        // Full: on_writable starts the pump again. Closed: so does the next stream.
        if (!nl_link_core_output_next(l->core, &output) || send_chunk(l, &output) != NL_OK) {
            uv_idle_stop(&l->pump);
            return;
        }
        bytes += output.len;
    }
}

// ---- events ----------------------------------------------------------------

static void on_stream_event(void *user, const struct nl_link_event *event) {
    struct nl_link_event copy = *event;
    if (event->type == NL_LINK_CALL_MESSAGE) {
        nl_link_log_request(event->request);
        nl_link_traces_on_request(&((struct link *)user)->traces, event->request);
    }
    step(user, &copy);
}

static void on_stream_writable(void *user) {
    struct link *l = user;
    if (!l->ending) {
        uv_idle_start(&l->pump, on_pump);
    }
}

// The cluster may have dropped the old CA since the last regular check.
static void on_diagnosis(void *user, const struct nl_tls_diagnosis *diagnosis) {
    struct link *l = user;
    if (diagnosis != NULL && !diagnosis->is_proxy) {
        nl_link_renewal_look(&l->renewal);
    }
    apply_settings(l);
}

static void on_renewed(void *user) {
    apply_settings(user);
}

static void on_sup_up(void *user) {
    (void)NL_FAILPOINT("link.start.attached");
    struct nl_link_event event = {.type = NL_LINK_SUP_UP};
    step(user, &event);
}

static void on_sup_message(void *user, const Nodelink__V1__FromSupervisor *message) {
    struct link *l = user;
    struct nl_link_event event = {.type = NL_LINK_SUP_MESSAGE, .from_sup = message};
    if (message->body_case == NODELINK__V1__FROM_SUPERVISOR__BODY_TASK) {
        nl_link_traces_on_task(&l->traces, message->task);
    }
    step(user, &event);
}

static void on_sup_down(void *user, const char *why) {
    struct link *l = user;
    if (nl_link_core_replacing(l->core)) {
        nl_link_sup_expect_exit(&l->sup);
    } else if (l->sup.may_start) {
        nl_log(NL_LOG_WARN, MODULE, "lost the supervisor", "reason", why, NULL);
    }
    struct nl_link_event event = {.type = NL_LINK_SUP_DOWN};
    step(l, &event);
}

// The limits differ, because every change costs a registration. A spool that has grown up to the
// reserve counts as low.
static bool is_disk_low(const struct link *l) {
    struct sup_space space = sup_space_measure(l->dir.path);
    return space.free < space.reserve + space.reserve / (l->disk_low ? 4 : 32);
}

static void on_space_timer(uv_timer_t *timer) {
    struct link *l = timer->data;
    nl_link_dir_catch_up(&l->dir, nl_link_core_servers(l->core));
    if (l->config.save_failed) {
        nl_link_config_save(&l->config, l->dir.path);
    }
    nl_link_profiles_poll(&l->profiles);
    apply_settings(l);
    if (is_disk_low(l) != l->disk_low) {
        l->facts.message.disk_low = l->disk_low = !l->disk_low;
        nl_log(
            l->disk_low ? NL_LOG_WARN : NL_LOG_INFO, MODULE,
            l->disk_low ? "the disk is low on space or inodes" : "the disk has enough space again",
            "path", l->dir.path, NULL);
        step(l, &(struct nl_link_event){.type = NL_LINK_FACTS});
    }
}

// Switching back from TLS that has never worked is no loss of security.
static bool turns_tls_off(const struct link *l, const struct nl_link_settings *fresh) {
    const struct nl_link_profile *proven = l->profiles.proven;
    return fresh->insecure && !l->settings.insecure &&
           (proven == NULL || !proven->values->insecure);
}

// What can change without a new process: the connection settings, the labels and the log level.
static void reload(struct link *l) {
    struct nl_link_settings fresh;
    struct nl_config_error error;
    if (nl_link_config_reload(&l->config, &l->settings, &fresh, l->argc, l->argv, &error) !=
        NL_OK) {
        nl_link_settings_close(&fresh);
        nl_log(NL_LOG_ERROR, MODULE, "settings not reloaded; keeping the previous ones", "reason",
               error.text, NULL);
        nl_link_profiles_reread(&l->profiles);
        return;
    }
    bool keeps_tls = turns_tls_off(l, &fresh);
    if (keeps_tls) {
        nl_link_settings_swap_connection(&fresh, &l->settings);
    }
    if (l->started.agent_id == NULL) {
        l->started = l->settings;
    } else {
        nl_link_settings_close(&l->settings);
    }
    l->settings = fresh;
    nl_link_config_report_unapplied(&l->config, &l->started, &l->settings, keeps_tls);
    l->http.agent_id = l->traces.agent_id = l->settings.agent_id;
    l->http.cert_file = l->settings.tls_cert_file;
    nl_log_set_levels(l->settings.log_level);
    nl_link_profiles_reload(&l->profiles);
    nl_log(NL_LOG_INFO, MODULE, "settings reloaded", NULL);
}

static void stop_by_signal(struct link *l, int number) {
    struct nl_link_event event = {.type = NL_LINK_STOP, .kill_tasks = number == SIGQUIT};
    uv_timer_stop(&l->query_timer);
    nl_shutdown_query_close(&l->query);
    l->sup.may_start = false;
    if (number == SIGPWR) {
        l->host_shuts_down = true;
        event.type = NL_LINK_SHUTDOWN;
        nl_log(NL_LOG_INFO, MODULE, "the host is shutting down", NULL);
    } else {
        nl_log(NL_LOG_INFO, MODULE, "stopping", "tasks", event.kill_tasks ? "are killed" : "go on",
               NULL);
    }
    step(l, &event);
}

static void on_query_timer(uv_timer_t *timer) {
    struct link *l = timer->data;
    enum nl_shutdown_answer answer = nl_shutdown_query_read(&l->query);
    if (answer != NL_SHUTDOWN_PENDING) {
        stop_by_signal(l, answer == NL_SHUTDOWN_YES ? SIGPWR : SIGTERM);
    }
}

static void on_signal(uv_signal_t *handle, int number) {
    struct link *l = handle->data;
    if (number == SIGHUP) {
        reload(l);
        apply_settings(l);
        nl_link_renewal_look(&l->renewal);
        return;
    }
    if (number == SIGTERM && (l->host_shuts_down || l->query.pid != 0)) {
        return;
    }
    if (number == SIGTERM && !l->ending && nl_shutdown_query_start(&l->query)) {
        uv_timer_start(&l->query_timer, on_query_timer, QUERY_MS, QUERY_MS);
        return;
    }
    stop_by_signal(l, number);
}

// ---- end -------------------------------------------------------------------

static void close_handle(uv_handle_t *handle) {
    if (!uv_is_closing(handle)) {
        uv_close(handle, NULL);
    }
}

static void close_signals(struct link *l) {
    for (size_t i = 0; i < SIGNAL_COUNT; i++) {
        close_handle((uv_handle_t *)&l->signals[i]);
    }
}

static void on_rpc_closed(void *user) {
    struct link *l = user;
    l->rpc = NULL;
    close_signals(l);
    nl_link_http_close(&l->http);
    nl_link_probe_close(&l->probe);
    nl_link_sup_close(&l->sup);
    nl_link_streams_close(&l->streams);
    nl_link_renewal_close(&l->renewal);
    close_handle((uv_handle_t *)&l->timer);
    close_handle((uv_handle_t *)&l->space_timer);
    close_handle((uv_handle_t *)&l->query_timer);
    close_handle((uv_handle_t *)&l->pump);
}

static void on_streams_idle(void *user) {
    struct link *l = user;
    nl_rpc_close(l->rpc, on_rpc_closed, l);
}

static void end(struct link *l) {
    if (l->ending) {
        return;
    }
    l->ending = true;
    l->sup.may_start = false;
    uv_idle_stop(&l->pump);
    nl_link_streams_stop(&l->streams);
}

// ---- start -----------------------------------------------------------------

static int start_error(const char *what, const char *why) {
    nl_log(NL_LOG_ERROR, MODULE, what, "reason", why, NULL);
    return 1;
}

// Absolute: the supervisor outlives this process's working directory.
static int open_dir(struct link *l) {
    char error[STARTUP_ERROR_LEN];
    int rv = nl_link_dir_open(l->settings.state_dir, &l->dir, error, sizeof error);
    if (rv == NL_OK && NL_FAILPOINT("link.start.dir")) {
        snprintf(error, sizeof error, "fail point");
        rv = NL_EIO;
    }
    if (rv != NL_OK) {
        return start_error("can't use the state directory", error);
    }
    char *absolute = realpath(l->dir.path, NULL);
    if (absolute == NULL) {
        return start_error("can't use the state directory", "no absolute path");
    }
    free(l->dir.path);
    l->dir.path = absolute;
    if (nl_sup_socket_path_check(absolute) != NL_OK) {
        return start_error("can't use the state directory",
                           "its absolute path is too long for a Unix socket; choose a shorter one");
    }
    return 0;
}

static char *join_path(const char *dir, const char *name) {
    char path[PATH_MAX];
    int n = snprintf(path, sizeof path, "%s/%s", dir, name);
    return n > 0 && n < PATH_MAX ? strdup(path) : NULL;
}

static int prepare_supervisor(struct link *l) {
    char exe[PATH_MAX];
    ssize_t n = readlink("/proc/self/exe", exe, sizeof exe - 1);
    if (n <= 0 || NL_FAILPOINT("link.start.program")) {
        return start_error("can't find the agent's executable", "/proc/self/exe can't be read");
    }
    exe[n] = '\0';
    l->self_exe = strdup(exe);
    l->supervisor_args = nl_link_supervisor_args(&l->settings, exe, l->dir.path);
    const char *log = nl_link_config_supervisor_log(&l->config, &l->settings);
    bool to_stderr = log != NULL && strcmp(log, "-") == 0;
    if (!to_stderr) {
        l->supervisor_log = log != NULL ? strdup(log) : join_path(l->dir.path, "supervisor.log");
    }
    if (l->self_exe == NULL || l->supervisor_args == NULL ||
        (!to_stderr && l->supervisor_log == NULL)) {
        return start_error("can't start", nl_strerror(NL_ENOMEM));
    }
    nl_sup_fingerprint(l->supervisor_args + 1, l->fingerprint);
    return 0;
}

// Before gRPC has threads: nl_supervisor_spawn forks.
static int start_supervisor(struct link *l) {
    pid_t pid = 0;
    int rv = nl_supervisor_running(l->dir.path, &pid);
    if (rv == NL_OK && pid == 0) {
        if (l->supervisor_log != NULL) {
            nl_link_rotate_log(l->supervisor_log);
        }
        rv = NL_FAILPOINT("link.start.supervisor")
                 ? NL_EIO
                 : nl_supervisor_spawn(l->self_exe, l->supervisor_args, l->supervisor_log, NULL);
    }
    return rv == NL_OK ? 0 : start_error("can't start the supervisor", nl_strerror(rv));
}

static int make_core(struct link *l) {
    struct nl_link_core_options options = nl_link_core_options_make(&l->settings, &l->system);
    options.facts = &l->facts.message;
    options.fingerprint = l->fingerprint;
    nl_link_dir_load_newest(&l->dir, &options.newest);
    int rv =
        NL_FAILPOINT("link.start.epoch") ? NL_EIO : nl_link_dir_load_epoch(&l->dir, &options.epoch);
    if (rv != NL_OK) {
        return start_error(
            "the file 'epoch' in the state directory can't be read; without it the agent could "
            "accept tasks from an outdated node. Restore it, or remove it if no node still holds a "
            "connection from this agent",
            nl_strerror(rv));
    }
    l->profiles = (struct nl_link_profiles){.settings = &l->settings,
                                            .state_dir = l->dir.path,
                                            .loop = &l->loop,
                                            .on_diagnosis = on_diagnosis,
                                            .user = l};
    rv = nl_link_profiles_open(&l->profiles, l->config.proven);
    l->config.proven = NULL;
    if (rv != NL_OK) {
        return start_error("can't start", nl_strerror(rv));
    }
    const struct nl_link_route route = nl_link_profiles_route(&l->profiles);
    struct nl_link_cache cache;
    nl_link_dir_load_cache(&l->dir, &cache);
    options.servers = route.servers;
    options.servers_only = route.servers_only;
    options.connect_ms = route.connect_ms;
    options.welcome_ms = route.welcome_ms;
    options.learned = (struct nl_link_strings){cache.servers, cache.count};
    options.last_good = cache.last_good;
    rv = NL_FAILPOINT("link.start.core") ? NL_ENOMEM : nl_link_core_new(&options, &l->core);
    nl_link_cache_close(&cache);
    return rv == NL_OK ? 0 : start_error("can't start", nl_strerror(rv));
}

static void make_handles(struct link *l) {
    nl_link_probe_open(&l->probe, &l->loop, l->dir.lock_fd, l->core);
    uv_timer_init(&l->loop, &l->timer);
    uv_idle_init(&l->loop, &l->pump);
    uv_timer_init(&l->loop, &l->space_timer);
    uv_timer_init(&l->loop, &l->query_timer);
    l->timer.data = l->pump.data = l->space_timer.data = l->query_timer.data = l;
    uv_timer_start(&l->space_timer, on_space_timer, 0, SPACE_MS);
    for (size_t i = 0; i < SIGNAL_COUNT; i++) {
        uv_signal_init(&l->loop, &l->signals[i]);
        l->signals[i].data = l;
        uv_signal_start(&l->signals[i], on_signal, SIGNALS[i]);
    }
    l->streams = (struct nl_link_streams){.rpc = l->rpc,
                                          .profiles = &l->profiles,
                                          .file_error = l->config.error,
                                          .incarnation.state_dir = l->dir.path,
                                          .on_event = on_stream_event,
                                          .on_writable = on_stream_writable,
                                          .on_idle = on_streams_idle,
                                          .user = l};
    l->streams.inquiry = (struct nl_link_tls_inquiry){.on_done = on_diagnosis, .user = l};
    nl_link_streams_init(&l->streams, &l->loop);
    l->renewal = (struct nl_link_renewal){
        .profiles = &l->profiles, .self_exe = l->self_exe, .on_renewed = on_renewed, .user = l};
    nl_link_renewal_start(&l->renewal, &l->loop);
}

static void run_loop(struct link *l) {
    signal(SIGPIPE, SIG_IGN);  // a supervisor that died is an error of write, not our end
    nl_disk_set_patience(DISK_PATIENCE_MS);  // a longer silence would cost the connection
    make_handles(l);
    nl_process_hold_reloads(false);
    (void)NL_FAILPOINT("link.start.signals");
    nl_dns_cache_load(l->dir.path);
    nl_dns_cache_keep(l->dir.path);
    prefetch_servers(l);
    apply_settings(l);
    nl_link_sup_connect(&l->sup);
    nl_log(NL_LOG_INFO, MODULE, "agent started", "agent", l->settings.agent_id, "version",
           NL_VERSION, "state-dir", l->dir.path, NULL);
    uv_run(&l->loop, UV_RUN_DEFAULT);
}

static int run_on_loop(struct link *l) {
    l->sup.state_dir = l->dir.path;
    l->sup.self_exe = l->self_exe;
    l->sup.supervisor_args = l->supervisor_args;
    l->sup.supervisor_log = l->supervisor_log;
    l->sup.on_up = on_sup_up;
    l->sup.on_message = on_sup_message;
    l->sup.on_down = on_sup_down;
    l->sup.user = l;
    int rv = NL_FAILPOINT("link.start.socket") ? NL_ENOMEM : nl_link_sup_init(&l->sup, &l->loop);
    char why[STARTUP_ERROR_LEN] = "";
    if (rv == NL_OK) {
        l->http.core = l->core;
        l->http.streams = &l->streams;
        l->http.traces = &l->traces;
        l->http.agent_id = l->settings.agent_id;
        l->http.cert_file = l->settings.tls_cert_file;
        rv = nl_link_http_open(&l->http, &l->loop, l->settings.http_listen, why, sizeof why);
        if (rv != NL_OK && nl_link_config_omit(&l->config, l->dir.path, "http-listen", why)) {
            rv = NL_OK;
            why[0] = '\0';
        }
    }
    if (rv == NL_OK) {
        rv = nl_link_traces_open(&l->traces, &l->settings.trace, l->settings.agent_id);
    }
    if (rv == NL_OK) {
        rv = NL_FAILPOINT("link.start.rpc") ? NL_EIO : nl_rpc_new(&l->loop, &l->rpc);
    }
    if (rv == NL_OK) {
        run_loop(l);
        return l->exit_status;
    }
    nl_link_http_close(&l->http);
    nl_link_sup_close(&l->sup);
    uv_run(&l->loop, UV_RUN_DEFAULT);
    return start_error("can't start", why[0] != '\0' ? why : nl_strerror(rv));
}

static int run(struct link *l) {
    nl_disk_guard();
    int status = open_dir(l);
    if (status == 0) {
        status = prepare_supervisor(l);
    }
    if (status == 0) {
        status = make_core(l);
    }
    if (status == 0) {
        status = start_supervisor(l);
    }
    if (status != 0) {
        return status;
    }
    if (NL_FAILPOINT("link.start.loop") || uv_loop_init(&l->loop) != 0) {
        return start_error("can't start", "no event loop");
    }
    status = run_on_loop(l);
    int rv = uv_loop_close(&l->loop);
    assert(rv == 0);
    (void)rv;
    return status;
}

int nl_link_run(struct nl_link_settings *settings, const struct nl_link_config *config, int argc,
                char **argv) {
    struct link *l = calloc(1, sizeof *l);
    if (l == NULL) {
        nl_link_settings_close(settings);
        return start_error("can't start", nl_strerror(NL_ENOMEM));
    }
    l->settings = *settings;
    memset(settings, 0, sizeof *settings);
    l->config = *config;
    l->argc = argc;
    l->argv = argv;
    l->dir.lock_fd = -1;
    int status = run(l);
    nl_link_traces_close(&l->traces);
    nl_link_core_free(l->core);
    nl_link_profiles_close(&l->profiles);
    nl_link_dir_close(&l->dir);
    nl_text_list_free(l->supervisor_args);
    free(l->supervisor_log);
    free(l->self_exe);
    nl_link_settings_close(&l->settings);
    nl_link_settings_close(&l->started);
    nl_link_config_close(&l->config);
    free(l);
    return status;
}
