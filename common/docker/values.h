// Parsers for `docker run` values, shared by the CLI, nodes and agents. For sizes, see
// common/config/value.h. Pure; any thread.
#ifndef NODELINK_COMMON_DOCKER_VALUES_H
#define NODELINK_COMMON_DOCKER_VALUES_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

// 1 to `max` letters, digits and characters from `more`, starting with a letter or digit.
bool nl_docker_name_ok(const char *s, size_t len, size_t max, const char *more);
// Absolute, without .. and control characters.
bool nl_docker_path_ok(const char *s, size_t len);

#define NL_DOCKER_ADDRESS_SIZE 49
struct nl_docker_ports {
    char address[NL_DOCKER_ADDRESS_SIZE];  // of the host, v6 without brackets; "": all
    const char *protocol;                  // "tcp", "udp", "sctp"
    uint16_t first, last;                  // in the container
    // Host ports, one for each container port; 0: the engine chooses. With a range for a single
    // container port, the engine chooses from that range.
    uint16_t host_first, host_last;
};
// [ADDRESS:][HOST:]PORT[/PROTOCOL]; HOST and PORT are numbers or ranges, 8000-8010.
bool nl_docker_ports_parse(const char *text, struct nl_docker_ports *ret);

// /HOST/PATH:/PATH or VOLUME:/PATH, with an optional :MODE,MODE. /PATH alone is an anonymous
// volume.
bool nl_docker_volume_ok(const char *text);
bool nl_docker_volume_is_anonymous(const char *text);

struct nl_docker_restart {
    const char *name;  // the engine's name for the policy
    uint32_t tries;    // 0: unlimited
};
// no, always, unless-stopped, on-failure, on-failure:TRIES.
bool nl_docker_restart_parse(const char *text, struct nl_docker_restart *ret);

// A time as `docker logs --since` takes it: a duration before `now_ms`, a date and time, or seconds
// since 1970 with or without a fraction (0, or ten digits: others are a duration). Wall clock.
// *ret_local: it has no zone and is read as local time.
bool nl_docker_time_parse(const char *text, uint64_t now_ms, uint64_t *ret_ms, bool *ret_local);

// Parses "all" or a number of lines, like `docker logs --tail`. For "all", *ret_lines is 0.
bool nl_docker_tail_parse(const char *text, uint64_t *ret_lines, bool *ret_all);

#endif
