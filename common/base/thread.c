#include "common/base/thread.h"

#include "common/base/err.h"

sigset_t nl_thread_block_signals(void) {
    sigset_t all, before;
    sigfillset(&all);
    pthread_sigmask(SIG_SETMASK, &all, &before);
    return before;
}

int nl_thread_start(pthread_t *ret, void *(*run)(void *user), void *user) {
    sigset_t old = nl_thread_block_signals();
    int rv = pthread_create(ret, NULL, run, user);
    pthread_sigmask(SIG_SETMASK, &old, NULL);
    return rv == 0 ? NL_OK : NL_ENOMEM;
}
