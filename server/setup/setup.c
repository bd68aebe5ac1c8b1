#include <errno.h>
#include <pwd.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include "cluster/cluster.h"
#include "cluster/storage/data_dir.h"
#include "common/base/err.h"
#include "common/base/fs.h"
#include "common/base/outfile.h"
#include "common/config/config.h"
#include "common/contexts/conf.h"
#include "common/contexts/node_file.h"
#include "common/systemd/unit.h"
#include "common/tls/store.h"
#include "server/setup/owner.h"
#include "server/setup/report.h"
#include "server/setup/restored_data.h"
#include "server/setup/setup.h"
#include "server/setup/start.h"

#define ETC "/etc/nodelink"
// An internal result, not an exit code. It means that a node is already running on this host.
enum { RUNS = 3 };
enum { CONF_MAX = 1 << 20 };
// A comment in the configuration file of a restored node. The incarnation follows it.
#define RESTORED_AS "# Restored from a backup as incarnation "

struct setup {
    // Flags.
    char *dir, *data_dir, *user;
    bool no_start;
    // The remaining fields are derived from the flags.
    const char *path;
    struct nl_node_file file;
    bool was_set_up;
    bool as_root;
    uid_t uid;
    gid_t gid;
};

#define KEY(key, type, field, fallback, help)                                                \
    {                                                                                        \
        key, NL_CONFIG_##type, offsetof(struct setup, field), fallback, NULL, help, 0, 0, 0, \
            false, false, false, false                                                       \
    }
static const struct nl_config_key KEYS[] = {
    KEY("dir", STRING, dir, ETC, "Directory for the configuration file and secrets."),
    KEY("data-dir", STRING, data_dir, "/var/lib/nodelinkd", "Data directory of the node."),
    KEY("user", STRING, user, "nodelink", "User that runs the node, when root runs this command."),
    KEY("no-start", BOOL, no_start, "false", "Do not start the node."),
    {.key = NULL},
};

#define fail(...) nl_setup_fail("setup", __VA_ARGS__)

static char *config_dir_path(const struct setup *s, const char *name) {
    char *path = NULL;
    return asprintf(&path, "%s/%s", s->dir, name) >= 0 ? path : NULL;
}

// ---- before anything changes -----------------------------------------------------

static int read_node_file(struct setup *s) {
    struct stat st;
    int rv = nl_node_file_read_all(s->path, &s->file);
    if (rv != NL_OK) {
        return fail(
            1, "%s: %s", s->path,
            rv == NL_EINVAL
                ? "is incomplete, or was not created by `nodelinkd init` or `nodelink node` "
                  "or `nodelinkd restore`"
            : rv == NL_EVERSION
                ? "was created by a later version; install that version on this host"
                : nl_strerror(rv));
    }
    if (stat(s->path, &st) == 0 && (st.st_mode & (S_IRWXG | S_IRWXO)) != 0) {
        fprintf(stderr,
                "nodelinkd setup: %s contains secrets and other users can read it; remove it once "
                "the node runs\n",
                s->path);
    }
    return 0;
}

static int find_service_user(struct setup *s) {
    s->as_root = geteuid() == 0;
    const struct passwd *user = s->as_root ? getpwnam(s->user) : NULL;
    if (s->as_root && user == NULL) {
        return fail(1,
                    "there is no user %s; create it with `useradd --system --shell "
                    "/usr/sbin/nologin %s`, or choose another with --user",
                    s->user, s->user);
    }
    s->uid = user != NULL ? user->pw_uid : geteuid();
    s->gid = user != NULL ? user->pw_gid : getegid();
    return 0;
}

// A running node holds the lock of its data directory, so opening it would not find a wrong owner.
static int check_data_owner(const struct setup *s) {
    char text[512];
    if (nl_data_dir_is_foreign(s->data_dir, s->file.cluster, s->file.id, text, sizeof text)) {
        return fail(1, "%s does not match this host, so nothing was changed. %s", s->path, text);
    }
    return 0;
}

// Whether the configuration belongs to an earlier node on this host, which a new node now replaces.
static bool is_replaced_node_config(const struct setup *s, const char *conf) {
    char *text = NULL;
    size_t len;
    if (!s->file.joins || nl_fs_read(conf, CONF_MAX, &text, &len) != NL_OK) {
        return false;
    }
    unsigned long long id = nl_conf_number(text, "node-id");
    free(text);
    return id != s->file.id;
}

