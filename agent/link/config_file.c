#include "agent/link/config_file.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "agent/supervisor/disk/calls.h"
#include "common/base/err.h"
#include "common/base/fs.h"
#include "common/base/log.h"
#include "common/base/text.h"
#include "common/config/textfile.h"

// tools/upgrade/upgrade.sh depends on this file name and on the header being one line long.
#define COPY "%s/" NL_LINK_SAVED_CONFIG_FILE
#define HEADER "# Last working copy of %s\n"

enum { FILE_BYTES_MAX = 1024 * 1024 };

// Returns the file's text with the header of the saved copy. Returns NULL if the file cannot be
// read, or if reading would consume it (a pipe, for example).
static char *read_with_header(const char *file) {
    char *text = NULL, *copy = NULL;
    if (file != NULL && !nl_fs_is_special(file) &&
        nl_textfile_read(file, FILE_BYTES_MAX, &text) == NL_OK &&
        asprintf(&copy, HEADER "%s", file, text) < 0) {
        copy = NULL;
    }
    free(text);
    return copy;
}

// Loads the settings and returns the file's text in *ret_text. The text is NULL if the file changed
// while it was loaded, because the loaded version is then unknown.
static int load_settings_and_text(struct nl_link_settings *ret, const char *file, int argc,
                                  char **argv, char **ret_text, struct nl_config_error *error) {
    char *before = read_with_header(file);
    int rv = nl_link_settings_parse(ret, file, argc, argv, error);
    *ret_text = read_with_header(file);
    if (before == NULL || (*ret_text != NULL && strcmp(before, *ret_text) != 0)) {
        free(*ret_text);
        *ret_text = NULL;
    }
    free(before);
    return rv;
}

// Returns whether the agent could connect with these settings, or with a profile that it has saved.
// *ret_proven is that profile, or NULL.
static bool can_connect(const struct nl_link_settings *s, struct nl_link_profile **ret_proven,
                        struct nl_config_error *error) {
    *ret_proven = nl_link_profile_load_proven(s);
    if (*ret_proven != NULL || nl_link_profile_may_block(s)) {
        return true;
    }
    struct nl_link_profile *wanted = nl_link_profile_read(s, NULL, NULL);
    bool is_usable = wanted == NULL || nl_link_profile_is_usable(wanted);
    if (!is_usable) {
        *error = wanted->problem;
    }
    nl_link_profile_unref(wanted);
    return is_usable;
}

// Stores the error that is reported to the cluster. Anyone who may see the agent can read it.
static void set_error(struct nl_link_config *config, const char *text) {
    nl_text_format(config->error, sizeof config->error, "%s", text);
    nl_text_utf8_mend(config->error);
}

// ---- the copy --------------------------------------------------------------

struct search {
    const char *file;
    int argc;
    char **argv;
    struct nl_link_settings found;
    struct nl_link_profile *proven;  // of `found`
};

// Returns true if `path` belongs to this user and is the saved copy of `file`. The check is needed
// because the state directory was only guessed.
static bool is_saved_copy_of(const char *path, const char *file) {
    struct stat st;
    char *text = NULL, header[PATH_MAX + sizeof HEADER];
    size_t len;
    snprintf(header, sizeof header, HEADER, file);
    bool ok = lstat(path, &st) == 0 && S_ISREG(st.st_mode) && st.st_uid == geteuid() &&
              nl_fs_is_private(&st) && nl_fs_read(path, FILE_BYTES_MAX, &text, &len) == NL_OK &&
              strncmp(text, header, strlen(header)) == 0;
    free(text);
    return ok;
}

static bool try_saved_copy_in_dir(struct search *s, const char *dir) {
    char path[PATH_MAX];
    struct nl_config_error error;
    if (dir == NULL || snprintf(path, sizeof path, COPY, dir) >= PATH_MAX ||
        !is_saved_copy_of(path, s->file)) {
        return false;
    }
    if (nl_link_settings_parse(&s->found, path, s->argc, s->argv, &error) == NL_OK &&
        strcmp(s->found.state_dir, dir) == 0 && can_connect(&s->found, &s->proven, &error)) {
        return true;
    }
    nl_link_settings_close(&s->found);
    return false;
}

