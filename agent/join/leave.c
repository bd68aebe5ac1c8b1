#include <nodelink/v1/join.pb-c.h>
#include <signal.h>

#include "agent/join/join.h"
#include "agent/join/joined.h"
#include "agent/link/config_file.h"
#include "agent/link/state_dir.h"
#include "common/systemd/unit.h"

static const char HELP[] =
    "usage: nodelink-agent leave [flags]\n\n"
    "Remove this host from the cluster. The command deletes the agent from the cluster, stops its\n"
    "service and removes the files that `join` wrote. It fails while the agent has unfinished "
    "tasks.\n\n"
    "Example:\n"
    "  nodelink-agent leave\n\n";

// Asks the cluster to remove the agent. This step runs first, so that the agent keeps working if
// the cluster refuses because the agent has unfinished tasks.
static int send_leave_request(const struct nl_joined *host) {
    const struct nl_link_settings *s = &host->settings;
    Nodelink__V1__LeaveRequest request = NODELINK__V1__LEAVE_REQUEST__INIT;
    struct nl_rpc_answer answer;
    bool ok = nl_joined_ask_as_agent(host, "Leave", &request.base, &answer);
    bool kept = ok && ((const Nodelink__V1__LeaveReply *)answer.reply)->kept;
    nl_rpc_message_free(answer.reply);
    if (kept || (!ok && host->force && answer.code == NL_RPC_UNAUTHENTICATED)) {
        fprintf(stderr,
                "nodelink-agent: warning: agent %s stays in the cluster, because this host has no "
                "valid token for it\n",
                s->agent_id);
        return 0;
    }
    return ok ? 0 : nl_join_fail(1, "agent %s was not removed: %s", s->agent_id, answer.text);
}

static int stop_agent(const struct nl_joined *host) {
    const struct nl_unit unit = {.name = "nodelink-agent.service",
                                 .conf = host->files.conf,
                                 .what = "agent",
                                 .called = host->settings.agent_id,
                                 .program = "nodelink-agent"};
    if (nl_unit_state(&unit) != NL_UNIT_NONE) {
        return nl_unit_stop(&unit);
    }
    pid_t link = nl_link_dir_holder(host->settings.state_dir);
    if (link > 0 && kill(link, SIGTERM) != 0) {
        return nl_join_fail(1, "the agent (pid %ld) could not be stopped; stop it manually",
                            (long)link);
    }
    return 0;
}

static int leave_cluster(struct nl_joined *host) {
    int rc = send_leave_request(host);
    rc = rc == 0 ? stop_agent(host) : rc;
    if (rc == 0) {
        nl_join_files_remove(&host->files);
        nl_link_config_forget(host->settings.state_dir);
        printf("this host left the cluster (it was agent %s); %s was kept\n",
               host->settings.agent_id, host->settings.state_dir);
    }
    return rc;
}

int nl_leave_main(int argc, char **argv) {
    static const struct nl_config_key FLAGS[] = {
        NL_JOINED_DIR,
        {.key = "force",
         .type = NL_CONFIG_BOOL,
         .offset = offsetof(struct nl_joined, force),
         .fallback = "false",
         .help = "Stop the agent and remove its files even if its token is no longer valid."},
        {.key = NULL}};
    return nl_joined_main(argc, argv, FLAGS, HELP,
                          "stop the agent, then delete it: nodelink agent delete", leave_cluster);
}
