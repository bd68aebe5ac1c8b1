#include "agent/supervisor/drain.h"

#include <errno.h>
#include <signal.h>
#include <stdint.h>
#include <sys/epoll.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <unistd.h>

#include "agent/supervisor/client.h"

enum { READ_BYTES = 64 * 1024, EVENTS_MAX = 64, FROM_FD = STDIN_FILENO };

struct drain {
    int epoll_fd;
    bool open;  // the supervisor may send more pipes
    uint32_t pipes, taken, told;
};

static bool add_to_epoll(const struct drain *s, int fd) {
    struct epoll_event e = {.events = EPOLLIN, .data.fd = fd};
    return epoll_ctl(s->epoll_fd, EPOLL_CTL_ADD, fd, &e) == 0;
}

static void receive_pipe(struct drain *s) {
    char text;
    int fd = -1;
    ssize_t n = nl_sup_receive(FROM_FD, &text, 1, 0, &fd);
    if (n < 0) {
        // Do not close the socket after an error, because more pipes may be queued on it. For
        // example, the call fails once if the supervisor died without reading this process's reply.
        return;
    }
    if (n == 0) {
        s->open = false;
        close(FROM_FD);
        return;
    }
    s->taken++;
    if (fd >= 0 && add_to_epoll(s, fd)) {
        s->pipes++;
    } else if (fd >= 0) {
        close(fd);
    }
}

static void discard_pipe_data(struct drain *s, int fd) {
    static char nowhere[READ_BYTES];
    ssize_t n = read(fd, nowhere, sizeof nowhere);
    if (n == 0 || (n < 0 && errno != EAGAIN && errno != EINTR)) {
        close(fd);
        s->pipes--;
    }
}

static void handle_events(struct drain *s) {
    struct epoll_event events[EVENTS_MAX];
    int n = epoll_wait(s->epoll_fd, events, EVENTS_MAX, -1);
    for (int i = 0; i < n; i++) {
        if (events[i].data.fd == FROM_FD) {
            receive_pipe(s);
        } else {
            discard_pipe_data(s, events[i].data.fd);
        }
    }
    if (s->open && s->pipes == 0 && s->told != s->taken &&
        send(FROM_FD, &s->taken, sizeof s->taken, MSG_DONTWAIT | MSG_NOSIGNAL) > 0) {
        s->told = s->taken;
    }
}

// Ignores stop signals, so that this process exits only when its pipes have no writers. Stopping
// the agent or the host signals those writers too.
static void set_up_drain_process(void) {
    static const int ignored[] = {SIGHUP, SIGINT, SIGQUIT, SIGTERM};
    for (size_t i = 0; i < sizeof ignored / sizeof *ignored; i++) {
        signal(ignored[i], SIG_IGN);
    }
    prctl(PR_SET_NAME, "nodelink-drain");
    struct rlimit files;
    if (getrlimit(RLIMIT_NOFILE, &files) == 0) {
        files.rlim_cur = files.rlim_max;
        setrlimit(RLIMIT_NOFILE, &files);
    }
}

int nl_drain_main(void) {
    struct drain s = {.epoll_fd = epoll_create1(EPOLL_CLOEXEC), .open = true};
    set_up_drain_process();
    if (s.epoll_fd < 0 || !add_to_epoll(&s, FROM_FD)) {
        return 1;
    }
    while (s.open || s.pipes > 0) {
        handle_events(&s);
    }
    return 0;
}
