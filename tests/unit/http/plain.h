// A test client that uses plain sockets and runs on its own thread, next to the server's event
// loop.
#ifndef NODELINK_TESTS_UNIT_HTTP_PLAIN_H
#define NODELINK_TESTS_UNIT_HTTP_PLAIN_H

#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>

// Assertion for the client thread. A cmocka assertion would longjmp into another thread's stack.
#define must(condition)                                                     \
    do {                                                                    \
        if (!(condition)) {                                                 \
            fprintf(stderr, "line %d: not so: %s\n", __LINE__, #condition); \
            abort();                                                        \
        }                                                                   \
    } while (0)

int plain_dial(uint16_t port);  // connects to loopback; reads time out after ten seconds
void plain_say(int fd, const char *text);

#endif
