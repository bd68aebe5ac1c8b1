// Checksums of a spool file, which let a reader notice that someone has emptied or changed it.
//
// The checksum file has one entry for every 4 KiB of output. The supervisor writes it after the
// output and before it announces that output, so a reader can check any range, also of a running
// task. The file is never synced.
//
// Output without an entry is damaged if its directory has SUP_CHECKSUMS_REQUIRED. An older
// supervisor does not set that mode bit, and a failed write of checksums clears it. Such output is
// accepted unless it is a hole.
#ifndef NODELINK_AGENT_SUPERVISOR_SAFEGUARDS_CHECKSUMS_H
#define NODELINK_AGENT_SUPERVISOR_SAFEGUARDS_CHECKSUMS_H

#include <stddef.h>
#include <stdint.h>
#include <sys/stat.h>

// Appended to the name of the output file.
#define SUP_CHECKSUMS_SUFFIX ".sums"
#define SUP_CHECKSUMS_REQUIRED S_ISVTX

struct sup_checked_file {
    int output;
    int checksums;  // -1: there are none
    bool required;  // for a reader: sup_checksums_are_required
};

// Records `data`, which was just written to the output file at `offset`. Returns false if that
// fails.
bool sup_checksums_add(struct sup_checked_file file, uint64_t offset, const uint8_t *data,
                       size_t len);
// Returns the offset in the checksum file below which no entry is needed for output from `base` on.
uint64_t sup_checksums_offset(uint64_t base);
// Returns the length that the output file has had at least.
uint64_t sup_checksums_output_size(int checksums);

// Whether all output in the task's directory `dir` must have entries in `checksums`, which may be
// -1.
bool sup_checksums_are_required(const struct stat *dir, int checksums);
// Checks a range that the caller has just read. If it is damaged, this returns false and sets
// *ret_resume to a later offset at which to try again, which can be beyond the end of the output.
bool sup_checksums_verify(struct sup_checked_file file, uint64_t offset, size_t len,
                          uint64_t *ret_resume);

#endif
