#include "agent/join/conf.h"

#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "agent/join/account.h"
#include "common/base/err.h"
#include "common/base/fs.h"
#include "common/config/textfile.h"

enum { FILE_BYTES_MAX = 1 << 20 };

int nl_join_conf_read(const struct nl_join_files *files, struct nl_join_conf *ret) {
    *ret = (struct nl_join_conf){0};
    int rv = nl_textfile_read(files->conf, FILE_BYTES_MAX, &ret->text);
    if (rv == NL_ENOTFOUND) {
        ret->text = strdup(
            "# Written by `nodelink-agent join`. See `nodelink-agent --help` for all settings.\n");
        return 0;
    }
    return rv == NL_OK ? 0 : nl_join_fail(1, "%s: %s", files->conf, nl_textfile_problem(rv));
}

// Returns the start of the line's value, or NULL if the line has another key.
static const char *value_of(const char *line, const char *key) {
    line += strspn(line, " \t");
    if (strncmp(line, key, strlen(key)) != 0) {
        return NULL;
    }
    line += strlen(key);
    line += strspn(line, " \t");
    return *line == '=' ? line + 1 + strspn(line + 1, " \t") : NULL;
}

static const char *next_line(const char *line) {
    line += strcspn(line, "\n");
    return *line == '\n' ? line + 1 : line;
}

void nl_join_conf_get(const struct nl_join_conf *conf, const char *key, char *out, size_t size) {
    out[0] = '\0';
    for (const char *line = conf->text; line != NULL && *line != '\0'; line = next_line(line)) {
        const char *value = value_of(line, key);
        if (value != NULL) {
            snprintf(out, size, "%.*s", (int)strcspn(value, "\n"), value);
            return;
        }
    }
}

// Closes the stream that open_memstream made for *text. Returns the text, or NULL.
static char *finish_text(FILE *out, char **text) {
    if (out != NULL && fclose(out) == 0) {
        return *text;
    }
    free(*text);
    return NULL;
}

void nl_join_conf_set(struct nl_join_conf *conf, const char *key, const char *value) {
    char *text = NULL;
    size_t len = 0;
    FILE *out = conf->text != NULL ? open_memstream(&text, &len) : NULL;
    bool differs = false;
    for (const char *line = conf->text; out != NULL && *line != '\0'; line = next_line(line)) {
        const char *old = value_of(line, key);
        bool same = old != NULL && value != NULL && strcspn(old, "\n") == strlen(value) &&
                    strncmp(old, value, strlen(value)) == 0;
        if (old == NULL || same) {
            fprintf(out, "%.*s\n", (int)strcspn(line, "\n"), line);
        } else if (value != NULL) {
            fprintf(out, "%s = %s\n", key, value);
        }
        if (old != NULL) {
            differs = differs || !same;
            value = NULL;
        }
    }
    if (out != NULL && value != NULL) {
        fprintf(out, "%s = %s\n", key, value);
    }
    conf->changed = conf->changed || differs || value != NULL;
    free(conf->text);
    conf->text = finish_text(out, &text);
}

void nl_join_conf_set_list(struct nl_join_conf *conf, const char *key, char *const *a, size_t n_a,
                           char *const *b, size_t n_b) {
    char *text = NULL;
    size_t len = 0;
    FILE *out = open_memstream(&text, &len);
    for (size_t i = 0; out != NULL && i < n_a + n_b; i++) {
        fprintf(out, "%s%s", i > 0 ? ", " : "", i < n_a ? a[i] : b[i - n_a]);
    }
    text = finish_text(out, &text);
    if (text == NULL) {
        nl_join_conf_close(conf);
        return;
    }
    nl_join_conf_set(conf, key, text[0] != '\0' ? text : NULL);
    free(text);
}

// The owner of separate credentials may read the file, but not change it. Otherwise the file keeps
// its owner and mode.
static int write_file(const struct nl_join_files *files, const char *text) {
    struct stat st = {.st_mode = 0600};
    (void)stat(files->conf, &st);
    if (geteuid() != 0) {
        return nl_fs_write_atomic(files->conf, text, strlen(text), st.st_mode & 0777);
    }
    if (files->separate) {
        st.st_uid = 0;
        st.st_gid = nl_account_of(files->credentials).gid;
        st.st_mode |= 0040;
    }
    return nl_fs_write_for(files->conf, text, strlen(text), st.st_mode & 0777, st.st_uid,
                           st.st_gid);
}

int nl_join_conf_save(struct nl_join_conf *conf, const struct nl_join_files *files) {
    int rv = conf->text != NULL ? NL_OK : NL_ENOMEM;
    if (rv == NL_OK && conf->changed) {
        const struct nl_account before = nl_account_switch(NL_ACCOUNT_ROOT);
        rv = write_file(files, conf->text);
        nl_account_switch(before);
    }
    if (rv != NL_OK) {
        return nl_join_fail(1, "%s: can't be written: %s", files->conf, nl_strerror(rv));
    }
    conf->changed = false;
    return 0;
}

void nl_join_conf_close(struct nl_join_conf *conf) {
    free(conf->text);
    conf->text = NULL;
}
