// Builds a stream of files (common/tree/README.md) from a fuzzer's input.
#ifndef NODELINK_TESTS_FUZZ_TREE_STREAM_H
#define NODELINK_TESTS_FUZZ_TREE_STREAM_H

#include <stddef.h>
#include <stdint.h>

enum { FUZZ_STREAM_MAX = 64 * 1024 };

// The input has, for each record, a byte for its type, a byte for its length, and its payload.
// Returns the stream's length.
size_t fuzz_tree_stream(uint8_t out[FUZZ_STREAM_MAX], const uint8_t *data, size_t size);

#endif
