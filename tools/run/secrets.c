#include "tools/run/secrets.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <unistd.h>

#include "common/base/err.h"
#include "common/proto/plan.h"
#include "common/proto/script.h"
#include "common/tls/seal.h"
#include "tools/core/warnings.h"
#include "tools/run/batches.h"

// Each task carries a key for every agent that its secrets were encrypted for. To limit its size, a
// run with more than AGENTS_MAX agents is encrypted in groups.
enum { AGENTS_MAX = NL_RUN_SEALED_AGENTS_MAX, GROUP = 50 };

struct nl_run_secrets {
    size_t n;
    struct nl_secret items[NL_SEAL_SECRETS_MAX];
    char *names[NL_SEAL_SECRETS_MAX];
    size_t len;
    uint8_t values[NL_SEAL_VALUES_MAX + 1];
};

// ---- reading -----------------------------------------------------------------

// Reads a secret directly into s->values, so that no other copy exists in memory. Returns errno, or
// 0.
static int read_value(struct nl_run_secrets *s, struct nl_secret *item, int fd) {
    item->value = s->values + s->len;
    while (s->len < sizeof s->values) {
        ssize_t n = read(fd, s->values + s->len, sizeof s->values - s->len);
        if (n < 0 && errno != EINTR) {
            return errno;
        }
        if (n == 0) {
            break;
        }
        s->len += n > 0 ? (size_t)n : 0;
    }
    item->len = (size_t)(s->values + s->len - item->value);
    return 0;
}

// Counts the size of a regular file without reading it. Other sources count as empty.
static void add_file_size(struct nl_run_secrets *s, const char *path) {
    struct stat st;
    if (strcmp(path, "-") != 0 && stat(path, &st) == 0 && S_ISREG(st.st_mode)) {
        s->len += (size_t)st.st_size;
    }
}

static int read_file(struct nl_run_secrets *s, struct nl_secret *item, const char *path) {
    bool is_stdin = strcmp(path, "-") == 0;
    int fd = is_stdin ? STDIN_FILENO : open(path, O_RDONLY | O_CLOEXEC | O_NOCTTY);
    int failed = fd < 0 ? errno : read_value(s, item, fd);
    if (fd >= 0 && !is_stdin) {
        close(fd);
    }
    return failed;
}

static int read_secret(const struct nl_cli *cli, struct nl_run_secrets *s, const char *given,
                       bool only_checks) {
    struct nl_secret *item = &s->items[s->n];
    const char *file = strchr(given, '=');
    size_t len = file != NULL ? (size_t)(file - given) : 0;
    if (len > 0 && len < sizeof item->name) {
        memcpy(item->name, given, len);
    }
    if (file == NULL || file[1] == '\0' || !nl_secret_name_ok(item->name)) {
        return nl_cli_usage(cli,
                            "--secret %s is not NAME=FILE (NAME has 1 to 64 of A-Z a-z 0-9 . _ - "
                            "and must not start with a dot)",
                            file != NULL ? given : "...");
    }
    for (size_t i = 0; i < s->n; i++) {
        if (strcmp(s->items[i].name, item->name) == 0) {
            return nl_cli_usage(cli, "--secret %s is given twice", item->name);
        }
    }
    int failed = 0;
    if (only_checks) {
        add_file_size(s, file + 1);
    } else {
        failed = read_file(s, item, file + 1);
    }
    if (failed != 0) {
        return nl_cli_usage(cli, "--secret %s: %s: %s", item->name, file + 1, strerror(failed));
    }
    if (s->len > NL_SEAL_VALUES_MAX) {
        return nl_cli_usage(cli,
                            "--secret %s: the secrets exceed 64 KiB in total; pass a key as the "
                            "secret and encrypt the rest with it",
                            item->name);
    }
    s->names[s->n++] = item->name;
    return NL_EXIT_OK;
}

