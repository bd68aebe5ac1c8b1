#include "common/net/race.h"

#include <errno.h>
#include <poll.h>
#include <stdlib.h>
#include <unistd.h>

#include "common/base/clock.h"

enum {
    STAGGER_MS = 250,  // how long to wait for one address before also trying the next
    LAST_MS = 1000,    // the wait after the last attempt has started
    POLL_MS_MAX = 25,
};

struct nl_race *nl_race_new(const char *host, uint16_t port) {
    struct nl_race *race = calloc(1, sizeof *race);
    if (race == NULL || nl_dns_poll(host, port, &race->found) != NL_DNS_FOUND) {
        free(race);
        return NULL;
    }
    race->host = host;
    race->first = nl_dns_next_turn(host, &race->found);
    return race;
}

static unsigned address_index_for_attempt(const struct nl_race *race, unsigned attempt) {
    return (race->first + attempt) % race->found.count;
}

static void start_attempt(struct nl_race *race) {
    unsigned index = address_index_for_attempt(race, race->started);
    const struct addrinfo *to = &race->found.list[index];
    int fd = socket(to->ai_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    if (fd >= 0 && connect(fd, to->ai_addr, to->ai_addrlen) != 0 && errno != EINPROGRESS) {
        close(fd);
        fd = -1;
    }
    race->fds[race->started++] = fd;
    race->started_ms = nl_clock_mono_ms();
    nl_dns_note_turn(race->host, race->found.ips[index]);
}

// Returns true if the attempt has connected. Closes the socket if the attempt has failed.
static bool is_connected(int *fd) {
    struct pollfd p = {.fd = *fd, .events = POLLOUT};
    if (*fd < 0 || poll(&p, 1, 0) != 1) {
        return false;
    }
    int error = 0;
    socklen_t len = sizeof error;
    if (getsockopt(*fd, SOL_SOCKET, SO_ERROR, &error, &len) == 0 && error == 0) {
        return true;
    }
    close(*fd);
    *fd = -1;
    return false;
}

bool nl_race_poll(struct nl_race *race) {
    for (;;) {
        bool pending = false;
        for (unsigned i = 0; i < race->started; i++) {
            if (is_connected(&race->fds[i])) {
                race->first = address_index_for_attempt(race, i);
                nl_dns_note_turn(race->host, race->found.ips[race->first]);
                return true;
            }
            pending |= race->fds[i] >= 0;
        }
        uint64_t waited_ms = nl_clock_mono_ms() - race->started_ms;
        race->poll_ms = waited_ms / 4 < POLL_MS_MAX ? (uint32_t)waited_ms / 4 + 1 : POLL_MS_MAX;
        if (race->started == race->found.count) {
            return !pending || waited_ms >= LAST_MS;
        }
        if (pending && race->fds[race->started - 1] >= 0 && waited_ms < STAGGER_MS) {
            return false;
        }
        start_attempt(race);
    }
}

void nl_race_free(struct nl_race *race) {
    for (unsigned i = 0; race != NULL && i < race->started; i++) {
        if (race->fds[i] >= 0) {
            close(race->fds[i]);
        }
    }
    free(race);
}
