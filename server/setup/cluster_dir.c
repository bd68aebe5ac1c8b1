#include "server/setup/cluster_dir.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "cluster/state/notify.h"
#include "common/base/err.h"
#include "common/base/fs.h"
#include "common/base/secret.h"
#include "common/config/textfile.h"
#include "common/tls/renew.h"
#include "common/tls/retired.h"
#include "common/tls/tls_files.h"
#include "server/node/backup_file.h"
#include "server/notify/secrets.h"
#include "server/setup/report.h"

#define fail(...) nl_setup_fail("restore", __VA_ARGS__)
#define note(...) nl_setup_report("restore", "note: " __VA_ARGS__)

static const char *build_path(const struct nl_cluster_dir *d, const char *name,
                              char path[PATH_MAX]) {
    snprintf(path, PATH_MAX, "%s/%s", d->path, name);
    return path;
}

static bool has_file(const struct nl_cluster_dir *d, const char *name) {
    char path[PATH_MAX];
    return access(build_path(d, name, path), F_OK) == 0;
}

// ---- node files ------------------------------------------------------------

static int add_node_file(struct nl_cluster_dir *d, const char *name, const char *cluster) {
    char path[PATH_MAX];
    const char *ending = strrchr(name, '.');
    struct nl_cluster_dir_file file = {.current = ending != NULL && strcmp(ending, ".node") == 0};
    if ((!file.current && strstr(name, ".node.old") == NULL) ||
        nl_fs_is_special(build_path(d, name, path))) {
        return 0;
    }
    int rv = nl_node_file_read(path, &file.node);
    if (rv != NL_OK) {
        note("%s is ignored: %s", path, rv == NL_EINVAL ? "not a node file" : nl_strerror(rv));
        return 0;
    }
    int rc = 0;
    if (strcmp(file.node.cluster, cluster) != 0) {
        rc = fail(1,
                  "%s belongs to cluster \"%s\", but the backup is of cluster \"%s\". Set --dir to "
                  "the directory of that cluster",
                  path, file.node.cluster, cluster);
    }
    void *grown = realloc(d->files, (d->n_files + 1) * sizeof file);
    d->files = grown != NULL ? grown : d->files;
    if (grown == NULL || (file.path = strdup(path)) == NULL) {
        nl_node_file_close(&file.node);
        return fail(1, "no memory");
    }
    d->files[d->n_files++] = file;
    return rc;
}

// Orders the files by age. Copies may have lost their dates, but added nodes have higher ids.
static int compare_newest_first(const void *left, const void *right) {
    const struct nl_cluster_dir_file *a = left, *b = right;
    if (a->current != b->current) {
        return a->current ? -1 : 1;
    }
    return (a->node.id < b->node.id) - (a->node.id > b->node.id);
}

static int read_node_files(struct nl_cluster_dir *d, const char *cluster) {
    DIR *dir = opendir(d->path);
    int rc = 0;
    if (dir == NULL) {
        return fail(1, "%s: %s. Set --dir to the directory that `nodelinkd init` created", d->path,
                    strerror(errno));
    }
    for (struct dirent *e; rc == 0 && (e = readdir(dir)) != NULL;) {
        rc = add_node_file(d, e->d_name, cluster);
    }
    closedir(dir);
    if (d->n_files > 0) {
        qsort(d->files, d->n_files, sizeof *d->files, compare_newest_first);
    }
    return rc;
}

const struct nl_node_file *nl_cluster_dir_find(const struct nl_cluster_dir *d,
                                               const struct nl_cluster_member *m) {
    char addresses[1024];
    snprintf(addresses, sizeof addresses, "/%s/%s", m->raft_address, m->grpc_address);
    for (size_t i = 0; i < d->n_files; i++) {
        const struct nl_node_file *file = &d->files[i].node;
        if (strcmp(file->name, m->name) == 0 && strstr(file->members, addresses) != NULL) {
            return file;
        }
    }
    return NULL;
}

// ---- the cluster secret ----------------------------------------------------

enum fit { FIT_NO, FIT_UNKNOWN, FIT_YES };