// Checks that standard input is used at most once, by one secret or by the command.
static int check_stdin_used_once(const struct nl_cli *cli, const struct nl_arg_list *given,
                                 bool input) {
    for (size_t i = 0; i < given->count; i++) {
        const char *file = strchr(given->items[i], '=');
        if (file == NULL || strcmp(file, "=-") != 0) {
            continue;
        }
        if (input) {
            return nl_cli_usage(cli,
                                "--secret %s: standard input is already used for something else",
                                given->items[i]);
        }
        input = true;
    }
    return NL_EXIT_OK;
}

static int collect_secrets(const struct nl_cli *cli, const struct nl_arg_list *given, bool input,
                           bool only_checks, struct nl_run_secrets **ret) {
    *ret = NULL;
    if (given->count == 0) {
        return NL_EXIT_OK;
    }
    if (given->count > NL_SEAL_SECRETS_MAX) {
        return nl_cli_usage(cli, "--secret: at most %u secrets; combine several in one file",
                            NL_SEAL_SECRETS_MAX);
    }
    struct nl_run_secrets *s = calloc(1, sizeof *s);
    if (s == NULL) {
        return nl_cli_usage(cli, "out of memory");
    }
    prctl(PR_SET_DUMPABLE, 0);  // disable core dumps
    int rc = check_stdin_used_once(cli, given, input);
    for (size_t i = 0; rc == NL_EXIT_OK && i < given->count; i++) {
        rc = read_secret(cli, s, given->items[i], only_checks);
    }
    if (rc != NL_EXIT_OK) {
        nl_run_secrets_free(s);
        return rc;
    }
    *ret = s;
    return NL_EXIT_OK;
}

int nl_run_read_secret_files(const struct nl_cli *cli, const struct nl_arg_list *given, bool input,
                             struct nl_run_secrets **ret) {
    return collect_secrets(cli, given, input, false, ret);
}

int nl_run_check_secret_flags(const struct nl_cli *cli, const struct nl_arg_list *given) {
    struct nl_run_secrets *secrets;
    int rc = collect_secrets(cli, given, false, true, &secrets);
    nl_run_secrets_free(secrets);
    return rc;
}

const char *nl_run_secret_empty(const struct nl_run_secrets *secrets) {
    for (size_t i = 0; i < secrets->n; i++) {
        const struct nl_secret *item = &secrets->items[i];
        // `echo "$UNSET"` prints a line break.
        size_t len = item->len;
        while (len > 0 && (item->value[len - 1] == '\n' || item->value[len - 1] == '\r')) {
            len--;
        }
        if (len == 0) {
            return item->name;
        }
    }
    return NULL;
}

int nl_run_read_secrets(struct nl_cli *cli, const struct nl_arg_list *given, bool input,
                        struct nl_run_secrets **ret) {
    int rc = nl_run_read_secret_files(cli, given, input, ret);
    const char *empty = *ret != NULL ? nl_run_secret_empty(*ret) : NULL;
    if (empty == NULL) {
        return rc;
    }
    char text[NL_MISTAKE_TEXT_SIZE];
    struct nl_mistakes found = nl_warnings_begin(cli);
    snprintf(text, sizeof text, "the secret %s is empty", empty);
    nl_mistakes_add(&found, NL_RULE_EMPTY_SECRET, NL_MISTAKE_HARMFUL, "secrets", text,
                    "check the file or the command that supplies it");
    rc = nl_warnings_report(cli, &found, NL_WARN_OF_WORK);
    if (rc != NL_EXIT_OK) {
        nl_run_secrets_free(*ret);
        *ret = NULL;
    }
    return rc;
}

void nl_run_secrets_free(struct nl_run_secrets *secrets) {
    if (secrets != NULL) {
        explicit_bzero(secrets, sizeof *secrets);
        free(secrets);
    }
}

static const struct nl_secret *find_secret(const struct nl_run_secrets *secrets, const char *name) {
    for (size_t i = 0; i < secrets->n; i++) {
        if (strcmp(secrets->items[i].name, name) == 0) {
            return &secrets->items[i];
        }
    }
    return NULL;
}

const char *nl_run_secret_missing(const struct nl_run_secrets *secrets,
                                  const Nodelink__V1__Secrets *wanted) {
    for (size_t i = 0; wanted != NULL && i < wanted->n_names; i++) {
        if (find_secret(secrets, wanted->names[i]) == NULL) {
            return wanted->names[i];
        }
    }
    return NULL;
}

