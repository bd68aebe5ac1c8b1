// Finds the files of an inventory and recognizes their formats.
#include <dirent.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/config/textfile.h"
#include "tools/select/inventory_internal.h"

// Limits on an inventory's size. They also stop endless directory trees made of symbolic links.
enum { BYTES_MAX = 16 << 20, ENTRIES_MAX = 10000, DEPTH_MAX = 16 };

struct loader {
    struct nl_inventory *inventory;
    size_t bytes, entries;
};

// ---- formats ---------------------------------------------------------------

// Detects YAML from the first line that is not a comment, because standard input has no file name.
static bool is_yaml(const char *text) {
    text += strspn(text, " \t\n");
    while (*text == '#') {
        text += strcspn(text, "\n");
        text += strspn(text, " \t\n");
    }
    if (*text == '\0' || *text == '[' || *text == ';') {
        return false;
    }
    if (strchr("{%&?", *text) != NULL || strncmp(text, "---", 3) == 0 ||
        strncmp(text, "!!", 2) == 0) {
        return true;
    }
    // In an INI inventory, a colon can be followed by a blank only inside a variable or a comment.
    // Anywhere else, that sequence means YAML.
    for (; strchr("=#\n", *text) == NULL; text++) {
        if (*text == ':' && strchr(" \t\n", text[1]) != NULL) {
            return true;
        }
    }
    return false;
}

static struct nl_inventory *set_error_file(struct nl_inventory *inventory, const char *name) {
    inventory->file = name;
    inventory->line = 0;
    return inventory;
}

int nl_inventory_parse(struct nl_inventory *inventory, const char *name, char *text) {
    set_error_file(inventory, name);
    if (strncmp(text, "$ANSIBLE_VAULT;", strlen("$ANSIBLE_VAULT;")) == 0) {
        return nl_inventory_fail(inventory,
                                 "the file is encrypted with Ansible Vault; " NL_INVENTORY_CONVERT);
    }
    return is_yaml(text) ? nl_inventory_parse_yaml(inventory, text)
                         : nl_inventory_parse_ini(inventory, text);
}

// ---- files -----------------------------------------------------------------

static int report_read_error(struct loader *l, const char *name, int err) {
    return nl_inventory_fail(
        set_error_file(l->inventory, name), "cannot read it: %s",
        err == NL_ETOOBIG ? "the inventory is larger than 16 MiB" : nl_textfile_problem(err));
}

// Reads standard input like nl_textfile_read. That function cannot be used, because standard input
// may be a socket, which cannot be opened by path.
static int read_standard_input(char **ret) {
    struct nl_buf text;
    char piece[4096];
    ssize_t n = 1;
    int rv = NL_OK;
    nl_buf_init(&text, BYTES_MAX);
    while (rv == NL_OK && n != 0) {
        n = read(STDIN_FILENO, piece, sizeof piece);
        rv = n > 0                     ? nl_buf_append(&text, piece, (size_t)n)
             : n < 0 && errno != EINTR ? nl_err_from_errno(errno)
                                       : NL_OK;
    }
    size_t len = text.len;
    text.limit = 0;
    rv = rv == NL_OK ? nl_buf_append(&text, "", 1) : rv;
    if (rv != NL_OK) {
        nl_buf_close(&text);
        return rv;
    }
    return nl_textfile_clean((char *)text.data, len, ret);
}

// `path` is NULL for standard input.
static int load_file(struct loader *l, const char *path) {
    const char *name = path != NULL ? path : "standard input";
    char *text = NULL;
    int rv = path != NULL ? nl_textfile_read(path, BYTES_MAX, &text) : read_standard_input(&text);
    l->bytes += rv == NL_OK ? strlen(text) : 0;
    if (rv != NL_OK || l->bytes > BYTES_MAX) {
        rv = report_read_error(l, name, rv != NL_OK ? rv : NL_ETOOBIG);
    } else if (path != NULL && strncmp(text, "#!", 2) == 0 && access(path, X_OK) == 0) {
        rv = nl_inventory_fail(set_error_file(l->inventory, name),
                               "nodelink does not run inventory scripts; " NL_INVENTORY_CONVERT);
    } else if (nl_text_ends_with(name, ".toml")) {
        rv = nl_inventory_fail(set_error_file(l->inventory, name),
                               "TOML inventories are not supported; " NL_INVENTORY_CONVERT);
    } else {
        rv = nl_inventory_parse(l->inventory, name, text);
    }
    free(text);
    return rv;
}

