#include "common/tree/survey.h"

#include <fcntl.h>
#include <inttypes.h>
#include <pwd.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "common/base/err.h"
#include "common/base/json_text.h"
#include "common/tree/metadata.h"
#include "common/tree/path.h"
#include "common/tree/scan.h"
#include "common/tree/target.h"
#include "common/tree/walk.h"

struct user_name {
    bool known;
    uid_t uid;
    char name[256];  // empty if there is no such user
};

static const char *look_up_user(struct user_name *cache, uid_t uid) {
    if (!cache->known || cache->uid != uid) {
        const struct passwd *user = getpwuid(uid);
        *cache = (struct user_name){.known = true, .uid = uid};
        snprintf(cache->name, sizeof cache->name, "%s", user != NULL ? user->pw_name : "");
    }
    return cache->name;
}

// ---- the sender ------------------------------------------------------------

struct outline {
    struct nl_buf *out;
    struct user_name owner;
};

static bool add_to_outline(void *user, const struct nl_tree_item *item) {
    struct outline *o = user;
    uint8_t record[NL_TREE_HEAD_LEN + NL_TREE_ENTRY_MAX];
    struct stat st = {0};
    if (item->is_dir ? stat(item->path, &st) != 0 : strcmp(item->path, "-") != 0) {
        return true;
    }
    struct nl_tree_entry entry = {.type = item->is_dir ? NL_TREE_DIR : NL_TREE_FILE,
                                  .uid = st.st_uid,
                                  .name = item->name,
                                  .target = "",
                                  .owner = look_up_user(&o->owner, st.st_uid),
                                  .group = ""};
    if (item->is_source && item->is_dir) {
        entry.stamp = nl_tree_origin_stamp(item->path, NL_TREE_TO_ONE);
    }
    size_t len = nl_tree_put_entry(record + NL_TREE_HEAD_LEN, &entry);
    nl_tree_put_head(record, entry.type, len);
    return nl_buf_append(o->out, record, NL_TREE_HEAD_LEN + len) == NL_OK;
}

void nl_tree_outline(const char *const *paths, size_t n, const struct nl_tree_excludes *excludes,
                     struct nl_buf *ret) {
    nl_buf_init(ret, NL_TREE_OUTLINE_MAX);
    if (nl_buf_append(ret, NL_TREE_MAGIC, NL_TREE_MAGIC_LEN) == NL_OK) {
        nl_tree_walk(paths, n, excludes, add_to_outline, &(struct outline){.out = ret});
    }
}

// ---- the receiver ----------------------------------------------------------

struct nl_tree_survey {
    struct nl_tree_sink_options options;
    struct nl_tree_policy policy;
    struct nl_tree_target target;
    struct nl_tree_scan scan;
    bool opened, began, creates_directory, failed;
    bool marked, finished;
    char nested[NL_TREE_PATH_SIZE];  // the entry that would show a nested copy if it is new, or ""
    uint64_t new_owners;
    struct nl_buf report;  // JSON fields, each followed by a comma
};

static void add_text_field(struct nl_tree_survey *s, const char *key, const char *text) {
    s->failed = s->failed || nl_buf_printf(&s->report, "\"%s\":", key) != NL_OK ||
                nl_json_append_text(&s->report, text) != NL_OK ||
                nl_buf_append(&s->report, ",", 1) != NL_OK;
}

static void add_number_field(struct nl_tree_survey *s, const char *key, uint64_t number) {
    s->failed = s->failed || nl_buf_printf(&s->report, "\"%s\":%" PRIu64 ",", key, number) != NL_OK;
}

static void add_flag_field(struct nl_tree_survey *s, const char *key, bool is_set) {
    if (is_set) {
        s->failed = s->failed || nl_buf_printf(&s->report, "\"%s\":true,", key) != NL_OK;
    }
}

static void add_user_field(struct nl_tree_survey *s, const char *key, uid_t uid) {
    struct user_name user = {0};
    if (*look_up_user(&user, uid) == '\0') {
        snprintf(user.name, sizeof user.name, "the unknown user %u", (unsigned)uid);
    }
    add_text_field(s, key, user.name);
}

// Returns whether the entry's name exists in the target.
static bool stat_existing(struct nl_tree_survey *s, const struct nl_tree_entry *e,
                          struct stat *ret) {
    struct nl_tree_location at = {0};
    bool is_dir = e->type == NL_TREE_DIR;
    bool located = is_dir ? nl_tree_target_locate(&s->target, e->name, &at)
                          : nl_tree_target_locate_file(&s->target, e->name, &at);
    bool exists =
        located && fstatat(at.dir->fd, at.name, ret, is_dir ? 0 : AT_SYMLINK_NOFOLLOW) == 0;
    nl_tree_dir_unref(at.dir);
    return exists;
}

