#include "common/static/accounts.h"

#include <errno.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/child.h"
#include "common/base/clock.h"
#include "common/base/err.h"

enum {
    TIMEOUT_MS = 20000,
    ANSWER_BYTES_MAX = 16 << 20,  // a group's line lists all its members
    CACHE_ENTRIES = 128,
    CACHE_MS = 60000,
    KEY_SIZE = 256,
};

// ---- getent ----------------------------------------------------------------

struct answer {
    int error;  // an errno value, or 0
    // Owned. Empty if there is no such entry. NULL after an error, or if the host has no getent.
    char *text;
};

// Runs getent from a fixed path, because PATH can come from a task. The exit code is ignored,
// because the supervisor reaps every child of its process and the code can be lost.
static struct answer run_getent(const char *database, const char *key) {
    static const char *const PROGRAMS[] = {"/usr/bin/getent", "/bin/getent",
                                           "/run/current-system/sw/bin/getent"};
    for (size_t i = 0; i < sizeof PROGRAMS / sizeof *PROGRAMS; i++) {
        const char *const argv[] = {PROGRAMS[i], database, key, NULL};
        const struct nl_child child = {
            .argv = argv, .timeout_ms = TIMEOUT_MS, .output_max = ANSWER_BYTES_MAX};
        char *text = NULL;
        size_t len = 0;
        int code = 0, rv = nl_child_output(&child, &text, &len, &code);
        if (rv == NL_OK && (len == 0 || text[len - 1] == '\n')) {
            return (struct answer){.text = text};
        }
        free(text);
        if (rv != NL_ENOTFOUND) {
            return (struct answer){.error = rv == NL_ETIMEOUT ? ETIMEDOUT : EIO};
        }
    }
    return (struct answer){.text = NULL};
}

struct query {
    const char *database;  // "passwd" or "group"
    const char *name;      // NULL: look up `id` instead
    id_t id;
};

// Returns false for a name that getent would mistake for an option or a numeric id. Such names are
// looked up only in the local files.
static bool is_safe_getent_key(const char *name) {
    char *end = NULL;
    (void)strtoul(name, &end, 10);
    return name[0] != '-' && *end != '\0' && strlen(name) < KEY_SIZE;
}

static struct answer query_getent(const struct query *query) {
    if (query->name != NULL) {
        return is_safe_getent_key(query->name) ? run_getent(query->database, query->name)
                                               : (struct answer){.text = NULL};
    }
    char id[16];
    snprintf(id, sizeof id, "%u", (unsigned)query->id);
    return run_getent(query->database, id);
}

// Returns getent's answer, which is valid until the next call. Errors are cached too, so that a
// hanging directory service does not delay every file of a copy.
static const struct answer *query_getent_cached(const struct query *query) {
    static struct cached {
        char key[KEY_SIZE + 16];
        uint64_t expires_ms;
        struct answer answer;
    } cache[CACHE_ENTRIES];
    char key[sizeof cache->key];
    if (query->name != NULL) {
        snprintf(key, sizeof key, "%.6s name %.*s", query->database, KEY_SIZE, query->name);
    } else {
        snprintf(key, sizeof key, "%.6s id %u", query->database, (unsigned)query->id);
    }
    uint64_t now = nl_clock_mono_ms();
    struct cached *oldest = cache;
    for (struct cached *c = cache; c < cache + CACHE_ENTRIES; c++) {
        if (now < c->expires_ms && strcmp(c->key, key) == 0) {
            return &c->answer;
        }
        oldest = c->expires_ms < oldest->expires_ms ? c : oldest;
    }
    free(oldest->answer.text);
    oldest->answer = query_getent(query);
    oldest->expires_ms = nl_clock_mono_ms() + CACHE_MS;
    memcpy(oldest->key, key, sizeof key);
    return &oldest->answer;
}

// ---- entries ---------------------------------------------------------------

// Opens getent's output as a stream, or the local file if getent gave no answer. Both have the same
// format. If the result is NULL, errno is the error, or 0 if there are no entries.
static FILE *open_entries(const struct answer *answer, const char *path) {
    if (answer->error != 0 || (answer->text != NULL && answer->text[0] == '\0')) {
        errno = answer->error;
        return NULL;
    }
    FILE *entries = answer->text != NULL ? fmemopen(answer->text, strlen(answer->text), "r")
                                         : fopen(path, "re");
    errno = entries == NULL && errno == ENOENT ? 0 : errno;
    return entries;
}

// Returns true for "+name" and "-name", which are NIS directives and not accounts. They must be
// skipped, because their empty id would be read as 0 (root).
static bool is_nis_directive(const char *name) {
    return name[0] == '+' || name[0] == '-';
}

// Returns whether an entry matches the query. The name in an answer from getent is not compared,
// because getent has already selected the entry and may spell the name differently (SSSD, winbind).
static bool entry_matches_query(const struct query *query, const struct answer *answer,
                                const char *name, id_t id) {
    if (is_nis_directive(name)) {
        return false;
    }
    return query->name == NULL ? id == query->id
                               : answer->text != NULL || strcmp(name, query->name) == 0;
}

static int read_user(const struct query *query, const struct answer *answer, struct passwd *entry,
                     char *text, size_t size, struct passwd **ret) {
    FILE *entries = open_entries(answer, "/etc/passwd");
    *ret = NULL;
    if (entries == NULL) {
        return errno;
    }
    int error;
    while ((error = fgetpwent_r(entries, entry, text, size, ret)) == 0 &&
           !entry_matches_query(query, answer, entry->pw_name, entry->pw_uid)) {
    }
    fclose(entries);
    *ret = error == 0 ? entry : NULL;
    return error == ENOENT ? 0 : error;
}

