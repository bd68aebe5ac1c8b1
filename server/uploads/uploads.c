#include "server/uploads/uploads.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/statvfs.h>
#include <unistd.h>
#include <utlist.h>
#include <xxhash.h>

#include "common/base/clock.h"
#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/base/failpoint.h"
#include "common/base/io.h"
#include "common/base/log.h"
#include "common/base/text.h"
#include "server/node/node_life.h"
#include "server/uploads/internal.h"
#include "server/uploads/references.h"

enum {
    AT_ONCE = 2,
    KEEP_MS = 10 * 60 * 1000,  // keep an upload this long after its last use
    // Keep an upload this long after a run that did not succeed on every host, so that the run can
    // be retried.

    SWEEP_MS = 1000,
    // Copying uploads from other nodes in advance pauses while this many fetches are running.
    FETCHES_MAX = 4,
    VERIFY_STEP = 4 << 20,
    // Larger files are not synced, because that would delay Raft's writes. The kernel writes them
    // back soon, and the checksum detects a file that a power failure has damaged.
    SYNC_BYTES_MAX = 64 << 20,
};

// Uploads must leave this much disk space free: what a node needs to act as leader, plus room for
// its log.
#define FREE_MIN ((uint64_t)256 << 20)

// Disk work for the thread pool.
struct job {
    uv_work_t work;
    enum { JOB_READ, JOB_WRITE, JOB_VERIFY, JOB_SYNC } kind;
    struct nl_upload *upload;
    struct nl_upload_reader *reader;  // JOB_READ only; NULL if the reader was closed
    nl_upload_written done;           // JOB_WRITE only
    void *user;
    uint64_t offset;
    size_t len;
    bool refused;    // JOB_WRITE only: the write would exceed uploads-max
    ssize_t result;  // bytes, or -errno
    uint8_t *data;   // owned; a read allocates it only when it starts
    struct job *prev, *next;
};

struct nl_upload_reader {
    struct nl_upload *upload;
    const struct nl_upload_events *events;
    void *user;
    struct job *job;  // its current read; NULL: none
    bool waits;       // the read is waiting for data to arrive
    uint64_t offset;
    size_t len;
    struct nl_upload_reader *prev, *next;
};

struct nl_uploads {
    struct nl_server *server;
    struct nl_upload *all;
    struct job *queue;
    unsigned running;
    uint64_t bytes;  // total size of all uploads
    struct nl_upload_references *needs;
    bool loaded;  // the stored files were loaded
    bool stopping;
    uv_timer_t sweep;
};

struct nl_server *nl_uploads_server(const struct nl_uploads *uploads) {
    return uploads->server;
}

const char *nl_upload_id(const struct nl_upload *u) {
    return u->id;
}

uint64_t nl_upload_size(const struct nl_upload *u) {
    return u->size;
}

const char *nl_upload_error(const struct nl_upload *u) {
    return u->error;
}

bool nl_upload_is_finished(const struct nl_upload *u) {
    return u->finished;
}

uint64_t nl_upload_sum(const struct nl_upload *u) {
    return XXH3_64bits_digest(u->sum);
}

// ---- setup and cleanup -----------------------------------------------------

// Loads the stored uploads on first use, because the node locks its data directory only after this
// module is created.
static void load_uploads_once(struct nl_uploads *uploads) {
    if (!uploads->loaded && !uploads->stopping) {
        uploads->loaded = true;
        nl_upload_files_load(uploads);
    }
}

static struct nl_upload *add_upload(struct nl_uploads *uploads, const char *id) {
    struct nl_upload *u = calloc(1, sizeof *u);
    XXH3_state_t *sum = XXH3_createState();
    if (u == NULL || sum == NULL) {
        XXH3_freeState(sum);
        free(u);
        return NULL;
    }
    XXH3_64bits_reset(sum);
    *u = (struct nl_upload){
        .uploads = uploads, .fd = -1, .sum = sum, .idle_since_ms = nl_clock_mono_ms()};
    snprintf(u->id, sizeof u->id, "%s", id);
    DL_APPEND(uploads->all, u);
    return u;
}

