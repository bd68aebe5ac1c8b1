// The sink is the receiving side of a file copy. This file parses the stream, creates directories
// and answers queries. The other sink_*.c files handle files, links and resuming.
#include "common/tree/sink.h"

#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/tree/existing.h"
#include "common/tree/path.h"
#include "common/tree/request.h"
#include "common/tree/sink_internal.h"

enum { FOLDERS_OVER_MAX = 1024, ROUNDS_MAX = 2, END_LEN = 8 + NL_SHA256_LEN };

#define NOT_CREATED "not created, because its %s cannot be set: %s"

// ---- reporting -------------------------------------------------------------

void nl_sink_set_cause(struct nl_tree_sink *s, enum nl_tree_cause cause) {
    if (s->options.cause != NULL && cause > NL_TREE_CAUSE_OTHER) {
        *s->options.cause = cause;
    }
}

const char *nl_sink_describe(struct nl_tree_sink *s, int error) {
    nl_sink_set_cause(s, nl_tree_cause_of_errno(error));
    return strerror(error);
}

int nl_sink_fail(struct nl_tree_sink *s, const char *fmt, ...) {
    va_list args;
    va_start(args, fmt);
    nl_text_vformat(s->error, sizeof s->error, fmt, args);
    va_end(args);
    return NL_EIO;
}

static const char *format_display_path(const struct nl_tree_sink *s, const char *name,
                                       char out[NL_TREE_PATH_SIZE]) {
    if (s->options.out_fd >= 0) {
        return strcmp(s->options.target, "-") == 0 ? "standard output" : s->options.target;
    }
    return nl_tree_target_show(&s->target, name, out);
}

int nl_sink_fail_entry(struct nl_tree_sink *s, const char *cause) {
    char path[NL_TREE_PATH_SIZE];
    return nl_sink_fail(s, "%.450s: %s", format_display_path(s, s->name, path), cause);
}

int nl_sink_fail_damaged(struct nl_tree_sink *s) {
    return nl_sink_fail(s, "the stream is damaged");
}

static void warn_about_path(struct nl_tree_sink *s, const char *name, const char *cause) {
    char path[NL_TREE_PATH_SIZE], text[NL_TREE_PATH_SIZE + 300];
    snprintf(text, sizeof text, "%s: %s", format_display_path(s, name, path), cause);
    s->totals.notes++;
    s->incomplete = true;
    s->options.on_note(s->options.user, text);
}

void nl_sink_note(struct nl_tree_sink *s, const char *fmt, ...) {
    char cause[256];
    va_list args;
    va_start(args, fmt);
    nl_text_vformat(cause, sizeof cause, fmt, args);
    va_end(args);
    warn_about_path(s, s->name, cause);
}

void nl_sink_note_not_created(struct nl_tree_sink *s, const char *other) {
    bool in_folder = strchr(s->name, '/') != NULL;
    size_t len = strlen(s->failed_dir);
    if (len > 0 && strncmp(s->name, s->failed_dir, len) == 0 && s->name[len] == '/') {
        return;  // the failure of the parent directory was already reported
    }
    if (other != NULL) {
        nl_sink_note(s, "%s has this name", other);
    } else if (in_folder && (errno == EXDEV || errno == ELOOP)) {
        nl_sink_note(s, "its folder leads out of the target");
    } else {
        nl_sink_note(s, "%s", nl_sink_describe(s, errno));
    }
}

static void on_attribute_failure(void *user, const char *name, const char *what) {
    char cause[256];
    snprintf(cause, sizeof cause, "its %s can't be set: %s", what, nl_sink_describe(user, errno));
    warn_about_path(user, name, cause);
}

void nl_sink_note_not_set(struct nl_tree_sink *s, const char *what) {
    on_attribute_failure(s, s->name, what);
}

static void report_change(struct nl_tree_sink *s, bool is_folder) {
    char buffer[NL_TREE_PATH_SIZE], path[NL_TREE_PATH_SIZE + 1];
    if (s->options.on_change != NULL) {
        const char *shown = format_display_path(s, s->name, buffer);
        bool needs_slash = is_folder && shown[0] != '\0' && shown[strlen(shown) - 1] != '/';
        snprintf(path, sizeof path, "%s%s", shown, needs_slash ? "/" : "");
        s->options.on_change(s->options.user, path);
    }
}

