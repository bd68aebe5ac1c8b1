// Starts background threads.
#ifndef NODELINK_COMMON_BASE_THREAD_H
#define NODELINK_COMMON_BASE_THREAD_H

#include <pthread.h>

// Starts a thread with signals blocked, so that the loop thread receives them. The caller joins or
// detaches it. Returns NL_OK or NL_ENOMEM.
int nl_thread_start(pthread_t *ret, void *(*run)(void *user), void *user);

#endif