// ---- directories -----------------------------------------------------------

// Filters out the directory entries that Ansible ignores by default.
static int is_inventory_source(const struct dirent *entry) {
    static const char *const NAMES[] = {"group_vars", "host_vars", "vars_plugins"};
    static const char *const SUFFIXES[] = {"~",    ".bak",   ".cfg", ".md",  ".orig", ".pyc",
                                           ".pyo", ".retry", ".rpm", ".rst", ".swp",  ".txt"};
    bool ignored = entry->d_name[0] == '.';
    for (size_t i = 0; i < sizeof NAMES / sizeof NAMES[0]; i++) {
        ignored = ignored || strcmp(entry->d_name, NAMES[i]) == 0;
    }
    for (size_t i = 0; i < sizeof SUFFIXES / sizeof SUFFIXES[0]; i++) {
        ignored = ignored || nl_text_ends_with(entry->d_name, SUFFIXES[i]);
    }
    return !ignored;
}

static int compare_entry_names(const struct dirent **a, const struct dirent **b) {
    return strcmp((*a)->d_name, (*b)->d_name);
}

static int load_directory(struct loader *l, const char *path, unsigned depth);

static int load_entry(struct loader *l, const char *path, unsigned depth) {
    struct stat st;
    if (++l->entries > ENTRIES_MAX || depth > DEPTH_MAX) {
        return nl_inventory_fail(set_error_file(l->inventory, path),
                                 "the inventory has more than %d files or %d directory levels; "
                                 "check for a loop of symbolic links",
                                 ENTRIES_MAX, DEPTH_MAX);
    }
    if (nl_text_ends_with(path, ".ini")) {
        return nl_inventory_fail(set_error_file(l->inventory, path),
                                 "Ansible reads .ini files in a directory only since version 2.19; "
                                 "remove the extension, name the file itself, "
                                 "or " NL_INVENTORY_CONVERT);
    }
    if (stat(path, &st) != 0) {
        return report_read_error(l, path, nl_err_from_errno(errno));
    }
    if (S_ISDIR(st.st_mode)) {
        return load_directory(l, path, depth + 1);
    }
    return S_ISREG(st.st_mode) ? load_file(l, path)
                               : nl_inventory_fail(set_error_file(l->inventory, path),
                                                   "not a regular file; move it out of the "
                                                   "inventory directory");
}

static int load_directory(struct loader *l, const char *path, unsigned depth) {
    struct dirent **entries = NULL;
    int n = scandir(path, &entries, is_inventory_source, compare_entry_names);
    int rv = n >= 0 ? NL_OK : report_read_error(l, path, nl_err_from_errno(errno));
    for (int i = 0; i < n; i++) {
        char *child = NULL;
        if (rv == NL_OK && asprintf(&child, "%s%s%s", path, nl_text_ends_with(path, "/") ? "" : "/",
                                    entries[i]->d_name) < 0) {
            rv = NL_ENOMEM;
        } else if (rv == NL_OK) {
            rv = load_entry(l, child, depth);
            free(child);
        }
        free(entries[i]);
    }
    free(entries);
    return rv;
}

int nl_inventory_load(struct nl_inventory *inventory, const char *path) {
    struct loader l = {.inventory = inventory};
    struct stat st;
    if (strcmp(path, "-") == 0) {
        return load_file(&l, NULL);
    }
    bool directory = stat(path, &st) == 0 && S_ISDIR(st.st_mode);
    return directory ? load_directory(&l, path, 0) : load_file(&l, path);
}