void nl_sink_report(struct nl_tree_sink *s, bool changed) {
    if (changed) {
        report_change(s, false);
    } else {
        s->totals.unchanged++;
    }
}

bool nl_sink_could_write(struct nl_tree_sink *s, const struct nl_tree_dir *dir) {
    bool writable = faccessat(dir->fd, ".", W_OK | X_OK, AT_EACCESS) == 0;
    if (!writable) {
        nl_sink_note_not_created(s, NULL);
    }
    return writable;
}

const char *nl_tree_sink_error(const struct nl_tree_sink *s) {
    return s->error;
}

void nl_tree_sink_totals(const struct nl_tree_sink *s, struct nl_tree_totals *ret) {
    *ret = s->totals;
}

// ---- directories -----------------------------------------------------------

int nl_sink_commit(struct nl_tree_sink *s) {
    int rv = nl_tree_batch_commit(&s->batch, &s->target, s->error, sizeof s->error);
    if (rv != NL_OK) {
        nl_sink_set_cause(s, nl_tree_cause_of_errno(errno));
    }
    nl_tree_folders_settle(&s->folders, &s->target, on_attribute_failure, s);
    return rv;
}

static bool is_owner_requested(const struct nl_tree_sink *s) {
    return s->options.uid != (uid_t)-1 || s->options.gid != (gid_t)-1;
}

static bool can_set_requested_owner(const struct nl_tree_sink *s, int dir) {
    const struct nl_tree_attributes a = {.uid = s->options.uid, .gid = s->options.gid};
    bool can = nl_tree_can_own(&s->policy, dir, &a);
    errno = EPERM;
    return can;
}

bool nl_sink_rejects_new_entry(struct nl_tree_sink *s, const char *what) {
    bool requested = strcmp(what, "owner") == 0 ? is_owner_requested(s) : s->options.set_mode;
    if (requested) {
        nl_sink_note(s, NOT_CREATED, what, nl_sink_describe(s, errno));
    } else {
        nl_sink_note_not_set(s, what);
    }
    return requested;
}

bool nl_sink_could_own(struct nl_tree_sink *s, const struct nl_tree_dir *dir) {
    return can_set_requested_owner(s, dir->fd) || !nl_sink_rejects_new_entry(s, "owner");
}

static void count_folder(struct nl_tree_sink *s, bool changed) {
    s->totals.folders++;
    if (changed) {
        s->totals.changed_folders++;
        report_change(s, true);
    }
}

static bool takes_target_name(const struct nl_tree_sink *s, const struct nl_tree_entry *e) {
    return s->target.as != NULL && strchr(e->name, '/') == NULL &&
           strcmp(e->name, NL_TREE_CONTENTS) != 0;
}

// Marks the target as an unfinished copy of this directory, so that a retry finds it.
static void mark_unfinished(struct nl_tree_sink *s, const struct nl_tree_entry *e) {
    s->origin = nl_tree_origin_of(e);
    nl_tree_origin_write(s->target.root, s->target.as, s->origin, NULL);
}

// Gives a new directory its owner at once, because a resumed copy would leave that unchanged. A
// failure is reported when the directory gets its other attributes.
static void preserve_owner(const struct nl_tree_sink *s, const struct nl_tree_location *at,
                           const struct nl_tree_attributes *a) {
    if (s->options.preserve) {
        (void)nl_tree_own_folder(at->dir->fd, at->name, a->uid, a->gid);
    }
}

// Returns whether the directory exists afterwards.
static bool create_dir(struct nl_tree_sink *s, const struct nl_tree_entry *e,
                       const struct nl_tree_location *at, const struct nl_tree_attributes *a) {
    if (s->options.dry_run) {
        if (nl_sink_could_write(s, at->dir) && nl_sink_could_own(s, at->dir)) {
            count_folder(s, true);
        }
        return false;
    }
    bool created = mkdirat(at->dir->fd, at->name, (e->mode & 0777) | 0700) == 0;
    if (!created && errno != EEXIST) {  // EEXIST: another copy has just created it
        nl_sink_note_not_created(s, NULL);
        return false;
    }
    // Set the owner now, because a resumed copy would treat the directory as one that already
    // existed and leave its owner unchanged.
    if (is_owner_requested(s) &&
        nl_tree_own_folder(at->dir->fd, at->name, s->options.uid, s->options.gid) != NL_OK) {
        nl_sink_rejects_new_entry(s, "owner");
        if (created) {
            unlinkat(at->dir->fd, at->name, AT_REMOVEDIR);
        }
        return false;
    }
    preserve_owner(s, at, a);
    if (takes_target_name(s, e)) {
        mark_unfinished(s, e);
    }
    count_folder(s, true);
    return true;
}

