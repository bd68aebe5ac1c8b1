#include "common/tree/compare.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"

// ---- the receiver ----------------------------------------------------------

void nl_tree_answer_init(struct nl_tree_answer *answer, size_t limit) {
    *answer = (struct nl_tree_answer){0};
    nl_buf_init(&answer->text, limit);
}

static void append_run_length(struct nl_tree_answer *answer) {
    answer->full =
        answer->full || nl_buf_printf(&answer->text, "%" PRIu64 ",", answer->run) != NL_OK;
    answer->run = 0;
    answer->differing = !answer->differing;
}

void nl_tree_answer_add(struct nl_tree_answer *answer, bool matches) {
    if (matches == answer->differing) {
        append_run_length(answer);
    }
    answer->run++;
}

const char *nl_tree_answer_end(struct nl_tree_answer *answer) {
    append_run_length(answer);
    if (answer->text.len == 0) {
        return "";
    }
    answer->text.data[answer->text.len - 1] = '\0';
    return (const char *)answer->text.data;
}

void nl_tree_answer_close(struct nl_tree_answer *answer) {
    nl_buf_close(&answer->text);
}

// ---- the sender ------------------------------------------------------------

// Strips a leading "./", because "./a" and "a" are the same file on the receiver.
static const char *normalize_name(const char *name) {
    return strncmp(name, "./", 2) == 0 ? name + 2 : name;
}

bool nl_tree_comparison_add(struct nl_tree_comparison *c, const char *name, uint64_t stamp,
                            bool has_content) {
    size_t before = c->files.n;
    name = normalize_name(name);
    struct nl_tree_digest *file = nl_tree_digests_add(&c->files, name, strlen(name));
    if (file == NULL) {
        return false;
    }
    // If two sources have the same name, the receiver is not asked about that name again. The first
    // source replaces the file that the second would be compared with.
    file->same = has_content && c->files.n > before;
    file->stamp = stamp;
    return file->same && nl_tree_comparison_ask(c, file);
}

struct nl_tree_digest *nl_tree_comparison_find(const struct nl_tree_comparison *c, const char *name,
                                               uint64_t stamp) {
    name = normalize_name(name);
    struct nl_tree_digest *file = nl_tree_digests_find(&c->files, name, strlen(name));
    return file != NULL && file->same && file->stamp == stamp ? file : NULL;
}

void nl_tree_comparison_start_round(struct nl_tree_comparison *c) {
    nl_buf_clear(&c->asked);
}

bool nl_tree_comparison_ask(struct nl_tree_comparison *c, struct nl_tree_digest *file) {
    uint32_t index = (uint32_t)(file - c->files.all);
    file->same = nl_buf_append(&c->asked, &index, sizeof index) == NL_OK;
    return file->same;
}

bool nl_tree_comparison_apply(struct nl_tree_comparison *c, const char *answer) {
    uint64_t run = 0;
    bool matching = false, any = false;
    for (size_t at = 0; at < c->asked.len; at += sizeof(uint32_t)) {
        uint32_t index;
        while (run == 0) {
            char *end = NULL;
            bool is_number = *answer >= '0' && *answer <= '9';
            matching = is_number && !matching;
            run = is_number ? strtoull(answer, &end, 10) : UINT64_MAX;
            answer = !is_number ? "" : *end == ',' ? end + 1 : end;
        }
        run--;
        memcpy(&index, c->asked.data + at, sizeof index);
        struct nl_tree_digest *file = &c->files.all[index];
        file->same = file->same && matching;
        any = any || file->same;
    }
    return any;
}

void nl_tree_comparison_close(struct nl_tree_comparison *c) {
    nl_tree_digests_close(&c->files);
    nl_buf_close(&c->asked);
}
