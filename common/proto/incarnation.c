#include "common/proto/incarnation.h"

#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/clock.h"
#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/base/fs.h"
#include "common/base/text.h"

// ---- IDs -------------------------------------------------------------------

// Undated IDs, which old data directories may still have, are all lowercase.
static const char TIME_MARK = 'T';
static const char DIGITS[] = "0123456789abcdefghijklmnopqrstuv";
enum { TIME_DIGITS = 9, DIGIT_BITS = 5, RANK_UNDATED = 1, FILE_BYTES_MAX = 4096 };

static bool is_first(const char *id) {
    return id[0] == '\0' || strcmp(id, NL_INCARNATION_FIRST) == 0;
}

static bool is_valid_id(const char *id) {
    return nl_text_id_ok(id) && strlen(id) < NL_INCARNATION_ID_SIZE;
}

uint64_t nl_incarnation_rank(const char *id) {
    if (is_first(id)) {
        return 0;
    }
    if (id[0] != TIME_MARK || strlen(id) != NL_INCARNATION_ID_SIZE - 1 ||
        strspn(id + 1, DIGITS) < TIME_DIGITS) {
        return RANK_UNDATED;
    }
    uint64_t ms = 0;
    for (int i = 1; i <= TIME_DIGITS; i++) {
        ms = ms << DIGIT_BITS | (uint64_t)(strchr(DIGITS, id[i]) - DIGITS);
    }
    return ms > RANK_UNDATED ? ms : RANK_UNDATED;
}

void nl_incarnation_create(const char *parent, char ret[NL_INCARNATION_ID_SIZE]) {
    uint64_t ms = nl_clock_wall_ms(), after = nl_incarnation_rank(parent);
    if (ms <= after) {
        ms = after + 1;
    }
    nl_random_id(ret);
    ret[0] = TIME_MARK;
    for (int i = TIME_DIGITS; i >= 1; i--, ms >>= DIGIT_BITS) {
        ret[i] = DIGITS[ms % (1u << DIGIT_BITS)];
    }
}

// ---- decisions -------------------------------------------------------------

static bool has_word(const char *list, const char *word) {
    size_t len = word != NULL ? strlen(word) : 0;
    for (const char *at = list; len > 0 && (at = strstr(at, word)) != NULL; at++) {
        if ((at == list || at[-1] == ' ') && (at[len] == '\0' || at[len] == ' ')) {
            return true;
        }
    }
    return false;
}

static bool has_left(const struct nl_incarnations *record, const char *id) {
    if (is_first(id)) {
        return record->current[0] != '\0';
    }
    for (size_t i = 0; i < NL_INCARNATIONS_LEFT_MAX; i++) {
        if (strcmp(record->left[i], id) == 0) {
            return true;
        }
    }
    return false;
}

bool nl_incarnations_refuse(const struct nl_incarnations *record,
                            const struct nl_incarnation_claim *node) {
    bool listed =
        has_word(record->abandoned, node->name) || has_word(record->abandoned, node->address);
    if (node->id == NULL) {
        return listed;
    }
    // The second case is an incarnation that began and ended while the caller was away.
    return has_left(record, node->id) ||
           (listed && nl_incarnation_rank(node->id) < nl_incarnation_rank(record->current));
}

// A move to an incarnation that seems older does not leave the current one. That incarnation may
// be an abandoned one that the caller never knew, and the caller must be able to return.
static void move_to(struct nl_incarnations *record, const char *id) {
    if (record->current[0] != '\0' &&
        nl_incarnation_rank(record->current) <= nl_incarnation_rank(id)) {
        memmove(record->left[1], record->left[0], sizeof record->left - sizeof record->left[0]);
        memcpy(record->left[0], record->current, sizeof record->current);
    }
    snprintf(record->current, sizeof record->current, "%s", id);
    record->abandoned[0] = '\0';
}

