// `nodelink docker ps` and `docker images`: print the Docker engine's lists as tables.
#include <inttypes.h>
#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/json/view.h"
#include "tools/core/commands.h"
#include "tools/core/format.h"
#include "tools/docker/docker.h"

enum { ID_SHOWN = 12 };

struct options {
    struct nl_docker_options docker;
    bool all, quiet, digests;
    struct nl_arg_list filters;
};
#define ARG(f) offsetof(struct options, f)
#define ARGS                                                                         \
    NL_DOCKER_ARGS,                                                                  \
        {"all",                                                                      \
         'a',                                                                        \
         NL_ARG_BOOL,                                                                \
         ARG(all),                                                                   \
         NULL,                                                                       \
         NULL,                                                                       \
         "Also show stopped containers (docker ps) or intermediate images (docker "  \
         "images)"},                                                                 \
        {"quiet", 'q', NL_ARG_BOOL, ARG(quiet), NULL, NULL, "Print only the ids"}, { \
        "filter", 'f', NL_ARG_LIST, ARG(filters), "NAME=VALUE", NULL,                \
            "Docker filter, such as label=app=web"                                   \
    }
static const struct nl_arg PS_ARGS[] = {ARGS, {0}};
static const struct nl_arg IMAGES_ARGS[] = {
    ARGS,
    {"digests", 0, NL_ARG_BOOL, ARG(digests), NULL, NULL, "Show image digests"},
    {0},
};

static void add_short_id_cell(struct nl_table *table, const char *id) {
    static const char prefix[] = "sha256:";
    size_t skip = strncmp(id, prefix, strlen(prefix)) == 0 ? strlen(prefix) : 0;
    nl_table_add(table, "%.*s", ID_SHOWN, id + skip);
}

static void add_container_row(struct nl_table *table, json_t *item) {
    const char *name = json_string_value(json_array_get(json_object_get(item, "Names"), 0));
    name = name == NULL ? "" : *name == '/' ? name + 1 : name;
    json_t *labels = json_object_get(item, "Labels");
    add_short_id_cell(table, nl_member_text(item, "Id"));
    nl_table_add(table, "%s", nl_member_text(item, "Image"));
    nl_table_add_cut(table, nl_member_text(item, "Command"), 40);
    nl_table_add(table, "%s", nl_member_text(item, "Status"));
    nl_table_add(table, "%s", name);
    nl_table_add(table, "%s", nl_member_text(labels, "nodelink.task"));
}

static const char *const IMAGE_TITLES[] = {"IMAGE", "ID", "CREATED", "SIZE", NULL};
static const char *const DIGEST_TITLES[] = {"IMAGE", "DIGEST", "ID", "CREATED", "SIZE", NULL};

// Returns the length of NAME in NAME:TAG or NAME@DIGEST. NAME may contain a registry port.
static size_t repository_len(const char *name) {
    const char *digest = strchr(name, '@'), *slash = strrchr(name, '/');
    const char *tag = strchr(slash != NULL ? slash : name, ':');
    return digest != NULL ? (size_t)(digest - name)
           : tag != NULL  ? (size_t)(tag - name)
                          : strlen(name);
}

static bool is_same_repository(const char *a, const char *b) {
    size_t len = repository_len(a);
    return len == repository_len(b) && strncmp(a, b, len) == 0;
}

// Returns the image's digest in the repository of `name`. An image that was never pushed or pulled
// has no digest.
static const char *find_repo_digest(json_t *image, const char *name) {
    size_t i;
    json_t *item;
    json_array_foreach(json_object_get(image, "RepoDigests"), i, item) {
        const char *digest = json_string_value(item);
        if (digest != NULL && strchr(digest, '@') != NULL && is_same_repository(digest, name)) {
            return strchr(digest, '@') + 1;
        }
    }
    return "-";
}

static void add_image_row(struct nl_table *table, json_t *item, const char *name) {
    char text[32];
    json_int_t created = json_integer_value(json_object_get(item, "Created"));
    json_t *size = json_object_get(item, "Size");
    nl_table_add(table, "%s", name);
    if (table->titles == DIGEST_TITLES) {
        nl_table_add(table, "%s", find_repo_digest(item, name));
    }
    add_short_id_cell(table, nl_member_text(item, "Id"));
    // If an image has no creation time, Docker engines report 0 or the year 1.
    nl_table_add(table, "%s", nl_format_time(text, created > 0 ? (uint64_t)created * 1000 : 0));
    bool known = json_is_integer(size) && json_integer_value(size) >= 0;
    nl_table_add(table, "%s",
                 known ? nl_format_size(text, (uint64_t)json_integer_value(size)) : "-");
}