struct nl_run_secrets *nl_run_secrets_pick(const struct nl_run_secrets *secrets,
                                           const Nodelink__V1__Secrets *wanted) {
    struct nl_run_secrets *picked = calloc(1, sizeof *picked);
    for (size_t i = 0; picked != NULL && i < wanted->n_names && i < NL_SEAL_SECRETS_MAX; i++) {
        const struct nl_secret *item = find_secret(secrets, wanted->names[i]);
        if (item != NULL) {
            picked->items[picked->n] = *item;
            picked->names[picked->n] = picked->items[picked->n].name;
            picked->n++;
        }
    }
    return picked;
}

// ---- sealing -----------------------------------------------------------------

char *nl_run_certificate(const Nodelink__V1__GetAgentReply *reply,
                         struct nl_client_error *ret_error) {
    const Nodelink__V1__Agent *agent = reply->agent;
    if (agent->sealing_certificate[0] != '\0') {
        return agent->sealing_certificate;
    }
    *ret_error = (struct nl_client_error){.code = NL_RPC_FAILED_PRECONDITION};
    snprintf(ret_error->text, sizeof ret_error->text,
             "agent %s has no key for secrets; nothing was done", agent->id);
    snprintf(ret_error->next, sizeof ret_error->next,
             "start or upgrade the agent; it gets a key shortly after it connects");
    return NULL;
}

bool nl_run_seal(const struct nl_run_secrets *secrets, const Nodelink__V1__TaskSpec *spec,
                 char *const *certificates, size_t n, Nodelink__V1__Secrets *ret,
                 struct nl_client_error *ret_error) {
    bool uses_shell = nl_command_uses_shell(spec->cmd, spec->argv, spec->n_argv);
    const struct nl_seal_use use = {.cmd = spec->cmd,
                                    .argv = spec->argv,
                                    .n_argv = spec->n_argv,
                                    .env = spec->env,
                                    .n_env = spec->n_env,
                                    .working_dir = spec->working_dir,
                                    .as_user = spec->as_user,
                                    .input = spec->input,
                                    .terminal = spec->terminal != NULL,
                                    .login = spec->terminal != NULL && spec->terminal->login,
                                    .shell = uses_shell ? spec->shell : NULL,
                                    .login_environment = spec->login};
    uint8_t digest[NL_SHA256_LEN];
    nodelink__v1__secrets__init(ret);
    ret->names = (char **)(uintptr_t)secrets->names;
    ret->n_names = secrets->n;
    nl_seal_use_digest(&use, digest);
    int rv = nl_seal(certificates, n, digest, secrets->items, secrets->n, &ret->sealed.data,
                     &ret->sealed.len);
    if (rv != NL_OK) {
        *ret_error = (struct nl_client_error){.code = NL_RPC_INTERNAL};
        snprintf(ret_error->text, sizeof ret_error->text,
                 "the secrets can't be sealed: %s; nothing was done",
                 rv == NL_EINVAL ? "the agent's certificate is invalid" : nl_strerror(rv));
    }
    return rv == NL_OK;
}

static ProtobufCMessage *call_get_agent(struct nl_client *client, char *agent,
                                        struct nl_client_error *ret_error) {
    Nodelink__V1__GetAgentRequest request = NODELINK__V1__GET_AGENT_REQUEST__INIT;
    ProtobufCMessage *reply = NULL;
    request.agent_id = agent;
    const struct nl_client_call call = {.method = "GetAgent", .request = &request.base};
    return nl_client_wait(client, &call, &reply, ret_error) ? reply : NULL;
}