// If the target directory was created to hold the contents of a source directory, removes the group
// and other permissions that the source lacks.
static void restrict_root_mode(struct nl_tree_sink *s, mode_t mode) {
    struct stat st;
    if (fstat(s->target.root, &st) != 0 ||
        ((st.st_mode & 077 & ~mode) != 0 &&
         fchmod(s->target.root, st.st_mode & (07700 | (mode & 077))) != 0)) {
        nl_sink_note_not_set(s, "mode");
    }
}

// Removes the owner from `a` unless this copy has created the directory. Otherwise a copy of
// overlay/etc would give /etc to the owner of the source.
static bool reuse_dir(struct nl_tree_sink *s, mode_t mode, const struct nl_tree_location *at,
                      struct nl_tree_attributes *a) {
    char path[NL_TREE_PATH_SIZE];
    struct stat st;
    nl_tree_target_path(&s->target, s->name, path);
    const char *other =
        nl_tree_blocks_folder(at->dir->fd, at->name, s->target.open_folder, s->target.root, path);
    if (other != NULL && fstatat(at->dir->fd, at->name, &st, AT_SYMLINK_NOFOLLOW) == 0 &&
        S_ISLNK(st.st_mode)) {
        nl_sink_note(
            s,
            "is a symbolic link that does not lead to a directory within the target; "
            "to copy through it, use DIRECTORY/. as the source and the link as the target");
        return false;
    }
    if (other != NULL) {
        nl_sink_note_not_created(s, other);
        return false;
    }
    bool is_new = s->target.created && strcmp(path, ".") == 0;
    if (!is_new) {
        a->uid = (uid_t)-1;
        a->gid = (gid_t)-1;
    }
    if (is_new && !s->options.dry_run) {
        restrict_root_mode(s, mode);
        preserve_owner(s, at, a);
    } else if (!s->options.dry_run) {
        nl_tree_part_sweep(at->dir->fd, at->name);
    }
    bool differs = s->options.preserve && fstatat(at->dir->fd, at->name, &st, 0) == 0 &&
                   (st.st_mode & 07777) != a->mode;
    count_folder(s, differs || is_new);
    return true;
}

static int create_or_reuse_dir(struct nl_tree_sink *s, const struct nl_tree_entry *e) {
    struct nl_tree_attributes source = nl_tree_source_attributes(&s->policy, e);
    struct nl_tree_attributes a = nl_tree_choose_attributes(&s->policy, &source, e->type, NULL, 0);
    struct nl_tree_location at;
    struct stat st;
    if (!nl_tree_target_locate(&s->target, e->name, &at)) {
        if (s->options.dry_run && errno == ENOENT) {
            count_folder(s, true);
        } else {
            nl_sink_note_not_created(s, NULL);
        }
        return NL_OK;
    }
    bool exists = fstatat(at.dir->fd, at.name, &st, AT_SYMLINK_NOFOLLOW) == 0
                      ? reuse_dir(s, e->mode, &at, &a)
                      : create_dir(s, e, &at, &a);
    nl_tree_dir_unref(at.dir);
    if (exists && !s->options.dry_run && s->target.origin.state != NL_TREE_UNMARKED &&
        takes_target_name(s, e)) {
        mark_unfinished(s, e);
    }
    if (exists && s->options.preserve && !s->options.dry_run &&
        nl_tree_folders_enter(&s->folders, e->name, &a) != NL_OK) {
        return nl_sink_fail(s, "out of memory");
    }
    return NL_OK;
}

static int handle_dir_entry(struct nl_tree_sink *s, const struct nl_tree_entry *e) {
    const struct nl_tree_totals before = s->totals;
    int rv = create_or_reuse_dir(s, e);
    if (s->totals.folders == before.folders && s->totals.notes > before.notes) {
        memcpy(s->failed_dir, s->name, sizeof s->failed_dir);
    }
    return rv;
}

