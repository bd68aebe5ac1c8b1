// What the files of the log hold, read before libraft touches them.
//
// libraft takes the first bad batch of an open segment for a write that a crash cut off, renames
// the segment to what is left of it, or removes it, and goes on with the next one. If it was
// damage, the entries are gone by then and later ones stand at the wrong index. So the files are
// counted first, and nothing is opened if the count can't be right.
//
// The format is libraft 0.22.1's (src/uv_segment.c, src/uv_encoding.c); all numbers are
// little-endian. Segment: 8 bytes of version (1), then batches. Batch: CRC of the header, CRC of
// the data (4 bytes each), header (8 bytes of count, then per entry 8 term, 1 type, 3 unused,
// 4 length), data. Closed segments are named FIRST-LAST, snapshots snapshot-TERM-INDEX-TIME.
#ifndef NODELINK_CLUSTER_RAFT_SEGMENTS_H
#define NODELINK_CLUSTER_RAFT_SEGMENTS_H

#include <stddef.h>
#include <stdint.h>

// The last entry that libraft can find at most, 0 if there is none. Changes no content; a file that
// ends within its last batch is made as long as that should be, because libraft can't read it else.
// NL_ECORRUPT: an open segment is damaged in the middle of the log, or the closed ones don't join
// the newest snapshot. NL_EIO, NL_ENOMEM.
int nl_segments_last(const char *dir, uint64_t *ret, char *error_text, size_t error_size);

// Finishes what a crash interrupted: if the snapshot that was to replace the log is complete, the
// log's segments are removed, durably. Else nothing is done: the old log still counts.
// NL_EIO, NL_ENOMEM.
int nl_segments_finish_install(const char *dir, uint64_t index, uint64_t term, char *error_text,
                               size_t error_size);

// Finishes what a crash interrupted: libraft cuts off the end of a log by writing what is left of a
// segment beside it, and removing that segment and those behind it. A segment that is there twice
// is kept as it was, so that nothing depends on how far the other one was written; what is behind a
// gap goes. To be called only if a cut was under way: a gap may also be damage. NL_EIO, NL_ENOMEM.
int nl_segments_finish_cut(const char *dir, char *error_text, size_t error_size);

// After a failed write, the page cache can hold data that is not on the disk. This evicts the files
// that are written in place, so that a restart reads what the disk really has.
void nl_segments_drop_cache(const char *dir);

#endif