static bool set_abandoned(struct nl_incarnations *record, const char *list) {
    if (strlen(list) >= sizeof record->abandoned || strchr(list, '\n') != NULL ||
        strcmp(list, record->abandoned) == 0) {
        return false;
    }
    snprintf(record->abandoned, sizeof record->abandoned, "%s", list);
    return true;
}

bool nl_incarnations_follow(struct nl_incarnations *record,
                            const struct nl_incarnation_claim *node) {
    if (node->id == nullptr || !is_valid_id(node->id)) {
        return false;
    }
    bool moves = strcmp(node->id, record->current) != 0;
    if (moves) {
        move_to(record, node->id);
    }
    bool lists = node->abandoned != NULL && set_abandoned(record, node->abandoned);
    return moves || lists;
}

// ---- text ------------------------------------------------------------------

void nl_incarnations_header(const struct nl_incarnations *record,
                            char ret[NL_INCARNATIONS_HEADER_SIZE]) {
    char *end = stpcpy(ret, record->current[0] != '\0' ? record->current : NL_INCARNATION_FIRST);
    for (size_t i = 0; i < NL_INCARNATIONS_LEFT_MAX && record->left[i][0] != '\0'; i++) {
        *end++ = ' ';
        end = stpcpy(end, record->left[i]);
    }
}

// Stops at the first word that is not an ID.
static void parse_header(const char *header, struct nl_incarnations *ret) {
    char copy[NL_INCARNATIONS_HEADER_SIZE], *rest = copy;
    snprintf(copy, sizeof copy, "%s", header);
    for (size_t i = 0; i <= NL_INCARNATIONS_LEFT_MAX && rest != NULL; i++) {
        const char *id = strsep(&rest, " ");
        if (!is_valid_id(id)) {
            return;
        }
        memcpy(i == 0 ? ret->current : ret->left[i - 1], id, strlen(id) + 1);
    }
}

bool nl_incarnations_header_refuses(const char *header, const char *id) {
    struct nl_incarnations record = {0};
    parse_header(header, &record);
    return has_left(&record, id);
}

// ---- the file --------------------------------------------------------------

static bool format_path(const char *dir, char ret[PATH_MAX]) {
    return snprintf(ret, PATH_MAX, "%s/" NL_INCARNATION_FILE, dir) < PATH_MAX;
}

void nl_incarnations_load(const char *dir, const char *owner, struct nl_incarnations *ret) {
    char path[PATH_MAX], *text = NULL, *value;
    size_t len;
    bool is_ours = false;
    memset(ret, 0, sizeof *ret);
    if (format_path(dir, path) && nl_fs_read(path, FILE_BYTES_MAX, &text, &len) == NL_OK) {
        for (char *rest = text; (value = strsep(&rest, "\n")) != NULL;) {
            const char *key = strsep(&value, " ");
            if (value == NULL) {
                continue;
            }
            if (strcmp(key, "owner") == 0) {
                is_ours = strcmp(value, owner) == 0;
            } else if (is_ours && strcmp(key, "incarnations") == 0) {
                parse_header(value, ret);
            } else if (is_ours && strcmp(key, "abandoned") == 0) {
                set_abandoned(ret, value);
            }
        }
        free(text);
    }
    snprintf(ret->owner, sizeof ret->owner, "%s", owner);
}

int nl_incarnations_save(const char *dir, const struct nl_incarnations *record) {
    char path[PATH_MAX], header[NL_INCARNATIONS_HEADER_SIZE], text[FILE_BYTES_MAX];
    if (!format_path(dir, path)) {
        return NL_ETOOBIG;
    }
    nl_incarnations_header(record, header);
    int len = snprintf(text, sizeof text,
                       "# The cluster's current incarnation, followed by those that it replaced.\n"
                       "owner %s\nincarnations %s\nabandoned %s\n",
                       record->owner, header, record->abandoned);
    return nl_fs_write_atomic(path, text, (size_t)len, 0600);
}