// Frees the upload and deletes its file. While the node is stopping, a complete file stays on disk.
static void free_upload(struct nl_upload *u) {
    nl_upload_fetch_stop(u);
    DL_DELETE(u->uploads->all, u);
    u->uploads->bytes -= u->size;
    if (u->file[0] != '\0' && (!u->uploads->stopping || !nl_upload_file_is_published(u))) {
        nl_upload_file_remove(u);
    }
    nl_upload_file_close(u);
    XXH3_freeState(u->sum);
    free(u);
}

struct nl_upload *nl_upload_make(struct nl_uploads *uploads, const char *id, char *error,
                                 size_t size) {
    load_uploads_once(uploads);
    struct nl_upload *u = add_upload(uploads, id);
    if (u != NULL && (u->fd = nl_upload_file_create(uploads, u->file)) >= 0) {
        return u;
    }
    snprintf(error, size, "can't create a file in this node's data-dir: %s",
             u != NULL ? strerror(errno) : "out of memory");
    if (u != NULL) {
        free_upload(u);
    }
    return NULL;
}

static struct nl_upload *find_upload(struct nl_uploads *uploads, const char *id) {
    struct nl_upload *u;
    load_uploads_once(uploads);
    DL_FOREACH (uploads->all, u) {
        if (strcmp(u->id, id) == 0 && !u->broken) {
            return u;
        }
    }
    return NULL;
}

// ---- retention -------------------------------------------------------------

static bool is_needed(const struct nl_upload *u) {
    return !u->broken && nl_upload_references_has(u->uploads->needs, u->id);
}

// Refreshes the table of uploads that are still needed. Returns false while the node is starting,
// because its state may still lack the latest runs.
static bool update_references(struct nl_uploads *uploads) {
    const struct nl_server *server = uploads->server;
    if (server->cluster == NULL || !nl_node_life_is_ready(server->life)) {
        return false;
    }
    nl_upload_references_update(uploads->needs, nl_cluster_state(server->cluster));
    return true;
}

void nl_uploads_on_task(struct nl_uploads *uploads, const struct nl_task *task) {
    nl_upload_references_on_task(uploads->needs, task);
}

void nl_uploads_on_restored(struct nl_uploads *uploads) {
    nl_upload_references_reset(uploads->needs);
}

// Whether this is an interrupted upload that a client may resume.
static bool is_resumable(const struct nl_upload *u) {
    return !u->finished && !u->broken && u->size > 0 && nl_upload_id_key(u->id) != NULL;
}

static void free_upload_if_unused(struct nl_upload *u) {
    if (u->refs > 0 || u->busy > 0) {
        return;
    }
    if (!u->uploads->stopping && u->fetch != NULL && is_needed(u)) {
        return;
    }
    if (u->uploads->stopping || !(u->finished || is_resumable(u))) {
        free_upload(u);
    } else {
        nl_upload_fetch_stop(u);  // no reader or task needs the missing data
        nl_upload_file_close(u);
    }
}

// Makes room for `len` more bytes by deleting uploads that nothing reads or needs, the oldest
// first. Returns false if that is not enough.
static bool make_room_for(struct nl_uploads *uploads, const struct nl_upload *growing, size_t len) {
    uint64_t max = uploads->server->settings->uploads_max;
    if (uploads->bytes + len > max) {
        update_references(uploads);
    }
    while (uploads->bytes + len > max) {
        struct nl_upload *u, *oldest = NULL;
        DL_FOREACH (uploads->all, u) {
            bool idle = u != growing && u->refs == 0 && u->busy == 0 && !is_needed(u);
            if (idle && (oldest == NULL || u->idle_since_ms < oldest->idle_since_ms)) {
                oldest = u;
            }
        }
        if (oldest == NULL) {
            return false;
        }
        free_upload(oldest);
    }
    return true;
}