static bool is_tagged(json_t *tags, const char *digest) {
    size_t i;
    json_t *item;
    json_array_foreach(tags, i, item) {
        const char *tag = json_string_value(item);
        if (tag != NULL && is_same_repository(tag, digest)) {
            return true;
        }
    }
    return false;
}

// Like `docker images`, adds one row for each tag, and one for each repository that has the image
// only by digest.
static void add_image_rows(struct nl_table *table, json_t *image) {
    json_t *tags = json_object_get(image, "RepoTags"), *item;
    json_t *digests = json_object_get(image, "RepoDigests");
    size_t i, before = table->n_cells;
    json_array_foreach(tags, i, item) {
        const char *tag = json_string_value(item);
        add_image_row(table, image, tag != NULL ? tag : "-");
    }
    json_array_foreach(digests, i, item) {
        const char *digest = json_string_value(item);
        if (digest != NULL && !is_tagged(tags, digest)) {
            add_image_row(table, image, digest);
        }
    }
    if (table->n_cells == before) {
        add_image_row(table, image, "<none>:<none>");
    }
}

static void print_table(const char *text, size_t len, const char *const *titles,
                        void (*add)(struct nl_table *, json_t *)) {
    struct nl_table table;
    nl_table_init(&table, titles);
    while (len > 0) {
        const char *end = memchr(text, '\n', len);
        size_t n = end != NULL ? (size_t)(end - text) + 1 : len;
        json_t *item = json_loadb(text, n, 0, NULL);
        if (item != NULL) {
            add(&table, item);
        }
        json_decref(item);
        text += n;
        len -= n;
    }
    nl_table_print(&table, stdout);
    nl_table_close(&table);
}

static void print_containers(const char *text, size_t len) {
    static const char *const titles[] = {"ID", "IMAGE", "COMMAND", "STATUS", "NAME", "TASK", NULL};
    print_table(text, len, titles, add_container_row);
}

static void print_images(const char *text, size_t len) {
    print_table(text, len, IMAGE_TITLES, add_image_rows);
}

static void print_digests(const char *text, size_t len) {
    print_table(text, len, DIGEST_TITLES, add_image_rows);
}

static void add_id_row(struct nl_table *table, json_t *item) {
    add_short_id_cell(table, nl_member_text(item, "Id"));
}

static void print_ids(const char *text, size_t len) {
    static const char *const titles[] = {"", NULL};
    print_table(text, len, titles, add_id_row);
}

static int docker_ps(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    const struct options *o = options;
    Nodelink__V1__DockerList list = NODELINK__V1__DOCKER_LIST__INIT;
    list.all = o->all;
    list.filters = (char **)o->filters.items;
    list.n_filters = o->filters.count;
    return nl_docker_task(cli, operands, &o->docker, NL_DOCKER_CASE(LIST), &list,
                          o->quiet ? print_ids : print_containers);
}

static int docker_images(struct nl_cli *cli, const struct nl_operands *operands,
                         const void *options) {
    const struct options *o = options;
    Nodelink__V1__DockerImages images = NODELINK__V1__DOCKER_IMAGES__INIT;
    char **filters = calloc(o->filters.count + 1, sizeof *filters), *reference = NULL;
    bool named = operands->count > 1;
    if (filters == NULL ||
        (named && asprintf(&reference, "reference=%s", operands->items[1]) < 0)) {
        free(filters);
        return nl_cli_usage(cli, "out of memory");
    }
    for (size_t i = 0; i < o->filters.count; i++) {
        filters[i] = (char *)(uintptr_t)o->filters.items[i];
    }
    filters[o->filters.count] = reference;
    images.all = o->all;
    images.filters = filters;
    images.n_filters = o->filters.count + named;
    int rc = nl_docker_task(cli, operands, &o->docker, NL_DOCKER_CASE(IMAGES), &images,
                            o->quiet     ? print_ids
                            : o->digests ? print_digests
                                         : print_images);
    free(reference);
    free(filters);
    return rc;
}

const struct nl_command NL_CMD_DOCKER_PS = {
    .name = "docker ps",
    .alias = "docker list",
    .operands = "AGENT",
    .summary = "List the containers on a host",
    .examples = "nodelink docker ps web-1 --all\n",
    .args = PS_ARGS,
    .refused = NL_DOCKER_LEFT_OUT,
    .options_size = sizeof(struct options),
    .min = 1,
    .max = 1,
    .run = docker_ps,
};

const struct nl_command NL_CMD_DOCKER_IMAGES = {
    .name = "docker images",
    .operands = "AGENT [NAME[:TAG]]",
    .summary = "List the images on a host",
    .examples = "nodelink docker images web-1\n",
    .args = IMAGES_ARGS,
    .refused = NL_DOCKER_LEFT_OUT,
    .options_size = sizeof(struct options),
    .min = 1,
    .max = 2,
    .run = docker_images,
};
