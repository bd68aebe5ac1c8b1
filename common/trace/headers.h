// Extra request headers for the collector. Their values are secrets: no function here puts any part
// of its input into an error text. Any thread.
#ifndef NODELINK_COMMON_TRACE_HEADERS_H
#define NODELINK_COMMON_TRACE_HEADERS_H

#include <stddef.h>

#define NL_OTLP_HEADERS_MAX 32
#define NL_OTLP_HEADERS_BYTES_MAX 16384

// Holds pointers into itself, so it must not be copied.
struct nl_otlp_headers {
    size_t count;
    const char *names[NL_OTLP_HEADERS_MAX];  // lower case
    const char *values[NL_OTLP_HEADERS_MAX];
    char text[NL_OTLP_HEADERS_BYTES_MAX + 1];
    char problem[200];  // the error message after a failure
};

// Parses the format of OTEL_EXPORTER_OTLP_HEADERS: "name=value,name=value" with percent-encoded
// values. Returns NL_OK, or NL_EINVAL with `problem` set and no headers.
int nl_otlp_headers_parse(const char *list, struct nl_otlp_headers *ret);
// Reads a private file with one "Name: value" or "name=value" on each line. Values are taken
// literally. Returns the same codes as nl_otlp_headers_parse.
int nl_otlp_headers_read(const char *path, struct nl_otlp_headers *ret);
void nl_otlp_headers_wipe(struct nl_otlp_headers *headers);

// Overwrites the values in `text` with asterisks: a collector may quote a token that it rejects.
void nl_otlp_headers_mask(const struct nl_otlp_headers *headers, char *text);

#endif
