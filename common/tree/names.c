#include "common/tree/names.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/text.h"
#include "common/tree/path.h"
#include "common/tree/walk.h"

enum { COUNTED_MAX = 20000 };  // counting a larger tree would delay the start of its copy

void nl_tree_names_add(struct nl_tree_names *names, const char *name, bool is_dir) {
    if (strcmp(name, NL_TREE_CONTENTS) == 0) {
        return;
    }
    name += strncmp(name, "./", 2) == 0 ? 2 : 0;
    char *word = names->listed < NL_TREE_NAMES_MAX ? nl_text_shell_quote(name) : NULL;
    size_t len = strlen(names->text), room = sizeof names->text - len;
    if (word != NULL && strlen(word) + sizeof " /" <= room) {
        nl_text_utf8_mend(word);
        snprintf(names->text + len, room, " %s%s", word, is_dir ? "/" : "");
        names->listed++;
    } else {
        names->more++;
    }
    free(word);
}

static bool add_item(void *user, const struct nl_tree_item *item) {
    struct nl_tree_names *names = user;
    nl_tree_names_add(names, item->name, item->is_dir);
    return names->more < COUNTED_MAX;
}

void nl_tree_names_add_sources(struct nl_tree_names *names, const char *const *paths, size_t n,
                               const struct nl_tree_excludes *excludes) {
    names->uncounted = !nl_tree_walk(paths, n, excludes, add_item, names);
}

char *nl_tree_names_append(const char *command, const struct nl_tree_names *names) {
    char more[64] = "", *text = NULL;
    if (names->listed + names->more == 0) {
        return strdup(command);
    }
    if (names->more > 0) {
        snprintf(more, sizeof more, " (and %s%" PRIu64 " more)",
                 names->uncounted ? "at least " : "", names->more);
    }
    return asprintf(&text, "%s <%s%s", command, names->text, more) >= 0 ? text : NULL;
}