// ---- entries ---------------------------------------------------------------

static int start_request(struct nl_tree_sink *s) {
    const struct nl_tree_sink_options *o = &s->options;
    nl_tree_request_free(s->request);
    s->request = NULL;
    if (o->requested != NULL) {
        bool single = s->target.as != NULL || o->out_fd >= 0;
        s->request = nl_tree_request_new(o->requested, o->n_requested, single);
    }
    return o->requested == NULL || s->request != NULL ? NL_OK : nl_sink_fail(s, "out of memory");
}

static int choose_marked_target(struct nl_tree_sink *s, const struct nl_tree_entry *first) {
    // The progress file borrows the root, which may be replaced.
    int old_root = fcntl(s->target.root, F_DUPFD_CLOEXEC, 0);
    bool changed = nl_tree_target_choose(&s->target, first);
    int error = errno;
    if (changed) {
        s->part.dir = old_root;
        nl_tree_part_close(&s->part, true);
        s->part = (struct nl_tree_part){.fd = -1};
    }
    if (old_root >= 0) {
        close(old_root);
    }
    if (s->target.root < 0) {
        return nl_sink_fail(s, "%.500s: %s", s->options.target, nl_sink_describe(s, error));
    }
    if (changed && s->options.key != NULL && !s->options.dry_run) {
        nl_sink_find_interrupted(s);  // so that this copy can be resumed too
    }
    return start_request(s);
}

static int choose_target(struct nl_tree_sink *s, const struct nl_tree_entry *first) {
    s->has_chosen_target = true;
    if (s->target.origin.state != NL_TREE_UNMARKED && choose_marked_target(s, first) != NL_OK) {
        return NL_EIO;
    }
    bool never_nests = s->target.is_fetch ? s->options.never_nests
                                          : nl_tree_origin_scope(first) == NL_TREE_NEVER_NESTS;
    if (never_nests && nl_tree_target_would_nest(&s->target, first)) {
        return nl_sink_fail(s,
                            "%.200s exists, so the copy would create %.100s inside it; to update "
                            "it, end the source with '/.'; to copy into it, end the target with "
                            "'/' [nested-copy]",
                            s->options.target, first->name);
    }
    return NL_OK;
}

// An entry does not show which requested path it belongs to, so every form must exclude it.
static bool is_excluded(const struct nl_tree_sink *s, const struct nl_tree_entry *e) {
    const struct nl_tree_excludes *excludes = s->options.excludes;
    bool is_dir = e->type == NL_TREE_DIR;
    return nl_tree_is_excluded(excludes, e->name, is_dir, s->has_slash_source) &&
           (!s->has_plain_source || nl_tree_is_excluded(excludes, e->name, is_dir, false));
}

// The survey finds a miss before the copy starts, but not on an agent that is slow or disconnected.
static int check_miss(struct nl_tree_sink *s, const struct nl_tree_entry *e) {
    const struct nl_tree_sink_options *o = &s->options;
    struct nl_tree_miss miss;
    for (size_t i = 0; o->never_misses && i < o->n_requested; i++) {
        if (nl_tree_is_missed(o->excludes, o->requested[i], e->name, e->type == NL_TREE_DIR,
                              &miss)) {
            return nl_sink_fail(s, "%s; %s [no-effect]", miss.text, miss.fix);
        }
    }
    return NL_OK;
}