static bool is_kept_for_retry(struct nl_upload *u, uint64_t now) {
    const struct nl_cluster *cluster = u->uploads->server->cluster;
    if (u->finished && now >= u->keep_until_ms) {
        if (nl_upload_has_failed_run(u->uploads->needs, nl_cluster_state(cluster), u->id)) {
            u->keep_until_ms = now + KEEP_MS;
        }
    }
    return now < u->keep_until_ms;
}

static bool start_replication(void *user, const char *id) {
    struct nl_uploads *uploads = user;
    struct nl_upload *u = find_upload(uploads, id), *other;
    char error[256];
    unsigned fetches = 0;
    if (u != NULL && (u->finished || u->verifying || u->original || u->fetch != NULL)) {
        return false;
    }
    DL_FOREACH (uploads->all, other) {
        fetches += other->fetch != NULL;
    }
    if (fetches >= FETCHES_MAX) {
        return false;
    }
    u = u != NULL ? u : nl_upload_make(uploads, id, error, sizeof error);
    if (u != NULL && nl_upload_fetch_start(u) != NL_OK) {
        free_upload_if_unused(u);
    }
    return true;
}

static void start_sync(struct nl_upload *u);

static void sync_or_expire_upload(struct nl_upload *u, uint64_t now) {
    if (is_needed(u) && (u->finished || u->fetch != NULL)) {
        u->idle_since_ms = now;
        if (u->finished && !u->synced && u->size <= SYNC_BYTES_MAX) {
            start_sync(u);
        }
        return;
    }
    uint64_t keep_ms = NL_FAILPOINT("uploads.expire") ? 0 : KEEP_MS;
    if (now - u->idle_since_ms < keep_ms) {
        return;
    }
    if (u->refs == 0 && u->busy == 0) {
        if (!is_kept_for_retry(u, now)) {
            free_upload(u);
        }
    } else if (u->original && !u->has_writer && !u->finished && !u->broken) {
        nl_upload_break(u, "the client disconnected before the upload was complete");
    }
}

static void on_sweep_timer(uv_timer_t *timer) {
    struct nl_uploads *uploads = timer->data;
    struct nl_upload *u, *next;
    if (!update_references(uploads)) {
        return;
    }
    load_uploads_once(uploads);
    uint64_t now = nl_clock_mono_ms();
    DL_FOREACH_SAFE (uploads->all, u, next) {
        sync_or_expire_upload(u, now);
    }
    nl_upload_references_replicate(uploads->needs, now, start_replication, uploads);
}

// ---- the pool --------------------------------------------------------------

// Writes one piece to disk. Runs in libuv's thread pool.
static void write_piece(struct job *job) {
    struct statvfs fs;
    if (job->refused) {
        job->result = -EDQUOT;
        return;
    }
    if (fstatvfs(job->upload->fd, &fs) == 0 &&
        (uint64_t)fs.f_bavail * fs.f_frsize < FREE_MIN + job->len) {
        job->result = -ENOSPC;
        return;
    }
    if (!nl_pwrite_all(job->upload->fd, job->data, job->len, (off_t)job->offset)) {
        job->result = -errno;
        return;
    }
    XXH3_64bits_update(job->upload->sum, job->data, job->len);
    job->result = (ssize_t)job->len;
}

static void work(uv_work_t *req) {
    struct job *job = req->data;
    if (job->result != 0) {
        return;  // the file could not be opened
    }
    if (job->kind == JOB_WRITE) {
        write_piece(job);
    } else if (job->kind == JOB_VERIFY) {
        job->result = nl_upload_file_hash(job->upload, job->offset, job->len) ? 0 : -EIO;
    } else if (job->kind == JOB_SYNC) {
        job->result = nl_upload_file_sync(job->upload) ? 0 : -EIO;
    } else if (job->len > 0) {
        job->data = malloc(job->len);
        ssize_t n = job->data != NULL
                        ? pread(job->upload->fd, job->data, job->len, (off_t)job->offset)
                        : -1;
        job->result = n > 0 ? n : -(job->data == NULL ? ENOMEM : n < 0 ? errno : EIO);
    }
}

