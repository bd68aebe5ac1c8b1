// Ansible's INI inventory. A plain list of names is the same format without sections, so a line
// may also contain several hosts, separated by blanks or commas.
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "tools/select/inventory_internal.h"

#define BLANKS " \t"

enum section { HOSTS, CHILDREN, VARIABLES };

struct parser {
    struct nl_inventory *inventory;
    // the current section's group, unless it is a section of variables
    struct nl_inventory_item *group;
    enum section section;
    bool plain_list;
};

// ---- lines -----------------------------------------------------------------

// Converts form feeds and Unicode's other line separators to newlines, because Ansible also ends a
// line at them.
static void unify_line_ends(char *text) {
    static const char *const ENDS[] = {"\v",   "\f",       "\x1c",         "\x1d",
                                       "\x1e", "\xc2\x85", "\xe2\x80\xa8", "\xe2\x80\xa9"};
    for (size_t i = 0; i < sizeof ENDS / sizeof ENDS[0]; i++) {
        size_t len = strlen(ENDS[i]);
        for (char *at = text; (at = strchr(at, ENDS[i][0])) != NULL; at++) {
            if (strncmp(at, ENDS[i], len) == 0) {
                memset(at, ' ', len);
                *at = '\n';
            }
        }
    }
}

// Removes leading blanks, and trailing characters of the given set.
static char *trim(char *text, const char *trailing) {
    text += strspn(text, BLANKS);
    for (size_t len = strlen(text); len > 0 && strchr(trailing, text[len - 1]) != NULL;) {
        text[--len] = '\0';
    }
    return text;
}

static bool is_empty_or_comment(const char *text) {
    text += strspn(text, BLANKS);
    return *text == '\0' || *text == '#';
}

// Returns true if the text is a plain list of names, without sections or variables.
static bool is_plain_list(const char *text) {
    for (; *text != '\0'; text += strcspn(text, "\n")) {
        text += strspn(text, BLANKS "\n");
        if (*text == '[' || text[strcspn(text, "=#;\n")] == '=') {
            return false;
        }
    }
    return true;
}

// ---- hosts -----------------------------------------------------------------

// Takes the next word as a POSIX shell would, and removes its quotes in place. An unquoted '#'
// starts a comment even inside a word. NULL: the line has no more words.
static char *next_word(char **cursor, bool *ret_unclosed) {
    char *from = *cursor + strspn(*cursor, BLANKS), *word = from, *to = from, quote = '\0';
    if (is_empty_or_comment(from)) {
        return NULL;
    }
    for (; *from != '\0' && (quote != '\0' || strchr(BLANKS "#", *from) == NULL); from++) {
        bool escape = *from == '\\' && from[1] != '\0' &&
                      (quote == '\0' || (quote == '"' && strchr("\"\\", from[1]) != NULL));
        if (escape) {
            *to++ = *++from;
        } else if (*from == quote) {
            quote = '\0';
        } else if (quote == '\0' && (*from == '"' || *from == '\'')) {
            quote = *from;
        } else {
            *to++ = *from;
        }
    }
    *ret_unclosed = quote != '\0';
    *cursor = *from == ' ' || *from == '\t' ? from + 1 : from + strlen(from);
    *to = '\0';
    return word;
}

// Adds the comma-separated hosts in `word`. Stops at the first variable, such as role=web in
// "web-1,role=web".
static int read_hosts(struct parser *p, char *word, bool *ret_variable) {
    int rv = NL_OK;
    for (char *at = word, *end; rv == NL_OK && *at != '\0'; at = end) {
        bool in_range = false;
        for (end = at; *end != '\0' && (in_range || *end != ','); end++) {
            in_range = *end == '[' || (in_range && *end != ']');
        }
        if (*end == ',') {
            *end++ = '\0';
        }
        if (at != word && strchr(at, '=') != NULL) {
            *ret_variable = true;
            break;
        }
        if (*at != '\0') {
            rv = nl_inventory_add_pattern(p->inventory, p->group, at, p->plain_list);
        }
    }
    return rv;
}

