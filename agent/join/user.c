// `join --user`: prepares the files and the service for an agent that runs without root.
#include <errno.h>
#include <limits.h>
#include <pwd.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "agent/join/account.h"
#include "agent/join/request.h"
#include "agent/join/service.h"
#include "common/base/err.h"
#include "common/base/fs.h"

enum { FILE_BYTES_MAX = 1 << 20 };

static int give_directory(const char *dir, struct nl_account to, bool contents) {
    int rv = access(dir, F_OK) == 0 ? NL_OK : nl_fs_mkdirs_for_service(dir, 0700);
    if (rv != NL_OK) {
        return nl_join_fail(1, "%s: can't be created: %s", dir, nl_strerror(rv));
    }
    int error = nl_account_give(dir, to, contents);
    return error == 0 ? 0 : nl_join_fail(1, "%s: can't change its owner: %s", dir, strerror(error));
}

// Only a directory that a supervisor has used is known to contain nothing but the agent's files.
static int give_state(const char *dir, struct nl_account to) {
    char path[PATH_MAX];
    snprintf(path, sizeof path, "%s/lock", dir);
    bool used = access(path, F_OK) == 0;
    snprintf(path, sizeof path, "%s/link.pid", dir);
    if (!used) {
        unlink(path);  // this command has created it
    }
    return give_directory(dir, to, used);
}

// Copies a credential to its new place, and points the setting `key` there if it named the file.
static int move_credential(struct nl_join *j, const char *key, const char *from, const char *to,
                           unsigned mode) {
    char value[PATH_MAX], *text = NULL;
    size_t len = 0;
    nl_join_conf_get(&j->conf, key, value, sizeof value);
    if (strcmp(value, from) == 0) {
        nl_join_conf_set(&j->conf, key, to);
    }
    int rv = nl_fs_read(from, FILE_BYTES_MAX, &text, &len);
    if (rv != NL_OK) {
        return rv == NL_ENOTFOUND ? 0 : nl_join_fail(1, "%s: %s", from, nl_strerror(rv));
    }
    int rc = nl_join_files_write(to, text, mode);
    explicit_bzero(text, len);
    free(text);
    return rc;
}

// Fills the subdirectory for the credentials. `flat` gets their previous paths.
static int separate_credentials(struct nl_join *j, struct nl_join_files *flat) {
    struct nl_join_files *files = &j->files;
    if (nl_join_files_open(files->dir, flat) != NL_OK ||
        nl_join_files_place(files, true) != NL_OK) {
        return nl_join_fail(1, "no memory");
    }
    int rc = give_directory(files->credentials, NL_ACCOUNT_ROOT, false);
    rc = rc == 0 ? move_credential(j, "token-file", flat->token, files->token, 0600) : rc;
    rc = rc == 0 ? move_credential(j, "tls-ca-file", flat->ca, files->ca, 0644) : rc;
    rc = rc == 0 ? move_credential(j, "tls-cert-file", flat->cert, files->cert, 0600) : rc;
    return rc == 0 ? move_credential(j, "tls-key-file", flat->key, files->key, 0600) : rc;
}

static int hand_over_files(struct nl_join *j, const char *state_dir, struct nl_account to) {
    struct nl_join_files flat = {0};
    int rc = j->files.separate ? 0 : separate_credentials(j, &flat);
    rc = rc == 0 ? give_directory(j->files.credentials, to, true) : rc;
    if (rc == 0 && access(j->files.conf, F_OK) == 0) {
        j->conf.changed = true;  // the file needs the user's group
        rc = nl_join_conf_save(&j->conf, &j->files);
    }
    if (rc == 0 && flat.token != NULL) {
        nl_join_files_remove_credentials(&flat);
    }
    nl_join_files_close(&flat);
    return rc == 0 ? give_state(state_dir, to) : rc;
}

static int change_user(struct nl_join *j, const struct nl_join_service *service,
                       struct nl_account to) {
    struct nl_link_dir lock;
    bool busy = false;
    j->stopped = j->changed = true;
    int rc = nl_join_service_stop(service, &lock, &busy);
    if (rc == 0 && busy) {
        rc = nl_join_fail(1,
                          "the agent's user can't change while tasks are running. Wait for them or "
                          "cancel them, then try again");
    }
    rc = rc == 0 ? hand_over_files(j, service->state_dir, to) : rc;
    nl_link_dir_close(&lock);
    return rc;
}

static bool is_owner(const char *path, struct nl_account user) {
    return access(path, F_OK) == 0 && nl_account_of(path).uid == user.uid;
}

// Returns false if --user asks for nothing. Call it as root.
static bool find_user(const struct nl_join *j, struct nl_account *ret) {
    const struct passwd *entry = j->user != NULL ? getpwnam(j->user) : NULL;
    // An agent with credentials in their usual place already runs as root.
    if (entry == NULL || geteuid() != 0 || (entry->pw_uid == 0 && !j->files.separate)) {
        return false;
    }
    *ret = (struct nl_account){entry->pw_uid, entry->pw_gid};
    return true;
}

bool nl_join_changes_user(const struct nl_join *j, const char *state_dir) {
    struct nl_account to;
    const struct nl_account before = nl_account_switch(NL_ACCOUNT_ROOT);
    bool changes =
        find_user(j, &to) &&
        (!j->files.separate || !is_owner(j->files.credentials, to) || !is_owner(state_dir, to));
    nl_account_switch(before);
    return changes;
}

int nl_join_set_user(struct nl_join *j, const char *agent, const char *state_dir) {
    const struct nl_join_service service = {&j->files, agent, state_dir};
    struct nl_account to;
    int rc = 0;
    nl_account_switch(NL_ACCOUNT_ROOT);
    if (find_user(j, &to)) {
        rc = nl_join_changes_user(j, state_dir) ? change_user(j, &service, to) : 0;
        rc = rc == 0 ? nl_join_service_set_user(&service, j->user) : rc;
    }
    nl_join_files_act_as_owner(&j->files);
    return rc;
}

void nl_join_repair_owner(const struct nl_join_files *files) {
    if (files->separate && geteuid() == 0) {
        (void)nl_account_give(files->credentials, nl_account_of(files->credentials), true);
    }
}
