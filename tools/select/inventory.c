#include "tools/select/inventory.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/selector/pattern.h"

// ---- what is in it ---------------------------------------------------------

static int add(struct nl_inventory *hosts, const char *group, char *take_name, bool is_group) {
    // By doubling.
    if (take_name != NULL && (hosts->n & (hosts->n - 1)) == 0) {
        size_t room = hosts->n == 0 ? 1 : 2 * hosts->n;
        struct nl_host *items = realloc(hosts->items, room * sizeof *items);
        if (items == NULL) {
            free(take_name);
            return NL_ENOMEM;
        }
        hosts->items = items;
    }
    char *copy = take_name != NULL ? strdup(group) : NULL;
    if (copy == NULL) {
        free(take_name);
        return NL_ENOMEM;
    }
    hosts->items[hosts->n++] =
        (struct nl_host){.group = copy, .name = take_name, .is_group = is_group};
    return NL_OK;
}

int nl_inventory_add_group(struct nl_inventory *hosts, const char *group, const char *name) {
    return add(hosts, group, strdup(name), true);
}

// Whether it is a name, or several with ranges.
static int check_name(struct nl_inventory *hosts, const char *given, const char *name) {
    struct nl_pattern pattern;
    char why[120];
    size_t at = 0;
    int rv = nl_pattern_parse(name, strlen(name), &pattern, &at, why, sizeof why);
    if (rv == NL_OK && (pattern.wild || pattern.n_parts == 0)) {
        snprintf(why, sizeof why, "expected a host name or a range such as web-[01-20]");
        rv = NL_EINVAL;
    }
    if (rv == NL_EINVAL) {
        snprintf(hosts->error, sizeof hosts->error, "'%.60s': %s", given, why);
    }
    nl_pattern_close(&pattern);
    return rv;
}

int nl_inventory_add(struct nl_inventory *hosts, const char *group, const char *name) {
    char *ours = strdup(name), *open = NULL;
    if (ours == NULL) {
        return NL_ENOMEM;
    }
    for (char *c = ours; *c != '\0'; c++) {
        if (*c == '[') {
            open = c;
        } else if (*c == ']') {
            open = NULL;
        } else if (*c == ':' && open != NULL) {
            *c = memchr(open, '-', (size_t)(c - open)) == NULL ? '-' : '/';
        }
    }
    int rv = check_name(hosts, name, ours);
    if (rv != NL_OK) {
        free(ours);
        return rv;
    }
    return add(hosts, group, ours, false);
}

void nl_inventory_close(struct nl_inventory *hosts) {
    for (size_t i = 0; i < hosts->n; i++) {
        free(hosts->items[i].group);
        free(hosts->items[i].name);
    }
    free(hosts->items);
    *hosts = (struct nl_inventory){0};
}

// Takes what is in the group and not taken yet. Groups that are found go to the end of `groups`.
static int take_group(struct nl_inventory *hosts, const char *group, const char **groups,
                      size_t *n_groups, struct nl_buf *out) {
    int rv = NL_OK;
    for (size_t i = 0; rv == NL_OK && i < hosts->n; i++) {
        struct nl_host *item = &hosts->items[i];
        if (item->taken || strcmp(item->group, group) != 0) {
            continue;
        }
        item->taken = true;
        if (item->is_group) {
            groups[(*n_groups)++] = item->name;
        } else {
            rv = nl_buf_printf(out, "%s%s", out->len > 0 ? "," : "", item->name);
        }
    }
    return rv;
}

bool nl_inventory_group(struct nl_inventory *hosts, const char *group, struct nl_buf *out) {
    const char **groups = calloc(hosts->n + 1, sizeof *groups);
    size_t n_groups = 1;
    bool known = strcmp(group, "all") == 0, all = known;
    int rv = groups != NULL ? NL_OK : NL_ENOMEM;
    for (size_t i = 0; i < hosts->n; i++) {
        struct nl_host *item = &hosts->items[i];
        known = known || strcmp(item->group, group) == 0 ||
                (item->is_group && strcmp(item->name, group) == 0);
        item->taken = false;
        if (rv == NL_OK && all && !item->is_group) {
            rv = nl_buf_printf(out, "%s%s", out->len > 0 ? "," : "", item->name);
        }
    }
    for (size_t i = 0; rv == NL_OK && !all && i < n_groups; i++) {
        rv = take_group(hosts, i == 0 ? group : groups[i], groups, &n_groups, out);
    }
    rv = rv == NL_OK ? nl_buf_append(out, "", 1) : rv;
    free(groups);
    return known && rv == NL_OK;
}