static void start_queued_jobs(struct nl_uploads *uploads);

static void on_read_done(struct job *job) {
    struct nl_upload_reader *r = job->reader;
    const struct nl_upload *u = job->upload;
    if (r == NULL) {
        return;
    }
    r->job = NULL;
    if (job->result < 0) {
        char why[128];
        snprintf(why, sizeof why, "the node can't read its copy: %s", strerror((int)-job->result));
        r->events->on_broken(r->user, why);
        return;
    }
    bool end = u->finished && job->offset + (uint64_t)job->result >= u->size;
    r->events->on_data(r->user, job->data, (size_t)job->result, end);
}

static void wake_waiting_readers(struct nl_upload *u);

static void on_write_done(struct job *job) {
    struct nl_upload *u = job->upload;
    const char *node = u->uploads->server->settings->node_name;
    uint64_t max = u->uploads->server->settings->uploads_max;
    int rv = NL_EFULL;
    if (job->result >= 0) {
        u->size += job->len;
        u->uploads->bytes += job->len;
        rv = NL_OK;
    } else if (job->result == -EDQUOT && u->size + job->len > max) {
        snprintf(u->error, sizeof u->error,
                 "the upload is larger than node %s's limit for uploads, %" PRIu64
                 " bytes (uploads-max); send less at once, or raise the limit",
                 node, max);
    } else if (job->result == -EDQUOT) {
        snprintf(u->error, sizeof u->error,
                 "node %s has reached its limit for uploads, %" PRIu64
                 " bytes (uploads-max); try again when other "
                 "copies have finished, or raise the limit",
                 node, max);
    } else if (job->result == -ENOSPC) {
        snprintf(u->error, sizeof u->error,
                 "the disk of node %s is nearly full; free some space, or copy to one agent at a "
                 "time, which uses no space on the node",
                 node);
    } else {
        snprintf(u->error, sizeof u->error, "node %s can't write to its disk: %s", node,
                 strerror((int)-job->result));
        rv = NL_EIO;
    }
    bool told = u->writing;
    u->writing = u->written_to = false;
    if (told) {
        job->done(job->user, rv);
    }
}

static void queue_disk_job(struct job *job);

static void start_sync(struct nl_upload *u) {
    struct job *job = calloc(1, sizeof *job);
    if (job != NULL) {
        *job = (struct job){.kind = JOB_SYNC, .upload = u};
        u->synced = true;
        queue_disk_job(job);
    }
}

static bool start_verify(struct nl_upload *u, uint64_t offset) {
    struct job *job = calloc(1, sizeof *job);
    uint64_t left = u->size - offset;
    if (job != NULL) {
        *job = (struct job){.kind = JOB_VERIFY,
                            .upload = u,
                            .offset = offset,
                            .len = left < VERIFY_STEP ? (size_t)left : VERIFY_STEP};
        queue_disk_job(job);
    }
    return job != NULL;
}

// Replaces a damaged upload with an empty file, which is then filled from another node.
static void replace_damaged_file(struct nl_upload *u) {
    nl_log(NL_LOG_WARN, "files", "a stored upload is damaged; fetching it from another node",
           "upload", u->id, NULL);
    nl_upload_file_remove(u);
    nl_upload_file_close(u);
    u->uploads->bytes -= u->size;
    u->size = 0;
    XXH3_64bits_reset(u->sum);
    u->fd = nl_upload_file_create(u->uploads, u->file);
    if (u->fd < 0 || nl_upload_fetch_start(u) != NL_OK) {
        nl_upload_break(u, "the node's copy of the upload is damaged and cannot be replaced");
    }
}