static int find_user(const struct query *query, struct passwd *entry, char *text, size_t size,
                     struct passwd **ret) {
    struct answer answer = query_getent(query);
    int error = read_user(query, &answer, entry, text, size, ret);
    free(answer.text);
    return error;
}

int nl_static_getpwnam_r(const char *name, struct passwd *entry, char *text, size_t size,
                         struct passwd **ret) {
    return find_user(&(struct query){.database = "passwd", .name = name}, entry, text, size, ret);
}

int nl_static_getpwuid_r(uid_t uid, struct passwd *entry, char *text, size_t size,
                         struct passwd **ret) {
    const struct query query = {.database = "passwd", .id = uid};
    // Look up root in /etc/passwd first, so that an agent that runs as root can start while the
    // directory service hangs.
    if (uid == 0 && read_user(&query, &(struct answer){0}, entry, text, size, ret) == 0 &&
        *ret != NULL) {
        return 0;
    }
    return find_user(&query, entry, text, size, ret);
}

static struct passwd *find_user_cached(const struct query *query) {
    static struct passwd entry;
    static char text[16384];
    struct passwd *found = NULL;
    errno = read_user(query, query_getent_cached(query), &entry, text, sizeof text, &found);
    return found;
}

struct passwd *nl_static_getpwnam(const char *name) {
    return find_user_cached(&(struct query){.database = "passwd", .name = name});
}

struct passwd *nl_static_getpwuid(uid_t uid) {
    return find_user_cached(&(struct query){.database = "passwd", .id = uid});
}

static struct group *find_group_cached(const struct query *query) {
    const struct answer *answer = query_getent_cached(query);
    FILE *entries = open_entries(answer, "/etc/group");
    if (entries == NULL) {
        return NULL;
    }
    struct group *found;
    while ((found = fgetgrent(entries)) != NULL &&
           !entry_matches_query(query, answer, found->gr_name, found->gr_gid)) {
    }
    fclose(entries);
    errno = 0;
    return found;
}

struct group *nl_static_getgrnam(const char *name) {
    return find_group_cached(&(struct query){.database = "group", .name = name});
}

struct group *nl_static_getgrgid(gid_t gid) {
    return find_group_cached(&(struct query){.database = "group", .id = gid});
}

// ---- a user's groups -------------------------------------------------------

struct group_list {
    gid_t primary, *groups;
    int room, count;  // `count` can exceed `room`
};

static void append_group_id(struct group_list *list, gid_t gid) {
    if (list->count > 0 && gid == list->primary) {
        return;
    }
    if (list->count < list->room) {
        list->groups[list->count] = gid;
    }
    list->count++;
}

// Parses a line of `getent initgroups`: the user name, which can contain spaces, and then the group
// ids.
static int parse_groups(const char *user, const char *line, struct group_list *list) {
    size_t len = strlen(user);
    if (strncmp(line, user, len) != 0 || (line[len] != ' ' && line[len] != '\n')) {
        return EIO;
    }
    for (const char *at = line + len; *(at += strspn(at, " ")) != '\n';) {
        char *end = NULL;
        unsigned long long gid = strtoull(at, &end, 10);
        if (*at < '0' || *at > '9' || gid >= UINT32_MAX) {
            return EIO;
        }
        append_group_id(list, (gid_t)gid);
        at = end;
    }
    return 0;
}

static bool is_member(const char *user, const struct group *group) {
    char *const *member = group->gr_mem;
    while (*member != NULL && strcmp(*member, user) != 0) {
        member++;
    }
    return *member != NULL && !is_nis_directive(group->gr_name);
}

static int read_local_groups(const char *user, struct group_list *list) {
    FILE *entries = open_entries(&(struct answer){0}, "/etc/group");
    if (entries == NULL) {
        return errno;
    }
    char *text = NULL;
    int error = ERANGE;
    // After ERANGE, fgetgrent_r reads the same line again.
    for (size_t size = 4096; error == ERANGE && size <= ANSWER_BYTES_MAX; size *= 2) {
        struct group entry, *found;
        free(text);
        text = malloc(size);
        error = text != NULL ? 0 : ENOMEM;
        while (error == 0 && (error = fgetgrent_r(entries, &entry, text, size, &found)) == 0) {
            if (is_member(user, &entry)) {
                append_group_id(list, entry.gr_gid);
            }
        }
    }
    free(text);
    fclose(entries);
    return error == ENOENT ? 0 : error;
}

int nl_static_getgrouplist(const char *user, gid_t gid, gid_t *groups, int *count) {
    struct group_list list = {.primary = gid, .groups = groups, .room = *count};
    struct answer answer = user[0] != '-' ? run_getent("initgroups", user) : (struct answer){0};
    int error = answer.error;
    append_group_id(&list, gid);
    if (error == 0) {
        // glibc's getent always prints the user name. musl's getent has no initgroups database and
        // prints nothing, so fall back to /etc/group.
        bool answered = answer.text != NULL && answer.text[0] != '\0';
        error = answered ? parse_groups(user, answer.text, &list) : read_local_groups(user, &list);
    }
    free(answer.text);
    *count = error == 0 ? list.count : 0;
    errno = error;
    return error == 0 && list.count <= list.room ? list.count : -1;
}
