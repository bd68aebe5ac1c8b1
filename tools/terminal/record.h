// Records a session as an asciicast, version 2 (docs.asciinema.org, "asciicast v2"): a header, then
// a line for each piece of output and each resize. Input is not recorded, because it may contain
// passwords.
#ifndef NODELINK_TOOLS_TERMINAL_RECORD_H
#define NODELINK_TOOLS_TERMINAL_RECORD_H

#include <stddef.h>
#include <stdint.h>

struct nl_record;

// A new file, 0600. NULL: errno says why.
struct nl_record *nl_record_open(const char *path, uint32_t columns, uint32_t rows,
                                 const char *title);
// NL_OK, NL_EIO, NL_ENOMEM. An incomplete UTF-8 character is held until the rest arrives.
int nl_record_output(struct nl_record *r, const uint8_t *data, size_t len);
int nl_record_size(struct nl_record *r, uint32_t columns, uint32_t rows);
int nl_record_close(struct nl_record *r);  // NL_EIO: incomplete. NULL is allowed

#endif
