// Ansible's YAML inventory:
//
//     web:
//       hosts: {web-1: {ansible_port: 22}, 'web-[02:09]':}
//       children: {canary: {hosts: ...}}
//
// The JSON of `ansible-inventory --list` is YAML too. It has lists in place of these mappings.
#include <stdlib.h>
#include <string.h>
#include <yaml.h>

#include "common/base/err.h"
#include "tools/select/inventory_internal.h"

// These limits guard against recursive YAML aliases, and against a few aliases that expand to many
// nodes.
enum { DEPTH_MAX = 64, VISITS_MAX = 1000000 };

struct walk {
    struct nl_inventory *inventory;
    yaml_document_t document;
    size_t visits;
    unsigned depth;
};

// ---- nodes -----------------------------------------------------------------

static const yaml_node_t *node_at(struct walk *w, int index) {
    return yaml_document_get_node(&w->document, index);
}

static const char *get_scalar_text(const yaml_node_t *node) {
    return node->type == YAML_SCALAR_NODE ? (const char *)node->data.scalar.value : "";
}

static bool is_unquoted_scalar(const yaml_node_t *node, const char *text) {
    return node->type == YAML_SCALAR_NODE && node->data.scalar.style == YAML_PLAIN_SCALAR_STYLE &&
           strcmp(get_scalar_text(node), text) == 0;
}

static bool is_null(const yaml_node_t *node) {
    return (node->type == YAML_SCALAR_NODE && node->data.scalar.length == 0) ||
           is_unquoted_scalar(node, "~") || is_unquoted_scalar(node, "null") ||
           is_unquoted_scalar(node, "Null") || is_unquoted_scalar(node, "NULL");
}

// Sets the line number for the next message to that of the YAML node, and returns the inventory.
static struct nl_inventory *set_error_line(struct walk *w, const yaml_node_t *node) {
    w->inventory->line = node->start_mark.line + 1;
    return w->inventory;
}

static int check_expansion_limits(struct walk *w, const yaml_node_t *node) {
    if (w->depth > DEPTH_MAX || ++w->visits > VISITS_MAX) {
        return nl_inventory_fail(
            set_error_line(w, node),
            "groups are too many or nested too deeply (at most %d entries and %d levels)",
            VISITS_MAX, DEPTH_MAX);
    }
    return NL_OK;
}

// ---- mappings --------------------------------------------------------------

struct entry {
    const yaml_node_t *key, *value;
    size_t order;  // among equal keys, the entry with the highest `order` wins
    bool merged;   // comes from a merge key (<<)
};

static int collect_entries(struct walk *w, const yaml_node_t *mapping, bool merged,
                           struct nl_buf *entries);

// The value of a merge key is a mapping or a list of mappings, of which the first takes precedence.
static int collect_merged_entries(struct walk *w, const yaml_node_t *value,
                                  struct nl_buf *entries) {
    bool list = value->type == YAML_SEQUENCE_NODE;
    const yaml_node_item_t *items = list ? value->data.sequence.items.start : NULL;
    size_t n = list ? (size_t)(value->data.sequence.items.top - items) : 1;
    int rv = NL_OK;
    w->depth++;
    while (rv == NL_OK && n-- > 0) {
        const yaml_node_t *source = list ? node_at(w, items[n]) : value;
        rv = source->type == YAML_MAPPING_NODE
                 ? collect_entries(w, source, true, entries)
                 : nl_inventory_fail(set_error_line(w, source),
                                     "'<<' needs a mapping or a list of mappings");
    }
    w->depth--;
    return rv;
}

// Appends the merged entries and then the mapping's own entries, which override them.
static int collect_entries(struct walk *w, const yaml_node_t *mapping, bool merged,
                           struct nl_buf *entries) {
    const yaml_node_pair_t *first = mapping->data.mapping.pairs.start;
    const yaml_node_pair_t *end = mapping->data.mapping.pairs.top;
    int rv = check_expansion_limits(w, mapping);
    for (const yaml_node_pair_t *pair = first; rv == NL_OK && pair < end; pair++) {
        rv = check_expansion_limits(w, mapping);
        if (rv == NL_OK && is_unquoted_scalar(node_at(w, pair->key), "<<")) {
            rv = collect_merged_entries(w, node_at(w, pair->value), entries);
        }
    }
    for (const yaml_node_pair_t *pair = first; rv == NL_OK && pair < end; pair++) {
        struct entry entry = {node_at(w, pair->key), node_at(w, pair->value), entries->len, merged};
        rv = is_unquoted_scalar(entry.key, "<<") ? NL_OK
                                                 : nl_buf_append(entries, &entry, sizeof entry);
    }
    return rv;
}