static int back_up_old_config(const struct setup *s, const char *conf) {
    char *old = config_dir_path(s, "nodelinkd.conf.old");
    int rv = old != NULL ? nl_outfile_rename(conf, old) : NL_ENOMEM;
    int rc = rv == NL_OK ? 0 : fail(1, "can't move %s to %s.old: %s", conf, conf, nl_strerror(rv));
    if (rc == 0) {
        printf("the configuration of the previous node was moved to %s\n", old);
    }
    free(old);
    return rc;
}

// Refuses to set up a node that has a configuration file but no data. Setup writes the
// configuration file last, so such a node once had data and lost it, possibly including its Raft
// votes.
static int check_for_lost_data(struct setup *s) {
    char *conf = config_dir_path(s, "nodelinkd.conf");
    int rc = 0;
    s->was_set_up = conf == NULL || access(conf, F_OK) == 0;
    if (s->was_set_up && !nl_setup_has_node_data(s->data_dir)) {
        if (conf != NULL && is_replaced_node_config(s, conf)) {
            s->was_set_up = false;
            rc = back_up_old_config(s, conf);
        } else {
            rc = fail(1,
                      "%s/nodelinkd.conf exists, but %s holds no data. If this node ran before, it "
                      "lost its disk and must not start empty: run `nodelinkd rejoin`. If it never "
                      "ran, remove that file",
                      s->dir, s->data_dir);
        }
    }
    free(conf);
    return rc;
}

// ---- files ---------------------------------------------------------------------------

static int write_private_file(const struct setup *s, const char *name, const char *text) {
    char *path = config_dir_path(s, name);
    int rv = path == NULL ? NL_ENOMEM
             : s->as_root ? nl_fs_write_for(path, text, strlen(text), 0600, s->uid, s->gid)
                          : nl_fs_write_atomic(path, text, strlen(text), 0600);
    int rc =
        rv == NL_OK ? 0 : fail(1, "%s/%s: can't be written: %s", s->dir, name, nl_strerror(rv));
    free(path);
    return rc;
}

static bool has_issuer(const struct setup *s) {
    return s->file.issuer_cert != NULL && s->file.issuer_key != NULL;
}

static int write_secrets(const struct setup *s) {
    int rc = write_private_file(s, "cluster.secret", s->file.secret);
    if (rc != 0 || s->file.cert == NULL) {
        return rc;
    }
    rc = write_private_file(s, "ca.pem", s->file.ca);
    rc = rc == 0 ? write_private_file(s, "node.pem", s->file.cert) : rc;
    rc = rc == 0 ? write_private_file(s, "node.key", s->file.key) : rc;
    if (rc == 0 && has_issuer(s)) {
        rc = write_private_file(s, "issuer.pem", s->file.issuer_cert);
        rc = rc == 0 ? write_private_file(s, "issuer.key", s->file.issuer_key) : rc;
    }
    return rc;
}

static void print_tls_settings(const struct setup *s, FILE *out) {
    if (s->file.cert == NULL) {
        fputs("insecure = true\n", out);
        return;
    }
    fprintf(out,
            "tls-ca-file = %s/ca.pem\n"
            "tls-cert-file = %s/node.pem\n"
            "tls-key-file = %s/node.key\n",
            s->dir, s->dir, s->dir);
    if (has_issuer(s)) {
        fprintf(out,
                "tls-issuer-cert-file = %s/issuer.pem\n"
                "tls-issuer-key-file = %s/issuer.key\n",
                s->dir, s->dir);
    }
}

// Returns the configuration lines for the settings in the node file, or NULL if out of memory. The
// caller frees them.
static char *format_node_settings(const struct setup *s) {
    const struct nl_node_file *f = &s->file;
    char *text = NULL;
    size_t size;
    FILE *out = open_memstream(&text, &size);
    if (out == NULL) {
        return NULL;
    }
    if (f->backup != NULL) {
        fprintf(out, RESTORED_AS "%s\n", f->incarnation);
    }
    fprintf(out,
            "cluster-name = %s\n"
            "node-id = %llu\n"
            "data-dir = %s\n"
            "members = %s\n",
            f->cluster, (unsigned long long)f->id, s->data_dir, f->members);
    if (f->http != NULL) {
        fprintf(out, "http-listen = %s\n", f->http);
    }
    fprintf(out, "cluster-secret-file = %s/cluster.secret\nadmin-token-sha256 = %s\n", s->dir,
            f->admin_sha256);
    print_tls_settings(s, out);
    return fclose(out) == 0 ? text : NULL;
}

