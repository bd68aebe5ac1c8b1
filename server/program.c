#include "server/program.h"

#include <assert.h>
#include <fcntl.h>
#include <malloc.h>
#include <nodelink/version.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

#include "common/base/err.h"
#include "common/base/failpoint.h"
#include "common/base/fs.h"
#include "common/base/log.h"
#include "common/base/safe_text.h"
#include "common/base/secret.h"
#include "common/base/text.h"
#include "common/config/config.h"
#include "common/metrics/process.h"
#include "common/net/dns.h"
#include "common/rpc/library.h"
#include "common/tls/csr.h"
#include "common/tls/tls_files.h"
#include "server/auth/ci_identity.h"
#include "server/auth/node_tls.h"
#include "server/base/capacity.h"
#include "server/base/web_settings.h"
#include "server/node/node_life.h"
#include "server/notify.h"
#include "server/setup/file_access.h"
#include "server/setup/setup.h"
#include "server/tls_reload.h"

static int complain(int exit_code, const char *text) {
    fprintf(stderr, "nodelinkd: %s\n", text);
    return exit_code;
}

// ---- answers ---------------------------------------------------------------

static void print_help(void) {
    printf(
        "usage: nodelinkd [--config FILE] [flags]\n"
        "       nodelinkd COMMAND [arguments]\n"
        "\n"
        "Run a server node of a nodelink cluster.\n"
        "\n"
        "Commands:\n"
        "  nodelinkd init           Create the files for a new cluster\n"
        "  nodelinkd setup FILE     Set up this host as a node and start it\n"
        "  nodelinkd validate FILE  Check a configuration file\n"
        "  nodelinkd ready FILE     Check that the running node is ready\n"
        "  nodelinkd rejoin         Return a node that lost its data to the cluster\n"
        "  nodelinkd recover        Recover from the permanent loss of quorum\n"
        "  nodelinkd restore FILE   Restore a cluster from a backup\n"
        "\n"
        "Examples:\n"
        "  nodelinkd --dev\n"
        "  nodelinkd --config /etc/nodelink/nodelinkd.conf --log-level debug\n"
        "\n"
        "Signals:\n"
        "  SIGTERM, SIGINT  Shut down gracefully; a second signal stops the node at once\n"
        "  SIGHUP           Reload the TLS files and the settings marked [reloadable]\n"
        "\n"
        "Exit codes:\n"
        "  0  Normal shutdown\n"
        "  1  The node could not start, or failed\n"
        "  2  Invalid usage or configuration\n"
        "  3  The node stopped itself because it cannot trust its data\n"
        "  4  The node stopped itself after a problem that may pass, such as a stalled disk\n"
        "\n"
        "Each setting below can be a flag, an environment variable or a `key = value`\n"
        "line in the configuration file (--config or %s). Flags override\n"
        "the environment, which overrides the file.\n"
        "\n",
        NL_SETTINGS_ENV_FILE);
    nl_settings_print_help();
}

static void print_validate_help(void) {
    printf(
        "usage: nodelinkd validate FILE\n"
        "\n"
        "Check a configuration file, and the secret and TLS files that it names, without\n"
        "starting the node. The exit code is 0 if they are valid and 2 if they are not.\n"
        "The node's certificate is verified as the other nodes will verify it.\n"
        "\n"
        "Example:\n"
        "  nodelinkd validate /etc/nodelink/nodelinkd.conf\n");
}

// A certificate that other nodes would reject is an error, unless the configuration has no other
// nodes or only the dates are wrong. After NL_OK, error->text is "" or a warning.
static int check_tls_files(const struct nl_settings *s, struct nl_config_error *error) {
    static const char *const KEYS[] = {"tls-ca-file", "tls-cert-file", "tls-key-file"};
    enum nl_tls_file bad;
    enum nl_tls_result result;
    char text[sizeof error->text];
    int rv = nl_node_tls_check(s, &bad, &result, text, sizeof text);
    error->text[0] = '\0';
    if (rv != NL_OK || (result == NL_TLS_REJECTED && s->n_members > 1)) {
        return nl_config_refuse(&s->origins, error, KEYS[bad], "%s", text);
    }
    if (result != NL_TLS_ACCEPTED) {
        nl_config_refuse(&s->origins, error, KEYS[bad], "%s", text);
    } else if (nl_node_tls_check_issuer(s, NULL, NULL, text, sizeof text) != NL_TLS_ACCEPTED) {
        nl_config_refuse(&s->origins, error, "tls-issuer-cert-file", "%s", text);
    }
    return NL_OK;
}