// Encrypts the secrets for one group of agents. With `lenient`, an agent without a key is skipped
// and only its task fails, unless no agent has a key.
static bool seal_group(const struct nl_run_secrets *secrets, const Nodelink__V1__RunPlan *group,
                       struct nl_client *client, bool lenient, struct nl_run_sealed *ret,
                       struct nl_client_error *ret_error) {
    char *const *agents = group->agents;
    size_t n = group->n_agents, index = ret->n_groups++;
    ProtobufCMessage *replies[AGENTS_MAX];
    char *certificates[AGENTS_MAX];
    size_t asked = 0, keys = 0;
    bool ok = true;
    while (ok && asked < n &&
           (replies[asked] = call_get_agent(client, agents[asked], ret_error)) != NULL) {
        certificates[keys] = nl_run_certificate((const void *)replies[asked++], ret_error);
        ok = lenient || certificates[keys] != NULL;
        keys += certificates[keys] != NULL;
    }
    ok = ok && asked == n && keys > 0 &&
         nl_run_seal(secrets, group->spec, certificates, keys, &ret->command.secrets, ret_error);
    if (ok) {
        ret->command.groups[index] = ret->command.secrets.sealed;
        ok = group->verify == NULL || nl_run_seal(secrets, group->verify, certificates, keys,
                                                  &ret->verify.secrets, ret_error);
    }
    if (ok) {
        ret->verify.groups[index] = ret->verify.secrets.sealed;
    }
    while (asked > 0) {
        nl_rpc_message_free(replies[--asked]);
    }
    return ok;
}

static void attach_sealed_secrets(struct nl_run_sealed *sealed, bool verifies,
                                  struct nl_run_batches *request) {
    Nodelink__V1__RunPlan *plan = &request->plan;
    plan->spec->secrets = &sealed->command.secrets;
    plan->sealed = sealed->command.groups;
    plan->n_sealed = sealed->n_groups > 1 ? sealed->n_groups : 0;
    plan->sealed_group = sealed->group_of;
    plan->n_sealed_group = plan->n_sealed > 0 ? plan->n_agents : 0;
    request->verify.secrets = verifies ? &sealed->verify.secrets : NULL;
    plan->verify_sealed = sealed->verify.groups;
    plan->n_verify_sealed = verifies ? plan->n_sealed : 0;
}

bool nl_run_seal_plan(const struct nl_run_plan *of, struct nl_client *client, bool lenient,
                      struct nl_run_batches *request, struct nl_run_sealed *ret,
                      struct nl_client_error *ret_error) {
    size_t n = request->plan.n_agents, size = n <= AGENTS_MAX ? AGENTS_MAX : GROUP;
    struct nl_plan_copy group;
    if (of->secrets == NULL) {
        return true;
    }
    ret->command.groups = calloc(n / size + 1, sizeof(ProtobufCBinaryData));
    ret->verify.groups = calloc(n / size + 1, sizeof(ProtobufCBinaryData));
    ret->group_of = calloc(n, sizeof *ret->group_of);
    if (ret->command.groups == NULL || ret->verify.groups == NULL || ret->group_of == NULL) {
        *ret_error =
            (struct nl_client_error){.code = NL_RPC_RESOURCE_EXHAUSTED, .text = "out of memory"};
        return false;
    }
    for (size_t i = 0; i < n; i++) {
        ret->group_of[i] = (uint32_t)(i / size);
    }
    // Encrypted secrets work only with the exact command settings that they were encrypted for, and
    // the node cannot encrypt them again. The node fills in the settings of the --verify command
    // (the check after each host's command), so compute the same settings here first.
    nl_plan_copy(&request->plan, &group);
    nl_plan_complete(&group.plan);
    for (size_t at = 0; at < n; at += size) {
        group.plan.agents = request->plan.agents + at;
        group.plan.n_agents = n - at < size ? n - at : size;
        if (!seal_group(of->secrets, &group.plan, client, lenient, ret, ret_error)) {
            return false;
        }
    }
    attach_sealed_secrets(ret, group.plan.verify != NULL, request);
    return true;
}

void nl_run_sealed_close(struct nl_run_sealed *sealed) {
    for (size_t i = 0; i < sealed->n_groups; i++) {
        free(sealed->command.groups[i].data);
        free(sealed->verify.groups[i].data);
    }
    free(sealed->command.groups);
    free(sealed->verify.groups);
    free(sealed->group_of);
}

// ---- jobs and schedules ------------------------------------------------------

