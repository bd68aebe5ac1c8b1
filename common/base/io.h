// Writes to blocking descriptors that continue after a partial write or a signal.
#ifndef NODELINK_COMMON_BASE_IO_H
#define NODELINK_COMMON_BASE_IO_H

#include <stddef.h>
#include <sys/types.h>

// Both return false, with errno set, if not everything was written.
bool nl_write_all(int fd, const void *data, size_t len);
bool nl_pwrite_all(int fd, const void *data, size_t len, off_t offset);

#endif
