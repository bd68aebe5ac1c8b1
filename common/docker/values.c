#include "common/docker/values.h"

#include <arpa/inet.h>
#include <stdio.h>
#include <string.h>
#include <strings.h>

#include "common/base/err.h"
#include "common/config/value.h"

enum { PATH_LEN_MAX = 4095, VOLUME_LEN_MAX = 255, RANGE_MAX = 1000, UNIX_DIGITS = 10 };

// ---- names and paths -------------------------------------------------------

static bool is_ascii_alnum(char c) {
    return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9');
}

bool nl_docker_name_ok(const char *s, size_t len, size_t max, const char *more) {
    if (len == 0 || len > max || !is_ascii_alnum(s[0])) {
        return false;
    }
    for (size_t i = 0; i < len; i++) {
        if (!is_ascii_alnum(s[i]) && strchr(more, s[i]) == NULL) {
            return false;
        }
    }
    return true;
}

bool nl_docker_path_ok(const char *s, size_t len) {
    if (len == 0 || len > PATH_LEN_MAX || s[0] != '/') {
        return false;
    }
    for (size_t i = 0; i < len; i++) {
        bool up = len - i >= 3 && memcmp(s + i, "/..", 3) == 0 && (len - i == 3 || s[i + 3] == '/');
        if (up || (unsigned char)s[i] < ' ') {
            return false;
        }
    }
    return true;
}

static bool is_one_of(const char *s, size_t len, const char *const *words) {
    for (; *words != NULL; words++) {
        if (strlen(*words) == len && memcmp(*words, s, len) == 0) {
            return true;
        }
    }
    return false;
}

// ---- ports -----------------------------------------------------------------

static bool parse_port(const char *s, size_t len, uint16_t *ret) {
    unsigned value = 0;
    if (len == 0 || len > 5) {
        return false;
    }
    for (size_t i = 0; i < len; i++) {
        if (s[i] < '0' || s[i] > '9') {
            return false;
        }
        value = value * 10 + (unsigned)(s[i] - '0');
    }
    *ret = (uint16_t)value;
    return value <= UINT16_MAX;
}

// Parses a port such as "80", or a range such as "80-90".
static bool parse_port_range(const char *s, size_t len, uint16_t *ret_first, uint16_t *ret_last) {
    const char *dash = memchr(s, '-', len);
    size_t first = dash != NULL ? (size_t)(dash - s) : len;
    if (!parse_port(s, first, ret_first)) {
        return false;
    }
    *ret_last = *ret_first;
    return dash == NULL || (parse_port(dash + 1, len - first - 1, ret_last) && *ret_first > 0 &&
                            *ret_last >= *ret_first && *ret_last - *ret_first < RANGE_MAX);
}

// Requires a valid IP address, because the Docker engine might treat anything else as "all
// addresses".
static bool parse_ip_address(const char *s, size_t len, char out[NL_DOCKER_ADDRESS_SIZE]) {
    uint8_t bytes[16];
    bool brackets = len > 2 && s[0] == '[' && s[len - 1] == ']';
    snprintf(out, NL_DOCKER_ADDRESS_SIZE, "%.*s", (int)(len - (brackets ? 2 : 0)),
             s + (brackets ? 1 : 0));
    return len < NL_DOCKER_ADDRESS_SIZE && (inet_pton(AF_INET6, out, bytes) == 1 ||
                                            (!brackets && inet_pton(AF_INET, out, bytes) == 1));
}

static bool parse_protocol(const char *slash, const char **ret) {
    static const char *const NAMES[] = {"tcp", "udp", "sctp"};
    *ret = NAMES[0];
    for (size_t i = 0; slash != NULL && i < sizeof NAMES / sizeof NAMES[0]; i++) {
        if (strcasecmp(slash + 1, NAMES[i]) == 0) {
            *ret = NAMES[i];
            return true;
        }
    }
    return slash == NULL;
}

// Returns the index after the last character from `stops` before `end`, or 0.
static size_t find_last_part_start(const char *s, size_t end, const char *stops) {
    while (end > 0 && strchr(stops, s[end - 1]) == NULL) {
        end--;
    }
    return end;
}