static int check_issuer(const struct nl_settings *s, struct nl_config_error *error) {
    struct nl_tls_files *issuer = NULL;
    char text[sizeof error->text];
    int rv = s->tls_issuer_cert_file != NULL
                 ? nl_tls_issuer_open(s->tls_issuer_cert_file, s->tls_issuer_key_file, &issuer,
                                      text, sizeof text)
                 : NL_OK;
    nl_tls_files_close(issuer);
    return rv == NL_OK ? NL_OK
                       : nl_config_refuse(&s->origins, error, "tls-issuer-cert-file", "%s", text);
}

// What the settings name and a start would read. After NL_OK error->text is "" or a warning.
static int check_files(const struct nl_settings *s, struct nl_config_error *error) {
    char *secret = NULL;
    int rv =
        s->cluster_secret_file != NULL ? nl_fs_read_secret(s->cluster_secret_file, &secret) : NL_OK;
    if (rv != NL_OK) {
        return nl_config_refuse(&s->origins, error, "cluster-secret-file", "%s: %s",
                                nl_safe_path(s->cluster_secret_file).s,
                                nl_fs_secret_problem(s->cluster_secret_file, rv));
    }
    explicit_bzero(secret, secret != NULL ? strlen(secret) : 0);
    free(secret);
    rv = check_issuer(s, error);
    return rv == NL_OK ? check_tls_files(s, error) : rv;
}

static int validate(const char *file) {
    struct nl_settings settings = {0};
    struct nl_config_error error;
    char *argv[] = {"nodelinkd", NULL};
    int rv = nl_settings_load(&settings, file, 1, argv, NULL, &error);
    if (rv == NL_OK) {
        rv = nl_settings_check(&settings, &error);
    }
    char warning[NL_SERVER_TEXT_MAX] = "";
    rv = rv == NL_OK ? nl_web_settings_check_files(&settings, &error, warning, sizeof warning) : rv;
    if (warning[0] != '\0') {
        fprintf(stderr, "nodelinkd: note: %s\n", warning);
    }
    rv = rv == NL_OK ? check_files(&settings, &error) : rv;
    if (rv == NL_OK && settings.origins.note[0] != '\0') {
        fprintf(stderr, "nodelinkd: %s\n", settings.origins.note);
    }
    if (rv == NL_OK) {
        nl_warn_of_unreadable_files(&settings);
    }
    // Must come second: the real user is now the node's user, whose access to the store counts.
    if (rv == NL_OK && !nl_node_tls_check_store(&settings, warning, sizeof warning)) {
        fprintf(stderr, "nodelinkd: note: %s\n", warning);
    }
    nl_settings_close(&settings);
    if (rv != NL_OK) {
        return complain(NL_EXIT_USAGE, error.text);
    }
    if (error.text[0] != '\0') {
        fprintf(stderr, "nodelinkd: note: %s\n", error.text);
    }
    printf("OK\n");
    return NL_EXIT_OK;
}

bool nl_program_answer(struct nl_program *p, int *ret_exit) {
    const char *command = p->argc >= 2 ? p->argv[1] : "";
    if (strcmp(command, "init") == 0 || strcmp(command, "setup") == 0) {
        *ret_exit = command[0] == 'i' ? nl_setup_init(p->argc - 1, p->argv + 1)
                                      : nl_setup_node(p->argc - 1, p->argv + 1);
        return true;
    }
    if (strcmp(command, "restore") == 0 || strcmp(command, "rejoin") == 0) {
        *ret_exit = command[2] == 's' ? nl_setup_restore(p->argc - 1, p->argv + 1)
                                      : nl_setup_rejoin(p->argc - 1, p->argv + 1);
        return true;
    }
    if (strcmp(command, "ready") == 0) {
        *ret_exit = nl_setup_ready(p->argc - 1, p->argv + 1);
        return true;
    }
    if (strcmp(command, "recover") == 0) {
        *ret_exit = nl_setup_recover(p->argc - 1, p->argv + 1);
        return true;
    }
    if (strcmp(command, "validate") == 0 && nl_config_asks_for_help(p->argv[p->argc - 1])) {
        print_validate_help();
        *ret_exit = NL_EXIT_OK;
        return true;
    }
    if (strcmp(command, "validate") == 0) {
        *ret_exit = p->argc == 3 ? validate(p->argv[2])
                                 : complain(NL_EXIT_USAGE, "usage: nodelinkd validate FILE");
        return true;
    }
    *ret_exit = NL_EXIT_OK;
    for (int i = 1; i < p->argc; i++) {
        if (nl_config_asks_for_help(p->argv[i])) {
            print_help();
            return true;
        }
        if (strcmp(p->argv[i], "--version") == 0 || strcmp(p->argv[i], "-V") == 0) {
            printf("nodelinkd %s\n", NL_VERSION);
            return true;
        }
    }
    return false;
}