static int compare_entries(const void *left, const void *right) {
    const struct entry *a = left, *b = right;
    int order = strcmp(get_scalar_text(a->key), get_scalar_text(b->key));
    return order != 0 ? order : (a->order > b->order) - (a->order < b->order);
}

// A callback for one member of a YAML mapping or list. For a list, `key` is the element and `value`
// is NULL.
typedef int (*entry_fn)(struct walk *w, struct nl_inventory_item *group, const yaml_node_t *key,
                        const yaml_node_t *value);

static int each_entry(struct walk *w, struct nl_inventory_item *group, const yaml_node_t *mapping,
                      entry_fn fn) {
    struct nl_buf buffer = {0};
    int rv = collect_entries(w, mapping, false, &buffer);
    struct entry *entries = (void *)buffer.data;
    size_t n = rv == NL_OK ? buffer.len / sizeof *entries : 0;
    if (n > 0) {
        qsort(entries, n, sizeof *entries, compare_entries);
    }
    for (size_t i = 0; rv == NL_OK && i < n; i++) {
        const struct entry *entry = &entries[i];
        if (i + 1 == n ||
            strcmp(get_scalar_text(entry->key), get_scalar_text(entries[i + 1].key)) != 0) {
            rv = fn(w, group, entry->key, entry->value);
        } else if (!entry->merged && !is_null(entry->value)) {
            nl_inventory_warn(set_error_line(w, entry->key),
                              "skipping '%.60s' because the key appears again in line %zu",
                              get_scalar_text(entry->key), entries[i + 1].key->start_mark.line + 1);
        }
    }
    nl_buf_close(&buffer);
    return rv;
}

// ansible-inventory prints a name that came from a plugin as {"__ansible_unsafe": NAME}.
static const yaml_node_t *unwrap_unsafe_name(struct walk *w, const yaml_node_t *node) {
    const yaml_node_pair_t *pair =
        node->type == YAML_MAPPING_NODE ? node->data.mapping.pairs.start : NULL;
    bool wrapped = pair != NULL && node->data.mapping.pairs.top - pair == 1 &&
                   strcmp(get_scalar_text(node_at(w, pair->key)), "__ansible_unsafe") == 0;
    return wrapped ? node_at(w, pair->value) : node;
}

// Calls `fn` for each member in the value of "hosts" or "children", which is a mapping, a list of
// names, one name, or empty.
static int each_member(struct walk *w, struct nl_inventory_item *group, const yaml_node_t *node,
                       entry_fn fn) {
    if (node->type == YAML_MAPPING_NODE) {
        return each_entry(w, group, node, fn);
    }
    if (node->type != YAML_SEQUENCE_NODE) {
        return is_null(node) ? NL_OK : fn(w, group, node, node);
    }
    int rv = NL_OK;
    const yaml_node_item_t *item = node->data.sequence.items.start;
    for (; rv == NL_OK && item < node->data.sequence.items.top; item++) {
        rv = check_expansion_limits(w, node);
        rv = rv == NL_OK ? fn(w, group, unwrap_unsafe_name(w, node_at(w, *item)), NULL) : rv;
    }
    return rv;
}

// ---- hosts and groups ------------------------------------------------------

static int check_name(struct walk *w, const yaml_node_t *node, const char *kind) {
    struct nl_inventory *inventory = set_error_line(w, node);
    if (*get_scalar_text(node) == '\0') {
        return nl_inventory_fail(inventory, "a %s name is missing", kind);
    }
    return strlen(get_scalar_text(node)) == node->data.scalar.length
               ? NL_OK
               : nl_inventory_fail(inventory, "a %s name contains a NUL character", kind);
}

