#include "agent/join/join.h"

#include <pwd.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "agent/join/account.h"
#include "agent/join/request.h"
#include "agent/join/service.h"
#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/base/fs.h"
#include "common/base/secret.h"
#include "common/base/text.h"
#include "common/config/textfile.h"
#include "common/net/proxy.h"

enum { GRPC_PORT = 7000 };

#define KEY(key, type, field, fallback, help)                                                  \
    {                                                                                          \
        key, NL_CONFIG_##type, offsetof(struct nl_join, field), fallback, NULL, help, 0, 0, 0, \
            false, false, false, false                                                         \
    }
static const struct nl_config_key KEYS[] = {
    {"token", NL_CONFIG_STRING, offsetof(struct nl_join, token_text), NULL, "NODELINK_JOIN_TOKEN",
     "Join token, created with `nodelink agent join-token`.", 0, 0, 0, false, false, false, false},
    KEY("token-file", STRING, token_file, NULL,
        "Read the join token from this file. Use - for standard input."),
    KEY("name", STRING, name, NULL,
        "Name of the agent. The default is the host name, with a number added if that name is "
        "taken."),
    KEY("label", LIST, labels, NULL, "Label of the agent, as KEY=VALUE. Can be repeated."),
    KEY("dir", STRING, dir, "/etc/nodelink", "Directory for the configuration file and secrets."),
    KEY("state-dir", STRING, state_dir, "/var/lib/nodelink-agent",
        "Directory for the task journal and task output."),
    KEY("user", STRING, user, NULL,
        "Run the agent and its commands as this user instead of root. The user must exist."),
    KEY("proxy", STRING, proxy, NULL, NL_PROXY_HELP " The agent then uses it too."),
    KEY("proxy-password-file", STRING, proxy_password_file, NULL, NL_PROXY_PASSWORD_HELP),
    KEY("wait", DURATION, wait_ms, "0s",
        "Keep trying for this long while the cluster is unreachable or has no quorum."),
    KEY("no-start", BOOL, no_start, "false", "Do not start the agent."),
    {.key = NULL},
};

// ---- arguments -----------------------------------------------------------------

static int parse_server_list(struct nl_join *j, const char *list) {
    char *copy = strdup(list), *rest = copy, *word;
    int rc = copy != NULL ? 0 : nl_join_fail(1, "no memory");
    while (rc == 0 && (word = strsep(&rest, ", ")) != NULL) {
        if (word[0] == '\0') {
            continue;
        }
        if (j->n_servers == NL_JOIN_SERVERS_MAX ||
            nl_complete_address(word, GRPC_PORT, &j->servers[j->n_servers]) != NL_OK) {
            rc = nl_join_fail(2, "'%s' is not a node address; expected HOST or HOST:PORT", word);
        } else {
            j->n_servers++;
        }
    }
    free(copy);
    return rc == 0 && j->n_servers == 0
               ? nl_join_fail(
                     2,
                     "no node address was given; use: nodelink-agent join HOST:PORT --token TOKEN")
               : rc;
}

static int read_join_token(struct nl_join *j) {
    char *text = NULL, line[NL_JOIN_TOKEN_SIZE + 8] = "";
    if (j->token_file != NULL && strcmp(j->token_file, "-") == 0) {
        char *raw = fgets(line, sizeof line, stdin) != NULL ? strdup(line) : NULL;
        if (raw != NULL && nl_textfile_clean(raw, strlen(raw), &text) != NL_OK) {
            return nl_join_fail(2, "--token-file -: standard input is not text in UTF-8");
        }
    } else if (j->token_file != NULL) {
        int rv = nl_textfile_read_token(j->token_file, &text);
        if (rv != NL_OK) {
            return nl_join_fail(2, "--token-file %s: %s", j->token_file,
                                nl_fs_secret_problem(j->token_file, rv));
        }
    } else if (j->token_text != NULL) {
        text = strdup(j->token_text);
    }
    if (text == NULL) {
        return nl_join_fail(2,
                            "--token TOKEN is required. Create a token with `nodelink agent "
                            "join-token` on a machine that can reach the cluster");
    }
    text[strcspn(text, " \r\n\t")] = '\0';
    int rv = nl_join_token_parse(text, &j->token);
    nl_free_secret(text);
    return rv == NL_OK ? 0
                       : nl_join_fail(2,
                                      "the join token is incomplete or malformed; it must start "
                                      "with nlj_ and have 57 or 122 characters");
}

