// Starts background threads.
#ifndef NODELINK_COMMON_BASE_THREAD_H
#define NODELINK_COMMON_BASE_THREAD_H

#include <pthread.h>
#include <signal.h>

// Blocks all signals in this thread, and so in the threads that it starts. Returns the previous
// mask, which the caller restores with pthread_sigmask().
sigset_t nl_thread_block_signals(void);

// Starts a thread with signals blocked, so that the loop thread receives them. The caller joins or
// detaches it. Returns NL_OK or NL_ENOMEM.
int nl_thread_start(pthread_t *ret, void *(*run)(void *user), void *user);

#endif
