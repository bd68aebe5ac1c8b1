// Parsers for `docker run` values, shared by the CLI, nodes and agents. For sizes, see
// common/config/value.h. Pure; any thread.
#ifndef NODELINK_COMMON_DOCKER_VALUES_H
#define NODELINK_COMMON_DOCKER_VALUES_H

#include <stddef.h>
#include <stdint.h>

// Returns true if `s` has 1 to `max` letters, digits and characters from `more`, and starts with a
// letter or digit.
bool nl_docker_name_ok(const char *s, size_t len, size_t max, const char *more);
// Returns true if the path is absolute and contains neither ".." nor control characters.
bool nl_docker_path_ok(const char *s, size_t len);

#define NL_DOCKER_ADDRESS_SIZE 49
struct nl_docker_ports {
    // The host's IP address, without brackets for IPv6; "": all addresses.
    char address[NL_DOCKER_ADDRESS_SIZE];
    const char *protocol;  // "tcp", "udp", "sctp"
    uint16_t first, last;  // in the container
    // Host ports, one for each container port; 0: the engine chooses. With a range for a single
    // container port, the engine chooses from that range.
    uint16_t host_first, host_last;
};
// Parses [ADDRESS:][HOST:]PORT[/PROTOCOL]. HOST and PORT are port numbers or ranges, such as
// 8000-8010.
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

// Parses a time like `docker logs --since`: a duration before `now_ms` (wall clock), a date and
// time, or seconds since 1970 with an optional fraction. A plain number is a duration unless it is
// 0 or has ten digits. *ret_local is set if the text has no zone and is read as local time.
bool nl_docker_time_parse(const char *text, uint64_t now_ms, uint64_t *ret_ms, bool *ret_local);

// Parses "all" or a number of lines, like `docker logs --tail`. For "all", *ret_lines is 0.
bool nl_docker_tail_parse(const char *text, uint64_t *ret_lines, bool *ret_all);

#endif
