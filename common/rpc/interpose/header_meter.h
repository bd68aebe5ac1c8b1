// Measures the request headers in the bytes that an HTTP/2 client sends, before the server's HTTP/2
// library decodes them. One compressed byte can stand for 4 KiB of headers, so the meter decodes
// HPACK (RFC 7541) too. It skips all other frames without reading them. Pure.
#ifndef NODELINK_COMMON_RPC_INTERPOSE_HEADER_METER_H
#define NODELINK_COMMON_RPC_INTERPOSE_HEADER_METER_H

#include <stddef.h>
#include <stdint.h>

// The limit for one header block. It applies to the decoded size, in which each field counts 32
// bytes more (RFC 9113, 6.5.2), and to the size of the block's frames on the wire.
#define NL_HEADER_BLOCK_BYTES_MAX (32u << 10)

enum nl_header_verdict {
    NL_HEADERS_OK,
    NL_HEADERS_TOO_LARGE,
    NL_HEADERS_MALFORMED,
    NL_HEADERS_NO_MEMORY,
};

struct nl_header_meter;

// Returns NULL if memory runs out.
struct nl_header_meter *nl_header_meter_new(void);
void nl_header_meter_free(struct nl_header_meter *meter);  // NULL is allowed

// Takes the connection's next bytes, in pieces of any size. Unless the result is NL_HEADERS_OK, the
// server must not parse these or any later bytes, and further calls return the same result.
//
// Adds to *excess the memory that decoded headers need beyond their size on the wire and the memory
// of a usual request.
enum nl_header_verdict nl_header_meter_feed(struct nl_header_meter *meter, const uint8_t *data,
                                            size_t len, size_t *excess);

#endif