// Returns the configuration text that the node's settings are added to. The caller frees it. A node
// that moves to new addresses keeps its existing settings, or gets the cluster's if it has none.
static char *load_base_settings(const struct setup *s) {
    char *path = config_dir_path(s, "nodelinkd.conf"), *text = NULL;
    size_t len;
    if (!s->file.moves || path == NULL || nl_fs_read(path, CONF_MAX, &text, &len) != NL_OK) {
        text = NULL;
        if (asprintf(&text,
                     "# Node %s of the cluster %s. See `nodelinkd --help` for all settings.\n%s",
                     s->file.name, s->file.cluster,
                     s->file.shared_settings != NULL ? s->file.shared_settings : "") < 0) {
            text = NULL;
        }
    }
    free(path);
    return text;
}

static int write_settings(const struct setup *s) {
    char *before = load_base_settings(s), *of_file = format_node_settings(s);
    char *text = before != NULL && of_file != NULL ? nl_conf_with(before, of_file) : NULL;
    char *all =
        text != NULL && s->file.settings != NULL ? nl_conf_with(text, s->file.settings) : text;
    int rc = all != NULL ? write_private_file(s, "nodelinkd.conf", all) : fail(1, "no memory");
    free(all != text ? all : NULL);
    free(text);
    free(of_file);
    free(before);
    return rc;
}

// The node's user usually cannot create a directory next to the data directory.
static void create_certificate_store(const struct setup *s) {
    if (!s->as_root || s->uid == 0 || s->file.cert == NULL) {
        return;
    }
    nl_tls_store_use_beside(s->data_dir);
    int rv = nl_tls_store_create(s->uid, s->gid);
    if (rv != NL_OK) {
        fail(0,
             "note: can't create %s.tls: %s. Create it for the node's user before you renew "
             "certificates",
             s->data_dir, nl_strerror(rv));
    }
}

// Creates the data directory as the node's user, so that this user owns its files.
static int create_data_directory(const struct setup *s) {
    char text[512] = "can't start a child process";
    int rv = nl_fs_mkdirs_for_service(s->data_dir, 0700);
    if (rv != NL_OK || (s->as_root && chown(s->data_dir, s->uid, s->gid) != 0)) {
        return fail(1, "%s: can't be created: %s", s->data_dir,
                    rv != NL_OK ? nl_strerror(rv) : strerror(errno));
    }
    create_certificate_store(s);
    pid_t child = fork();
    if (child == 0) {
        bool ok = !s->as_root || (setegid(s->gid) == 0 && seteuid(s->uid) == 0);
        if (ok && s->file.backup != NULL && !nl_setup_has_node_data(s->data_dir)) {
            _exit(nl_restored_data_create(s->path, &s->file, s->data_dir));
        }
        const struct nl_cluster_found node = {.data_dir = s->data_dir,
                                              .cluster_name = s->file.cluster,
                                              .id = s->file.id,
                                              .joins = s->file.joins,
                                              .incarnation = s->file.incarnation};
        rv = ok ? nl_cluster_found(&node, text, sizeof text) : NL_EPERM;
        if (rv == NL_EBUSY) {
            _exit(RUNS);
        }
        if (rv != NL_OK) {
            _exit(fail(1, "%s: %s", s->data_dir, ok ? text : strerror(errno)));
        }
        _exit(0);
    }
    int status = 0;
    if (child < 0 || waitpid(child, &status, 0) != child) {
        return fail(1, "%s: %s", s->data_dir, text);
    }
    return WIFEXITED(status) ? WEXITSTATUS(status) : 1;
}

// ---- the command ---------------------------------------------------------------------

static int write_node_files(const struct setup *s) {
    int rv = nl_fs_mkdirs_for_service(s->dir, 0755);
    if (rv != NL_OK) {
        return fail(1, "%s: can't be created: %s", s->dir, nl_strerror(rv));
    }
    int rc = write_secrets(s);
    return rc == 0 ? write_settings(s) : rc;
}

