// The node over HTTP: which paths there are, and who may use them.
//
// Loop thread. The routes' user is the nl_server. Each group of routes has its own file
// (http_*.c, health.c).
#ifndef NODELINK_SERVER_HTTP_API_H
#define NODELINK_SERVER_HTTP_API_H

#include "common/http/http.h"
#include "server/base/parts.h"

// Listens, if the settings say where: server->http. NL_OK also if they don't; errors as from
// nl_http_server_new.
int nl_http_api_open(struct nl_server *server, char *error_text, size_t error_size);

// The settings were read again: requests whose token is no longer valid are cut off.
void nl_http_api_reloaded(struct nl_server *server);

// tasks.c, output.c
void nl_http_tasks_submit(struct nl_http_request *request, void *user);
void nl_http_tasks_list(struct nl_http_request *request, void *user);
void nl_http_tasks_show(struct nl_http_request *request, void *user);
void nl_http_tasks_cancel(struct nl_http_request *request, void *user);
void nl_http_task_output(struct nl_http_request *request, void *user);
void nl_http_tasks_rerun(struct nl_http_request *request, void *user);
void nl_http_cluster_show(struct nl_http_request *request, void *user);
// agents.c
void nl_http_agents_list(struct nl_http_request *request, void *user);
void nl_http_agents_show(struct nl_http_request *request, void *user);
void nl_http_agents_pause(struct nl_http_request *request, void *user);
void nl_http_agents_resume(struct nl_http_request *request, void *user);
void nl_http_agents_label(struct nl_http_request *request, void *user);
void nl_http_join_tokens_create(struct nl_http_request *request, void *user);
// runs.c, schedules.c
void nl_http_failures_list(struct nl_http_request *request, void *user);
void nl_http_runs_list(struct nl_http_request *request, void *user);
void nl_http_runs_show(struct nl_http_request *request, void *user);
void nl_http_runs_begin(struct nl_http_request *request, void *user);
void nl_http_runs_results(struct nl_http_request *request, void *user);
void nl_http_runs_batches(struct nl_http_request *request, void *user);
void nl_http_unfinished_list(struct nl_http_request *request, void *user);
void nl_http_unfinished_clear(struct nl_http_request *request, void *user);
void nl_http_runs_retry(struct nl_http_request *request, void *user);
void nl_http_runs_pause(struct nl_http_request *request, void *user);
void nl_http_runs_resume(struct nl_http_request *request, void *user);
void nl_http_runs_cancel(struct nl_http_request *request, void *user);
void nl_http_schedules_list(struct nl_http_request *request, void *user);
void nl_http_schedules_show(struct nl_http_request *request, void *user);
void nl_http_schedules_set(struct nl_http_request *request, void *user);
void nl_http_schedules_remove(struct nl_http_request *request, void *user);
void nl_http_schedules_pause(struct nl_http_request *request, void *user);
void nl_http_schedules_resume(struct nl_http_request *request, void *user);
void nl_http_schedules_run_now(struct nl_http_request *request, void *user);
// access.c
void nl_http_whoami(struct nl_http_request *request, void *user);
void nl_http_create_login_code(struct nl_http_request *request, void *user);
void nl_http_invitations_create(struct nl_http_request *request, void *user);
// gather/audit.c
void nl_http_audit(struct nl_http_request *request, void *user);
// nodes.c
void nl_http_hold_list(struct nl_http_request *request, void *user);
void nl_http_hold_release(struct nl_http_request *request, void *user);
void nl_http_status(struct nl_http_request *request, void *user);
void nl_http_nodes_list(struct nl_http_request *request, void *user);
void nl_http_nodes_add(struct nl_http_request *request, void *user);
void nl_http_nodes_move(struct nl_http_request *request, void *user);
void nl_http_nodes_remove(struct nl_http_request *request, void *user);
void nl_http_nodes_lead(struct nl_http_request *request, void *user);
// jobs.c
void nl_http_jobs_run(struct nl_http_request *request, void *user);
// fetch.c, put.c
void nl_http_files_get(struct nl_http_request *request, void *user);
void nl_http_files_put(struct nl_http_request *request, void *user);
// events.c, run_events.c, task_events.c
void nl_http_run_events(struct nl_http_request *request, void *user);
void nl_http_events(struct nl_http_request *request, void *user);
void nl_http_task_events(struct nl_http_request *request, void *user);

// health.c
void nl_health_healthz(struct nl_http_request *request, void *user);
void nl_health_readyz(struct nl_http_request *request, void *user);
void nl_health_report(struct nl_http_request *request, void *user);
void nl_health_metrics(struct nl_http_request *request, void *user);

#endif