static void on_verify_done(const struct job *job) {
    struct nl_upload *u = job->upload;
    uint64_t end = job->offset + job->len;
    if (u->uploads->stopping || (job->result == 0 && end < u->size && start_verify(u, end))) {
        return;
    }
    u->verifying = false;
    if (job->result == 0 && end == u->size && nl_upload_file_matches(u)) {
        u->finished = true;
        wake_waiting_readers(u);
    } else {
        replace_damaged_file(u);
    }
}

bool nl_upload_adopt(struct nl_uploads *uploads, const char *id, const char *file, int fd,
                     uint64_t size) {
    struct nl_upload *u = add_upload(uploads, id);
    if (u == NULL) {
        return false;
    }
    snprintf(u->file, sizeof u->file, "%s", file);
    u->fd = fd;
    u->size = size;
    u->verifying = true;
    uploads->bytes += size;
    if (!start_verify(u, 0)) {
        u->fd = -1;
        u->file[0] = '\0';  // keep the file on disk
        free_upload(u);
        return false;
    }
    return true;
}

static void on_disk_job_done(uv_work_t *req, int status) {
    (void)status;
    struct job *job = req->data;
    struct nl_upload *u = job->upload;
    struct nl_uploads *uploads = u->uploads;
    uploads->running--;
    if (job->kind == JOB_WRITE) {
        on_write_done(job);
        wake_waiting_readers(u);
    } else if (job->kind == JOB_VERIFY) {
        on_verify_done(job);
    } else if (job->kind == JOB_READ) {
        on_read_done(job);
    } else if (job->result != 0) {
        nl_log(NL_LOG_WARN, "files", "cannot sync an upload to disk", "upload", u->id, NULL);
    }
    u->busy--;
    free_upload_if_unused(u);
    free(job->data);
    free(job);
    start_queued_jobs(uploads);
}

static void start_queued_jobs(struct nl_uploads *uploads) {
    while (uploads->queue != NULL && uploads->running < AT_ONCE) {
        struct job *job = uploads->queue;
        DL_DELETE(uploads->queue, job);
        uploads->running++;
        job->result = -nl_upload_file_open(job->upload);
        uv_queue_work(uploads->server->loop, &job->work, work, on_disk_job_done);
    }
}

static void queue_disk_job(struct job *job) {
    struct nl_uploads *uploads = job->upload->uploads;
    job->work.data = job;
    job->upload->busy++;
    DL_APPEND(uploads->queue, job);
    start_queued_jobs(uploads);
}

// ---- writing ---------------------------------------------------------------

// Attaches a client as the writer.
static struct nl_upload *attach_writer(struct nl_upload *u) {
    u->refs++;
    u->original = u->has_writer = true;
    return u;
}

int nl_upload_begin(struct nl_uploads *uploads, const char *user, const char *key,
                    struct nl_upload **ret, char *error, size_t size) {
    char id[NL_UPLOAD_ID_SIZE];
    nl_upload_id_make(nl_cluster_id(uploads->server->cluster), user, key, id);
    struct nl_upload *u = nl_upload_make(uploads, id, error, size);
    if (u == NULL) {
        return NL_EIO;
    }
    *ret = attach_writer(u);
    return NL_OK;
}

static bool id_has_key(const char *id, const char *key) {
    const char *own = nl_upload_id_key(id);
    return own != NULL && strncmp(own, key, NL_UPLOAD_KEY_LEN) == 0;
}

// Finds the upload to resume. If `id` is empty, matches only an upload that is unused or complete,
// because another client may be uploading the same data with the same key right now.
static struct nl_upload *find_upload_to_resume(const struct nl_uploads *uploads, const char *user,
                                               const char *key, const char *id) {
    struct nl_upload *u, *found = NULL;
    DL_FOREACH (uploads->all, u) {
        bool unused = u->refs == 0 || u->finished || (u->original && !u->has_writer);
        bool named = *id != '\0' ? strcmp(u->id, id) == 0 : unused;
        if (named && !u->broken && id_has_key(u->id, key) && nl_upload_is_of(u->id, user)) {
            found = u;
        }
    }
    return found;
}

