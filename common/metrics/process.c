#include "common/metrics/process.h"

#include <dirent.h>
#include <fcntl.h>
#include <inttypes.h>
#include <malloc.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <unistd.h>

#include "common/base/clock.h"
#include "common/metrics/metrics.h"

enum { MMAP_BYTES_MIN = 4 << 20, KEPT_BYTES_MAX = 16 << 20, STACK_BYTES = 1 << 20 };

void nl_process_keep_memory(void) {
    mallopt(M_MMAP_THRESHOLD, MMAP_BYTES_MIN);
    mallopt(M_TRIM_THRESHOLD, KEPT_BYTES_MAX);
}

bool nl_process_fit_address_space(size_t bytes) {
    struct rlimit limit;
    pthread_attr_t attr;
    if (getrlimit(RLIMIT_AS, &limit) != 0 || limit.rlim_cur == RLIM_INFINITY) {
        return true;
    }
    mallopt(M_ARENA_MAX, 1);  // each takes 64 MiB
    if (pthread_attr_init(&attr) == 0) {
        pthread_attr_setstacksize(&attr, STACK_BYTES);
        pthread_setattr_default_np(&attr);
        pthread_attr_destroy(&attr);
    }
    void *room = mmap(NULL, bytes, PROT_NONE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    if (room == MAP_FAILED) {
        return false;
    }
    munmap(room, bytes);
    return true;
}

void nl_process_fill_stdio(void) {
    int fd = open("/dev/null", O_RDWR);
    while (fd >= 0 && fd <= STDERR_FILENO) {
        fd = open("/dev/null", O_RDWR);
    }
    if (fd >= 0) {
        close(fd);
    }
}

// A library's constructor opens a descriptor before `main`, which would become standard input.
__attribute__((section(".preinit_array"),
               used)) static void (*const fill_stdio_first)(void) = nl_process_fill_stdio;

// NUL-terminated; "" if it can't be read.
static void read_proc(const char *path, char *ret, size_t size) {
    ret[0] = '\0';
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0) {
        return;
    }
    ssize_t n = read(fd, ret, size - 1);
    ret[n > 0 ? n : 0] = '\0';
    close(fd);
}

// Linux 6.2 and later say the number in st_size. Before, the entries have to be counted: with many
// thousands of agents that takes milliseconds, so not more often than each ten seconds.
static uint64_t count_fds(void) {
    static uint64_t counted, counted_ms;
    struct stat st;
    if (stat("/proc/self/fd", &st) == 0 && st.st_size > 0) {
        return (uint64_t)st.st_size;
    }
    uint64_t now = nl_clock_mono_ms();
    if (counted_ms != 0 && now - counted_ms < 10000) {
        return counted;
    }
    DIR *dir = opendir("/proc/self/fd");
    if (dir == NULL) {
        return 0;
    }
    uint64_t n = 0;
    while (readdir(dir) != NULL) {
        n++;
    }
    closedir(dir);
    counted = n > 3 ? n - 3 : 0;  // ".", "..", the directory's own
    counted_ms = now;
    return counted;
}

// Fields of proc(5)'s /proc/PID/stat behind the name, which may hold anything.
static void read_stat(struct nl_process_figures *ret) {
    char text[1024];
    unsigned long long user = 0, system = 0, start = 0, size = 0, threads = 0;
    long long pages = 0;
    read_proc("/proc/self/stat", text, sizeof text);
    const char *rest = strrchr(text, ')');
    if (rest == NULL ||
        sscanf(rest + 1,
               " %*c %*d %*d %*d %*d %*d %*u %*u %*u %*u %*u %llu %llu %*d %*d %*d %*d %llu %*d "
               "%llu %llu %lld",
               &user, &system, &threads, &start, &size, &pages) != 6) {
        return;
    }
    uint64_t hz = (uint64_t)sysconf(_SC_CLK_TCK), page = (uint64_t)sysconf(_SC_PAGESIZE);
    uint64_t up_ms = nl_clock_mono_ms(), wall_ms = nl_clock_wall_ms();
    uint64_t start_ms = start * 1000 / hz;  // since the boot
    ret->cpu_us = (user + system) * 1000000 / hz;
    ret->threads = threads;
    ret->virtual_bytes = size;
    ret->rss_bytes = pages > 0 ? (uint64_t)pages * page : 0;
    ret->started_ms = wall_ms - (up_ms > start_ms ? up_ms - start_ms : 0);
}

void nl_process_reset_signals(void) {
    sigset_t none;
    sigemptyset(&none);
    signal(SIGCHLD, SIG_DFL);
    sigprocmask(SIG_SETMASK, &none, NULL);
}

void nl_process_hold_reloads(bool hold) {
    sigset_t hangup;
    sigemptyset(&hangup);
    sigaddset(&hangup, SIGHUP);
    pthread_sigmask(hold ? SIG_BLOCK : SIG_UNBLOCK, &hangup, NULL);
}

void nl_process_read(struct nl_process_figures *ret) {
    struct rlimit limit;
    *ret = (struct nl_process_figures){0};
    read_stat(ret);
    ret->fds = count_fds();
    ret->fds_max = getrlimit(RLIMIT_NOFILE, &limit) == 0 ? limit.rlim_cur : 0;
}

void nl_process_metrics(struct nl_metrics *m) {
    struct nl_process_figures f;
    nl_process_read(&f);
    nl_metrics_family(m, NL_METRICS_COUNTER, "process_cpu_seconds_total",
                      "Processor time, user and system, in seconds.");
    nl_metrics_value(m, (double)f.cpu_us / 1e6, NULL);
    nl_metrics_gauge(m, "process_resident_memory_bytes", "Resident memory.", (double)f.rss_bytes);
    nl_metrics_gauge(m, "process_virtual_memory_bytes", "Virtual memory.", (double)f.virtual_bytes);
    nl_metrics_gauge(m, "process_open_fds", "Open file descriptors.", (double)f.fds);
    nl_metrics_gauge(m, "process_max_fds", "Most that may be open.", (double)f.fds_max);
    nl_metrics_gauge(m, "process_threads", "Threads.", (double)f.threads);
    nl_metrics_gauge(m, "process_start_time_seconds", "Start, in seconds since 1970.",
                     (double)f.started_ms / 1e3);
}
