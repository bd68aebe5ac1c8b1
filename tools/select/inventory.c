// The hosts and groups of an inventory, whatever format they came from.
#include "tools/select/inventory.h"

#include <search.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/selector/selector.h"
#include "tools/select/inventory_internal.h"

enum { MEMBERS_MAX = 1000000 };

// ---- messages --------------------------------------------------------------

__attribute__((format(printf, 4, 0))) static void describe(const struct nl_inventory *inventory,
                                                           char *out, size_t size,
                                                           const char *format, va_list args) {
    int n = inventory->line > 0
                ? snprintf(out, size, "%.300s, line %zu: ", inventory->file, inventory->line)
                : snprintf(out, size, "%.300s: ", inventory->file);
    vsnprintf(out + n, size - (size_t)n, format, args);
}

int nl_inventory_fail(struct nl_inventory *inventory, const char *format, ...) {
    va_list args;
    va_start(args, format);
    describe(inventory, inventory->error, sizeof inventory->error, format, args);
    va_end(args);
    return NL_EINVAL;
}

void nl_inventory_warn(struct nl_inventory *inventory, const char *format, ...) {
    char text[sizeof inventory->error];
    va_list args;
    va_start(args, format);
    describe(inventory, text, sizeof text, format, args);
    va_end(args);
    if (inventory->hooks.warn != NULL) {
        inventory->hooks.warn(inventory->hooks.user, text);
    }
}

const char *nl_inventory_error(const struct nl_inventory *inventory) {
    return inventory->error;
}

// ---- building --------------------------------------------------------------

static int append(struct nl_inventory_list *list, struct nl_inventory_item *item) {
    if ((list->count & (list->count - 1)) == 0) {  // the capacity is the next power of two
        size_t capacity = list->count == 0 ? 1 : 2 * list->count;
        struct nl_inventory_item **items =
            realloc(list->items, capacity * sizeof(struct nl_inventory_item *));
        if (items == NULL) {
            return NL_ENOMEM;
        }
        list->items = items;
    }
    list->items[list->count++] = item;
    return NL_OK;
}

static int by_name(const void *left, const void *right) {
    const struct nl_inventory_item *a = left, *b = right;
    return strcmp(a->name, b->name);
}

static struct nl_inventory_item *find(void *const *index, const char *name) {
    const struct nl_inventory_item key = {.name = name};
    struct nl_inventory_item *const *found = tfind(&key, index, by_name);
    return found != NULL ? *found : NULL;
}

// NULL: no memory.
static struct nl_inventory_item *find_or_create(void **index, struct nl_inventory_list *owner,
                                                const char *name) {
    struct nl_inventory_item *item = find(index, name);
    if (item != NULL) {
        return item;
    }
    size_t size = strlen(name) + 1;
    item = calloc(1, sizeof *item + size);
    if (item == NULL || append(owner, item) != NL_OK) {
        free(item);
        return NULL;
    }
    item->name = memcpy(item->storage, name, size);
    return tsearch(item, index, by_name) != NULL ? item : NULL;
}

int nl_inventory_group(struct nl_inventory *inventory, const char *name,
                       struct nl_inventory_item **ret) {
    *ret = find_or_create(&inventory->group_index, &inventory->groups, name);
    if (*ret == NULL) {
        return NL_ENOMEM;
    }
    if ((*ret)->line == 0) {
        (*ret)->line = inventory->line;
    }
    return NL_OK;
}

static int add_member(struct nl_inventory *inventory, struct nl_inventory_list *list,
                      struct nl_inventory_item *member) {
    if (++inventory->members > MEMBERS_MAX) {
        return nl_inventory_fail(inventory, "the groups have more than %d members in total",
                                 MEMBERS_MAX);
    }
    return append(list, member);
}

int nl_inventory_add_child(struct nl_inventory *inventory, struct nl_inventory_item *parent,
                           struct nl_inventory_item *child) {
    if (child == inventory->all || (child == inventory->ungrouped && parent != inventory->all)) {
        return nl_inventory_fail(inventory,
                                 "the built-in group '%s' cannot be a child of '%.60s'; remove it",
                                 child->name, parent->name);
    }
    return add_member(inventory, &parent->children, child);
}

