// The JSON fields of a result that belongs to an earlier request with the same ID or key.
#ifndef NODELINK_COMMON_JSON_REPLAY_H
#define NODELINK_COMMON_JSON_REPLAY_H

#include <jansson.h>
#include <stdint.h>

// If `replayed` is true, adds "replayed" and "first_submitted_ms" to `object`. Returns `object`,
// which may be NULL.
json_t *nl_json_add_replay(json_t *object, bool replayed, uint64_t first_submitted_ms);

#endif