// Parses from the end, because an address may contain colons.
bool nl_docker_ports_parse(const char *text, struct nl_docker_ports *ret) {
    struct nl_docker_ports p = {0};
    const char *slash = strchr(text, '/');
    size_t len = slash != NULL ? (size_t)(slash - text) : strlen(text);
    size_t at = find_last_part_start(text, len, ":");
    if (!parse_protocol(slash, &p.protocol) ||
        !parse_port_range(text + at, len - at, &p.first, &p.last) || p.first == 0) {
        return false;
    }
    if (at > 0) {
        size_t end = at - 1, from = find_last_part_start(text, end, ":]");
        if (end > from && !parse_port_range(text + from, end - from, &p.host_first, &p.host_last)) {
            return false;
        }
        if (from > 0 && (text[from - 1] != ':' || !parse_ip_address(text, from - 1, p.address))) {
            return false;
        }
    }
    *ret = p;
    return p.host_first == 0 || p.first == p.last || p.last - p.first == p.host_last - p.host_first;
}

// ---- volumes ---------------------------------------------------------------

static bool volume_modes_ok(const char *s) {
    static const char *const MODES[] = {"ro",     "rw",        "z",          "Z",        "nocopy",
                                        "cached", "delegated", "consistent", "shared",   "rshared",
                                        "slave",  "rslave",    "private",    "rprivate", NULL};
    for (;;) {
        size_t len = strcspn(s, ",");
        if (!is_one_of(s, len, MODES)) {
            return false;
        }
        if (s[len] == '\0') {
            return true;
        }
        s += len + 1;
    }
}

bool nl_docker_volume_is_anonymous(const char *text) {
    return strchr(text, ':') == NULL;
}

bool nl_docker_volume_ok(const char *text) {
    size_t source = strcspn(text, ":");
    if (text[source] == '\0') {
        return nl_docker_path_ok(text, source);
    }
    const char *inside = text + source + 1;
    size_t len = strcspn(inside, ":");
    bool named = source >= 2 && nl_docker_name_ok(text, source, VOLUME_LEN_MAX, "_.-");
    return (named || nl_docker_path_ok(text, source)) && nl_docker_path_ok(inside, len) &&
           (inside[len] == '\0' || volume_modes_ok(inside + len + 1));
}

// ---- restarts --------------------------------------------------------------

bool nl_docker_restart_parse(const char *text, struct nl_docker_restart *ret) {
    static const char *const NAMES[] = {"no", "always", "unless-stopped", "on-failure"};
    static const char FAILURE[] = "on-failure:";
    uint64_t tries = 0;
    if (strncmp(text, FAILURE, strlen(FAILURE)) == 0) {
        bool ok = nl_parse_u64(text + strlen(FAILURE), &tries) == NL_OK && tries <= INT32_MAX;
        *ret = (struct nl_docker_restart){NAMES[3], ok ? (uint32_t)tries : 0};
        return ok;
    }
    for (size_t i = 0; i < sizeof NAMES / sizeof NAMES[0]; i++) {
        if (strcmp(text, NAMES[i]) == 0) {
            *ret = (struct nl_docker_restart){.name = NAMES[i]};
            return true;
        }
    }
    return false;
}

// ---- times and lines -------------------------------------------------------

// Parses seconds since 1970, such as "1700000000" or "1700000000.123456789".
static bool parse_unix_time(const char *text, uint64_t *ret_ms) {
    size_t seconds = strspn(text, "0123456789"), more = 0;
    uint64_t ms = 0;
    if (text[seconds] == '.') {
        more = strspn(text + seconds + 1, "0123456789");
    }
    if (seconds != UNIX_DIGITS || text[seconds + (more > 0 ? more + 1 : 0)] != '\0') {
        return false;
    }
    for (size_t i = 0; i < seconds + 3; i++) {
        size_t at = i < seconds ? i : i + 1;
        ms = ms * 10 + (i < seconds + more ? (uint64_t)(text[at] - '0') : 0);
    }
    *ret_ms = ms;
    return true;
}

bool nl_docker_time_parse(const char *text, uint64_t now_ms, uint64_t *ret_ms, bool *ret_local) {
    uint64_t ago = 0;
    *ret_local = false;
    if (strcmp(text, "0") == 0) {  // from the beginning, as in Docker
        *ret_ms = 1;
        return true;
    }
    if (parse_unix_time(text, ret_ms)) {
        return true;
    }
    if (nl_parse_duration_ms(text, &ago) == NL_OK) {
        *ret_ms = ago < now_ms ? now_ms - ago : 1;  // 0 would mean unset
        return true;
    }
    return nl_parse_time(text, ret_ms, ret_local) == NL_OK;
}

bool nl_docker_tail_parse(const char *text, uint64_t *ret_lines, bool *ret_all) {
    *ret_lines = 0;
    *ret_all = strcmp(text, "all") == 0;
    return *ret_all || nl_parse_u64(text, ret_lines) == NL_OK;
}