// Searches for the last working copy of the configuration by trying every value in the file as the
// state directory. The key `state-dir` itself may be the one that is misspelled.
static bool try_values_as_state_dir(struct search *s, char *text) {
    bool found = false;
    for (char *line; !found && (line = strsep(&text, "\n")) != NULL;) {
        char *value = line + strcspn(line, "=: \t");
        value = strchr(line, '=') != NULL ? strchr(line, '=') : value;
        value += strspn(value, "=: \t\"'");
        char *comment = strstr(value, " #");
        size_t len = comment != NULL ? (size_t)(comment - value) : strlen(value);
        while (len > 0 && strchr(" \t\"'", value[len - 1]) != NULL) {
            len--;
        }
        value[len] = '\0';
        found = len > 0 && try_saved_copy_in_dir(s, value);
    }
    return found;
}

// The file may have been refused because it is not UTF-8. Without its NULs, even a file in UTF-16
// shows the state directory.
static bool try_file_for_state_dir(struct search *s) {
    char *text = NULL;
    size_t len = 0, kept = 0;
    if (nl_fs_is_special(s->file) || nl_fs_read(s->file, FILE_BYTES_MAX, &text, &len) != NL_OK) {
        return false;
    }
    for (size_t i = 0; i < len; i++) {
        text[kept] = text[i];
        kept += text[i] != '\0';
    }
    char *clean = NULL;
    text[kept] = '\0';
    bool found =
        nl_textfile_clean(text, kept, &clean) == NL_OK && try_values_as_state_dir(s, clean);
    free(clean);
    return found;
}

static bool find_saved_copy(struct search *s) {
    for (int i = 1; i < s->argc; i++) {
        const char *equals = strchr(s->argv[i], '=');
        if (try_saved_copy_in_dir(s, equals != NULL ? equals + 1 : s->argv[i])) {
            return true;
        }
    }
    return try_saved_copy_in_dir(s, getenv("NODELINK_AGENT_STATE_DIR")) ||
           try_file_for_state_dir(s) || try_saved_copy_in_dir(s, NL_LINK_STATE_DIR);
}

void nl_link_config_save(struct nl_link_config *config, const char *state_dir) {
    char path[PATH_MAX], *old = NULL;
    size_t len;
    int rv = NL_OK;
    if (config->unsaved == NULL) {
        return;
    }
    snprintf(path, sizeof path, COPY, state_dir);
    if (nl_fs_read(path, FILE_BYTES_MAX, &old, &len) != NL_OK ||
        strcmp(old, config->unsaved) != 0) {
        rv = nl_fs_write_atomic(path, config->unsaved, strlen(config->unsaved), 0600);
    }
    free(old);
    if (rv == NL_OK) {
        free(config->unsaved);
        config->unsaved = NULL;
    } else if (!config->save_failed) {
        nl_log(NL_LOG_WARN, "settings", "can't save the last working configuration", "path", path,
               "reason", nl_strerror(rv), NULL);
    }
    config->save_failed = rv != NL_OK;
}

// ---- loading ---------------------------------------------------------------

int nl_link_config_load(struct nl_link_config *config, struct nl_link_settings *ret,
                        const char *file, int argc, char **argv, struct nl_config_error *error) {
    file = file != NULL ? file : nl_config_file_arg(argc, argv, NL_LINK_CONFIG_ENV);
    char *text = NULL;
    int rv = load_settings_and_text(ret, file, argc, argv, &text, error);
    // An agent before 0.5.0 saved no profile, and may have been running on the copy.
    bool usable = rv == NL_OK && can_connect(ret, &config->proven, error);
    struct search search = {.file = file, .argc = argc, .argv = argv};
    // Fall back to the saved copy only if the file exists. A deleted file means that the agent
    // should not start.
    if (!usable && file != NULL && access(file, F_OK) == 0 && find_saved_copy(&search)) {
        free(text);
        nl_link_settings_close(ret);
        *ret = search.found;
        config->proven = search.proven;
        set_error(config, error->text);
        return NL_OK;
    }
    config->unsaved = text;
    // The token and the TLS files may still be created later.
    if (rv == NL_OK && !usable) {
        rv = nl_link_settings_check_secrets(ret, error);
    }
    return rv == NL_OK && !usable ? nl_link_settings_check_servers(ret, error) : rv;
}