// Validates or chooses the agent name. The default is the host name, with '-' in place of
// characters that an agent name cannot contain.
static int choose_agent_name(struct nl_join *j) {
    if (j->name != NULL) {
        return nl_text_id_ok(j->name)
                   ? 0
                   : nl_join_fail(2,
                                  "--name must have 1 to 128 characters from A-Z a-z 0-9 . _ : - "
                                  "and must not start with - or .");
    }
    if (gethostname(j->host, sizeof j->host - 1) != 0) {
        j->host[0] = '\0';
    }
    for (char *at = j->host; *at != '\0'; at++) {
        char one[2] = {*at, '\0'};
        *at =
            (char)(nl_text_id_ok(one) || (at > j->host && (*at == '.' || *at == '-')) ? *at : '_');
    }
    return nl_text_id_ok(j->host)
               ? 0
               : nl_join_fail(2, "this host has no host name; choose an agent name with --name");
}

// The path of the password file goes into the agent's configuration, so it must be absolute.
static int configure_proxy(const struct nl_join *j) {
    char error[600];
    if (j->proxy_password_file != NULL && j->proxy_password_file[0] != '/') {
        return nl_join_fail(2, "--proxy-password-file must be an absolute path");
    }
    return nl_proxy_use(j->proxy, j->proxy_password_file, error, sizeof error) == NL_OK
               ? 0
               : nl_join_fail(2, "--proxy: %s", error);
}

static int check_user(const struct nl_join *j) {
    const struct passwd *entry = j->user != NULL ? getpwnam(j->user) : NULL;
    if (j->user != NULL && entry == NULL) {
        return nl_join_fail(2, "--user: this host has no user '%s'; create it first", j->user);
    }
    if (entry != NULL && geteuid() != 0 && geteuid() != entry->pw_uid) {
        return nl_join_fail(2, "--user needs root");
    }
    return 0;
}

// ---- the host ------------------------------------------------------------------

static int join_new_host(struct nl_join *j) {
    const struct nl_join_service service = {&j->files, j->host, j->state_dir};
    pid_t other = nl_join_service_other_link(&service);
    if (other != 0) {
        return nl_join_fail(1,
                            "another agent (pid %ld) runs on %s. Stop it, or choose another "
                            "--state-dir",
                            (long)other, j->state_dir);
    }
    int rc = nl_join_set_user(j, j->host, j->state_dir);
    return rc == 0 ? nl_join_enroll(j, NL_JOIN_NEW, NULL) : rc;
}

// Handles a host that already has a configuration file, written by `join` or by hand.
static int join_configured_host(struct nl_join *j) {
    struct nl_link_settings s;
    char error[600];
    int rc = nl_joined_load_settings(&j->files, &s);
    if (rc == 0 && strcmp(s.token_file, j->files.token) != 0) {
        rc = nl_join_fail(1,
                          "%s already configures agent %s and was not written by this command. "
                          "Remove it to join again",
                          j->files.conf, s.agent_id);
    }
    if (rc == 0 && j->proxy == NULL &&
        nl_proxy_use(s.proxy, s.proxy_password_file, error, sizeof error) != NL_OK) {
        rc = nl_join_fail(1, "%s: %s", j->files.conf, error);
    }
    nl_join_files_act_as_owner(&j->files);
    rc = rc == 0 ? nl_join_converge(j, &s) : rc;
    nl_link_settings_close(&s);
    return rc;
}

// Applies --user to a host that has joined, and starts its agent.
static int start_agent(struct nl_join *j, const struct nl_join_service *service, bool *ret_runs) {
    int rc = nl_join_set_user(j, service->agent, service->state_dir);
    if (rc == 0 || j->stopped) {
        int started = nl_join_service_start(service, j->no_start, j->changed, ret_runs);
        rc = rc == 0 ? started : rc;
    }
    return rc;
}

