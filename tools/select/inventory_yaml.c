// Ansible's inventory as YAML; the JSON of `ansible-inventory --list` is YAML, too:
//
//     web:
//       hosts: {web-1: {ansible_port: 22}, 'web-[02:09]':}
//       children: {canary: {hosts: ...}}
#include <stdbool.h>
#include <stdio.h>
#include <string.h>
#include <yaml.h>

#include "common/base/err.h"
#include "tools/select/inventory.h"

enum {
    DEPTH_MAX = 32,
    NODES_MAX = 1000000,  // looked at: an alias may stand for much, again and again
};

struct walk {
    struct nl_inventory *hosts;
    yaml_document_t document;
    size_t seen;
};

static const char *text_of(const yaml_node_t *node) {
    return node != NULL && node->type == YAML_SCALAR_NODE ? (const char *)node->data.scalar.value
                                                          : "";
}

static int wrong(struct walk *w, const yaml_node_t *node, const char *why) {
    w->hosts->line = node->start_mark.line + 1;
    snprintf(w->hosts->error, sizeof w->hosts->error, "%s", why);
    return NL_EINVAL;
}

static int add_host(struct walk *w, const char *group, const yaml_node_t *node) {
    if (++w->seen > NODES_MAX) {
        return wrong(w, node, "too many hosts");
    }
    if (node->type != YAML_SCALAR_NODE || node->data.scalar.length == 0) {
        return wrong(w, node, "a host name is missing");
    }
    w->hosts->line = node->start_mark.line + 1;
    return nl_inventory_add(w->hosts, group, text_of(node));
}

// A mapping from names to what belongs to them, or a plain list.
static int add_hosts(struct walk *w, const char *group, const yaml_node_t *node) {
    int rv = NL_OK;
    if (node->type == YAML_MAPPING_NODE) {
        const yaml_node_pair_t *pair = node->data.mapping.pairs.start;
        for (; rv == NL_OK && pair < node->data.mapping.pairs.top; pair++) {
            rv = add_host(w, group, yaml_document_get_node(&w->document, pair->key));
        }
    } else if (node->type == YAML_SEQUENCE_NODE) {
        const yaml_node_item_t *item = node->data.sequence.items.start;
        for (; rv == NL_OK && item < node->data.sequence.items.top; item++) {
            rv = add_host(w, group, yaml_document_get_node(&w->document, *item));
        }
    }
    return rv;
}

static int add_groups(struct walk *w, const char *parent, const yaml_node_t *node, unsigned depth);

// What belongs to one group: its hosts, those in it, and other things.
static int add_parts(struct walk *w, const char *group, const yaml_node_t *node, unsigned depth) {
    int rv = NL_OK;
    if (node->type != YAML_MAPPING_NODE) {
        return NL_OK;
    }
    const yaml_node_pair_t *part = node->data.mapping.pairs.start;
    for (; rv == NL_OK && part < node->data.mapping.pairs.top; part++) {
        const char *name = text_of(yaml_document_get_node(&w->document, part->key));
        const yaml_node_t *what = yaml_document_get_node(&w->document, part->value);
        rv = strcmp(name, "hosts") == 0      ? add_hosts(w, group, what)
             : strcmp(name, "children") == 0 ? add_groups(w, group, what, depth + 1)
                                             : NL_OK;
    }
    return rv;
}

// Groups in a group, "": in none. A mapping from their names to what belongs to them, or a list of
// names. No deeper than DEPTH_MAX: an alias may stand for what it is in.
static int add_groups(struct walk *w, const char *parent, const yaml_node_t *node, unsigned depth) {
    bool map = node->type == YAML_MAPPING_NODE, list = node->type == YAML_SEQUENCE_NODE;
    size_t n = map    ? (size_t)(node->data.mapping.pairs.top - node->data.mapping.pairs.start)
               : list ? (size_t)(node->data.sequence.items.top - node->data.sequence.items.start)
                      : 0;
    int rv = NL_OK;
    for (size_t i = 0; rv == NL_OK && i < n; i++) {
        const yaml_node_pair_t *pair = map ? &node->data.mapping.pairs.start[i] : NULL;
        int key = map ? pair->key : node->data.sequence.items.start[i];
        const char *name = text_of(yaml_document_get_node(&w->document, key));
        if (depth > DEPTH_MAX || ++w->seen > NODES_MAX) {
            return wrong(w, node, "groups are nested too deeply");
        }
        rv = nl_inventory_add_group(w->hosts, parent, name);
        if (rv == NL_OK && map) {
            rv = add_parts(w, name, yaml_document_get_node(&w->document, pair->value), depth);
        }
    }
    return rv;
}

int nl_inventory_parse_yaml(struct nl_inventory *hosts, const char *text) {
    struct walk w = {.hosts = hosts};
    yaml_parser_t parser;
    if (yaml_parser_initialize(&parser) == 0) {
        return NL_ENOMEM;
    }
    yaml_parser_set_input_string(&parser, (const unsigned char *)text, strlen(text));
    int rv = NL_OK;
    if (yaml_parser_load(&parser, &w.document) == 0) {
        hosts->line = parser.problem_mark.line + 1;
        snprintf(hosts->error, sizeof hosts->error, "%s",
                 parser.problem != NULL ? parser.problem : "invalid YAML");
        rv = parser.error == YAML_MEMORY_ERROR ? NL_ENOMEM : NL_EINVAL;
    } else {
        const yaml_node_t *root = yaml_document_get_root_node(&w.document);
        rv = root != NULL ? add_groups(&w, "", root, 0) : NL_OK;
        yaml_document_delete(&w.document);
    }
    yaml_parser_delete(&parser);
    return rv;
}
