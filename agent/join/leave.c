#include <nodelink/v1/join.pb-c.h>
#include <unistd.h>

#include "agent/join/account.h"
#include "agent/join/join.h"
#include "agent/join/joined.h"
#include "agent/join/origin.h"
#include "agent/join/service.h"

static const char HELP[] =
    "usage: nodelink-agent leave [flags]\n\n"
    "Remove this host from the cluster. The command deletes the agent from the cluster, stops its\n"
    "service and removes the files that `join` wrote. It fails while the agent has unfinished "
    "tasks.\n"
    "On a copy of another host, it cleans up only the copy.\n\n"
    "Example:\n"
    "  nodelink-agent leave\n\n";

static int warn_that_agent_stays(const struct nl_joined *host, const char *why) {
    return nl_join_fail(0, "note: agent %s stays in the cluster, because %s",
                        host->settings.agent_id, why);
}

static bool was_copied(const struct nl_joined *host) {
    struct nl_join_conf conf;
    bool was = nl_join_conf_read(&host->files, &conf) == 0 &&
               nl_join_origin_differs(&conf, &host->files, host->settings.state_dir, false);
    nl_join_conf_close(&conf);
    return was;
}

static int fail_to_leave(const char *agent, const struct nl_rpc_answer *answer) {
    return nl_join_fail(
        1, "agent %s was not removed: %s%s", agent, answer->text,
        nl_joined_is_unreachable(answer) ? ". If the cluster no longer exists, add --force" : "");
}

// Asks the cluster to remove the agent. This step runs first, so that the agent keeps working if
// the cluster refuses because the agent has unfinished tasks. *ret_refused tells whether the
// cluster has refused this machine as a copy.
static int send_leave_request(const struct nl_joined *host, bool *ret_refused) {
    static const char COPY[] = "this host is a copy of its machine, or was replaced by one";
    const char *agent = host->settings.agent_id;
    Nodelink__V1__LeaveRequest request = NODELINK__V1__LEAVE_REQUEST__INIT;
    struct nl_rpc_answer answer;
    // Nodes that do not judge machines would let a copy delete the agent.
    if (host->copied) {
        nl_joined_check(host, &answer);
        *ret_refused = answer.code == NL_RPC_PERMISSION_DENIED;
        if (nl_joined_is_copy(host, &answer) || (host->force && answer.code != NL_RPC_OK)) {
            return warn_that_agent_stays(host, COPY);
        }
        if (answer.code != NL_RPC_OK) {
            return fail_to_leave(agent, &answer);
        }
    }
    bool ok = nl_joined_ask_as_agent(host, "Leave", &request.base, &answer);
    bool kept = ok && ((const Nodelink__V1__LeaveReply *)answer.reply)->kept;
    nl_rpc_message_free(answer.reply);
    *ret_refused = answer.code == NL_RPC_PERMISSION_DENIED;
    if (*ret_refused) {
        return warn_that_agent_stays(host, COPY);
    }
    if (kept || (host->force && answer.code == NL_RPC_UNAUTHENTICATED)) {
        return warn_that_agent_stays(host, "this host has no valid token for it");
    }
    if (ok) {
        return 0;
    }
    if (host->force && answer.code != NL_RPC_FAILED_PRECONDITION) {
        return nl_join_fail(0,
                            "note: the cluster did not confirm the removal: %s. If it still "
                            "exists, run: nodelink agent delete %s",
                            answer.text, agent);
    }
    return fail_to_leave(agent, &answer);
}

// The agent may be connected only through its saved settings.
static int choose_settings(struct nl_joined *host) {
    struct nl_rpc_answer answer;
    if (host->fallback == NULL || host->profile != NULL) {
        return 0;
    }
    nl_joined_check(host, &answer);
    bool fails = nl_joined_is_unreachable(&answer) || answer.code == NL_RPC_UNAUTHENTICATED;
    return fails ? nl_joined_use_profile(host, host->fallback) : 0;
}

static bool may_remove_files(const struct nl_join_files *files) {
    const struct nl_account before = nl_account_switch(NL_ACCOUNT_ROOT);
    bool may = access(files->dir, W_OK) == 0;
    nl_account_switch(before);
    return may;
}

static int leave_cluster(struct nl_joined *host) {
    const struct nl_link_settings *s = &host->settings;
    const struct nl_join_service service = {&host->files, s->agent_id, s->state_dir};
    if (!may_remove_files(&host->files)) {
        return nl_join_fail(1, "agent %s was not removed: %s is not writable. Run this as root",
                            s->agent_id, host->files.dir);
    }
    int lock = nl_join_files_lock(&host->files);
    host->copied = was_copied(host);
    bool refused = false;
    int rc = nl_join_service_check_stop(s->state_dir);
    rc = rc == 0 ? choose_settings(host) : rc;
    rc = rc == 0 ? send_leave_request(host, &refused) : rc;
    rc = rc == 0 ? nl_join_service_remove(&service) : rc;
    if (rc == 0 && refused) {
        nl_joined_depart(host);
    }
    if (rc == 0) {
        nl_join_files_remove(&host->files);
        nl_join_service_erase_private(&service, host->force);
        printf("this host left the cluster (it was agent %s); %s was kept\n", s->agent_id,
               s->state_dir);
    }
    nl_join_files_unlock(&host->files, lock);
    return rc;
}

int nl_leave_main(int argc, char **argv) {
    static const struct nl_config_key FLAGS[] = {
        NL_JOINED_DIR,
        {.key = "force",
         .type = NL_CONFIG_BOOL,
         .offset = offsetof(struct nl_joined, force),
         .fallback = "false",
         .help = "Stop the agent and remove its files even if the cluster is unreachable or "
                 "rejects its token."},
        {.key = NULL}};
    return nl_joined_main(argc, argv, FLAGS, HELP,
                          "stop the agent, then delete it: nodelink agent delete", leave_cluster);
}
