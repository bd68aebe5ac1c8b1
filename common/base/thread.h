// Threads beside the loop.
#ifndef NODELINK_COMMON_BASE_THREAD_H
#define NODELINK_COMMON_BASE_THREAD_H

#include <pthread.h>

// Starts one that gets no signals: those are for the loop thread. The caller joins or detaches it.
// NL_OK, NL_ENOMEM.
int nl_thread_start(pthread_t *ret, void *(*run)(void *user), void *user);

#endif
