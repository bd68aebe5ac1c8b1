#include "agent/join/joined.h"

#include <nodelink/v1/join.pb-c.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>

#include "agent/join/account.h"
#include "agent/link/config_file.h"
#include "agent/link/incarnation.h"
#include "agent/link/machine.h"
#include "agent/link/state_dir.h"
#include "common/base/err.h"
#include "common/base/fs.h"
#include "common/base/safe_text.h"
#include "common/base/secret.h"
#include "common/base/text.h"
#include "common/config/config.h"
#include "common/config/textfile.h"
#include "common/net/dns.h"
#include "common/net/proxy.h"
#include "common/proto/machine.h"
#include "common/proto/names.h"

// The configured node addresses may be outdated, so also use the addresses that the agent has
// cached. The node that the agent last connected to comes first.
int nl_joined_find_servers(struct nl_joined *host) {
    const struct nl_link_settings *s = &host->settings;
    const struct nl_link_dir dir = {.path = s->state_dir, .lock_fd = -1};
    struct nl_link_cache cache = {0};
    struct nl_config_list list = {0};
    struct nl_config_error error;
    const Nodelink__V1__ConnectionProfile *v = host->profile != NULL ? host->profile->values : NULL;
    if (v == NULL && nl_link_server_list(s, &list, &error) != NL_OK) {
        return nl_join_fail(1, "%s", error.text);
    }
    struct nl_link_strings configured = {list.items, list.count};
    if (v != NULL) {
        configured = (struct nl_link_strings){v->servers, v->n_servers};
    }
    nl_dns_cache_load(s->state_dir);
    if (!(v != NULL ? v->servers_only : s->servers_only)) {
        nl_link_dir_load_cache(&dir, &cache);
    }
    int rv = nl_link_servers_init(&host->known, s->agent_id);
    if (rv == NL_OK) {
        nl_link_servers_set_configured(&host->known, configured, NULL);
        nl_link_servers_set_learned(&host->known,
                                    (struct nl_link_strings){cache.servers, cache.count}, NULL);
    }
    for (size_t i = 0; i < host->known.count; i++) {
        char *address = host->known.items[i].address;
        bool first = cache.last_good != NULL && strcmp(address, cache.last_good) == 0;
        host->servers[i] = first ? host->servers[0] : address;
        host->servers[0] = first ? address : host->servers[0];
    }
    host->n_servers = host->known.count;
    nl_link_cache_close(&cache);
    nl_config_list_close(&list);
    return rv == NL_OK ? 0 : nl_join_fail(1, "no memory");
}

int nl_joined_use_profile(struct nl_joined *host, const struct nl_link_profile *profile) {
    host->profile = profile;
    nl_proxy_set(&profile->proxy);
    nl_link_servers_close(&host->known);
    return nl_joined_find_servers(host);
}

static int read_token(const struct nl_joined *host, char **ret) {
    if (host->profile == NULL) {
        return nl_textfile_read_token(host->settings.token_file, ret);
    }
    *ret = strdup(host->profile->values->token);
    return *ret != NULL ? NL_OK : NL_ENOMEM;
}

int nl_joined_avoid_abandoned(struct nl_joined *host) {
    const struct nl_link_settings *s = &host->settings;
    struct nl_incarnations record;
    char owner[NL_INCARNATION_ID_SIZE], *token = NULL;
    if (read_token(host, &token) != NL_OK) {
        return 0;  // the first call reports it
    }
    nl_link_incarnation_owner(token, owner);
    nl_free_secret(token);
    nl_incarnations_load(s->state_dir, owner, &record);
    nl_incarnations_header(&record, host->incarnations);
    size_t kept = 0;
    for (size_t i = 0; i < host->n_servers; i++) {
        const struct nl_incarnation_claim node = {.address = host->servers[i]};
        if (!nl_incarnations_refuse(&record, &node)) {
            host->servers[kept++] = host->servers[i];
        }
    }
    if (kept == 0 && host->n_servers > 0) {
        return nl_join_fail(1,
                            "each node that agent %s knows " NL_INCARNATION_LEFT_TEXT
                            ". Add a current node to `servers` in %s",
                            s->agent_id, host->files.conf);
    }
    host->n_servers = kept;
    return 0;
}

