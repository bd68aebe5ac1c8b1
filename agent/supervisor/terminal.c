#include "agent/supervisor/terminal.h"

#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdlib.h>
#include <sys/ioctl.h>
#include <termios.h>
#include <unistd.h>

#include "common/base/err.h"

// A Linux terminal ioctl that older C libraries do not define.
#ifndef TIOCGPTPEER
#define TIOCGPTPEER _IO('T', 0x41)
#endif
#ifndef TIOCSIG
#define TIOCSIG _IOW('T', 0x36, int)
#endif

void sup_terminal_resize(int master, uint16_t columns, uint16_t rows) {
    struct winsize size = {.ws_col = columns, .ws_row = rows};
    ioctl(master, TIOCSWINSZ, &size);
}

// Makes the erase key delete a whole UTF-8 character. This is off in a new terminal.
static void set_utf8(int master) {
    struct termios t;
    if (tcgetattr(master, &t) == 0) {
        t.c_iflag |= IUTF8;
        tcsetattr(master, TCSANOW, &t);
    }
}

int sup_terminal_open(uint16_t columns, uint16_t rows, struct sup_terminal *ret) {
    int master = posix_openpt(O_RDWR | O_NOCTTY | O_CLOEXEC | O_NONBLOCK);
    // Open the slave through the master. Its path may be wrong in another mount namespace.
    int slave = master >= 0 && grantpt(master) == 0 && unlockpt(master) == 0
                    ? ioctl(master, TIOCGPTPEER, O_RDWR | O_NOCTTY | O_CLOEXEC)
                    : -1;
    if (slave < 0) {
        int kept = errno;
        if (master >= 0) {
            close(master);
        }
        return nl_err_from_errno(kept);
    }
    sup_terminal_resize(master, columns, rows);
    set_utf8(master);
    *ret = (struct sup_terminal){.master = master, .slave = slave};
    return NL_OK;
}

size_t sup_terminal_interrupt(int master, const uint8_t *data, size_t len) {
    struct termios t;
    if (tcgetattr(master, &t) != 0 || (t.c_lflag & ISIG) == 0 || t.c_cc[VINTR] == 0) {
        return 0;
    }
    for (size_t i = 0; i < len; i++) {
        if (data[i] == t.c_cc[VINTR]) {
            return ioctl(master, TIOCSIG, SIGINT) == 0 ? i + 1 : 0;
        }
    }
    return 0;
}
