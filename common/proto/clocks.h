// Wrong clocks of hosts, nodes and clients, compared with the time that most nodes agree on.
#ifndef NODELINK_COMMON_PROTO_CLOCKS_H
#define NODELINK_COMMON_PROTO_CLOCKS_H

#include <stdint.h>

// From a node to an agent: the cluster's time in milliseconds since 1970.
#define NL_METADATA_TIME "nodelink-time"
// Later times are ignored, so that differences cannot overflow. This is in the year 10889.
#define NL_CLOCKS_TIME_MS_MAX ((uint64_t)1 << 48)

enum {
    NL_CLOCKS_WRONG_MS = 300000,  // far longer than a message can be delayed on a working stream
    NL_CLOCKS_TEXT_SIZE = 48,
};

// An offset is the clock's time minus the cluster's time.
bool nl_clocks_is_wrong(int64_t offset_ms);
// Formats an offset like "2h05m behind" or "30d00h ahead".
const char *nl_clocks_offset_text(int64_t offset_ms, char text[NL_CLOCKS_TEXT_SIZE]);

#endif