static struct nl_unit make_systemd_unit(const struct setup *s, const char *conf) {
    return (struct nl_unit){.name = "nodelinkd.service",
                            .conf = conf,
                            .what = "node",
                            .called = s->file.name,
                            .program = "nodelinkd setup"};
}

// Starts the systemd service for this configuration, or prints how to start the node.
static int start_node(const struct setup *s, bool runs) {
    char *conf = config_dir_path(s, "nodelinkd.conf");
    const struct nl_unit unit = make_systemd_unit(s, conf);
    enum nl_unit_state state = conf != NULL && s->as_root ? nl_unit_state(&unit) : NL_UNIT_NONE;
    int rc = 0;
    if (runs && (state != NL_UNIT_RUNS || s->no_start)) {
        printf("a node is already running with %s; nothing was changed\n", s->data_dir);
    } else if (state == NL_UNIT_NONE) {
        printf(
            "node %s is set up. Start its service, or run this as %s:\n"
            "    nodelinkd --config %s/nodelinkd.conf\n",
            s->file.name, s->as_root ? s->user : "this user", s->dir);
    } else if (s->no_start) {
        printf("node %s is set up. Start it:\n    systemctl enable --now nodelinkd\n",
               s->file.name);
    } else {
        rc = nl_setup_start_node(&unit, s->file.backup != NULL);
    }
    free(conf);
    return rc;
}

// Stops the node's service if it is running. Setup starts the service again after it has changed
// the node's addresses.
static int stop_node(const struct setup *s) {
    char *conf = config_dir_path(s, "nodelinkd.conf");
    const struct nl_unit unit = make_systemd_unit(s, conf);
    bool runs = conf != NULL && s->as_root && nl_unit_state(&unit) == NL_UNIT_RUNS;
    int rc = runs ? nl_unit_stop(&unit) : 0;
    free(conf);
    return rc;
}

// Sets up a node that moves to new addresses, on this host or another. The node keeps its data.
static int set_up_moved_node(const struct setup *s) {
    if (!nl_setup_has_node_data(s->data_dir)) {
        return fail(
            1,
            "%s holds no data. To move node %s, stop it on its old host, copy its data directory "
            "here, then repeat the command. If the data is lost, use `nodelink node replace`",
            s->data_dir, s->file.name);
    }
    int rc = stop_node(s);
    rc = rc == 0 ? create_data_directory(s) : rc;
    if (rc == RUNS) {
        return fail(1, "node %s is running; stop it, then repeat the command", s->file.name);
    }
    rc = rc == 0 ? write_node_files(s) : rc;
    return rc == 0 ? start_node(s, false) : rc;
}

// Returns whether the configuration file was written for this restore.
static bool has_restored_config(const struct setup *s) {
    char *conf = config_dir_path(s, "nodelinkd.conf"), *text = NULL, mark[128];
    size_t len;
    snprintf(mark, sizeof mark, RESTORED_AS "%s\n", s->file.incarnation);
    bool has = conf != NULL && nl_fs_read(conf, CONF_MAX, &text, &len) == NL_OK &&
               strstr(text, mark) != NULL;
    free(text);
    free(conf);
    return has;
}

// Renames the configuration and keys of an earlier node on this server, because they may be the
// only copies. The configuration file goes last, so that an interrupted setup continues here.
static int back_up_old_files(const struct setup *s) {
    static const char *const NAMES[] = {"cluster.secret", "ca.pem",     "node.pem",
                                        "node.key",       "issuer.pem", "issuer.key"};
    char *conf = config_dir_path(s, "nodelinkd.conf");
    bool exists = conf != NULL && access(conf, F_OK) == 0;
    int rc = 0;
    for (size_t i = 0; exists && rc == 0 && i < sizeof NAMES / sizeof *NAMES; i++) {
        char path[PATH_MAX], old[PATH_MAX];
        snprintf(path, sizeof path, "%s/%s", s->dir, NAMES[i]);
        snprintf(old, sizeof old, "%s/%s.old", s->dir, NAMES[i]);
        int rv = nl_outfile_rename(path, old);
        if (rv != NL_OK && rv != NL_ENOTFOUND) {
            rc = fail(1, "can't move %s to %s: %s", path, old, nl_strerror(rv));
        }
    }
    rc = exists && rc == 0 ? back_up_old_config(s, conf) : rc;
    free(conf);
    return rc;
}

