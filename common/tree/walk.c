#include "common/tree/walk.h"

#include <dirent.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#include "common/tree/entry.h"
#include "common/tree/path.h"

static void close_item(struct nl_tree_item *item) {
    free(item->name);
    free(item->path);
    item->name = item->path = NULL;
}

bool nl_tree_items_add(struct nl_tree_items *list, struct nl_tree_item item) {
    if (item.name != NULL && item.path != NULL && strcmp(item.path, "-") != 0 &&
        nl_tree_is_excluded(list->excludes, item.name, item.is_dir, item.inside)) {
        close_item(&item);
        return true;
    }
    if (list->n == list->capacity) {
        size_t capacity = 2 * list->capacity + 16;
        struct nl_tree_item *items = realloc(list->items, capacity * sizeof *items);
        if (items != NULL) {
            list->items = items;
            list->capacity = capacity;
        }
    }
    if (item.name == NULL || item.path == NULL || list->n == list->capacity) {
        close_item(&item);
        return false;
    }
    list->items[list->n++] = item;
    return true;
}

bool nl_tree_items_add_source(struct nl_tree_items *list, const char *path, size_t source) {
    char name[NL_TREE_NAME_MAX + 1];
    struct stat st = {0};
    if (strcmp(path, "-") != 0 && stat(path, &st) != 0) {
        return true;
    }
    nl_tree_path_name(path, name, sizeof name);
    return nl_tree_items_add(list,
                             (struct nl_tree_item){.name = strdup(name),
                                                   .path = strdup(path),
                                                   .source = source,
                                                   .is_source = true,
                                                   .is_dir = S_ISDIR(st.st_mode),
                                                   .inside = nl_tree_path_ends_with_slash(path)});
}

static char *join_path(const char *dir, const char *name) {
    size_t len = strlen(dir);
    const char *slash = len > 0 && dir[len - 1] == '/' ? "" : "/";
    char *path = NULL;
    return asprintf(&path, "%s%s%s", dir, slash, name) >= 0 ? path : NULL;
}

static bool is_directory(DIR *dir, const struct dirent *entry) {
    struct stat st;
    if (entry->d_type != DT_UNKNOWN) {
        return entry->d_type == DT_DIR;
    }
    return fstatat(dirfd(dir), entry->d_name, &st, AT_SYMLINK_NOFOLLOW) == 0 && S_ISDIR(st.st_mode);
}

bool nl_tree_items_add_children(struct nl_tree_items *list, struct nl_tree_item dir) {
    DIR *opened = opendir(dir.path);
    if (opened == NULL) {
        return true;
    }
    bool ok = true;
    for (const struct dirent *entry; ok && (entry = readdir(opened)) != NULL;) {
        if (!nl_tree_path_is_contents(entry->d_name)) {
            ok = nl_tree_items_add(list,
                                   (struct nl_tree_item){.name = join_path(dir.name, entry->d_name),
                                                         .path = join_path(dir.path, entry->d_name),
                                                         .source = dir.source,
                                                         .is_dir = is_directory(opened, entry),
                                                         .inside = dir.inside});
        }
    }
    closedir(opened);
    return ok;
}

void nl_tree_items_close(struct nl_tree_items *list) {
    for (size_t i = 0; i < list->n; i++) {
        close_item(&list->items[i]);
    }
    free(list->items);
    *list = (struct nl_tree_items){0};
}

bool nl_tree_walk(const char *const *paths, size_t n, const struct nl_tree_excludes *excludes,
                  bool (*visit)(void *user, const struct nl_tree_item *item), void *user) {
    struct nl_tree_items queue = {.excludes = excludes};
    bool ok = true;
    for (size_t i = 0; ok && i < n; i++) {
        ok = nl_tree_items_add_source(&queue, paths[i], i);
    }
    // Read a directory only when all known items have been visited, so that the queue stays short.
    for (size_t visited = 0, opened = 0; ok && opened < queue.n;) {
        if (visited < queue.n) {
            ok = visit(user, &queue.items[visited++]);
            continue;
        }
        ok = !queue.items[opened].is_dir || nl_tree_items_add_children(&queue, queue.items[opened]);
        close_item(&queue.items[opened++]);
    }
    nl_tree_items_close(&queue);
    return ok;
}

struct miss_search {
    const char *source;
    const struct nl_tree_excludes *excludes;
    struct nl_tree_miss *miss;
    bool found;
};

static bool stop_at_miss(void *user, const struct nl_tree_item *item) {
    struct miss_search *s = user;
    s->found = nl_tree_is_missed(s->excludes, s->source, item->name, item->is_dir, s->miss);
    return !s->found;
}

bool nl_tree_find_miss(const char *const *paths, size_t n, const struct nl_tree_excludes *excludes,
                       struct nl_tree_miss *ret) {
    struct miss_search s = {.excludes = excludes, .miss = ret};
    for (size_t i = 0; !s.found && i < n; i++) {
        s.source = paths[i];
        if (nl_tree_may_miss(excludes, s.source)) {
            nl_tree_walk(&s.source, 1, excludes, stop_at_miss, &s);
        }
    }
    return s.found;
}

static bool stop_at_file(void *, const struct nl_tree_item *item) {
    return item->is_dir;
}

bool nl_tree_excludes_everything(const char *const *paths, size_t n,
                                 const struct nl_tree_excludes *excludes) {
    return excludes != NULL && excludes->n > 0 &&
           nl_tree_walk(paths, n, excludes, stop_at_file, NULL) &&
           !nl_tree_walk(paths, n, NULL, stop_at_file, NULL);
}