static int read_host(struct walk *w, struct nl_inventory_item *group, const yaml_node_t *key,
                     const yaml_node_t *value) {
    int rv = check_name(w, key, "host");
    return rv == NL_OK
               ? nl_inventory_add_pattern(w->inventory, group, get_scalar_text(key), value == NULL)
               : rv;
}

static int read_group(struct walk *w, struct nl_inventory_item *parent, const yaml_node_t *key,
                      const yaml_node_t *value);

static int read_group_key(struct walk *w, struct nl_inventory_item *group, const yaml_node_t *key,
                          const yaml_node_t *value) {
    const char *name = get_scalar_text(key);
    if (strcmp(name, "hosts") == 0) {
        return each_member(w, group, value, read_host);
    }
    if (strcmp(name, "children") == 0) {
        return each_member(w, group, value, read_group);
    }
    // _meta holds the host variables in the output of ansible-inventory.
    if (strcmp(name, "vars") != 0 && strcmp(group->name, "_meta") != 0) {
        group->skipped = true;
        nl_inventory_warn(set_error_line(w, key),
                          "skipping '%.60s' in group '%.60s'; valid keys are hosts, children and "
                          "vars",
                          name, group->name);
    }
    return NL_OK;
}

// `parent` is NULL at the top level.
static int read_group(struct walk *w, struct nl_inventory_item *parent, const yaml_node_t *key,
                      const yaml_node_t *value) {
    struct nl_inventory_item *group = NULL;
    int rv = check_name(w, key, "group");
    rv = rv == NL_OK ? nl_inventory_group(w->inventory, get_scalar_text(key), &group) : rv;
    if (rv == NL_OK && parent != NULL) {
        rv = nl_inventory_add_child(w->inventory, parent, group);
    }
    if (rv != NL_OK) {
        return rv;
    }
    group->defined = true;
    if (value == NULL || value == key || is_null(value)) {
        return NL_OK;
    }
    if (value->type == YAML_MAPPING_NODE) {
        w->depth++;
        rv = each_entry(w, group, value, read_group_key);
        w->depth--;
        return rv;
    }
    if (parent == NULL && value->type == YAML_SCALAR_NODE && strcmp(group->name, "plugin") == 0) {
        return nl_inventory_fail(w->inventory,
                                 "inventory plugins are not supported; " NL_INVENTORY_CONVERT);
    }
    group->skipped = true;
    nl_inventory_warn(w->inventory,
                      "skipping the value of '%.60s'; a group is a mapping with the keys hosts, "
                      "children and vars",
                      group->name);
    return NL_OK;
}

// ---- documents -------------------------------------------------------------

static int read_root(struct walk *w, const yaml_node_t *root, bool first) {
    if (is_null(root)) {
        return NL_OK;
    }
    if (!first) {
        return nl_inventory_fail(set_error_line(w, root),
                                 "a second YAML document starts here; remove the '---' before it");
    }
    if (root->type != YAML_MAPPING_NODE) {
        return nl_inventory_fail(set_error_line(w, root),
                                 "expected a mapping of groups, such as all: {hosts: ...}");
    }
    return each_entry(w, NULL, root, read_group);
}

int nl_inventory_parse_yaml(struct nl_inventory *inventory, const char *text) {
    struct walk w = {.inventory = inventory};
    yaml_parser_t parser;
    if (yaml_parser_initialize(&parser) == 0) {
        return NL_ENOMEM;
    }
    yaml_parser_set_input_string(&parser, (const unsigned char *)text, strlen(text));
    int rv = NL_OK;
    for (bool first = true, more = true; rv == NL_OK && more; first = false) {
        if (yaml_parser_load(&parser, &w.document) == 0) {
            // An encoding error from libyaml's reader has no line number.
            inventory->line = parser.error == YAML_READER_ERROR ? 0 : parser.problem_mark.line + 1;
            rv = parser.error == YAML_MEMORY_ERROR
                     ? NL_ENOMEM
                     : nl_inventory_fail(inventory, "invalid YAML: %s",
                                         parser.problem != NULL ? parser.problem : "syntax error");
            break;
        }
        const yaml_node_t *root = yaml_document_get_root_node(&w.document);
        more = root != NULL;
        rv = more ? read_root(&w, root, first) : NL_OK;
        yaml_document_delete(&w.document);
    }
    yaml_parser_delete(&parser);
    return rv;
}