// Validates the name of an entry or a query. Both follow the same rules, so a sender can ask only
// about names that it may write.
static int validate_entry_name(struct nl_tree_sink *s, const struct nl_tree_entry *e) {
    if (!nl_tree_name_ok(e->name)) {
        return nl_sink_fail(s, "the stream has a name that is not allowed");
    }
    if (s->options.out_fd >= 0 && e->type != NL_TREE_FILE) {
        return nl_sink_fail(s, "%.500s is no file", e->name);
    }
    if (!s->has_chosen_target && choose_target(s, e) != NL_OK) {
        return NL_EIO;
    }
    const char *problem = s->request != NULL ? nl_tree_request_check(s->request, e) : NULL;
    if (is_excluded(s, e)) {
        problem = nl_tree_is_excluded(s->options.excludes, e->name, e->type == NL_TREE_DIR, false)
                      ? "it is excluded"
                      : "it is excluded, but the agent sent it; upgrade the agent, or end the "
                        "source with '/.' to copy its contents";
    }
    if (problem == NULL && s->target.as != NULL && strchr(e->name, '/') == NULL &&
        s->n_top_level++ > 0) {
        return nl_sink_fail(s, "%.450s: several sources cannot be copied to it: %s",
                            s->options.target, nl_sink_describe(s, ENOTDIR));
    }
    if (problem != NULL) {
        return nl_sink_fail(s, "refused to write '%.200s': %s", e->name, problem);
    }
    memcpy(s->name, e->name, strlen(e->name) + 1);
    return check_miss(s, e);
}

static int handle_entry_record(struct nl_tree_sink *s) {
    struct nl_tree_entry e = {.type = s->type};
    if (s->file.open || s->queries.awaits_digest || !nl_tree_get_entry(s->record, s->have, &e)) {
        return nl_sink_fail_damaged(s);
    }
    int rv = validate_entry_name(s, &e);
    if (rv != NL_OK) {
        return rv;
    }
    if (s->place.entries == 0 && s->known == 0) {
        nl_sink_forget_interrupted(s);  // the sender starts over instead of resuming
    }
    bool known = s->known > 0;
    nl_tree_place_add(&s->place, &e);
    s->known -= known ? 1 : 0;
    if (known && s->known == 0 &&
        memcmp(s->place.digest, s->part.place.digest, sizeof s->place.digest) != 0) {
        return nl_sink_fail_stale(s);
    }
    if (nl_tree_folders_leave(&s->folders, e.name) >= FOLDERS_OVER_MAX &&
        nl_sink_commit(s) != NL_OK) {
        return NL_EIO;
    }
    switch (s->type) {
        case NL_TREE_FILE:
            return known ? nl_sink_take_known_file(s, &e) : nl_sink_begin_file(s, &e);
        case NL_TREE_DIR:
            return handle_dir_entry(s, &e);
        case NL_TREE_HARD:
            return nl_sink_make_hard_link(s, &e);
        default:
            return nl_sink_make_symlink(s, &e);
    }
}

// Reports a warning from the sender. The sink stops recording its progress after a warning of its
// own, but not after this one, because the sender repeats its warnings in a resumed copy.
static void handle_sender_note(struct nl_tree_sink *s) {
    const struct nl_tree_sink_options *o = &s->options;
    s->record[s->have] = '\0';
    nl_sink_set_cause(s, nl_tree_note_cause((const char *)s->record, s->have));
    nl_text_utf8_mend((char *)s->record);
    s->totals.notes++;
    (o->on_sender_note != NULL ? o->on_sender_note : o->on_note)(o->user, (const char *)s->record);
}

// ---- queries ---------------------------------------------------------------

// Resets the parser for a new stream, either the first one or the one after a round of queries.
static int start_stream(struct nl_tree_sink *s) {
    const struct nl_tree_sink_options *o = &s->options;
    s->began = false;
    s->n_top_level = 0;
    nl_tree_answer_close(&s->queries.answer);
    nl_tree_answer_init(&s->queries.answer, o->answer_max > 0 ? o->answer_max : NL_TREE_ANSWER_MAX);
    return start_request(s);
}

static bool accepts_queries(const struct nl_tree_sink *s) {
    return s->options.on_answer != NULL && s->place.entries == 0 && s->known == 0 &&
           s->queries.rounds < ROUNDS_MAX && !s->queries.awaits_digest;
}

// Compares an existing file with a query. If a digest is needed, the file is hashed immediately,
// while the sender hashes its own copy.
static int compare_existing_file(struct nl_tree_sink *s, uint64_t size, bool needs_digest) {
    struct nl_sink_queries *q = &s->queries;
    struct nl_tree_location at = {0};
    struct stat st;
    bool fits = s->options.out_fd < 0 && nl_tree_target_locate_file(&s->target, s->name, &at) &&
                fstatat(at.dir->fd, at.name, &st, AT_SYMLINK_NOFOLLOW) == 0 &&
                S_ISREG(st.st_mode) && (uint64_t)st.st_size == size;
    int rv = !fits ? NL_ENOTFOUND : needs_digest ? nl_sink_digest(s, &at, &st, q->sha256) : NL_OK;
    nl_tree_dir_unref(at.dir);
    q->matches = rv == NL_OK;
    q->awaits_digest = needs_digest;
    if (!needs_digest) {
        nl_tree_answer_add(&q->answer, q->matches);
    }
    return rv == NL_EIO ? rv : NL_OK;
}

