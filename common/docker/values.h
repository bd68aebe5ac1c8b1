// Values as `docker run` takes them: each has one parser, for the command line, nodes and agents.
// Sizes are in common/config/value.h. Pure; any thread.
#ifndef NODELINK_COMMON_DOCKER_VALUES_H
#define NODELINK_COMMON_DOCKER_VALUES_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

// 1 to `max` of letters, digits and `more`, the first a letter or digit.
bool nl_docker_name_ok(const char *s, size_t len, size_t max, const char *more);
// Absolute, without .. and control characters.
bool nl_docker_path_ok(const char *s, size_t len);

#define NL_DOCKER_ADDRESS_SIZE 49
struct nl_docker_ports {
    char address[NL_DOCKER_ADDRESS_SIZE];  // of the host, v6 without brackets; "": all
    const char *protocol;                  // "tcp", "udp", "sctp"
    uint16_t first, last;                  // inside
    // On the host, one for each; 0: the engine takes any. A range for one port inside: any of it.
    uint16_t host_first, host_last;
};
// [ADDRESS:][HOST:]PORT[/PROTOCOL]; HOST and PORT are numbers or ranges, 8000-8010.
bool nl_docker_ports_parse(const char *text, struct nl_docker_ports *ret);

// /on/host:/inside or a volume's NAME:/inside, then perhaps :MODE,MODE; /inside alone: a volume
// without a name.
bool nl_docker_volume_ok(const char *text);
bool nl_docker_volume_is_anonymous(const char *text);

struct nl_docker_restart {
    const char *name;  // as the engine has it
    uint32_t tries;    // 0: without end
};
// no, always, unless-stopped, on-failure, on-failure:TRIES.
bool nl_docker_restart_parse(const char *text, struct nl_docker_restart *ret);

// A time as `docker logs --since` takes it: a duration before `now_ms`, a date and time, or seconds
// since 1970 with or without a fraction (0, or ten digits: others are a duration). Wall clock.
// *ret_local: it has no zone and is read as local time.
bool nl_docker_time_parse(const char *text, uint64_t now_ms, uint64_t *ret_ms, bool *ret_local);

// As `docker logs --tail`: all, or a number of lines. *ret_all: then *ret_lines is 0.
bool nl_docker_tail_parse(const char *text, uint64_t *ret_lines, bool *ret_all);

#endif
