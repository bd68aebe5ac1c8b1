// Every subcommand; each is defined in a file of its own.
#ifndef NODELINK_TOOLS_CORE_COMMANDS_H
#define NODELINK_TOOLS_CORE_COMMANDS_H

#include "tools/core/cli.h"

extern const struct nl_command NL_CMD_RUN;         // run.c
extern const struct nl_command NL_CMD_TASK_RERUN;  // run/rerun.c
// run/job.c
extern const struct nl_command NL_CMD_JOB_SET;
extern const struct nl_command NL_CMD_JOB_LIST;
extern const struct nl_command NL_CMD_JOB_SHOW;
extern const struct nl_command NL_CMD_JOB_RUN;
extern const struct nl_command NL_CMD_JOB_REMOVE;
// group.c
extern const struct nl_command NL_CMD_GROUP_SET;
extern const struct nl_command NL_CMD_GROUP_LIST;
extern const struct nl_command NL_CMD_GROUP_SHOW;
extern const struct nl_command NL_CMD_GROUP_REMOVE;
// agent_pause.c
extern const struct nl_command NL_CMD_AGENT_PAUSE;
extern const struct nl_command NL_CMD_AGENT_RESUME;
// run/runs.c
extern const struct nl_command NL_CMD_RUN_LIST;
extern const struct nl_command NL_CMD_RUN_SHOW;
extern const struct nl_command NL_CMD_RUN_FOLLOW;
extern const struct nl_command NL_CMD_RUN_PAUSE;
extern const struct nl_command NL_CMD_RUN_RESUME;
extern const struct nl_command NL_CMD_RUN_CANCEL;
// run/schedule.c
extern const struct nl_command NL_CMD_FAILURES, NL_CMD_HOLD_LIST, NL_CMD_HOLD_RELEASE;
extern const struct nl_command NL_CMD_SCHEDULE_ADD;
extern const struct nl_command NL_CMD_SCHEDULE_LIST;
extern const struct nl_command NL_CMD_SCHEDULE_SHOW;
extern const struct nl_command NL_CMD_SCHEDULE_PAUSE;
extern const struct nl_command NL_CMD_SCHEDULE_RESUME;
extern const struct nl_command NL_CMD_SCHEDULE_RUN_NOW;
extern const struct nl_command NL_CMD_SCHEDULE_REMOVE;
extern const struct nl_command NL_CMD_SHELL;      // run/shell.c
extern const struct nl_command NL_CMD_ATTACH;     // run/attach.c
extern const struct nl_command NL_CMD_CP;         // copy/cp.c
extern const struct nl_command NL_CMD_TASK_LIST;  // task_list.c
extern const struct nl_command NL_CMD_SESSION_LIST;
extern const struct nl_command NL_CMD_TASK_SHOW;    // task_show.c
extern const struct nl_command NL_CMD_TASK_LOGS;    // task_logs.c
extern const struct nl_command NL_CMD_TASK_CANCEL;  // task_cancel.c
extern const struct nl_command NL_CMD_SESSION_KILL;
extern const struct nl_command NL_CMD_SESSION_RECORDING;
// docker/: run.c, exec.c, container.c, list.c, logs.c
extern const struct nl_command NL_CMD_DOCKER_RUN;
extern const struct nl_command NL_CMD_DOCKER_PS;
extern const struct nl_command NL_CMD_DOCKER_LOGS;
extern const struct nl_command NL_CMD_DOCKER_EXEC;
extern const struct nl_command NL_CMD_DOCKER_START;
extern const struct nl_command NL_CMD_DOCKER_STOP;
extern const struct nl_command NL_CMD_DOCKER_RESTART;
extern const struct nl_command NL_CMD_DOCKER_KILL;
extern const struct nl_command NL_CMD_DOCKER_PAUSE;
extern const struct nl_command NL_CMD_DOCKER_UNPAUSE;
extern const struct nl_command NL_CMD_DOCKER_RM;
extern const struct nl_command NL_CMD_DOCKER_INSPECT;
extern const struct nl_command NL_CMD_DOCKER_IMAGES;
extern const struct nl_command NL_CMD_DOCKER_PULL;
extern const struct nl_command NL_CMD_DOCKER_STATS;
extern const struct nl_command NL_CMD_DOCKER_EVENTS;
extern const struct nl_command NL_CMD_AGENT_LIST;          // agent_list.c
extern const struct nl_command NL_CMD_AGENT_SHOW;          // agent_show.c
extern const struct nl_command NL_CMD_AGENT_TOKEN_CREATE;  // agent_token.c
extern const struct nl_command NL_CMD_AGENT_TOKEN_REVOKE;
extern const struct nl_command NL_CMD_AGENT_JOIN_TOKEN;  // agent_join_token.c
extern const struct nl_command NL_CMD_AGENT_JOIN_TOKEN_LIST;
extern const struct nl_command NL_CMD_AGENT_JOIN_TOKEN_REVOKE;
extern const struct nl_command NL_CMD_AGENT_DELETE;  // agent_delete.c
extern const struct nl_command NL_CMD_AGENT_LABEL;   // agent_label.c
// cluster/: node_list.c, node_add.c, node_remove.c
extern const struct nl_command NL_CMD_NODE_LIST;
extern const struct nl_command NL_CMD_NODE_ADD;
extern const struct nl_command NL_CMD_NODE_REMOVE;
extern const struct nl_command NL_CMD_NODE_REPLACE;
extern const struct nl_command NL_CMD_NODE_MOVE;
extern const struct nl_command NL_CMD_NODE_LEAD;
extern const struct nl_command NL_CMD_USER_ADD;  // access/user.c
extern const struct nl_command NL_CMD_USER_LIST;
extern const struct nl_command NL_CMD_USER_REMOVE;
extern const struct nl_command NL_CMD_TOKEN_CREATE;  // access/token.c
extern const struct nl_command NL_CMD_TOKEN_LIST;
extern const struct nl_command NL_CMD_TOKEN_REVOKE;
extern const struct nl_command NL_CMD_ROLE_ADD;  // access/role.c
extern const struct nl_command NL_CMD_ROLE_LIST;
extern const struct nl_command NL_CMD_ROLE_REMOVE;
extern const struct nl_command NL_CMD_WHOAMI;  // access/who.c
extern const struct nl_command NL_CMD_CAN;
extern const struct nl_command NL_CMD_AUDIT;  // access/audit.c
extern const struct nl_command NL_CMD_NODE_LOG_LEVEL;
extern const struct nl_command NL_CMD_NODE_UPGRADE_CHECK;
extern const struct nl_command NL_CMD_BACKUP;  // cluster/backup.c
extern const struct nl_command NL_CMD_DEBUG;
extern const struct nl_command NL_CMD_CLUSTER_LIST;
extern const struct nl_command NL_CMD_STATUS;          // status.c
extern const struct nl_command NL_CMD_CLUSTER_VERIFY;  // verify.c
extern const struct nl_command NL_CMD_CERT_INIT;       // cert/init.c
extern const struct nl_command NL_CMD_CERT_ISSUE;      // cert/issue.c
extern const struct nl_command NL_CMD_CERT_SHOW;       // cert/show.c
extern const struct nl_command NL_CMD_CERT_RENEW;      // cert/rotate.c
extern const struct nl_command NL_CMD_CERT_ROTATE_CA;
extern const struct nl_command NL_CMD_DRILL;           // drill/drill.c
extern const struct nl_command NL_CMD_BENCH_SUBMIT;    // bench/submit.c
extern const struct nl_command NL_CMD_BENCH_TASK;      // bench/task.c
extern const struct nl_command NL_CMD_BENCH_WATCH;     // bench/watch.c
extern const struct nl_command NL_CMD_BENCH_AGENTS;    // bench/agents.c
extern const struct nl_command NL_CMD_LOCAL_UP;        // local/up.c
extern const struct nl_command NL_CMD_LOCAL_ADD_NODE;  // local/change.c
extern const struct nl_command NL_CMD_LOCAL_REMOVE_NODE;
extern const struct nl_command NL_CMD_LOCAL_DOWN;    // local/down.c
extern const struct nl_command NL_CMD_LOCAL_STATUS;  // local/status.c
extern const struct nl_command NL_CMD_LOCAL_KILL;    // local/signal.c
extern const struct nl_command NL_CMD_LOCAL_PAUSE;
extern const struct nl_command NL_CMD_LOCAL_RESUME;
extern const struct nl_command NL_CMD_LOCAL_START;  // local/start.c
extern const struct nl_command NL_CMD_VERSION;      // cluster/version.c
extern const struct nl_command NL_CMD_COMPLETION;   // completion.c
extern const struct nl_command NL_CMD_MANUAL;       // manual.c

#endif