// Returns whether the backup's cluster used this secret. In an older backup, only the encrypted
// notification targets can tell.
static enum fit test_secret(const struct nl_backup *backup, const struct nl_state *state,
                            const char *secret) {
    const char *wanted = nl_backup_text(backup, "secret_check");
    if (*wanted != '\0') {
        uint8_t proof[NL_SHA256_LEN];
        char check[2 * NL_SHA256_LEN + 1];
        nl_node_secret_proof(secret, proof);
        nl_backup_secret_check(proof, check);
        return strcmp(check, wanted) == 0 ? FIT_YES : FIT_NO;
    }
    enum fit fit = FIT_UNKNOWN;
    struct nl_notify_key key;
    struct nl_target_secrets opened;
    nl_notify_key_derive(secret, &key);
    for (const Nodelink__V1__NotifyTargetRecord *t = nl_state_target_next(state, NULL);
         t != NULL && fit != FIT_YES; t = nl_state_target_next(state, t->name)) {
        if (t->sealed.len > 0) {
            fit = nl_target_secrets_open(&key, t, &opened) ? FIT_YES : FIT_NO;
        }
    }
    explicit_bzero(&opened, sizeof opened);
    explicit_bzero(&key, sizeof key);
    return fit;
}

// Uses a secret that the operator has chosen, even if the backup's cluster had another one.
static int read_secret(struct nl_cluster_dir *d, const char *path) {
    enum { SECRET_LEN_MIN = 16 };
    int rv = nl_fs_read_secret(path, &d->secret);
    if (rv != NL_OK) {
        return fail(1, "%s: %s", path, nl_fs_secret_problem(path, rv));
    }
    if (strlen(d->secret) < SECRET_LEN_MIN) {
        return fail(1, "%s: a cluster secret needs at least %d characters", path, SECRET_LEN_MIN);
    }
    return 0;
}

// Returns whether the directory has a node file for a node in the backup. This is the only link
// between the directory and an older backup without notification targets.
static bool has_node_of_backup(const struct nl_cluster_dir *d, const struct nl_backup *backup) {
    const struct nl_backup_members was = nl_backup_voters(backup);
    for (size_t i = 0; i < was.n; i++) {
        if (nl_cluster_dir_find(d, &was.members[i]) != NULL) {
            return true;
        }
    }
    return was.n == 0;
}

static int find_secret_in_node_files(struct nl_cluster_dir *d, const struct nl_backup *backup,
                                     const struct nl_state *state, enum fit *ret_fit) {
    bool related = has_node_of_backup(d, backup);
    for (size_t i = 0; i < d->n_files; i++) {
        const struct nl_cluster_dir_file *file = &d->files[i];
        *ret_fit = test_secret(backup, state, file->node.secret);
        if (*ret_fit == FIT_NO || (*ret_fit == FIT_UNKNOWN && !related)) {
            continue;
        }
        if (strcmp(file->node.secret, d->files[0].node.secret) != 0) {
            note(
                "the backup's cluster secret is used, but %s has another one. If you rotated the "
                "secret after the backup, repeat the command with --secret-file",
                d->files[0].path);
        }
        d->secret = strdup(file->node.secret);
        return d->secret != NULL ? 0 : fail(1, "no memory");
    }
    return fail(1,
                "no node file in %s matches %s. Set --dir to the directory of the backup's "
                "cluster. If you rotated the cluster secret or created the cluster manually, pass "
                "the secret with --secret-file; if it is lost, pass a new one",
                d->path, backup->path);
}

static int find_secret(struct nl_cluster_dir *d, const char *secret_file,
                       const struct nl_backup *backup, const struct nl_state *state,
                       enum fit *ret_fit) {
    char path[PATH_MAX];
    if (secret_file == NULL && !has_file(d, "cluster.secret")) {
        return find_secret_in_node_files(d, backup, state, ret_fit);
    }
    const char *file = secret_file != NULL ? secret_file : build_path(d, "cluster.secret", path);
    if (read_secret(d, file) != 0) {
        return 1;
    }
    *ret_fit = test_secret(backup, state, d->secret);
    if (*ret_fit == FIT_NO && secret_file == NULL) {
        return fail(1,
                    "%s is not the cluster secret of %s. Set --dir to the directory of the "
                    "backup's cluster. If you rotated the secret after the backup, pass "
                    "--secret-file %s",
                    file, backup->path, file);
    }
    return 0;
}