int nl_joined_load_settings(const struct nl_join_files *files, struct nl_link_settings *ret) {
    struct nl_config_error error;
    char *no_flags[] = {(char *)(uintptr_t) "nodelink-agent", NULL};
    return nl_link_settings_load(ret, files->conf, 1, no_flags, &error) == NL_OK
               ? 0
               : nl_join_fail(1, "the agent's configuration is not valid: %s", error.text);
}

// Sets host->fallback, and returns whether the configured settings can be used at all.
static bool find_fallback(struct nl_joined *host, struct nl_link_profile *proven) {
    if (proven == NULL || nl_link_profile_may_block(&host->settings)) {
        return true;
    }
    struct nl_link_profile *wanted = nl_link_profile_read(&host->settings, NULL, NULL);
    bool is_usable = wanted == NULL || nl_link_profile_is_usable(wanted);
    if (wanted != NULL && !nl_link_profile_equal(wanted, proven) &&
        strcmp(proven->values->token_file, host->files.token) == 0) {
        host->fallback = nl_link_profile_fallback(proven, wanted);
    }
    nl_link_profile_unref(wanted);
    return is_usable;
}

static int load_host_config(struct nl_joined *host, const char *by_hand) {
    struct nl_config_error error;
    char *no_flags[] = {(char *)(uintptr_t) "nodelink-agent", NULL};
    if (nl_join_files_open(host->dir, &host->files) != NL_OK) {
        return nl_join_fail(1, "no memory");
    }
    nl_join_files_act_as_owner(&host->files);
    // Load the configuration as the agent does, because the certificate must also be renewed while
    // the agent runs on its last working configuration.
    struct nl_link_config config = {0};
    int rv = nl_link_config_load(&config, &host->settings, host->files.conf, 1, no_flags, &error);
    bool is_usable = rv != NL_OK || find_fallback(host, config.proven);
    nl_link_config_close(&config);
    if (host->may_fall_back && host->fallback != NULL && !is_usable) {
        return nl_joined_use_profile(host, host->fallback);
    }
    if (rv != NL_OK || nl_proxy_use(host->settings.proxy, host->settings.proxy_password_file,
                                    error.text, sizeof error.text) != NL_OK) {
        return nl_join_fail(1, "%s. Is this host an agent?", error.text);
    }
    return strcmp(host->settings.token_file, host->files.token) == 0
               ? nl_joined_find_servers(host)
               : nl_join_fail(1, "%s was not written by `nodelink-agent join`: %s %s",
                              host->files.conf, by_hand, host->settings.agent_id);
}

int nl_joined_main(int argc, char **argv, const struct nl_config_key *flags, const char *help,
                   const char *by_hand, int (*run)(struct nl_joined *host)) {
    struct nl_joined host = {.may_fall_back = strcmp(argv[0], "leave") == 0};
    struct nl_config_error error;
    int argi = 0;
    if (argc > 1 && nl_config_asks_for_help(argv[1])) {
        fputs(help, stdout);
        nl_config_print_help(flags);
        return 0;
    }
    signal(SIGPIPE, SIG_IGN);
    int rc = nl_config_load(flags, &host, NULL, argc, argv, &argi, NULL, &error) != NL_OK
                 ? nl_join_fail(2, "%s", error.text)
             : argi < argc ? nl_join_fail(2, "unexpected argument '%s'; see --help", argv[argi])
                           : load_host_config(&host, by_hand);
    rc = rc == 0 ? run(&host) : rc;
    nl_link_servers_close(&host.known);
    nl_link_profile_unref(host.fallback);
    nl_link_settings_close(&host.settings);
    nl_join_files_close(&host.files);
    nl_config_close(flags, &host);
    nl_account_switch(NL_ACCOUNT_ROOT);
    return rc;
}