// ---- configure -------------------------------------------------------------

static int load(struct nl_program *p, struct nl_settings *settings, struct nl_config_error *error) {
    int argi = 0;
    int rv = nl_settings_load(settings, p->file, p->argc, p->argv, &argi, error);
    if (rv == NL_OK && argi < p->argc) {
        snprintf(error->text, sizeof error->text, "'%s': no such command; see --help",
                 p->argv[argi]);
        rv = NL_EINVAL;
    }
    return rv;
}

static int load_secret(struct nl_program *p) {
    if (p->settings.cluster_secret_file == NULL) {
        p->secret = strdup(p->dev.secret);
        return p->secret != NULL ? NL_EXIT_OK : complain(NL_EXIT_FAILURE, "out of memory");
    }
    int rv = NL_FAILPOINT("start.secret")
                 ? NL_EIO
                 : nl_fs_read_secret(p->settings.cluster_secret_file, &p->secret);
    if (rv == NL_OK && p->secret[0] != '\0') {
        return NL_EXIT_OK;
    }
    const char *file = p->settings.cluster_secret_file;
    struct nl_config_error error;
    nl_config_refuse(&p->settings.origins, &error, "cluster-secret-file", "%s: %s",
                     nl_safe_path(file).s,
                     rv == NL_OK ? "is empty" : nl_fs_secret_problem(file, rv));
    return complain(NL_EXIT_USAGE, error.text);
}

int nl_program_configure(struct nl_program *p) {
    struct nl_config_error error;
    p->file = nl_config_file_arg(p->argc, p->argv, NL_SETTINGS_ENV_FILE);
    int rv = load(p, &p->settings, &error);
    if (rv == NL_OK && NL_FAILPOINT("start.settings")) {
        snprintf(error.text, sizeof error.text, "fail point");
        rv = NL_EINVAL;
    }
    if (rv != NL_OK) {
        return complain(NL_EXIT_USAGE, error.text);
    }
    if (p->settings.dev && nl_dev_prepare(&p->dev, &p->settings) != NL_OK) {
        return complain(NL_EXIT_FAILURE, "--dev: can't create a directory or find a free port");
    }
    if (nl_settings_check(&p->settings, &error) != NL_OK) {
        return complain(NL_EXIT_USAGE, error.text);
    }
    return load_secret(p);
}

// ---- systemd ---------------------------------------------------------------

// The waits are counted in ticks, so that a stall of this node does not use them up.
enum {
    ADMISSION_TICK_MS = 100,
    ANSWER_TICKS = 3000 / ADMISSION_TICK_MS,  // for the other nodes to answer at all
    JOIN_TICKS = 20000 / ADMISSION_TICK_MS,   // for their decision, which may need a long catch-up
};

static void report_status(struct nl_program *p, const char *status, bool started) {
    char message[NL_ADMISSION_TEXT_SIZE + 32];
    bool starts_now = started && !p->started;
    if (!starts_now && strcmp(status, p->status) == 0) {
        return;
    }
    snprintf(p->status, sizeof p->status, "%s", status);
    p->started |= started;
    snprintf(message, sizeof message, "%sSTATUS=%.*s", starts_now ? "READY=1\n" : "",
             (int)strcspn(status, "\n"), status);
    nl_notify(message);
}

// The cluster may still find that the node's data is outdated, which stops the node. The start is
// therefore complete only when the cluster has accepted the node, or cannot be expected to decide.
static void on_admission_tick(uv_timer_t *timer) {
    struct nl_program *p = timer->data;
    char why[NL_SERVING_TEXT], status[NL_ADMISSION_TEXT_SIZE];
    const char *problem = nl_node_life_problem(p->server->life, why);
    enum nl_admission admission =
        nl_admission_check(p->server->cluster, problem != NULL ? problem : "almost done", status);
    p->admission_ticks++;
    unsigned limit = admission == NL_ADMISSION_JOINING ? JOIN_TICKS : ANSWER_TICKS;
    report_status(p, status, p->admission_ticks >= limit);
}