// ---- the CA ----------------------------------------------------------------

static bool uses_tls(const struct nl_cluster_dir *d, const struct nl_backup *backup) {
    const json_t *tls = json_object_get(backup->head, "tls");
    if (tls != NULL) {
        return json_is_true(tls);
    }
    return d->n_files == 0 || d->files[0].node.cert != NULL;
}

static int load_ca(struct nl_cluster_dir *d, const struct nl_cluster_dir_options *o) {
    char cert[PATH_MAX], key[PATH_MAX], text[400];
    struct nl_tls_files *files = NULL;
    // If `cert rotate-ca` was interrupted while it renamed these files, no node has the new CA.
    bool interrupted =
        has_file(d, "ca-old.pem") && has_file(d, "ca-new.pem") && !has_file(d, "ca-new.key");
    build_path(d, interrupted ? "ca-old.pem" : "ca.pem", cert);
    build_path(d, interrupted ? "ca-old.key" : "ca.key", key);
    if (nl_tls_files_open(NULL, o->ca != NULL ? o->ca : cert, o->ca != NULL ? o->ca_key : key,
                          &files, text, sizeof text) != NL_OK) {
        return fail(1, "%s. If the CA is not in %s, pass --ca and --ca-key", text, d->path);
    }
    struct nl_tls_pem pem = nl_tls_files_pem(files);
    d->ca = (struct nl_tls_pair){.cert = nl_tls_certs_of(pem.cert), .key = strdup(pem.key)};
    nl_tls_files_close(files);
    return d->ca.cert != NULL && d->ca.key != NULL ? 0 : fail(1, "no memory");
}

static uint64_t valid_from_s(const char *cert) {
    uint64_t from_s = 0, until_s;
    (void)nl_tls_turn_times(cert, 0, &from_s, &until_s);
    return from_s;
}

// Checks that hosts which trust the backup's CA accept certificates from the directory's CA. That
// is so for the same CA and for its cross-signed successors.
static int check_ca(const struct nl_cluster_dir *d, const struct nl_backup *backup, enum fit fit) {
    // The certificate names no host, because the CA may have name constraints.
    const struct nl_tls_order order = {.name = "trial", .days = 1};
    struct nl_tls_pair trial = {0};
    char text[400];
    if (nl_tls_generate(&order, &d->ca, &trial, text, sizeof text) != NL_OK) {
        return fail(1, "the CA can't issue certificates: %s", text);
    }
    char *was = nl_backup_ca(backup);
    bool accepted = was == NULL || nl_tls_is_issued_by(trial.cert, was);
    bool retired = nl_tls_is_issued_by(nl_backup_text(backup, "certificate"), d->ca.cert);
    bool newer = !accepted && valid_from_s(d->ca.cert) > valid_from_s(was);
    nl_tls_pair_free(&trial);
    free(was);
    if (accepted) {
        return 0;
    }
    if (retired) {
        return fail(1,
                    "the CA in %s was replaced before the backup was made, so hosts would reject "
                    "the nodes. Use the directory in which you ran `nodelink cert rotate-ca`",
                    d->path);
    }
    if (fit != FIT_YES || !newer) {
        return fail(1,
                    "the CA in %s is not the CA of %s, so hosts would reject the nodes. Set --dir "
                    "to the directory of the backup's cluster",
                    d->path, backup->path);
    }
    note(
        "the CA in %s has replaced the backup's CA. Hosts that trust only the backup's CA must "
        "join again",
        d->path);
    return 0;
}

// A copy of the directory from between the steps of a rotation still lists the old CA.
static int remove_retired_cas(struct nl_cluster_dir *d, const struct nl_backup *backup) {
    char *history = nl_tls_retired_history(nl_backup_text(backup, "certificate"), false);
    char *kept = history != NULL ? nl_tls_retired_remove(d->ca.cert, history) : NULL;
    free(history);
    if (kept == NULL) {
        return fail(1, "no memory");
    }
    free(d->ca.cert);
    d->ca.cert = kept;
    return 0;
}

