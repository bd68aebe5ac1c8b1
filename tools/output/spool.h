// Stores output until it is shown. Short outputs stay in memory while their total is small. The
// rest goes to one unnamed file, whose space is reused.
#ifndef NODELINK_TOOLS_OUTPUT_SPOOL_H
#define NODELINK_TOOLS_OUTPUT_SPOOL_H

#include <stddef.h>
#include <stdint.h>

#include "common/base/buf.h"
#include "common/base/crypto.h"

struct nl_spool;

// The output of one stream of one task. A zeroed struct is empty.
struct nl_kept {
    uint64_t bytes;
    uint8_t sha256[NL_SHA256_LEN];  // set by nl_spool_end; zeros for empty output
    struct nl_sha256 *hash;         // the running hash, until nl_spool_end
    struct nl_buf last;             // the tail that is not in the file
    struct nl_kept_piece {
        uint32_t place, len;
    } * pieces;  // locations in the file
    size_t n_pieces;
    bool broken;  // further output could not be stored
};

struct nl_spool *nl_spool_new(void);  // NULL: no memory
void nl_spool_free(struct nl_spool *spool);

// Appends data to the output. An error, such as a full disk, is returned only once, and later data
// is not stored.
int nl_spool_add(struct nl_spool *spool, struct nl_kept *kept, const uint8_t *data, size_t len);
// Marks the end of the output. Reports errors like nl_spool_add.
int nl_spool_end(struct nl_spool *spool, struct nl_kept *kept);
// Passes all data to `each` in pieces. Returns NL_OK, the first error from `each`, or a read error.
int nl_spool_read(struct nl_spool *spool, const struct nl_kept *kept,
                  int (*each)(void *user, const uint8_t *data, size_t len), void *user);
// Copies as many of the first bytes as fit in `out`.
int nl_spool_begin(struct nl_spool *spool, const struct nl_kept *kept, struct nl_buf *out);
// Frees the output and leaves `kept` empty.
void nl_spool_drop(struct nl_spool *spool, struct nl_kept *kept);

// Creates an unnamed temporary file that may grow large. Returns -1 with errno on failure.
int nl_spool_file(void);

#endif