int nl_inventory_add_host(struct nl_inventory *inventory, struct nl_inventory_item *group,
                          const char *name) {
    struct nl_inventory_item *host =
        find_or_create(&inventory->host_index, &inventory->hosts, name);
    if (host == NULL) {
        return NL_ENOMEM;
    }
    if (inventory->hosts.count > NL_SELECTOR_NAMES_MAX) {
        return nl_inventory_fail(inventory, "the inventory has more than %d hosts",
                                 NL_SELECTOR_NAMES_MAX);
    }
    host->grouped = host->grouped || (group != inventory->all && group != inventory->ungrouped);
    return add_member(inventory, &group->hosts, host);
}

struct nl_inventory *nl_inventory_new(const struct nl_inventory_hooks *hooks) {
    struct nl_inventory *inventory = calloc(1, sizeof *inventory);
    if (inventory == NULL || nl_inventory_group(inventory, "all", &inventory->all) != NL_OK ||
        nl_inventory_group(inventory, "ungrouped", &inventory->ungrouped) != NL_OK) {
        nl_inventory_free(inventory);
        return NULL;
    }
    inventory->hooks = *hooks;
    inventory->all->defined = inventory->ungrouped->defined = true;
    return inventory;
}

static void keep_item(void *item) {
    (void)item;
}

static void free_items(void *index, struct nl_inventory_list *owner) {
    tdestroy(index, keep_item);
    for (size_t i = 0; i < owner->count; i++) {
        free(owner->items[i]->hosts.items);
        free(owner->items[i]->children.items);
        free(owner->items[i]);
    }
    free(owner->items);
}

void nl_inventory_free(struct nl_inventory *inventory) {
    if (inventory != NULL) {
        free_items(inventory->host_index, &inventory->hosts);
        free_items(inventory->group_index, &inventory->groups);
        free(inventory);
    }
}

// ---- the hosts of a group --------------------------------------------------

// Marks the item. Returns false if the current query has already reached it.
static bool visit(const struct nl_inventory *inventory, struct nl_inventory_item *item) {
    bool first = item->visit != inventory->visit;
    item->visit = inventory->visit;
    return first;
}

// Membership in "all" and "ungrouped" is derived, so it does not depend on where a host is listed.
static int print_hosts(const struct nl_inventory *inventory, const struct nl_inventory_item *group,
                       struct nl_buf *out) {
    bool ungrouped = group == inventory->ungrouped;
    const struct nl_inventory_list *hosts =
        ungrouped || group == inventory->all ? &inventory->hosts : &group->hosts;
    int rv = NL_OK;
    for (size_t i = 0; rv == NL_OK && i < hosts->count; i++) {
        struct nl_inventory_item *host = hosts->items[i];
        if (!(ungrouped && host->grouped) && visit(inventory, host)) {
            rv = nl_buf_printf(out, "%s%s", out->len > 0 ? "," : "", host->name);
        }
    }
    return rv;
}

int nl_inventory_hosts(struct nl_inventory *inventory, const char *group, struct nl_buf *out) {
    struct nl_inventory_item *top = find(&inventory->group_index, group);
    if (top == NULL) {
        return NL_ENOTFOUND;
    }
    struct nl_inventory_list queue = {0};
    size_t before = out->len;
    bool skipped = false;
    top->visit = ++inventory->visit;
    int rv = append(&queue, top);
    for (size_t i = 0; rv == NL_OK && i < queue.count; i++) {
        const struct nl_inventory_item *next = queue.items[i];
        skipped = skipped || next->skipped;
        rv = print_hosts(inventory, next, out);
        for (size_t k = 0; rv == NL_OK && k < next->children.count; k++) {
            struct nl_inventory_item *child = next->children.items[k];
            rv = visit(inventory, child) ? append(&queue, child) : NL_OK;
        }
    }
    free(queue.items);
    // Excluding such a group would exclude nothing, although its author listed hosts in it.
    if (rv == NL_OK && skipped && out->len == before && top != inventory->all) {
        snprintf(inventory->error, sizeof inventory->error,
                 "group '%.128s' has no hosts because its contents were skipped; list them under "
                 "the key 'hosts'",
                 group);
        return NL_EINVAL;
    }
    return rv == NL_OK ? nl_buf_append(out, "", 1) : rv;
}