// Parses a line of the form "HOST... KEY=VALUE...".
static int read_host_line(struct parser *p, char *line) {
    bool variables = false, unclosed = false;
    int rv = NL_OK;
    char *word;
    for (bool first = true; rv == NL_OK && (word = next_word(&line, &unclosed)) != NULL;
         first = false) {
        if (!first && strchr(word, '=') != NULL && (word[0] != '=' || variables)) {
            variables = true;
        } else if (variables || word[0] == '=') {
            rv = nl_inventory_fail(p->inventory,
                                   "expected KEY=VALUE, not '%.60s'; put no blanks around '=', "
                                   "and quote a value that contains blanks",
                                   word);
        } else if (unclosed) {
            rv = nl_inventory_fail(p->inventory, "the quote around '%.60s' is not closed", word);
        } else {
            rv = read_hosts(p, word, &variables);
        }
    }
    return rv;
}

// ---- groups ----------------------------------------------------------------

static int read_child_group(struct parser *p, char *line) {
    size_t len = strcspn(line, BLANKS ":]");
    if (!is_empty_or_comment(line + len)) {
        const char *comment = memrchr(line, '#', len);
        if (comment == NULL) {
            return nl_inventory_fail(p->inventory, "expected one group name, not '%.60s'", line);
        }
        len = (size_t)(comment - line);
    }
    line[len] = '\0';
    struct nl_inventory_item *child;
    int rv = nl_inventory_group(p->inventory, line, &child);
    return rv == NL_OK ? nl_inventory_add_child(p->inventory, p->group, child) : rv;
}

// Starts a section. `title` is the text between the brackets: NAME or NAME:TYPE.
static int read_section(struct parser *p, char *title) {
    const char *name = trim(strsep(&title, ":"), BLANKS), *type = title != NULL ? title : "hosts";
    if (*name == '\0') {
        return nl_inventory_fail(p->inventory, "the section has no group name");
    }
    if (strcmp(type, "vars") == 0) {
        p->section = VARIABLES;
        return NL_OK;
    }
    if (strcmp(type, "hosts") != 0 && strcmp(type, "children") != 0) {
        return nl_inventory_fail(
            p->inventory, "unknown section type '%.60s'; valid types are hosts, children and vars",
            type);
    }
    p->section = strcmp(type, "hosts") == 0 ? HOSTS : CHILDREN;
    int rv = nl_inventory_group(p->inventory, name, &p->group);
    if (rv == NL_OK) {
        p->group->defined = true;
    }
    return rv;
}

// Recognizes a line such as [1-3,9], which is a range of numeric agent names and not a section
// title.
static bool is_number_range(const char *text, size_t len) {
    return strspn(text, "0123456789,-/") == len && memchr(text, ',', len) != NULL;
}

static int read_line(struct parser *p, char *line) {
    char *close = line[0] == '[' ? strchr(line, ']') : NULL;
    if (close != NULL && is_empty_or_comment(close + 1) &&
        !is_number_range(line + 1, (size_t)(close - line) - 1)) {
        *close = '\0';
        return read_section(p, line + 1);
    }
    if (p->section == HOSTS) {
        return read_host_line(p, line);
    }
    if (p->section == CHILDREN) {
        return read_child_group(p, line);
    }
    if (strchr(line, '=') == NULL) {
        return nl_inventory_fail(p->inventory,
                                 "expected KEY=VALUE in a vars section, not '%.60s'; list hosts "
                                 "in a section such as [web]",
                                 line);
    }
    return NL_OK;
}

// Checks that every child group is defined. A misspelled name would silently remove hosts from the
// parent group.
static int check_groups_defined(struct nl_inventory *inventory, size_t first_new) {
    for (size_t i = first_new; i < inventory->groups.count; i++) {
        const struct nl_inventory_item *group = inventory->groups.items[i];
        if (!group->defined) {
            inventory->line = group->line;
            return nl_inventory_fail(inventory,
                                     "child group '%.60s' is not defined; correct the name or add "
                                     "a section [%.60s]",
                                     group->name, group->name);
        }
    }
    return NL_OK;
}

int nl_inventory_parse_ini(struct nl_inventory *inventory, char *text) {
    unify_line_ends(text);
    struct parser p = {
        .inventory = inventory, .group = inventory->ungrouped, .plain_list = is_plain_list(text)};
    size_t first_new = inventory->groups.count;
    int rv = NL_OK;
    for (char *line; rv == NL_OK && (line = strsep(&text, "\n")) != NULL;) {
        inventory->line++;
        line = trim(line, BLANKS ",");
        if (!is_empty_or_comment(line) && line[0] != ';') {
            rv = read_line(&p, line);
        }
    }
    return rv == NL_OK ? check_groups_defined(inventory, first_new) : rv;
}