int nl_upload_take_over(struct nl_uploads *uploads, const char *user, const char *key,
                        const char *id, struct nl_upload **ret) {
    load_uploads_once(uploads);
    struct nl_upload *u = find_upload_to_resume(uploads, user, key, id);
    if (u == NULL || u->verifying) {
        return u == NULL ? NL_ENOTFOUND : NL_EBUSY;
    }
    if (u->finished) {
        u->refs++;
        *ret = u;
        return NL_OK;
    }
    // The previous writer is still attached, because this node has not noticed its disconnect yet.
    if (u->has_writer) {
        return NL_EBUSY;
    }
    nl_upload_fetch_stop(u);
    if (u->written_to) {
        return NL_EBUSY;
    }
    // If the upload was started on another node, give it a new ID. That node may have more data
    // under the old ID, and would never receive the rest.
    if (strtoull(u->id, NULL, 10) != nl_cluster_id(uploads->server->cluster)) {
        nl_upload_id_make(nl_cluster_id(uploads->server->cluster), user, key, u->id);
    }
    *ret = attach_writer(u);
    return NL_OK;
}

int nl_upload_write(struct nl_upload *u, const void *data, size_t len, nl_upload_written done,
                    void *user) {
    struct job *job = calloc(1, sizeof *job);
    uint8_t *copy = len > 0 ? malloc(len) : NULL;
    if (job == NULL || copy == NULL) {
        free(job);
        free(copy);
        return len > 0 ? NL_ENOMEM : NL_EINVAL;
    }
    memcpy(copy, data, len);
    *job = (struct job){.kind = JOB_WRITE,
                        .upload = u,
                        .done = done,
                        .user = user,
                        .offset = u->size,
                        .len = len,
                        .refused = !make_room_for(u->uploads, u, len),
                        .data = copy};
    u->writing = u->written_to = true;
    queue_disk_job(job);
    return NL_OK;
}

void nl_upload_finish(struct nl_upload *u) {
    if (!u->finished) {
        nl_upload_file_publish(u);
    }
    u->finished = true;
    wake_waiting_readers(u);
}

static void release_upload(struct nl_upload *u) {
    u->idle_since_ms = nl_clock_mono_ms();
    u->refs--;
    free_upload_if_unused(u);
}

void nl_upload_unref(struct nl_upload *u) {
    if (u == NULL) {
        return;
    }
    u->writing = u->has_writer = false;
    if (!u->finished && nl_upload_id_key(u->id) == NULL) {
        nl_upload_break(u, "the client disconnected before the upload was complete");
    }
    release_upload(u);
}

void nl_upload_break(struct nl_upload *u, const char *why) {
    struct nl_upload_reader *r, *next;
    if (why != u->error) {
        nl_text_format(u->error, sizeof u->error, "%s", why);
    }
    if (u->readers == NULL && !u->original && is_needed(u)) {
        nl_log(NL_LOG_WARN, "files", "cannot copy an upload that a run, schedule or task needs",
               "upload", u->id, "error", u->error, NULL);
    }
    u->broken = true;
    u->refs++;  // keep the upload alive until all readers are notified
    DL_FOREACH_SAFE (u->readers, r, next) {
        r->events->on_broken(r->user, u->error);
    }
    u->refs--;
    free_upload_if_unused(u);
}

// ---- reading ---------------------------------------------------------------

