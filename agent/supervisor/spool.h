// The spool: STATE_DIR/spool/ID.ATTEMPT/{stdout,stderr}, one pair of files per task. The link
// reads them; only the supervisor writes. An offset in a file is the offset in the stream, so
// dropped bytes are a hole at the front. Single-threaded.
#ifndef NODELINK_AGENT_SUPERVISOR_SPOOL_H
#define NODELINK_AGENT_SUPERVISOR_SPOOL_H

#include <stddef.h>
#include <stdint.h>

#include "agent/supervisor/core/core.h"
#include "common/base/crypto.h"

#define SUP_SPOOL_PATH_SIZE (SUP_KEY_SIZE + 16)

// The path of a stream's file, relative to the spool.
void sup_spool_path(char out[SUP_SPOOL_PATH_SIZE], const char *key, unsigned stream);
// Makes STATE_DIR/spool if missing. *ret_fd is its descriptor. NL_E* of the system.
int sup_spool_open(const char *state_dir, int *ret_fd);
// A new pair of empty files; what was there under this key goes. ret_fds: stdout, stderr.
int sup_spool_create(int spool_fd, const char *key, int ret_fds[2]);
// Replaces one stream's file with an empty one. Returns its descriptor, or -1 with errno.
int sup_spool_recreate_stream(int spool_fd, const char *key, unsigned stream);
// Sets or clears SUP_CHECKSUMS_REQUIRED. Returns false with errno.
bool sup_spool_require_checksums(int spool_fd, const char *key, bool required);
// The pair that an earlier supervisor made.
int sup_spool_reopen(int spool_fd, const char *key, int ret_fds[2]);
// A file of an earlier supervisor's, to make it durable; -1 with errno.
int sup_spool_open_stream(int spool_fd, const char *key, unsigned stream);
// Bytes written may be fewer than len: *ret_errno then says why (0: all written).
size_t sup_spool_write(int fd, uint64_t offset, const void *data, size_t len, int *ret_errno);
// The same for a stream's file, with its checksums (safeguards/checksums.h).
size_t sup_spool_append(int spool_fd, const char *key, unsigned stream, int fd, uint64_t offset,
                        const void *data, size_t len, int *ret_errno);
// NL_SUP_BASE_FILE, durably. NL_E* of the system.
int sup_spool_set_base(int spool_fd, const char *key, const uint64_t base[2]);
// False: there is none.
bool sup_spool_get_base(int spool_fd, const char *key, uint64_t ret_base[2]);
// Frees the blocks wholly below the bases. NL_EIO: the file system can't.
int sup_spool_punch(int spool_fd, const char *key, const uint64_t base[2]);
// Sizes of the files; 0 for one that is not there.
void sup_spool_measure(int spool_fd, const char *key, uint64_t ret_end[2]);
// What it holds beside the output.
uint64_t sup_spool_beside(int spool_fd, const char *key);
// Wall clock: by then the last of the output had been written; 0: there is none.
uint64_t sup_spool_written_ms(int spool_fd, const char *key);
// SHA-256 of the first `len` bytes. NL_EIO when they can't be read.
int sup_spool_digest(int spool_fd, const char *key, unsigned stream, uint64_t len,
                     uint8_t out[NL_SHA256_LEN]);
// The same, to go on from there; owned. NULL: they can't be read, or no memory.
struct nl_sha256 *sup_spool_hash(int fd, uint64_t len);
void sup_spool_delete(int spool_fd, const char *key);
// Deletes every entry that `keep` does not want.
void sup_spool_sweep(int spool_fd, bool (*keep)(void *user, const char *key), void *user);

#endif
