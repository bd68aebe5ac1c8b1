// Finds the values of a task's secrets in its output, however the output is split into reads. Takes
// time linear in the output for each value. Single-threaded.
//
// A value also matches without the white space around it, and with the line ends of a terminal.
#ifndef NODELINK_AGENT_SUPERVISOR_SAFEGUARDS_SECRET_SCAN_H
#define NODELINK_AGENT_SUPERVISOR_SAFEGUARDS_SECRET_SCAN_H

#include <stddef.h>
#include <stdint.h>

#include "common/tls/seal.h"

#define SUP_SCAN_VALUE_MIN 6u  // bytes; shorter values are ignored

struct sup_scan;

// Copies the values of at most NL_SEAL_SECRETS_MAX secrets. NULL: no memory.
struct sup_scan *sup_scan_new(const struct nl_secret *secrets, size_t n);
void sup_scan_free(struct sup_scan *scan);  // wipes the copies; also NULL

// Scans the next bytes of stream 0 or 1. Returns whether a value ends in them. The scan is then
// over, and may only be freed.
bool sup_scan_feed(struct sup_scan *scan, unsigned stream, const uint8_t *data, size_t len);
// Returns the offset below which no byte of the stream can be part of a value, whatever follows.
uint64_t sup_scan_clean_end(const struct sup_scan *scan, unsigned stream);

#endif
