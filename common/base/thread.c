#include "common/base/thread.h"

#include <signal.h>

#include "common/base/err.h"

int nl_thread_start(pthread_t *ret, void *(*run)(void *user), void *user) {
    sigset_t all, old;
    sigfillset(&all);
    pthread_sigmask(SIG_SETMASK, &all, &old);
    int rv = pthread_create(ret, NULL, run, user);
    pthread_sigmask(SIG_SETMASK, &old, NULL);
    return rv == 0 ? NL_OK : NL_ENOMEM;
}
