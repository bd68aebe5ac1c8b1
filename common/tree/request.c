#include "common/tree/request.h"

#include <fnmatch.h>
#include <search.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/text.h"
#include "common/tree/path.h"

enum { FILES_MAX = 1000000 };

static const char NOT_REQUESTED[] = "it was not requested";

struct nl_tree_request {
    const char *const *paths;
    size_t n_paths, next_path;
    bool single;         // the receiver renames the only top-level entry
    void *names;         // the accepted top-level names (search.h)
    size_t n_accepted;   // a name may be accepted several times
    const char *folder;  // the last accepted name if it is a folder; points into `names`
    bool may_merge;      // there can be several sources
    void *files;         // a tree of struct file (search.h), if sources may merge
    size_t n_files;
};

// A name in the target. `version` tells whether a second entry with that name is the same file.
struct file {
    uint64_t version;
    char name[];
};

// Checks an entry against a requested home directory. "~" and the empty path mean its contents.
// "~user" means the directory itself, which must be sent under the user's name, because the
// requester knows no other name for it.
static const char *check_home_entry(const struct nl_tree_request *r, const char *path, size_t len,
                                    const struct nl_tree_entry *e) {
    if (e->type != NL_TREE_DIR) {
        return NOT_REQUESTED;
    }
    if (len <= 1) {
        return strcmp(e->name, NL_TREE_CONTENTS) == 0 ? NULL : NOT_REQUESTED;
    }
    bool named = strlen(e->name) == len - 1 && strncmp(e->name, path + 1, len - 1) == 0;
    return named || r->single ? NULL
                              : "the home directory is not named after its user; request its full "
                                "path, or its contents as ~USER/.";
}

// Returns NULL if the entry matches this requested path, or else the reason to reject it.
static const char *check_entry_for_path(const struct nl_tree_request *r, const char *path,
                                        const struct nl_tree_entry *e) {
    char expected[NL_TREE_NAME_MAX + 1];
    size_t home = nl_tree_path_home_len(path);
    if (*path == '\0' || (home > 0 && path[home + strspn(path + home, "/")] == '\0')) {
        return check_home_entry(r, path, home, e);
    }
    nl_tree_path_name(path, expected, sizeof expected);
    bool same = strcmp(expected, e->name) == 0;
    if (strcmp(e->name, NL_TREE_CONTENTS) == 0) {
        return same && e->type == NL_TREE_DIR ? NULL : NOT_REQUESTED;
    }
    // As in a shell, a wildcard does not match the dot of a hidden name such as .ssh.
    return same || fnmatch(expected, e->name, FNM_PERIOD) == 0 ? NULL : NOT_REQUESTED;
}

static int compare_names(const void *a, const void *b) {
    return strcmp(a, b);
}

static const char *accept_name(struct nl_tree_request *r, const struct nl_tree_entry *e) {
    char *name = strdup(e->name);
    char **found = name != NULL ? tsearch(name, &r->names, compare_names) : NULL;
    if (found == NULL || *found != name) {
        free(name);
    }
    if (found == NULL) {
        return "out of memory";
    }
    r->n_accepted++;
    r->folder = e->type == NL_TREE_DIR ? *found : NULL;
    return NULL;
}

// Checks a top-level entry against the remaining requested paths. The sender handles the paths in
// order and skips unreadable ones. A pattern allows any number of entries, and every other path
// allows one.
static const char *check_top_level(struct nl_tree_request *r, const struct nl_tree_entry *e) {
    const char *problem = NOT_REQUESTED;
    // an honest sender follows a requested link and sends its target
    if (e->type == NL_TREE_LINK) {
        return "a requested path must be sent as a file or a folder, not as a symbolic link";
    }
    if (r->single && r->n_accepted > 0) {
        return "several files were sent, but the target is not a directory";
    }
    if (r->n_accepted == NL_TREE_REQUEST_NAMES_MAX) {
        return "too many files match (at most 1000000); copy their directory instead";
    }
    for (; r->next_path < r->n_paths; r->next_path++) {
        const char *path = r->paths[r->next_path], *reason = check_entry_for_path(r, path, e);
        if (reason == NULL) {
            r->next_path += nl_tree_path_is_pattern(path) ? 0 : 1;
            return accept_name(r, e);
        }
        problem = reason != NOT_REQUESTED ? reason : problem;
    }
    return problem;
}

static bool was_accepted(const struct nl_tree_request *r, const char *name) {
    char top[NL_TREE_NAME_MAX + 1];
    snprintf(top, sizeof top, "%.*s", (int)strcspn(name, "/"), name);
    return tfind(top, &r->names, compare_names) != NULL;
}

static int compare_files(const void *a, const void *b) {
    return strcmp(((const struct file *)a)->name, ((const struct file *)b)->name);
}

static struct file *new_file(const char *name, uint64_t version) {
    name += strncmp(name, "./", 2) == 0 ? 2 : 0;
    size_t size = strlen(name) + 1;
    struct file *file = malloc(sizeof *file + size);
    if (file != NULL) {
        file->version = version;
        memcpy(file->name, name, size);
    }
    return file;
}

// A hard link has the version of its first name. A symbolic link is identified by its text.
static uint64_t find_version(const struct nl_tree_request *r, const struct nl_tree_entry *e) {
    uint64_t version = e->stamp;
    if (e->type == NL_TREE_HARD) {
        struct file *key = new_file(e->target, 0);
        struct file **first = key != NULL ? tfind(key, &r->files, compare_files) : NULL;
        free(key);
        return first != NULL ? (*first)->version : 0;
    }
    for (const char *c = e->target; *c != '\0'; c++) {
        version = version * 257 + (unsigned char)*c;
    }
    return version;
}

// Refuses a file that would replace another file of this stream. A sender checks that before it
// starts (clash.h), but the client does not trust it.
static const char *check_name_is_free(struct nl_tree_request *r, const struct nl_tree_entry *e) {
    if (!r->may_merge || e->type == NL_TREE_DIR || r->n_files == FILES_MAX) {
        return NULL;
    }
    uint64_t version = find_version(r, e);
    struct file *file = new_file(e->name, version);
    struct file **found = file != NULL ? tsearch(file, &r->files, compare_files) : NULL;
    if (found != NULL && *found == file) {
        r->n_files++;
        return NULL;
    }
    free(file);
    if (found == NULL) {
        return "out of memory";
    }
    return (*found)->version == version
               ? NULL
               : "another source has the same name in the target; copy them separately";
}

const char *nl_tree_request_check(struct nl_tree_request *r, const struct nl_tree_entry *e) {
    if (e->type == NL_TREE_HARD && !was_accepted(r, e->target)) {
        return "it is a hard link to a file that was not requested";
    }
    const char *problem = NULL;
    if (strchr(e->name, '/') == NULL) {
        problem = check_top_level(r, e);
    } else if (r->folder == NULL || !nl_text_is_below(e->name, r->folder)) {
        problem = NOT_REQUESTED;
    }
    return problem != NULL ? problem : check_name_is_free(r, e);
}

struct nl_tree_request *nl_tree_request_new(const char *const *paths, size_t n, bool single) {
    struct nl_tree_request *r = calloc(1, sizeof *r);
    if (r != NULL) {
        *r = (struct nl_tree_request){.paths = paths, .n_paths = n, .single = single};
        r->may_merge = n > 1 || (n == 1 && nl_tree_path_is_pattern(paths[0]));
    }
    return r;
}

void nl_tree_request_free(struct nl_tree_request *r) {
    if (r != NULL) {
        tdestroy(r->names, free);
        tdestroy(r->files, free);
        free(r);
    }
}