// ---- the directory ---------------------------------------------------------

int nl_cluster_dir_open(const struct nl_cluster_dir_options *o, const struct nl_backup *backup,
                        const struct nl_state *state, struct nl_cluster_dir *ret) {
    char path[PATH_MAX];
    enum fit fit = FIT_UNKNOWN;
    *ret = (struct nl_cluster_dir){.path = o->path};
    if (read_node_files(ret, nl_backup_text(backup, "cluster")) != 0 ||
        find_secret(ret, o->secret_file, backup, state, &fit) != 0) {
        return 1;
    }
    if (uses_tls(ret, backup) && (load_ca(ret, o) != 0 || check_ca(ret, backup, fit) != 0 ||
                                  remove_retired_cas(ret, backup) != 0)) {
        return 1;
    }
    if (ret->ca.cert != NULL && *nl_backup_text(backup, "ca") == '\0') {
        note(
            "the backup does not record its CA. Hosts accept the nodes only if %s has the "
            "cluster's current CA",
            ret->path);
    } else if (ret->ca.cert != NULL && nl_backup_has_other_ca(backup, ret->ca.cert)) {
        note("the old nodes also trusted other CAs. Add them to ca.pem on each node after setup");
    }
    if (fit == FIT_NO) {
        note(
            "the backup was made with another cluster secret. Add each webhook and Slack target "
            "again with `nodelink notify add`");
    }
    (void)nl_textfile_read_token(build_path(ret, "admin.token", path), &ret->admin_token);
    return 0;
}

void nl_cluster_dir_close(struct nl_cluster_dir *d) {
    for (size_t i = 0; i < d->n_files; i++) {
        free(d->files[i].path);
        nl_node_file_close(&d->files[i].node);
    }
    free(d->files);
    nl_free_secret(d->secret);
    nl_free_secret(d->admin_token);
    nl_tls_pair_free(&d->ca);
    *d = (struct nl_cluster_dir){0};
}

// ---- replacing the node files ----------------------------------------------

static int set_aside(const struct nl_cluster_dir_file *file) {
    char old[PATH_MAX];
    snprintf(old, sizeof old, "%s.old", file->path);
    for (unsigned n = 2; access(old, F_OK) == 0; n++) {
        snprintf(old, sizeof old, "%s.old%u", file->path, n);
    }
    int rv = nl_outfile_rename(file->path, old);
    return rv == NL_OK ? 0 : fail(1, "can't move %s to %s: %s", file->path, old, nl_strerror(rv));
}

int nl_cluster_dir_replace(const struct nl_cluster_dir *d, const struct nl_node_file *files,
                           size_t n) {
    static const struct nl_outfile_options options = {.kind = NL_OUTFILE_OWN, .mode = 0600};
    struct nl_outfile outs[NL_CLUSTER_MEMBERS_MAX];
    size_t n_open = 0;
    int rc = 0;
    for (; rc == 0 && n_open < n; n_open++) {
        char path[PATH_MAX];
        struct nl_outfile *out = &outs[n_open];
        snprintf(path, sizeof path, "%s/%s.node", d->path, files[n_open].name);
        int rv = nl_outfile_open(out, AT_FDCWD, path, &options);
        rv = rv == NL_OK ? nl_node_file_write_to(out, &files[n_open]) : rv;
        if (rv != NL_OK) {
            rc = fail(1,
                      "%s: can't be written: %s. Nothing was changed. Each node file needs %zu KiB",
                      path, rv == NL_ENOMEM ? nl_strerror(rv) : nl_outfile_problem(out),
                      files[n_open].backup_len / 1024 + 16);
        }
    }
    for (size_t i = 0; rc == 0 && i < d->n_files; i++) {
        rc = d->files[i].current ? set_aside(&d->files[i]) : 0;
    }
    for (size_t i = 0; i < n_open; i++) {
        if (rc == 0 && nl_outfile_commit(&outs[i]) != NL_OK) {
            rc = fail(1, "%s/%s.node: can't be written: %s. Repeat the command", d->path,
                      files[i].name, nl_outfile_problem(&outs[i]));
        }
        nl_outfile_close(&outs[i]);
    }
    return rc;
}