// Reading a pipe again would block the event loop, or return none of the earlier settings.
static int check_reloadable(const char *path, struct nl_config_error *error) {
    struct stat st;
    if (path == NULL || stat(path, &st) != 0 || !S_ISFIFO(st.st_mode)) {
        return NL_OK;
    }
    nl_text_format(error->text, sizeof error->text,
                   "%.200s: can't be reloaded because it is a pipe; restart to change settings",
                   path);
    return NL_EINVAL;
}

int nl_link_config_reload(struct nl_link_config *config, const struct nl_link_settings *current,
                          struct nl_link_settings *ret, int argc, char **argv,
                          struct nl_config_error *error) {
    char *text = NULL;
    const char *file = nl_config_file_arg(argc, argv, NL_LINK_CONFIG_ENV);
    *ret = (struct nl_link_settings){0};
    int rv = check_reloadable(file, error);
    if (rv == NL_OK) {
        rv = check_reloadable(current->servers_file, error);
    }
    if (rv == NL_OK) {
        rv = load_settings_and_text(ret, file, argc, argv, &text, error);
    }
    if (rv == NL_OK && strcmp(ret->agent_id, current->agent_id) != 0) {
        snprintf(error->text, sizeof error->text, "agent-id: can't change while the agent runs");
        rv = NL_EINVAL;
    }
    if (rv != NL_OK) {
        free(text);
        set_error(config, error->text);
        return rv;
    }
    free(config->unsaved);
    *config = (struct nl_link_config){.unsaved = text, .omitted = config->omitted};
    return NL_OK;
}

void nl_link_config_report_unapplied(struct nl_link_config *config,
                                     const struct nl_link_settings *started,
                                     const struct nl_link_settings *now, bool keeps_tls) {
    char keys[NL_FACT_CONFIG_ERROR_MAX / 2];
    bool has_keys = nl_link_settings_need_restart(started, now, keys, sizeof keys);
    if (keeps_tls) {
        size_t len = strlen(keys);
        snprintf(keys + len, sizeof keys - len, "%sinsecure", has_keys ? ", " : "");
    }
    // In this directory, a copy that names another one would never be used.
    if (strcmp(started->state_dir, now->state_dir) != 0) {
        free(config->unsaved);
        config->unsaved = NULL;
    }
    if (keys[0] == '\0' && config->omitted == NULL) {
        return;
    }
    const char *unapplied = keys[0] != '\0' ? keys : config->omitted;
    nl_log(NL_LOG_WARN, "settings", "some settings need a restart", "keys", unapplied, NULL);
    snprintf(config->error, sizeof config->error, "%s" NL_FACT_RESTART_NEEDED, unapplied);
}

bool nl_link_config_omit(struct nl_link_config *config, const char *state_dir, const char *key,
                         const char *reason) {
    char path[PATH_MAX], text[NL_FACT_CONFIG_ERROR_MAX + 1];
    snprintf(path, sizeof path, COPY, state_dir);
    if (access(path, F_OK) != 0) {
        return false;
    }
    nl_log(NL_LOG_ERROR, "settings", "starting without a setting that can't be applied", "key", key,
           "reason", reason, NULL);
    config->omitted = key;
    if (config->error[0] == '\0') {
        snprintf(text, sizeof text, "%s: %s; fix the cause and restart the agent", key, reason);
        set_error(config, text);
    }
    return true;
}

const char *nl_link_config_supervisor_log(struct nl_link_config *config,
                                          const struct nl_link_settings *settings) {
    const char *path = settings->supervisor_log;
    if (path == NULL || strcmp(path, "-") == 0 || nl_fs_is_special(path)) {
        return path;
    }
    int fd = nl_disk_open(AT_FDCWD, path, O_WRONLY | O_APPEND | O_CREAT);
    if (fd >= 0 || nl_disk_is_log_fault(errno)) {
        nl_disk_close(fd);
        return path;
    }
    bool omit = nl_link_config_omit(config, settings->state_dir, "supervisor-log", strerror(errno));
    return omit ? NULL : path;
}

void nl_link_config_close(struct nl_link_config *config) {
    free(config->unsaved);
    config->unsaved = NULL;
    nl_link_profile_unref(config->proven);
    config->proven = NULL;
}