// ---- signals ---------------------------------------------------------------

static void on_stopped(void *user) {
    struct nl_program *p = user;
    p->server = NULL;
    uv_close((uv_handle_t *)&p->terminate, NULL);
    uv_close((uv_handle_t *)&p->interrupt, NULL);
    uv_close((uv_handle_t *)&p->hangup, NULL);
    uv_close((uv_handle_t *)&p->admission, NULL);
}

static void on_stop_signal(uv_signal_t *handle, int number) {
    struct nl_program *p = handle->data;
    if (p->stopping || p->server == NULL) {
        nl_log(NL_LOG_WARN, "node", "second signal: stopped at once", NULL);
        _exit(NL_EXIT_FAILURE);
    }
    nl_log(NL_LOG_INFO, "node", "stopping", "signal", number == SIGTERM ? "TERM" : "INT", NULL);
    // systemd would restart a node that stops before READY=1, such as one that was removed.
    uv_timer_stop(&p->admission);
    report_status(p, NL_ADMISSION_STOPPING_TEXT, true);
    nl_notify("STOPPING=1");
    p->stopping = true;
    nl_server_stop(p->server, on_stopped, p);
    (void)NL_FAILPOINT("stop.begun");
}

static void say_restart_needed(void *user, const char *key) {
    (void)user;
    nl_log(NL_LOG_WARN, "node", "setting changed, but needs a restart", "key", key, NULL);
}

// A configuration that came through a pipe was read once; to open the pipe again would hold the
// loop until somebody writes.
static int load_again(struct nl_program *p, struct nl_settings *fresh,
                      struct nl_config_error *error) {
    if (p->file != NULL && nl_fs_is_special(p->file)) {
        nl_text_format(
            error->text, sizeof error->text,
            "%.200s: can't be reloaded because it is not a regular file; restart to change "
            "settings",
            p->file);
        return NL_EINVAL;
    }
    int rv = load(p, fresh, error);
    return rv == NL_OK ? nl_settings_check(fresh, error) : rv;
}

static void on_hangup(uv_signal_t *handle, int number) {
    (void)number;
    struct nl_program *p = handle->data;
    struct nl_settings fresh = {0};
    struct nl_config_error error;
    if (p->settings.dev) {
        return;
    }
    int rv = load_again(p, &fresh, &error);
    bool is_pipe = p->file != NULL && nl_fs_is_special(p->file);  // it was not read again
    if (p->server != NULL && !p->stopping && !is_pipe) {
        snprintf(p->server->figures.config_error, sizeof p->server->figures.config_error, "%s",
                 rv == NL_OK ? "" : error.text);
    }
    if (rv == NL_OK) {
        nl_settings_reload(&p->settings, &fresh, say_restart_needed, NULL);
        if (p->server != NULL && !p->stopping) {
            nl_server_reloaded(p->server);
        }
        nl_log(NL_LOG_INFO, "node", "configuration reloaded", NULL);
    } else {
        nl_log_set_levels(p->settings.log_level);
        nl_log(NL_LOG_ERROR, "node", "configuration not reloaded", "why", error.text, NULL);
    }
    nl_settings_close(&fresh);
    if (p->server != NULL && !p->stopping) {
        nl_tls_reload_start(p->server);
    }
    nl_web_settings_log_problems(&p->settings);
    nl_ci_log_reusable_claims(&p->settings);
}

static void catch_signal(struct nl_program *p, uv_signal_t *handle, int number, uv_signal_cb cb) {
    uv_signal_init(&p->loop, handle);
    handle->data = p;
    uv_signal_start(handle, cb, number);
}

// ---- prepare ---------------------------------------------------------------

// Each agent is a descriptor.
static void raise_limits(void) {
    struct rlimit limit;
    if (getrlimit(RLIMIT_NOFILE, &limit) == 0 && limit.rlim_cur < limit.rlim_max) {
        limit.rlim_cur = limit.rlim_max;
        setrlimit(RLIMIT_NOFILE, &limit);
    }
}

static void log_capacity(const struct nl_settings *settings) {
    struct nl_capacity c = nl_capacity_of(settings);
    if (c.grpc_connections < settings->connections_max ||
        c.http_connections < settings->http_connections_max) {
        nl_log(NL_LOG_INFO, "settings", "the limit on open files lowers the connection limits",
               "open_files", nl_log_u64(c.open_files).s, "agents", nl_log_u64(c.agents).s,
               "grpc_connections", nl_log_u64(c.grpc_connections).s, "http_connections",
               nl_log_u64(c.http_connections).s, NULL);
    }
}

