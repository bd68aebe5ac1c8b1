// Records a session as an asciicast, version 2 (docs.asciinema.org, "asciicast v2"): a header, then
// a line for each piece of output and each resize. Input is not recorded, because it may contain
// passwords.
#ifndef NODELINK_TOOLS_TERMINAL_RECORD_H
#define NODELINK_TOOLS_TERMINAL_RECORD_H

#include <stddef.h>
#include <stdint.h>

struct nl_record;

// Creates the recording as a new file with mode 0600. On failure, returns NULL and sets errno.
struct nl_record *nl_record_open(const char *path, uint32_t columns, uint32_t rows,
                                 const char *title);
// Records output. An incomplete UTF-8 character is held until the rest arrives. Returns NL_OK,
// NL_EIO or NL_ENOMEM.
int nl_record_output(struct nl_record *r, const uint8_t *data, size_t len);
int nl_record_size(struct nl_record *r, uint32_t columns, uint32_t rows);
// Returns NL_EIO if the recording is incomplete. Accepts NULL.
int nl_record_close(struct nl_record *r);

#endif
