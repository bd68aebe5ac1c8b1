#include "common/tree/survey.h"

#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "common/base/err.h"
#include "common/base/json_text.h"
#include "common/tree/scan.h"
#include "common/tree/target.h"
#include "common/tree/walk.h"

// ---- the sender ------------------------------------------------------------

static bool add_to_outline(void *user, const struct nl_tree_item *item) {
    uint8_t record[NL_TREE_HEAD_LEN + NL_TREE_ENTRY_MAX];
    if (!item->is_dir && strcmp(item->path, "-") != 0) {
        return true;
    }
    struct nl_tree_entry entry = {.type = item->is_dir ? NL_TREE_DIR : NL_TREE_FILE,
                                  .name = item->name,
                                  .target = "",
                                  .owner = "",
                                  .group = ""};
    if (item->is_dir) {
        entry.stamp = nl_tree_origin_stamp(item->path, NL_TREE_NEVER_NESTS);
    }
    size_t len = nl_tree_put_entry(record + NL_TREE_HEAD_LEN, &entry);
    nl_tree_put_head(record, entry.type, len);
    nl_buf_append(user, record, NL_TREE_HEAD_LEN + len);
    return false;
}

void nl_tree_outline(const char *const *paths, size_t n, const struct nl_tree_excludes *excludes,
                     struct nl_buf *ret) {
    nl_buf_init(ret, NL_TREE_MAGIC_LEN + NL_TREE_HEAD_LEN + NL_TREE_ENTRY_MAX);
    if (nl_buf_append(ret, NL_TREE_MAGIC, NL_TREE_MAGIC_LEN) == NL_OK) {
        nl_tree_walk(paths, n, excludes, add_to_outline, ret);
    }
}

// ---- the receiver ----------------------------------------------------------

struct nl_tree_survey {
    struct nl_tree_sink_options options;
    struct nl_tree_target target;
    struct nl_tree_scan scan;
    bool opened, began, creates_directory, failed;
    bool finished;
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
    s->finished = s->target.origin.state == NL_TREE_FINISHED && s->target.as != NULL;
    if (nl_tree_target_would_nest(&s->target, e)) {
        add_text_field(s, "nested", nl_tree_target_show(&s->target, e->name, path));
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

static void on_entry(void *user, const struct nl_tree_entry *e) {
    struct nl_tree_survey *s = user;
    if (!s->began) {
        s->began = true;
        examine_first_entry(s, e);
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
    return !s->began;
}

char *nl_tree_survey_end(struct nl_tree_survey *s) {
    char *text = NULL;
    add_flag_field(s, "finished", s->finished);
    add_flag_field(s, "pending", !s->opened || s->target.as != NULL);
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
