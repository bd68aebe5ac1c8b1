#include "common/base/io.h"

#include <errno.h>
#include <unistd.h>

bool nl_write_all(int fd, const void *data, size_t len) {
    for (size_t done = 0; done < len;) {
        ssize_t n = TEMP_FAILURE_RETRY(write(fd, (const char *)data + done, len - done));
        if (n < 0) {
            return false;
        }
        done += (size_t)n;
    }
    return true;
}

bool nl_pwrite_all(int fd, const void *data, size_t len, off_t offset) {
    for (size_t done = 0; done < len;) {
        ssize_t n = TEMP_FAILURE_RETRY(
            pwrite(fd, (const char *)data + done, len - done, offset + (off_t)done));
        if (n < 0) {
            return false;
        }
        done += (size_t)n;
    }
    return true;
}