// Once a process has threads, each doubling of its table of descriptors stops all who open one for
// tens of milliseconds (synchronize_rcu in expand_fdtable, Linux's fs/file.c): just when many
// connect. It never shrinks, and takes 8 bytes a place.
static void enlarge_descriptor_table(uint64_t connections) {
    struct rlimit limit;
    if (getrlimit(RLIMIT_NOFILE, &limit) == 0) {
        uint64_t places = connections < limit.rlim_cur ? connections : limit.rlim_cur;
        int fd = fcntl(STDERR_FILENO, F_DUPFD_CLOEXEC, (int)places - 1);
        if (fd >= 0) {
            close(fd);
        }
    }
}

// Locked while we live: a second start by mistake must not take the first one's away.
static int take_pid_file(struct nl_program *p) {
    const char *path = p->settings.pid_file;
    char error[NL_SERVER_TEXT_MAX];
    pid_t holder = 0;
    if (path == NULL) {
        return NL_EXIT_OK;
    }
    int rv = NL_FAILPOINT("start.pid_file") ? NL_EIO : nl_fs_lock(path, &p->pid_fd, &holder);
    if (rv == NL_OK) {
        (void)fchmod(p->pid_fd, 0644);  // who watches the process reads it
        return NL_EXIT_OK;
    }
    if (rv == NL_EBUSY) {
        snprintf(error, sizeof error, "pid-file %s is in use by process %d", path, (int)holder);
    } else {
        nl_text_format(error, sizeof error, "pid-file %s can't be written: %s",
                       nl_safe_path(path).s, nl_strerror(rv));
    }
    return complain(NL_EXIT_FAILURE, error);
}

// libuv's pool has four threads, and libraft writes the log there whenever the kernel can't take a
// write without waiting. Snapshots are packed, stored, and read for each follower there, too: for
// seconds if the state is large, and no write should stand behind that.
static void enlarge_pool(void) {
    (void)setenv("UV_THREADPOOL_SIZE", "16", 0);
}

// Each malloc arena keeps the most memory that it ever needed (nl_process_keep_memory). Streams,
// snapshots and backups use changing threads, and gRPC adds threads for hours. With an arena for
// each thread, the node would grow for as long. Large buffers are mapped unless an arena already
// has room, so free() returns them to the kernel.
static void limit_memory_in_arenas(void) {
    enum { MMAP_BYTES_MIN = 128 << 10, ARENAS_MAX = 2 };
    mallopt(M_MMAP_THRESHOLD, MMAP_BYTES_MIN);
    if (getenv("MALLOC_ARENA_MAX") == NULL) {
        mallopt(M_ARENA_MAX, ARENAS_MAX);
    }
}

int nl_program_prepare(struct nl_program *p) {
    enlarge_pool();
    limit_memory_in_arenas();
    bool json = strcmp(p->settings.log_format, "json") == 0;
    nl_log_init(NL_LOG_INFO, json ? NL_LOG_JSON : NL_LOG_TEXT, "nodelinkd");
    nl_log_set_levels(p->settings.log_level);
    if (p->settings.origins.note[0] != '\0') {
        nl_log(NL_LOG_WARN, "settings", p->settings.origins.note, NULL);
    }
    signal(SIGPIPE, SIG_IGN);
    raise_limits();
    log_capacity(&p->settings);
    enlarge_descriptor_table(p->settings.connections_max);
    if (NL_FAILPOINT("start.loop") || uv_loop_init(&p->loop) != 0) {
        return complain(NL_EXIT_FAILURE,
                        "can't create the event loop: out of memory or file descriptors");
    }
    uv_timer_init(&p->loop, &p->admission);
    p->admission.data = p;
    catch_signal(p, &p->terminate, SIGTERM, on_stop_signal);
    catch_signal(p, &p->interrupt, SIGINT, on_stop_signal);
    catch_signal(p, &p->hangup, SIGHUP, on_hangup);
    nl_process_hold_reloads(false);
    return take_pid_file(p);
}

// ---- open, run, close ------------------------------------------------------

static const char *families(const char *address) {
    return strncmp(address, "0.0.0.0:", 8) == 0 ? " (IPv4 only)"
           : strncmp(address, "[::]:", 5) == 0  ? " (IPv4 and IPv6)"
                                                : "";
}