bool nl_joined_ask(const struct nl_joined *host, const struct nl_rpc_tls *tls, const char *method,
                   const ProtobufCMessage *request, struct nl_rpc_answer *ret) {
    const struct nl_link_settings *s = &host->settings;
    char *token = NULL;
    int rv = read_token(host, &token);
    if (rv != NL_OK) {
        *ret = (struct nl_rpc_answer){.code = NL_RPC_UNAUTHENTICATED};
        nl_text_format(ret->text, sizeof ret->text, "%s: %s", nl_safe_path(s->token_file).s,
                       nl_fs_secret_problem(s->token_file, rv));
        return false;
    }
    char machine[NL_MACHINE_HEADER_SIZE];
    struct nl_link_machine here = {0};
    Nodelink__V1__Machine *described = nl_link_machine_describe(&here, s->state_dir, token);
    described->copied = host->copied;
    described->other_name = host->other_name;
    nl_machine_to_hex(described, machine);
    const struct nl_rpc_metadata metadata[] = {
        {NL_METADATA_MACHINE, machine},
        {NL_METADATA_AGENT_ID, s->agent_id},
        {NL_METADATA_AGENT_TOKEN, token},
        {host->incarnations[0] != '\0' ? NL_METADATA_INCARNATION : NULL, host->incarnations},
        {NULL, NULL}};
    bool is_insecure = host->profile != NULL ? host->profile->values->insecure : s->insecure;
    const struct nl_rpc_first_reply call = {.servers = host->servers,
                                            .n_servers = host->n_servers,
                                            .tls = is_insecure ? NULL : tls,
                                            .service = &nodelink__v1__join_service__descriptor,
                                            .method = method,
                                            .request = request,
                                            .metadata = metadata};
    bool ok = nl_rpc_first_reply(&call, ret);
    nl_free_secret(token);
    return ok;
}

bool nl_joined_ask_as_agent(const struct nl_joined *host, const char *method,
                            const ProtobufCMessage *request, struct nl_rpc_answer *ret) {
    const struct nl_link_settings *s = &host->settings;
    struct nl_rpc_tls tls = {.ca_file = s->tls_ca_file,
                             .cert_file = s->tls_cert_file,
                             .key_file = s->tls_key_file,
                             .server_name = s->tls_server_name};
    struct nl_rpc_tls bare = {.ca_file = tls.ca_file, .server_name = tls.server_name};
    struct nl_tls_pem only_ca = {0};
    if (host->profile != NULL) {
        tls = bare = host->profile->tls;
        only_ca.ca = host->profile->pem.ca;
        bare.pem = &only_ca;
    }
    bool has_cert = tls.pem != NULL ? tls.pem->cert != NULL : tls.cert_file != NULL;
    bool ok = nl_joined_ask(host, &tls, method, request, ret);
    // Retry without the client certificate, which may have been rejected as expired. Nodes that
    // sign certificates do not require one for these calls.
    if (!ok && ret->code == NL_RPC_UNAVAILABLE && has_cert) {
        nl_rpc_message_free(ret->reply);
        ok = nl_joined_ask(host, &bare, method, request, ret);
    }
    // This code must mean that the machine is a copy, but a proxy's status 403 has it too.
    if (ret->code == NL_RPC_PERMISSION_DENIED && strstr(ret->text, NL_MACHINE_COPY_TEXT) == NULL) {
        ret->code = NL_RPC_UNKNOWN;
    }
    return ok;
}

void nl_joined_check(const struct nl_joined *host, struct nl_rpc_answer *ret) {
    Nodelink__V1__CheckAgentRequest request = NODELINK__V1__CHECK_AGENT_REQUEST__INIT;
    nl_joined_ask_as_agent(host, "CheckAgent", &request.base, ret);
    nl_rpc_message_free(ret->reply);
    ret->reply = NULL;
}

void nl_joined_depart(const struct nl_joined *host) {
    Nodelink__V1__CheckAgentRequest request = NODELINK__V1__CHECK_AGENT_REQUEST__INIT;
    struct nl_rpc_answer answer;
    request.departs = true;
    nl_joined_ask_as_agent(host, "CheckAgent", &request.base, &answer);
    nl_rpc_message_free(answer.reply);
    if (nl_joined_is_unreachable(&answer)) {
        nl_join_fail(0,
                     "note: the cluster may still list this machine as a copy of agent %s. Do "
                     "not accept it. The cause: %s",
                     host->settings.agent_id, answer.text);
    }
}

bool nl_joined_is_copy(const struct nl_joined *host, const struct nl_rpc_answer *answer) {
    bool unjudged = answer->code == NL_RPC_UNAUTHENTICATED || answer->code == NL_RPC_UNIMPLEMENTED;
    return answer->code == NL_RPC_PERMISSION_DENIED || (unjudged && host->copied);
}

bool nl_joined_is_unreachable(const struct nl_rpc_answer *answer) {
    return answer->code == NL_RPC_UNAVAILABLE || answer->code == NL_RPC_DEADLINE_EXCEEDED;
}
