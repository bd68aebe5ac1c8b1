#include "agent/supervisor/lookup.h"

#include <errno.h>
#include <pthread.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <sys/queue.h>
#include <unistd.h>

#include "common/base/err.h"
#include "common/base/failpoint.h"
#include "common/base/thread.h"

enum { THREADS_MAX = 8 };

struct sup_lookup {
    char *name;
    struct sup_found found;  // found.owner is NULL if the lookup was cancelled
    STAILQ_ENTRY(sup_lookup) queue;
};
STAILQ_HEAD(lookup_queue, sup_lookup);

struct sup_lookups {
    pthread_mutex_t lock;
    struct lookup_queue waiting, done;  // protected by `lock`, as are the fields below
    unsigned threads;
    bool closed;  // the supervisor is done; the last worker frees this struct
    int event;
};

static void free_lookup(struct sup_lookup *lookup) {
    nl_task_user_free(lookup->found.user);
    free(lookup->name);
    free(lookup);
}

static void free_queue(struct lookup_queue *queue) {
    struct sup_lookup *lookup;
    while ((lookup = STAILQ_FIRST(queue)) != NULL) {
        STAILQ_REMOVE_HEAD(queue, queue);
        free_lookup(lookup);
    }
}

static void free_lookups(struct sup_lookups *l) {
    free_queue(&l->waiting);
    free_queue(&l->done);
    pthread_mutex_destroy(&l->lock);
    close(l->event);
    free(l);
}

// Wakes the supervisor's thread. The eventfd counter cannot overflow, because it grows by only one
// for each queued result.
static void signal_result_ready(const struct sup_lookups *l) {
    const uint64_t one = 1;
    (void)TEMP_FAILURE_RETRY(write(l->event, &one, sizeof one));
}

static void *run_lookup_worker(void *user) {
    struct sup_lookups *l = user;
    struct sup_lookup *lookup;
    pthread_mutex_lock(&l->lock);
    while (!l->closed && (lookup = STAILQ_FIRST(&l->waiting)) != NULL) {
        STAILQ_REMOVE_HEAD(&l->waiting, queue);
        if (lookup->found.owner != NULL) {
            pthread_mutex_unlock(&l->lock);
            (void)NL_FAILPOINT("user.lookup");
            nl_task_user_find(lookup->name, &lookup->found.user, lookup->found.reason);
            pthread_mutex_lock(&l->lock);
        }
        STAILQ_INSERT_TAIL(&l->done, lookup, queue);
        signal_result_ready(l);
    }
    l->threads--;
    bool last = l->closed && l->threads == 0;
    pthread_mutex_unlock(&l->lock);
    if (last) {
        free_lookups(l);
    }
    return NULL;
}

// The caller holds the lock.
static void start_thread(struct sup_lookups *l) {
    pthread_t thread;
    if (l->threads < THREADS_MAX && nl_thread_start(&thread, run_lookup_worker, l) == NL_OK) {
        pthread_detach(thread);
        l->threads++;
    }
}

int sup_lookups_new(struct sup_lookups **ret) {
    struct sup_lookups *l = calloc(1, sizeof *l);
    if (l == NULL) {
        return NL_ENOMEM;
    }
    l->event = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    if (l->event < 0) {
        free(l);
        return NL_EIO;
    }
    pthread_mutex_init(&l->lock, NULL);
    STAILQ_INIT(&l->waiting);
    STAILQ_INIT(&l->done);
    *ret = l;
    return NL_OK;
}

void sup_lookups_free(struct sup_lookups *l) {
    if (l == NULL) {
        return;
    }
    pthread_mutex_lock(&l->lock);
    l->closed = true;
    bool last = l->threads == 0;
    pthread_mutex_unlock(&l->lock);
    if (last) {
        free_lookups(l);
    }
}

int sup_lookups_fd(const struct sup_lookups *l) {
    return l->event;
}

struct sup_lookup *sup_lookup_start(struct sup_lookups *l, const char *name, void *owner) {
    struct sup_lookup *lookup = calloc(1, sizeof *lookup);
    if (lookup == NULL || (lookup->name = strdup(name)) == NULL) {
        free(lookup);
        return NULL;
    }
    lookup->found.owner = owner;
    pthread_mutex_lock(&l->lock);
    start_thread(l);
    bool served = l->threads > 0;
    if (served) {
        STAILQ_INSERT_TAIL(&l->waiting, lookup, queue);
    }
    pthread_mutex_unlock(&l->lock);
    if (!served) {
        free_lookup(lookup);
        return NULL;
    }
    return lookup;
}

void sup_lookup_drop(struct sup_lookups *l, struct sup_lookup *lookup) {
    pthread_mutex_lock(&l->lock);
    lookup->found.owner = NULL;
    pthread_mutex_unlock(&l->lock);
}

bool sup_lookups_take(struct sup_lookups *l, struct sup_found *ret) {
    uint64_t count = 0;
    for (;;) {
        pthread_mutex_lock(&l->lock);
        struct sup_lookup *lookup = STAILQ_FIRST(&l->done);
        if (lookup != NULL) {
            STAILQ_REMOVE_HEAD(&l->done, queue);
        } else if (read(l->event, &count, sizeof count) < 0) {
            count = 0;  // the event was not set
        }
        pthread_mutex_unlock(&l->lock);
        if (lookup == NULL) {
            return false;
        }
        *ret = lookup->found;
        if (ret->owner != NULL) {
            lookup->found.user = NULL;
            free_lookup(lookup);
            return true;
        }
        free_lookup(lookup);
    }
}