static void log_listening(const struct nl_settings *s) {
    const char *addresses[] = {s->grpc_address, s->raft_address, s->http_listen};
    char texts[3][300];
    for (size_t i = 0; i < 3; i++) {
        const char *address = addresses[i] != NULL ? addresses[i] : "nowhere";
        snprintf(texts[i], sizeof texts[i], "%s%s", address, families(address));
    }
    nl_log(NL_LOG_INFO, "node", "listening", "grpc", texts[0], "raft", texts[1], "http", texts[2],
           NULL);
}

static void on_ready(void *user) {
    struct nl_program *p = user;
    (void)NL_FAILPOINT("start.ready");
    nl_log(NL_LOG_INFO, "node", "ready", "node", p->settings.node_name, "grpc",
           p->settings.grpc_address, NULL);
    if (!p->stopping) {
        uv_timer_stop(&p->admission);
        report_status(p, NL_ADMISSION_ACCEPTED_TEXT, true);
    }
    if (p->settings.dev) {
        nl_dev_ready(&p->dev, p->server);
    }
}

// libraft reports most failed writes as a plain I/O error, so the file system is asked.
static bool is_disk_full(const char *dir) {
    enum { BYTES_MIN = 64 << 20, INODES_MIN = 8 };
    struct statvfs fs;
    if (statvfs(dir, &fs) != 0) {
        return false;
    }
    return (uint64_t)fs.f_bavail * fs.f_frsize < BYTES_MIN ||
           (fs.f_files != 0 && fs.f_favail < INODES_MIN);
}

static int exit_code_of_open(const struct nl_program *p, int rv) {
    if (rv == NL_ECLOSED) {
        return NL_EXIT_USAGE;  // the node was removed, so a restart cannot succeed
    }
    if ((rv == NL_EIO || rv == NL_EFULL) && is_disk_full(p->settings.data_dir)) {
        return NL_EXIT_TEMPORARY;
    }
    return NL_EXIT_FAILURE;
}

static void declare_own_names(const struct nl_settings *s) {
    for (size_t i = 0; i < s->n_members; i++) {
        if (s->members[i].id == s->node_id) {
            nl_dns_advertise(s->members[i].raft_address);
            nl_dns_advertise(s->members[i].grpc_address);
        }
    }
}

int nl_program_open(struct nl_program *p) {
    char text[NL_SERVER_TEXT_MAX];
    declare_own_names(&p->settings);
    nl_node_tls_guard(&p->settings);
    int rv = nl_server_open(&p->loop, &p->settings, p->secret, on_ready, p, &p->server, text,
                            sizeof text);
    if (rv != NL_OK) {
        return complain(exit_code_of_open(p, rv), text);
    }
    nl_node_tls_pin_stored(&p->settings);
    nl_node_tls_record_retired();
    log_listening(&p->settings);
    nl_log(NL_LOG_INFO, "node", "serving", "version", NL_VERSION, "cluster",
           p->settings.cluster_name, "node", p->settings.node_name, "grpc",
           p->settings.grpc_address, "raft", p->settings.raft_address, "boot",
           nl_log_u64(nl_cluster_boot(p->server->cluster)).s, "grpc-version", nl_rpc_grpc_version(),
           NULL);
    nl_tls_reload_log_problems(p->server);
    nl_web_settings_log_problems(&p->settings);
    nl_ci_log_reusable_claims(&p->settings);
    uv_timer_start(&p->admission, on_admission_tick, 0, ADMISSION_TICK_MS);
    (void)NL_FAILPOINT("start.serving");
    return NL_EXIT_OK;
}

void nl_program_run(struct nl_program *p) {
    uv_run(&p->loop, UV_RUN_DEFAULT);
}

void nl_program_close(struct nl_program *p) {
    if (p->loop.data == NULL && p->terminate.data != NULL) {  // the loop was made
        if (!uv_is_closing((uv_handle_t *)&p->terminate)) {   // the node never opened
            on_stopped(p);
        }
        uv_run(&p->loop, UV_RUN_DEFAULT);
        int rv = uv_loop_close(&p->loop);
        assert(rv == 0);
    }
    nl_tls_files_unguard();
    nl_free_secret(p->secret);
    if (p->pid_fd > 0) {
        unlink(p->settings.pid_file);
        close(p->pid_fd);
    }
    nl_settings_close(&p->settings);
    nl_dev_clean(&p->dev);
    (void)NL_FAILPOINT("start.ended");  // what is open now nobody has closed
}