int nl_run_seal_stored(struct nl_cli *cli, const struct nl_run_plan *plan, const char *kind,
                       const char *selection, struct nl_run_batches *request,
                       struct nl_run_sealed *ret) {
    char what[32];
    if (selection[0] == '\0') {
        return nl_cli_usage(cli,
                            "the secrets of a %s are encrypted for its hosts; name them with --on "
                            "AGENTS",
                            kind);
    }
    snprintf(what, sizeof what, "set the %s", kind);
    const struct nl_wanted who = {.selection = selection, .secrets = true, .stored = true};
    struct nl_client_error error = {.code = NL_RPC_INVALID_ARGUMENT};
    struct nl_selected chosen = {0};
    struct nl_client *client = nl_cli_shared_client(cli);
    int rc = client != NULL ? nl_select_agents(cli, client, &who, &chosen) : NL_EXIT_CLUSTER;
    request->plan.agents = chosen.ids;
    request->plan.n_agents = chosen.n;
    bool too_many = chosen.n > NL_RUN_SEALED_AGENTS_MAX;
    if (too_many) {
        snprintf(error.text, sizeof error.text,
                 "a %s can have secrets on at most %d agents, not %zu; nothing was done", kind,
                 NL_RUN_SEALED_AGENTS_MAX, chosen.n);
    }
    if (rc == NL_EXIT_OK &&
        (too_many || !nl_run_seal_plan(plan, client, false, request, ret, &error))) {
        nl_cli_fail_call(cli, &error, what);
        rc = NL_EXIT_FAILED;
    }
    request->plan.n_agents = 0;
    nl_selected_close(&chosen);
    return rc;
}

static bool add_if_cannot_decrypt(struct nl_client *client, char *agent,
                                  const ProtobufCBinaryData *sealed, json_t *hosts,
                                  struct nl_client_error *ret_error) {
    ProtobufCMessage *message = call_get_agent(client, agent, ret_error);
    const Nodelink__V1__GetAgentReply *reply = (const void *)message;
    if (reply == NULL) {
        return false;
    }
    if (!nl_sealed_names(sealed->data, sealed->len, reply->agent->sealing_certificate)) {
        json_array_append_new(hosts, json_string(agent));
    }
    nl_rpc_message_free(message);
    return true;
}

json_t *nl_run_hosts_without_secrets(const struct nl_cli *cli, char *selection,
                                     const Nodelink__V1__Secrets *secrets) {
    if (secrets == NULL) {
        return NULL;
    }
    Nodelink__V1__ListAgentsRequest request = NODELINK__V1__LIST_AGENTS_REQUEST__INIT;
    const struct nl_client_call call = {.method = "ListAgents", .request = &request.base};
    struct nl_client_error error = {.text = "out of memory"};
    struct nl_client *client = nl_cli_shared_client(cli);
    ProtobufCMessage *message = NULL;
    json_t *hosts = json_array();
    request.selection = selection;
    request.limit = 2 * AGENTS_MAX;
    bool ok = client != NULL && nl_client_wait(client, &call, &message, &error);
    const Nodelink__V1__ListAgentsReply *reply = (const void *)message;
    for (size_t i = 0; ok && i < reply->n_agents; i++) {
        ok = add_if_cannot_decrypt(client, reply->agents[i]->id, &secrets->sealed, hosts, &error);
    }
    if (!ok || reply->next_page_token[0] != '\0') {
        nl_cli_confirm(cli, "nodelink: note: more hosts may have no copy of the secrets: %s",
                       ok ? "too many match to check them all" : error.text);
    }
    nl_rpc_message_free(message);
    return hosts;
}

void nl_run_print_secrets(const Nodelink__V1__Secrets *secrets, const json_t *hosts_without) {
    for (size_t i = 0; secrets != NULL && i < secrets->n_names; i++) {
        nl_run_print_field(stdout, i == 0 ? "secrets" : "", secrets->names[i]);
    }
    for (size_t i = 0; i < json_array_size(hosts_without); i++) {
        char text[256];
        snprintf(text, sizeof text, "%s has no copy of the secrets; use nodelink secret rotate",
                 json_string_value(json_array_get(hosts_without, i)));
        nl_run_print_field(stdout, "note", text);
    }
}