// Makes the node prefer its new files to an earlier node's renewed certificates. These may be the
// only ones from the current CA, so they are deleted only if they are dated in the future.
static void override_stored_certificates(const struct setup *s) {
    static const char *const NAMES[] = {"ca.pem", "node.pem", "issuer.pem"};
    nl_tls_store_use_beside(s->data_dir);
    for (size_t i = 0; i < sizeof NAMES / sizeof *NAMES; i++) {
        char stored[NL_TLS_STORED_SIZE], *path = config_dir_path(s, NAMES[i]);
        if (path == NULL) {
            continue;
        }
        nl_tls_store_unpin(path);
        if (nl_tls_store_path(path, stored) != path) {
            nl_tls_store_drop(path);
        }
        free(path);
    }
}

// Sets up a node from a file of `nodelinkd restore`, on a fresh server or on that of an old node.
static int set_up_restored_node(struct setup *s) {
    bool configured = has_restored_config(s);
    int rc = nl_restored_data_check(&s->file, s->data_dir);
    rc = rc == 0 && configured ? check_for_lost_data(s) : rc;
    // An earlier node may still be running, although its data has been moved away.
    rc = rc == 0 && !nl_setup_has_node_data(s->data_dir) ? stop_node(s) : rc;
    rc = rc == 0 ? create_data_directory(s) : rc;
    if (rc == RUNS) {
        return start_node(s, true);
    }
    if (rc == 0 && !configured) {
        rc = back_up_old_files(s);
        rc = rc == 0 ? write_node_files(s) : rc;
    }
    if (rc == 0 && !configured) {
        override_stored_certificates(s);
    }
    return rc == 0 ? start_node(s, false) : rc;
}

// Runs all setup steps. Does not overwrite an existing node's configuration and certificates,
// because they may be newer than the node file.
static int set_up_node(struct setup *s) {
    int rc = read_node_file(s);
    rc = rc == 0 ? find_service_user(s) : rc;
    // A restore has its own check, which explains how to replace the data.
    rc = rc == 0 && s->file.backup == NULL ? check_data_owner(s) : rc;
    if (rc == 0 && s->file.moves) {
        return set_up_moved_node(s);
    }
    if (rc == 0 && s->file.backup != NULL) {
        return set_up_restored_node(s);
    }
    rc = rc == 0 ? check_for_lost_data(s) : rc;
    bool is_new = rc == 0 && !s->was_set_up && !nl_setup_has_node_data(s->data_dir);
    rc = rc == 0 ? create_data_directory(s) : rc;
    if (rc == RUNS) {
        return start_node(s, true);
    }
    rc = rc == 0 && !s->was_set_up ? write_node_files(s) : rc;
    if (rc == 0 && is_new) {
        override_stored_certificates(s);
    }
    return rc == 0 ? start_node(s, false) : rc;
}

static void print_help(void) {
    printf(
        "usage: nodelinkd setup FILE [flags]\n\n"
        "Set up this host as a node and start it. FILE is the node file created by `nodelinkd "
        "init`, or by\n"
        "`nodelink node add`, `replace` or `move`, or by `nodelinkd restore`.\n\n");
    nl_config_print_help(KEYS);
    printf(
        "\nExample:\n"
        "  nodelinkd setup n1.node\n");
}

int nl_setup_node(int argc, char **argv) {
    struct setup s = {0};
    struct nl_config_error error;
    int argi = 0;
    if (argc < 2 || nl_config_asks_for_help(argv[1])) {
        print_help();
        return argc < 2 ? 2 : 0;
    }
    s.path = argv[1];
    int rc = s.path[0] == '-'
                 ? fail(2, "the node file must be the first argument: nodelinkd setup FILE [flags]")
             : nl_config_load(KEYS, &s, NULL, argc - 1, argv + 1, &argi, NULL, &error) != NL_OK
                 ? fail(2, "%s", error.text)
             : argi < argc - 1
                 ? fail(2, "unexpected argument '%s'; see nodelinkd setup --help", argv[argi + 1])
                 : set_up_node(&s);
    nl_node_file_close(&s.file);
    nl_config_close(KEYS, &s);
    return rc;
}
