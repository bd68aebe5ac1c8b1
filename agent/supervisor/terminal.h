// A pseudo-terminal for a task. The supervisor holds the master, so restarting the link process or
// losing a client does not hang it up. See ioctl_tty(2) and pty(7).
#ifndef NODELINK_AGENT_SUPERVISOR_TERMINAL_H
#define NODELINK_AGENT_SUPERVISOR_TERMINAL_H

#include <stddef.h>
#include <stdint.h>

struct sup_terminal {
    int master;  // non-blocking
    int slave;   // for the task; the supervisor keeps only the master
};

// The caller owns both descriptors, which are close-on-exec. Returns NL_OK or an NL_E* code.
int sup_terminal_open(uint16_t columns, uint16_t rows, struct sup_terminal *ret);
// The program receives SIGWINCH if the size changes.
void sup_terminal_resize(int master, uint16_t columns, uint16_t rows);
// Delivers a Ctrl-C that would otherwise wait behind input that the program does not read. If
// `data` contains one and the terminal treats it as a signal, signals the program and returns the
// number of bytes consumed. Otherwise returns 0.
size_t sup_terminal_interrupt(int master, const uint8_t *data, size_t len);

#endif