static int join_cluster(struct nl_join *j) {
    int rv = nl_fs_mkdirs_for_service(j->dir, 0755);
    rv = rv == NL_OK ? nl_join_files_open(j->dir, &j->files) : rv;
    if (rv != NL_OK) {
        return nl_join_fail(1, "%s: can't be created: %s", j->dir, nl_strerror(rv));
    }
    int lock = nl_join_files_lock(&j->files);
    nl_join_files_close(&j->files);  // the previous holder of the lock may have moved them
    int rc = nl_join_files_open(j->dir, &j->files) == NL_OK ? nl_join_conf_read(&j->files, &j->conf)
                                                            : nl_join_fail(1, "no memory");
    if (rc == 0) {
        nl_join_repair_owner(&j->files);
        rc = access(j->files.conf, F_OK) == 0 ? join_configured_host(j) : join_new_host(j);
        unlink(j->files.new_ca);
    }
    struct nl_link_settings s = {0};
    uint64_t began_ms = nl_clock_wall_ms();
    bool runs = false;
    rc = rc == 0 ? nl_joined_load_settings(&j->files, &s) : rc;
    const struct nl_join_service service = {&j->files, s.agent_id, s.state_dir};
    rc = rc == 0 ? start_agent(j, &service, &runs) : rc;
    // The agent may need the lock to renew its certificate before it can connect.
    nl_join_files_unlock(&j->files, lock);
    if (rc == 0 && runs) {
        rc = nl_join_service_await(&service, began_ms, j->started_ms + j->wait_ms);
    }
    nl_link_settings_close(&s);
    return rc;
}

static void free_join_state(struct nl_join *j) {
    for (size_t i = 0; i < j->n_servers; i++) {
        free(j->servers[i]);
    }
    explicit_bzero(&j->token, sizeof j->token);
    free(j->root.pem);
    nl_join_conf_close(&j->conf);
    nl_join_files_close(&j->files);
    nl_config_close(KEYS, j);
    nl_account_switch(NL_ACCOUNT_ROOT);
}

int nl_join_main(int argc, char **argv) {
    struct nl_join j = {.started_ms = nl_clock_mono_ms()};
    struct nl_config_error error;
    int argi = 0;
    if (argc < 2 || nl_config_asks_for_help(argv[1])) {
        printf(
            "usage: nodelink-agent join NODE[:PORT][,NODE...] --token TOKEN [flags]\n\n"
            "Join this host to a cluster. The command obtains credentials from a node, writes the "
            "agent's\n"
            "configuration and starts the agent. You can repeat it at any time. It repairs a host "
            "that the\n"
            "cluster refuses, and gives a copy of another host its own identity.\n\n");
        nl_config_print_help(KEYS);
        printf(
            "\nExample:\n"
            "  nodelink-agent join n1.example.org --token-file join.token --label role=web\n");
        return argc < 2 ? 2 : 0;
    }
    signal(SIGPIPE, SIG_IGN);
    int rc =
        argv[1][0] == '-'
            ? nl_join_fail(
                  2, "the node address must be the first argument: join HOST:PORT --token TOKEN")
        : nl_config_load(KEYS, &j, NULL, argc - 1, argv + 1, &argi, NULL, &error) != NL_OK
            ? nl_join_fail(2, "%s", error.text)
        : argi < argc - 1
            ? nl_join_fail(2, "unexpected argument '%s'; see nodelink-agent join --help",
                           argv[argi + 1])
            : parse_server_list(&j, argv[1]);
    rc = rc == 0 ? read_join_token(&j) : rc;
    rc = rc == 0 ? choose_agent_name(&j) : rc;
    rc = rc == 0 ? configure_proxy(&j) : rc;
    rc = rc == 0 ? check_user(&j) : rc;
    rc = rc == 0 ? join_cluster(&j) : rc;
    free_join_state(&j);
    return rc;
}