static int handle_query_record(struct nl_tree_sink *s) {
    const char *name = (const char *)s->record + NL_TREE_QUERY_NAME_AT;
    s->record[s->have] = '\0';
    if (!accepts_queries(s) || s->have <= NL_TREE_QUERY_NAME_AT ||
        strlen(name) != s->have - NL_TREE_QUERY_NAME_AT) {
        return nl_sink_fail_damaged(s);
    }
    bool is_dir = s->record[0] == NL_TREE_QUERY_DIR;
    struct nl_tree_entry e = {.type = is_dir ? NL_TREE_DIR : NL_TREE_FILE,
                              .stamp = is_dir ? nl_tree_get_u64(s->record + 1) : 0,
                              .name = name,
                              .target = "",
                              .owner = "",
                              .group = ""};
    int rv = validate_entry_name(s, &e);
    return rv != NL_OK || is_dir ? rv
                                 : compare_existing_file(s, nl_tree_get_u64(s->record + 1),
                                                         s->record[0] == NL_TREE_QUERY_DIGEST);
}

static int handle_unsent_record(struct nl_tree_sink *s) {
    struct nl_sink_queries *q = &s->queries;
    const uint8_t *sha256 = s->record + 8;
    if (!q->awaits_digest) {
        return nl_sink_keep_file(s, nl_tree_get_u64(s->record), sha256);
    }
    q->awaits_digest = false;
    nl_tree_answer_add(&q->answer, q->matches && memcmp(q->sha256, sha256, NL_SHA256_LEN) == 0);
    return NL_OK;
}

static int send_query_answer(struct nl_tree_sink *s) {
    if (!accepts_queries(s)) {
        return nl_sink_fail_damaged(s);
    }
    s->queries.rounds++;
    s->options.on_answer(s->options.user, nl_tree_answer_end(&s->queries.answer));
    return start_stream(s);
}

// ---- records ---------------------------------------------------------------

static int dispatch_record(struct nl_tree_sink *s) {
    s->in_record = false;
    switch (s->type) {
        case NL_TREE_DIR:
        case NL_TREE_FILE:
        case NL_TREE_LINK:
        case NL_TREE_HARD:
            return handle_entry_record(s);
        case NL_TREE_END:
            return s->have == END_LEN
                       ? nl_sink_end_file(s, nl_tree_get_u64(s->record), s->record + 8)
                       : nl_sink_fail_damaged(s);
        case NL_TREE_UNSENT:
            return s->have == END_LEN ? handle_unsent_record(s) : nl_sink_fail_damaged(s);
        case NL_TREE_QUERY:
            return handle_query_record(s);
        case NL_TREE_ASK:
            return send_query_answer(s);
        case NL_TREE_WORKING:
            return NL_OK;
        case NL_TREE_NOTE:
            handle_sender_note(s);
            return NL_OK;
        case NL_TREE_GO_ON:
            return nl_sink_take_resume(s);
        case NL_TREE_CHECK:
            return nl_sink_take_check(s);
        case NL_TREE_SIZE:
            s->size = s->have == 8 ? nl_tree_get_u64(s->record) : 0;
            return NL_OK;
        case NL_TREE_DONE:
            s->done = !s->file.open;
            return s->done ? NL_OK : nl_sink_fail_damaged(s);
        default:
            return nl_sink_fail(s, "the stream is damaged, or of a later version");
    }
}

static int begin_content_record(struct nl_tree_sink *s) {
    s->in_record = false;
    s->in_bytes = s->rest > 0;
    return nl_sink_seek(s, nl_tree_get_u64(s->record));
}

