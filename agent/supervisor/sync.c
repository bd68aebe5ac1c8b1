#include "agent/supervisor/sync.h"

#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdlib.h>
#include <sys/eventfd.h>
#include <unistd.h>

#include "agent/supervisor/disk/calls.h"
#include "agent/supervisor/journal.h"
#include "common/base/err.h"
#include "common/base/failpoint.h"
#include "common/base/thread.h"

STAILQ_HEAD(job_queue, sup_sync_job);

struct lane {
    struct sup_syncer *syncer;
    pthread_t thread;
    bool started;
    pthread_cond_t work;
    struct job_queue queue;  // under the lock
};

enum { JOURNAL, SMALL, LARGE, LANES };
enum { PIECE_BYTES = 8 * 1024 * 1024 };

struct sup_syncer {
    pthread_mutex_t lock;
    struct lane lanes[LANES];
    struct job_queue done;  // under the lock
    bool stopping;          // under the lock
    int event;
};

// Large files go to the disk in pieces first: the file system makes others' syncs (the journal's)
// wait for what this one has under way, so that should never be much: beside the end of a GB, short
// tasks take 0.15 s at most instead of 0.5, and 0.3 with two pieces at a time. Not while the task
// runs: that competes with the syncs of a node's log and gains nothing. Only the sync after it
// makes anything durable.
static void write_in_pieces(int file) {
    const unsigned all =
        SYNC_FILE_RANGE_WAIT_BEFORE | SYNC_FILE_RANGE_WRITE | SYNC_FILE_RANGE_WAIT_AFTER;
    off_t size = lseek(file, 0, SEEK_END);
    for (off_t at = 0; at < size; at += PIECE_BYTES) {
        if (sync_file_range(file, at, PIECE_BYTES, all) != 0) {
            return;
        }
    }
}

static void run_job(struct sup_sync_job *job) {
    if (job->journal != NULL) {
        job->error = sup_journal_flush(job->journal) == NL_OK ? 0 : EIO;
        return;
    }
    job->error = 0;
    (void)NL_FAILPOINT("exit.before_sync");
    for (unsigned i = 0; i < 2; i++) {
        if (job->files[i] < 0) {
            continue;
        }
        write_in_pieces(job->files[i]);
        if (fdatasync(job->files[i]) != 0 && job->error == 0) {
            job->error = errno;
        }
        close(job->files[i]);
        job->files[i] = -1;
    }
}

// The counter can't be full: it is one for each job in the list.
static void tell(struct sup_syncer *s) {
    const uint64_t one = 1;
    (void)TEMP_FAILURE_RETRY(write(s->event, &one, sizeof one));
}

static struct sup_sync_job *next_job(struct lane *lane) {
    struct sup_syncer *s = lane->syncer;
    pthread_mutex_lock(&s->lock);
    while (STAILQ_EMPTY(&lane->queue) && !s->stopping) {
        pthread_cond_wait(&lane->work, &s->lock);
    }
    struct sup_sync_job *job = STAILQ_FIRST(&lane->queue);
    if (job != NULL) {
        STAILQ_REMOVE_HEAD(&lane->queue, queue);
    }
    pthread_mutex_unlock(&s->lock);
    return job;
}

static void finish_job(struct sup_syncer *s, struct sup_sync_job *job) {
    pthread_mutex_lock(&s->lock);
    STAILQ_INSERT_TAIL(&s->done, job, queue);
    pthread_mutex_unlock(&s->lock);
    tell(s);
}

static void *run_lane(void *user) {
    struct lane *lane = user;
    for (struct sup_sync_job *job = next_job(lane); job != NULL; job = next_job(lane)) {
        run_job(job);
        finish_job(lane->syncer, job);
    }
    return NULL;
}

static bool start_lane(struct lane *lane) {
    lane->started = lane->started || nl_thread_start(&lane->thread, run_lane, lane) == NL_OK;
    return lane->started;
}

int sup_syncer_new(struct sup_syncer **ret) {
    struct sup_syncer *s = calloc(1, sizeof *s);
    if (s == NULL) {
        return NL_ENOMEM;
    }
    s->event = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    if (s->event < 0) {
        free(s);
        return NL_EIO;
    }
    pthread_mutex_init(&s->lock, NULL);
    STAILQ_INIT(&s->done);
    for (unsigned i = 0; i < LANES; i++) {
        s->lanes[i].syncer = s;
        pthread_cond_init(&s->lanes[i].work, NULL);
        STAILQ_INIT(&s->lanes[i].queue);
    }
    *ret = s;
    return NL_OK;
}

void sup_syncer_free(struct sup_syncer *s) {
    if (s == NULL) {
        return;
    }
    pthread_mutex_lock(&s->lock);
    s->stopping = true;
    pthread_mutex_unlock(&s->lock);
    for (unsigned i = 0; i < LANES; i++) {
        pthread_cond_signal(&s->lanes[i].work);
        if (s->lanes[i].started) {
            pthread_join(s->lanes[i].thread, NULL);
        }
        pthread_cond_destroy(&s->lanes[i].work);
    }
    pthread_mutex_destroy(&s->lock);
    close(s->event);
    free(s);
}

int sup_syncer_fd(const struct sup_syncer *s) {
    return s->event;
}

void sup_syncer_add(struct sup_syncer *s, struct sup_sync_job *job) {
    unsigned by_size = job->bytes <= SUP_SYNC_SMALL_BYTES ? SMALL : LARGE;
    struct lane *lane = &s->lanes[job->journal != NULL ? JOURNAL : by_size];
    job->pending = true;
    if (job->journal == NULL && nl_disk_hangs()) {
        nl_disk_close(job->files[0]);
        nl_disk_close(job->files[1]);
        job->error = ETIMEDOUT;
        finish_job(s, job);
        return;
    }
    if (!start_lane(lane)) {
        run_job(job);
        finish_job(s, job);
        return;
    }
    pthread_mutex_lock(&s->lock);
    STAILQ_INSERT_TAIL(&lane->queue, job, queue);
    pthread_mutex_unlock(&s->lock);
    pthread_cond_signal(&lane->work);
}

static struct sup_sync_job *take_one(struct sup_syncer *s) {
    uint64_t count = 0;
    pthread_mutex_lock(&s->lock);
    struct sup_sync_job *job = STAILQ_FIRST(&s->done);
    if (job != NULL) {
        STAILQ_REMOVE_HEAD(&s->done, queue);
        job->pending = false;
    } else if (read(s->event, &count, sizeof count) < 0) {
        count = 0;  // was not set
    }
    pthread_mutex_unlock(&s->lock);
    return job;
}

struct sup_sync_job *sup_syncer_take(struct sup_syncer *s) {
    struct sup_sync_job *job = take_one(s);
    while (job != NULL && job->abandoned) {
        job = take_one(s);
    }
    return job;
}
