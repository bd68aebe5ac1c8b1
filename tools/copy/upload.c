#include "tools/copy/upload.h"

#include <string.h>

#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/tree/source.h"
#include "tools/copy/key.h"

enum {
    COUNT_MS = 300,         // what it may take to say how much there is
    RESUMED_MIN = 8 << 20,  // less is given again sooner than a node is asked
};

struct files {
    const struct nl_copy *copy;
    uint64_t size;
    struct nl_tree_source *source;
};

static int begin(void *user) {
    struct files *f = user;
    nl_tree_source_free(f->source);
    f->source = NULL;
    int rv = nl_tree_source_new((const char *const *)f->copy->paths, f->copy->n_paths, &f->source);
    if (rv == NL_OK) {
        nl_tree_source_tell_size(f->source, f->size);
    }
    return rv;
}

static size_t read_some(void *user, uint8_t *data, size_t size) {
    return nl_tree_source_read(((struct files *)user)->source, data, size);
}

static void choose_key(struct nl_upload_input *to, const struct nl_copy *copy) {
    const char *const *paths = (const char *const *)copy->paths;
    for (size_t i = 0; i < copy->n_paths; i++) {
        to->supply.once = to->supply.once || strcmp(paths[i], "-") == 0;
    }
    if (to->supply.once) {
        nl_random_id(to->key);
        return;
    }
    bool counted = nl_tree_count(paths, copy->n_paths, COUNT_MS, &to->size);
    to->size = counted ? to->size : 0;
    if (!counted || to->size >= RESUMED_MIN) {
        nl_copy_key(copy, "", to->key);
    }
}

int nl_copy_upload(struct nl_cli *cli, const struct nl_copy *copy, struct nl_uploaded **ret) {
    struct files files = {.copy = copy};
    struct nl_upload_input source = {
        .what = "upload the files to the cluster",
        .supply = {.begin = begin, .read = read_some, .user = &files},
    };
    choose_key(&source, copy);
    files.size = source.size;
    int rc = nl_upload_send(cli, &source, copy->options->patience_ms, ret);
    nl_tree_source_free(files.source);
    return rc;
}