static int begin_record(struct nl_tree_sink *s) {
    size_t len = nl_tree_get_head(s->record, &s->type);
    bool bytes = s->type == NL_TREE_BYTES;
    s->have = 0;
    s->in_record = true;
    s->need = bytes ? 8 : len;
    s->rest = bytes ? len - 8 : 0;
    if (bytes ? len < 8 || len > 8 + NL_TREE_BYTES_MAX : len > NL_TREE_ENTRY_MAX) {
        return nl_sink_fail_damaged(s);
    }
    return s->need > 0 ? NL_OK : dispatch_record(s);
}

// Handles the stream's magic bytes, a record header or a payload once it has fully arrived.
static int handle_complete_part(struct nl_tree_sink *s) {
    int rv;
    if (!s->began) {
        s->began = true;
        bool ours = memcmp(s->record, NL_TREE_MAGIC, NL_TREE_MAGIC_LEN) == 0;
        rv = ours ? NL_OK : nl_sink_fail(s, "this is no stream of files");
    } else if (!s->in_record) {
        rv = begin_record(s);
    } else {
        rv = s->type == NL_TREE_BYTES ? begin_content_record(s) : dispatch_record(s);
    }
    if (!s->in_record) {
        s->have = 0;
        s->need = s->began ? NL_TREE_HEAD_LEN : NL_TREE_MAGIC_LEN;
    }
    return rv;
}

int nl_tree_sink_write(struct nl_tree_sink *s, const void *data, size_t len) {
    const uint8_t *at = data, *end = at + len;
    int rv = s->error[0] != '\0' ? NL_EIO : NL_OK;
    while (rv == NL_OK && at < end && !s->done) {
        size_t n = (size_t)(end - at);
        if (s->in_bytes) {
            n = n < s->rest ? n : (size_t)s->rest;
            rv = nl_sink_write_bytes(s, at, n);
            s->rest -= n;
            s->in_bytes = s->rest > 0;
        } else {
            n = n < s->need - s->have ? n : s->need - s->have;
            memcpy(s->record + s->have, at, n);
            s->have += n;
            rv = s->have == s->need ? handle_complete_part(s) : NL_OK;
        }
        at += n;
    }
    return rv;
}

// ---- life cycle ------------------------------------------------------------

// Gives the requested owner to a target directory that this copy created. A dry run only checks
// that it could. Returns false with errno on failure.
static bool own_new_target(const struct nl_tree_sink *s) {
    const struct nl_tree_sink_options *o = &s->options;
    char path[NL_TREE_PATH_SIZE];
    if (!o->dry_run) {
        return fchown(s->target.root, o->uid, o->gid) == 0;
    }
    snprintf(path, sizeof path, "%s", o->target);
    int parent = open(dirname(path), O_PATH | O_DIRECTORY | O_CLOEXEC);
    bool can = can_set_requested_owner(s, parent);
    if (parent >= 0) {
        close(parent);
    }
    errno = EPERM;
    return can;
}

static int open_target(struct nl_tree_sink *s) {
    const struct nl_tree_sink_options *o = &s->options;
    if (!nl_tree_target_open(&s->target, o)) {
        return nl_sink_fail(s, "%.500s: %s", o->target, nl_sink_describe(s, errno));
    }
    if (s->target.created && is_owner_requested(s) && !own_new_target(s)) {
        int rv =
            nl_sink_fail(s, "%.450s: " NOT_CREATED, o->target, "owner", nl_sink_describe(s, errno));
        if (!o->dry_run) {
            rmdir(o->target);
        }
        return rv;
    }
    if (o->dry_run) {
        return NL_OK;
    }
    nl_tree_part_sweep(s->target.root, ".");
    if (o->key != NULL) {
        nl_sink_find_interrupted(s);
    }
    return NL_OK;
}

struct nl_tree_sink *nl_tree_sink_new(const struct nl_tree_sink_options *options, char *error,
                                      size_t error_size) {
    struct nl_tree_sink *s = calloc(1, sizeof *s);
    if (s == NULL) {
        snprintf(error, error_size, "out of memory");
        return NULL;
    }
    s->options = *options;
    s->file.fd = s->part.fd = s->target.root = -1;
    s->need = NL_TREE_MAGIC_LEN;
    nl_tree_policy_init(&s->policy, &s->options);
    for (size_t i = 0; i < options->n_requested; i++) {
        bool has_slash = nl_tree_path_ends_with_slash(options->requested[i]);
        s->has_slash_source |= has_slash;
        s->has_plain_source |= !has_slash;
    }
    if ((options->out_fd < 0 && open_target(s) != NL_OK) || start_stream(s) != NL_OK) {
        snprintf(error, error_size, "%s", s->error);
        nl_tree_sink_free(s);
        return NULL;
    }
    return s;
}

