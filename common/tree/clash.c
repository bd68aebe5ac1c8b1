#include "common/tree/clash.h"

#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#include "common/base/text.h"
#include "common/tree/path.h"

static const char *name_in_target(const struct nl_tree_item *item) {
    return item->name + (strncmp(item->name, "./", 2) == 0 ? 2 : 0);
}

static int compare_items(const void *a, const void *b) {
    const struct nl_tree_item *x = a, *y = b;
    int order = strcmp(name_in_target(x), name_in_target(y));
    return order != 0 ? order : (x->source > y->source) - (x->source < y->source);
}

// A copy follows a symbolic link only if it is a source.
static bool stat_item(const struct nl_tree_item *item, struct stat *ret) {
    return strcmp(item->path, "-") != 0 &&
           fstatat(AT_FDCWD, item->path, ret, item->is_source ? 0 : AT_SYMLINK_NOFOLLOW) == 0;
}

static bool is_same_file(const struct nl_tree_item *a, const struct nl_tree_item *b) {
    struct stat x, y;
    return stat_item(a, &x) && stat_item(b, &y) && x.st_dev == y.st_dev && x.st_ino == y.st_ino;
}

// Records that `b` replaces `a`, and takes over the strings of `a`. Returns false without memory.
static bool add_clash(struct nl_tree_item *a, const struct nl_tree_item *b, bool may_override,
                      struct nl_tree_clashes *ret) {
    ret->refused = !may_override || a->is_dir || b->is_dir || (a->is_source && b->is_source);
    if (ret->refused) {
        snprintf(ret->text, sizeof ret->text,
                 "%.350s and %.350s would both be copied to %.300s in the target; copy them "
                 "separately, or copy a directory that contains both. Nothing was copied",
                 a->path, b->path, name_in_target(a));
    } else if (ret->text[0] == '\0') {
        snprintf(ret->text, sizeof ret->text, "%.350s is not copied, because %.350s overrides it",
                 a->path, b->path);
    }
    nl_text_utf8_mend(ret->text);
    const struct nl_tree_item taken = *a;
    a->name = a->path = NULL;
    return nl_tree_items_add(&ret->overridden, taken);
}

// Compares neighbors with the same name. Adds the contents of directories that merge to `next`.
// Returns false without memory.
static bool check_level(struct nl_tree_items *level, struct nl_tree_items *next, bool may_override,
                        struct nl_tree_clashes *ret) {
    bool ok = true, merging = false;
    for (size_t i = 1; ok && !ret->refused && i < level->n; i++) {
        struct nl_tree_item *a = &level->items[i - 1], *b = &level->items[i];
        if (strcmp(name_in_target(a), name_in_target(b)) != 0) {
            merging = false;
        } else if (is_same_file(a, b)) {
            continue;
        } else if (!a->is_dir || !b->is_dir) {
            ok = add_clash(a, b, may_override, ret);
        } else {
            ok = (merging || nl_tree_items_add_children(next, *a)) &&
                 nl_tree_items_add_children(next, *b);
            merging = true;
        }
    }
    return ok;
}

// Lists what the sources put directly into the target.
static bool list_top_level(const char *const *paths, size_t n, struct nl_tree_items *ret) {
    static char contents[] = NL_TREE_CONTENTS;
    bool ok = true;
    for (size_t i = 0; ok && i < n; i++) {
        const struct nl_tree_item dir = {
            .name = contents, .path = (char *)(uintptr_t)paths[i], .source = i};
        ok = nl_tree_path_is_contents(paths[i]) ? nl_tree_items_add_children(ret, dir)
                                                : nl_tree_items_add_source(ret, paths[i], i);
    }
    return ok;
}

void nl_tree_find_clashes(const char *const *paths, size_t n,
                          const struct nl_tree_excludes *excludes, bool may_override,
                          struct nl_tree_clashes *ret) {
    struct nl_tree_items level = {.excludes = excludes};
    *ret = (struct nl_tree_clashes){0};
    bool ok = n < 2 || list_top_level(paths, n, &level);
    while (ok && !ret->refused && level.n > 1) {
        struct nl_tree_items next = {.excludes = excludes};
        qsort(level.items, level.n, sizeof *level.items, compare_items);
        ok = check_level(&level, &next, may_override, ret);
        nl_tree_items_close(&level);
        level = next;
    }
    nl_tree_items_close(&level);
    if (!ok) {
        ret->refused = true;
        snprintf(ret->text, sizeof ret->text, "out of memory");
    }
    if (ret->refused) {
        nl_tree_items_close(&ret->overridden);
    } else if (ret->overridden.n > 0) {
        qsort(ret->overridden.items, ret->overridden.n, sizeof *level.items, compare_items);
    }
}

bool nl_tree_is_overridden(const struct nl_tree_clashes *clashes, size_t source, const char *name) {
    const struct nl_tree_item key = {.name = (char *)(uintptr_t)name, .source = source};
    const struct nl_tree_items *list = &clashes->overridden;
    return list->n > 0 && bsearch(&key, list->items, list->n, sizeof key, compare_items) != NULL;
}