static void examine_first_entry(struct nl_tree_survey *s, const struct nl_tree_entry *e) {
    char path[NL_TREE_PATH_SIZE];
    struct stat st;
    nl_tree_target_choose(&s->target, e);
    s->marked = e->type == NL_TREE_DIR && nl_tree_origin_has_name(&s->target.origin, e->name);
    s->finished =
        s->target.origin.state == NL_TREE_FINISHED && nl_tree_origin_is(&s->target.origin, e);
    nl_tree_path_name(s->target.path, path, sizeof path);
    if (e->type == NL_TREE_DIR && s->target.as == NULL &&
        (s->marked || strcmp(path, e->name) == 0)) {
        snprintf(s->nested, sizeof s->nested, "%s", e->name);
    }
    bool exists = stat_existing(s, e, &st);
    if (!exists && e->type == NL_TREE_DIR && s->target.as != NULL) {
        s->creates_directory = true;
    }
    if (exists && e->type == NL_TREE_FILE && S_ISREG(st.st_mode)) {
        add_text_field(s, "replaced", nl_tree_target_show(&s->target, e->name, path));
        add_number_field(s, "replaced_bytes", (uint64_t)st.st_size);
    }
}

// If the source has a subdirectory with its own name, as in app/app, an earlier copy has already
// created TARGET/app. Only the next level then shows that this copy is one level deeper.
static void examine_nesting(struct nl_tree_survey *s, const struct nl_tree_entry *e) {
    char path[NL_TREE_PATH_SIZE];
    struct stat st;
    if (!stat_existing(s, e, &st)) {
        add_text_field(s, "nested", nl_tree_target_show(&s->target, e->name, path));
        s->nested[0] = '\0';
        return;
    }
    snprintf(s->nested, sizeof s->nested, "%.4000s/%.*s", e->name, (int)strcspn(e->name, "/"),
             e->name);
}

static bool preserves_owners(const struct nl_tree_survey *s) {
    return s->options.preserve && s->options.uid == (uid_t)-1 && s->policy.may_chown;
}

static void examine_owner(struct nl_tree_survey *s, const struct nl_tree_entry *e) {
    char path[NL_TREE_PATH_SIZE];
    struct stat st;
    uid_t uid = nl_tree_source_attributes(&s->policy, e).uid;
    if (!stat_existing(s, e, &st) || !S_ISDIR(st.st_mode) || st.st_uid == uid) {
        return;
    }
    if (s->new_owners++ == 0) {
        add_text_field(s, "directory", nl_tree_target_show(&s->target, e->name, path));
        add_user_field(s, "old_owner", st.st_uid);
        add_user_field(s, "new_owner", uid);
    }
}

static void on_entry(void *user, const struct nl_tree_entry *e) {
    struct nl_tree_survey *s = user;
    if (!s->began) {
        s->began = true;
        examine_first_entry(s, e);
    }
    if (e->type == NL_TREE_DIR && *s->nested != '\0' && strcmp(e->name, s->nested) == 0) {
        examine_nesting(s, e);
    }
    if (e->type == NL_TREE_DIR && preserves_owners(s)) {
        examine_owner(s, e);
    }
}

struct nl_tree_survey *nl_tree_survey_new(const struct nl_tree_sink_options *options) {
    struct nl_tree_survey *s = calloc(1, sizeof *s);
    if (s == NULL) {
        return NULL;
    }
    s->options = *options;
    s->options.dry_run = true;
    s->scan.on_entry = on_entry;
    s->scan.user = s;
    nl_tree_policy_init(&s->policy, &s->options);
    // If the target cannot be opened, the report is empty, and the copy itself explains why.
    s->opened = nl_tree_target_open(&s->target, &s->options);
    s->creates_directory = s->opened && s->target.created;
    return s;
}

bool nl_tree_survey_write(struct nl_tree_survey *s, const void *data, size_t len) {
    if (!s->opened) {
        return false;
    }
    nl_tree_scan_write(&s->scan, data, len);
    return !s->began || *s->nested != '\0' || (!s->creates_directory && preserves_owners(s));
}

char *nl_tree_survey_end(struct nl_tree_survey *s) {
    char *text = NULL;
    add_flag_field(s, "marked", s->marked);
    add_flag_field(s, "finished", s->finished);
    add_flag_field(s, "pending", !s->opened || s->target.as != NULL);
    add_number_field(s, "new_owners", s->new_owners);
    if (s->failed ||
        asprintf(&text, "{%.*s\"creates_directory\":%s}", (int)s->report.len,
                 (const char *)s->report.data, s->creates_directory ? "true" : "false") < 0) {
        text = NULL;
    }
    nl_tree_target_close(&s->target);
    nl_buf_close(&s->report);
    free(s);
    return text;
}