// Returns whether the requested path might be sent under a name that already exists in the target.
static bool may_exist_in_target(const struct nl_tree_sink *s, const char *path) {
    char name[NL_TREE_COMPONENT_SIZE];
    nl_tree_path_name(path, name, sizeof name);
    return nl_tree_path_is_pattern(path) || nl_tree_path_needs_expansion(path) ||
           faccessat(s->target.root, name, F_OK, AT_EACCESS) == 0;
}

bool nl_tree_sink_has_files(const struct nl_tree_sink *s) {
    if (s->target.root < 0 || s->target.created) {
        return false;
    }
    if (s->target.as != NULL) {
        return faccessat(s->target.root, s->target.as, F_OK, AT_EACCESS) == 0;
    }
    bool found = s->options.requested == NULL || s->target.origin.state != NL_TREE_UNMARKED;
    for (size_t i = 0; !found && i < s->options.n_requested; i++) {
        found = may_exist_in_target(s, s->options.requested[i]);
    }
    return found;
}

// Call it before the target gets its final mode, which may forbid a change of the mark.
static int mark_finished(struct nl_tree_sink *s) {
    int rv = nl_sink_commit(s);
    if (rv == NL_OK && s->totals.notes == 0) {
        s->origin.state = NL_TREE_FINISHED;
        nl_tree_origin_write(s->target.root, s->target.as, s->origin, s->options.copy_id);
    }
    return rv;
}

int nl_tree_sink_end(struct nl_tree_sink *s, struct nl_tree_totals *ret) {
    int rv = s->error[0] != '\0' ? NL_EIO : NL_OK;
    bool only_queries = s->options.dry_run && s->queries.rounds > 0 && !s->began;
    if (rv == NL_OK && !s->done && !only_queries) {
        rv = nl_sink_fail(s, "the transfer was cut off; incomplete files were not created");
    }
    if (rv == NL_OK && s->origin.state != NL_TREE_UNMARKED) {
        rv = mark_finished(s);
    }
    nl_tree_folders_leave(&s->folders, "");
    int committed = nl_sink_commit(s);
    if (committed == NL_OK && !s->options.dry_run &&
        s->totals.changed_folders + s->totals.links > 0 && fsync(s->target.root) != 0) {
        committed = nl_sink_fail(s, "%.450s: cannot write it to disk: %s", s->options.target,
                                 nl_sink_describe(s, errno));
    }
    if (rv == NL_OK && committed == NL_OK) {
        if (s->place.entries == 0) {
            nl_sink_forget_interrupted(s);  // the stream was empty, so nothing is left to resume
        }
        nl_tree_part_close(&s->part, true);
    }
    *ret = s->totals;
    return rv != NL_OK ? rv : committed;
}

bool nl_tree_sink_is_stale(const struct nl_tree_sink *s) {
    return s->stale;
}

uint64_t nl_tree_sink_size(const struct nl_tree_sink *s) {
    return s->size;
}

void nl_tree_sink_leave(struct nl_tree_sink *s) {
    s->left = s->part.fd >= 0 && nl_sink_checkpoint(s) == NL_OK && s->part.place.entries > 0;
}

void nl_tree_sink_free(struct nl_tree_sink *s) {
    if (s == NULL) {
        return;
    }
    // If this sink received no entry, keep the partial data of the earlier, interrupted copy.
    bool leave = s->left || (s->place.entries == 0 && nl_tree_sink_place(s) != NULL);
    nl_sink_close_file(s, leave);
    nl_tree_batch_close(&s->batch);
    if (!leave && s->part.fd >= 0) {
        nl_sink_forget_interrupted(s);
    }
    nl_tree_part_close(&s->part, !leave);
    nl_tree_target_close(&s->target);
    nl_tree_folders_close(&s->folders);
    nl_tree_request_free(s->request);
    nl_tree_digests_close(&s->existing);
    nl_tree_answer_close(&s->queries.answer);
    free(s->piece);
    free(s);
}
