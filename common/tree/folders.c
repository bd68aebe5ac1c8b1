#include "common/tree/folders.h"

#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "common/base/err.h"
#include "common/base/text.h"

size_t nl_tree_folders_leave(struct nl_tree_folders *f, const char *name) {
    while (f->over < f->n && !nl_text_is_below(name, f->all[f->n - 1].name)) {
        struct nl_tree_folder last = f->all[f->n - 1];
        struct nl_tree_folder *to = f->all + f->over;
        memmove(to + 1, to, (f->n - 1 - f->over) * sizeof *to);  // cheap: few directories are open
        *to = last;
        f->over++;
    }
    return f->over;
}

int nl_tree_folders_enter(struct nl_tree_folders *f, const char *name,
                          const struct nl_tree_attributes *attributes) {
    if (f->n == f->room) {
        size_t room = f->room == 0 ? 16 : 2 * f->room;
        struct nl_tree_folder *more = realloc(f->all, room * sizeof *more);
        if (more == NULL) {
            return NL_ENOMEM;
        }
        f->all = more;
        f->room = room;
    }
    char *copy = strdup(name);
    if (copy == NULL) {
        return NL_ENOMEM;
    }
    f->all[f->n++] = (struct nl_tree_folder){.name = copy, .attributes = *attributes};
    return NL_OK;
}

void nl_tree_folders_settle(struct nl_tree_folders *f, const struct nl_tree_target *target,
                            void (*on_failed)(void *user, const char *name, const char *what),
                            void *user) {
    // Inner directories come first, because the new mode of an outer one may forbid entering it.
    for (size_t i = 0; i < f->over; i++) {
        const struct nl_tree_folder *folder = &f->all[i];
        char path[NL_TREE_PATH_SIZE];
        nl_tree_target_path(target, folder->name, path);
        int fd = target->open_folder(target->root, path);
        const char *failed = fd < 0 ? "mode" : nl_tree_set_attributes(fd, &folder->attributes);
        if (failed != NULL) {
            on_failed(user, folder->name, failed);
        }
        if (fd >= 0) {
            close(fd);
        }
        free(folder->name);
    }
    f->n -= f->over;
    if (f->n > 0) {
        memmove(f->all, f->all + f->over, f->n * sizeof *f->all);
    }
    f->over = 0;
}

void nl_tree_folders_close(struct nl_tree_folders *f) {
    for (size_t i = 0; i < f->n; i++) {
        free(f->all[i].name);
    }
    free(f->all);
    *f = (struct nl_tree_folders){0};
}
