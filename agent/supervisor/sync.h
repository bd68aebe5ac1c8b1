// Syncs finished output and the journal on other threads. The supervisor's thread would otherwise
// stand still for as long as the disk takes: half a second for a GB.
//
// There are three threads, each started when it is first needed: one for the journal, one for
// output of up to SUP_SYNC_SMALL_BYTES, and one for larger output, so that a small job never waits
// behind a large one. The threads touch nothing but their queue and the files of the current job.
// Everything here is called on the supervisor's thread.
#ifndef NODELINK_AGENT_SUPERVISOR_SYNC_H
#define NODELINK_AGENT_SUPERVISOR_SYNC_H

#include <stddef.h>
#include <stdint.h>
#include <sys/queue.h>

#define SUP_SYNC_SMALL_BYTES (1024u * 1024u)

struct sup_journal;

// Embedded in what it is for. From add until take it belongs to the syncer and must stay.
struct sup_sync_job {
    struct sup_journal *journal;  // not NULL: flush this journal instead of `files`
    int files[2];                 // of stdout and stderr, -1: none; taken over, and closed
    uint64_t bytes;               // of both, to choose the thread
    int error;                    // after take: 0, or the first errno
    bool pending;                 // from add until take
    bool abandoned;               // set by its owner while it is pending: take does not return it
    STAILQ_ENTRY(sup_sync_job) queue;
};

struct sup_syncer;

// NL_ENOMEM, NL_EIO (no event descriptor).
int sup_syncer_new(struct sup_syncer **ret);
// Waits for what is under way and for what waits; NULL is allowed.
void sup_syncer_free(struct sup_syncer *s);
// Readable when sup_syncer_take has something; borrowed.
int sup_syncer_fd(const struct sup_syncer *s);
// Without a thread for it (no memory) the job is done here and now.
void sup_syncer_add(struct sup_syncer *s, struct sup_sync_job *job);
// A job that is done, NULL: none now.
struct sup_sync_job *sup_syncer_take(struct sup_syncer *s);

#endif