int nl_upload_open(struct nl_uploads *uploads, const char *id, bool only_original,
                   const struct nl_upload_events *events, void *user,
                   struct nl_upload_reader **ret) {
    char error[256];
    struct nl_upload *u = find_upload(uploads, id);
    if (only_original && u != NULL && u->verifying) {
        return NL_EBUSY;
    }
    if (only_original && (u == NULL || !(u->original || u->finished))) {
        return NL_ENOTFOUND;
    }
    struct nl_upload_reader *r = calloc(1, sizeof *r);
    if (r == NULL) {
        return NL_ENOMEM;
    }
    if (u == NULL) {
        u = nl_upload_make(uploads, id, error, sizeof error);
        if (u == NULL || nl_upload_fetch_start(u) != NL_OK) {
            free(r);
            if (u != NULL) {
                free_upload(u);
            }
            return NL_ENOMEM;
        }
    }
    bool incomplete = !u->original && !u->finished && !u->verifying;
    if (incomplete && u->fetch == NULL && nl_upload_fetch_start(u) != NL_OK) {
        free(r);  // the fetch for an abandoned upload could not be restarted
        return NL_ENOMEM;
    }
    *r = (struct nl_upload_reader){.upload = u, .events = events, .user = user};
    u->refs++;
    DL_APPEND(u->readers, r);
    *ret = r;
    return NL_OK;
}

static void start_read(struct nl_upload_reader *r) {
    struct nl_upload *u = r->upload;
    uint64_t there = u->size > r->offset ? u->size - r->offset : 0;
    struct job *job = calloc(1, sizeof *job);
    r->waits = job == NULL;  // out of memory; retried when the upload next changes
    if (job != NULL) {
        *job = (struct job){.upload = u,
                            .reader = r,
                            .offset = r->offset,
                            .len = there < r->len ? (size_t)there : r->len};
        r->job = job;
        queue_disk_job(job);
    }
}

static bool is_data_available(const struct nl_upload_reader *r) {
    return !r->upload->verifying && (r->upload->size > r->offset || r->upload->finished);
}

static void wake_waiting_readers(struct nl_upload *u) {
    struct nl_upload_reader *r;
    DL_FOREACH (u->readers, r) {
        if (r->waits && is_data_available(r)) {
            start_read(r);
        }
    }
}

bool nl_upload_is_complete(const struct nl_upload_reader *r) {
    return r->upload->finished && !r->upload->broken;
}

void nl_upload_read(struct nl_upload_reader *r, uint64_t offset, size_t len) {
    r->offset = offset;
    r->len = len;
    r->waits = true;
    if (is_data_available(r)) {
        start_read(r);
    }
}

void nl_upload_close(struct nl_upload_reader *r) {
    if (r == NULL) {
        return;
    }
    if (r->job != NULL) {
        r->job->reader = NULL;
    }
    struct nl_upload *u = r->upload;
    DL_DELETE(u->readers, r);
    free(r);
    release_upload(u);
}

// ---- all uploads -----------------------------------------------------------

struct nl_uploads *nl_uploads_new(struct nl_server *server) {
    struct nl_uploads *uploads = calloc(1, sizeof *uploads);
    if (uploads != NULL && (uploads->needs = nl_upload_references_new()) == NULL) {
        free(uploads);
        return NULL;
    }
    if (uploads != NULL) {
        uploads->server = server;
        uv_timer_init(server->loop, &uploads->sweep);
        uploads->sweep.data = uploads;
        uv_timer_start(&uploads->sweep, on_sweep_timer, SWEEP_MS, SWEEP_MS);
    }
    return uploads;
}

void nl_uploads_stop(struct nl_uploads *uploads) {
    struct nl_upload *u, *next;
    if (uploads == NULL) {
        return;
    }
    uploads->stopping = true;
    uv_timer_stop(&uploads->sweep);
    DL_FOREACH_SAFE (uploads->all, u, next) {
        nl_upload_fetch_stop(u);
        free_upload_if_unused(u);
    }
}

bool nl_uploads_idle(const struct nl_uploads *uploads) {
    return uploads->all == NULL;
}

static void on_sweep_closed(uv_handle_t *handle) {
    struct nl_uploads *uploads = handle->data;
    nl_upload_references_free(uploads->needs);
    free(uploads);
}

void nl_uploads_close(struct nl_uploads *uploads) {
    if (uploads != NULL) {
        uv_close((uv_handle_t *)&uploads->sweep, on_sweep_closed);
    }
}