// ---- lines, and INI --------------------------------------------------------

static bool is_blank(char c) {
    return c == ' ' || c == '\t' || c == ',';
}

// The end of the word that begins here; blanks in quotes and commas in brackets belong to it.
static char *word_end(char *at) {
    char quote = '\0';
    bool inside = false;
    for (; *at != '\0' && (quote != '\0' || !is_blank(*at) || (inside && *at == ',')); at++) {
        if (quote != '\0' && *at == quote) {
            quote = '\0';
        } else if (quote != '\0') {
            continue;
        } else if (*at == '"' || *at == '\'') {
            quote = *at;
        } else {
            inside = *at == '[' || (inside && *at != ']');
        }
    }
    return at;
}

// "web-1 web-2", or "web-1 ansible_port=22": what belongs to a host doesn't matter here.
static int read_line(struct nl_inventory *hosts, const char *group, char *line) {
    int rv = NL_OK;
    for (char *at = line, *end; rv == NL_OK; at = end) {
        while (is_blank(*at)) {
            at++;
        }
        if (*at == '\0' || *at == '#') {
            break;
        }
        end = word_end(at);
        bool last = *end == '\0';
        *end = '\0';
        if (strchr(at, '=') == NULL || at == line) {
            rv = nl_inventory_add(hosts, group, at);
        }
        end += last ? 0 : 1;
    }
    return rv;
}

// What the lines of a section are.
enum section { HOSTS, GROUPS, OTHER };

// "[web]" begins hosts, "[web:children]" groups, "[web:vars]" what doesn't matter here. Ends the
// group's name, and returns it; NULL: this is no such line.
static char *read_section(char *line, size_t len, enum section *ret) {
    if (len < 3 || line[0] != '[' || line[len - 1] != ']' || memchr(line, ',', len) != NULL) {
        return NULL;
    }
    line[len - 1] = '\0';
    char *kind = strchr(line, ':');
    *ret = kind == NULL ? HOSTS : strcmp(kind, ":children") == 0 ? GROUPS : OTHER;
    if (kind != NULL) {
        *kind = '\0';
    }
    return line + 1;
}

// The first line that says something begins a document, or with a word and a colon.
static bool is_yaml(const char *text) {
    for (; *text != '\0'; text += strcspn(text, "\n"), text += *text == '\n') {
        const char *at = text + strspn(text, " \t");
        size_t len = strcspn(at, " \t\n");
        if (len > 0 && *at != '#') {
            return *at == '{' || strncmp(at, "---", 3) == 0 || at[len - 1] == ':';
        }
    }
    return false;
}

int nl_inventory_parse(struct nl_inventory *hosts, char *text) {
    enum section section = HOSTS;
    const char *group = "";
    int rv = NL_OK;
    if (is_yaml(text)) {
        return nl_inventory_parse_yaml(hosts, text);
    }
    for (char *line; rv == NL_OK && (line = strsep(&text, "\n")) != NULL;) {
        hosts->line++;
        line += strspn(line, " \t");
        size_t len = strlen(line);
        while (len > 0 && is_blank(line[len - 1])) {
            line[--len] = '\0';
        }
        const char *begun = read_section(line, len, &section);
        if (begun != NULL) {
            group = begun;
        } else if (*line == ';' || *line == '#' || *line == '\0') {
            continue;
        } else if (section == HOSTS) {
            rv = read_line(hosts, group, line);
        } else if (section == GROUPS) {
            line[strcspn(line, " \t#")] = '\0';
            rv = nl_inventory_add_group(hosts, group, line);
        }
    }
    return rv;
}
