// Tasks, agents and a node's view as JSON, the same in every interface:
// docs/reference/json-output.md has the fields,
// and scripts rely on them. Any thread.
#ifndef NODELINK_COMMON_JSON_VIEW_H
#define NODELINK_COMMON_JSON_VIEW_H

#include <jansson.h>
#include <nodelink/v1/control.pb-c.h>
#include <stddef.h>
#include <stdint.h>

#include "common/proto/run_marks.h"

// Lower case, as all interfaces write them: "pending" ... "timed_out"; "unspecified" if not known.
const char *nl_format_task_state(Nodelink__V1__TaskState state);
// UNSPECIFIED: no such name.
Nodelink__V1__TaskState nl_parse_task_state(const char *name);
const char *nl_format_connection(Nodelink__V1__AgentConnection connection);

// Whether exit_code says how the command ended: it ran, and no signal ended it. NULL: false.
bool nl_result_has_exit_code(const Nodelink__V1__TaskResult *result);

// Owned by the caller. `header` may be NULL: without index, node, stale.
json_t *nl_json_task(const Nodelink__V1__Task *task, const Nodelink__V1__ReplyHeader *header);
json_t *nl_json_agent(const Nodelink__V1__Agent *agent);
json_t *nl_json_strings(char *const *list, size_t n);
// Returns a string member of the object, which is borrowed, or "" if there is none.
const char *nl_member_text(const json_t *object, const char *name);
// {"os": "linux"}: labels of an agent or a task.
json_t *nl_json_labels(Nodelink__V1__Label *const *labels, size_t n);
// {"agents": {...}, "tasks": {...}}: how many in which state.
json_t *nl_json_fleet(const Nodelink__V1__FleetStatus *fleet);

json_t *nl_json_job(const Nodelink__V1__JobSet *job);
json_t *nl_json_group(const Nodelink__V1__GroupSet *group);
// The nodes of a cluster. leader_id 0: none is known.
json_t *nl_json_members(Nodelink__V1__Member *const *members, size_t n, uint64_t leader_id);

// A run as GetRun or ListRuns have it: `hosts`, its agents one by one, if its marks are there.
json_t *nl_json_run(const Nodelink__V1__Run *run);
json_t *nl_json_run_host(const Nodelink__V1__Run *run, size_t i);  // an element of `hosts`
// The settings of a plan, with percentages converted to numbers of agents.
json_t *nl_json_run_plan(const Nodelink__V1__RunPlan *plan);
// `now_ms` is the time in the reply. It is 0 from a node that has just started; health is then
// null.
json_t *nl_json_schedule(const Nodelink__V1__ScheduleRecord *schedule, uint64_t now_ms);
const char *nl_json_skip_reason(const Nodelink__V1__SkippedHost *host);
// The phase of host `i` in the run, or the cause of its result; "": its mark says it all.
const char *nl_run_host_note(const Nodelink__V1__Run *run, size_t i);
// The same, or the host's late result if it has one.
const char *nl_run_host_remark(const Nodelink__V1__Run *run, size_t i);
// Adds `step`, `unfinished`, `resumed` and `unused` to the object of host `i` where they apply.
// Returns the object.
json_t *nl_json_host_place(json_t *object, const Nodelink__V1__Run *run, size_t i);
Nodelink__V1__RunDetail nl_run_host_detail(const Nodelink__V1__Run *run, size_t i);
// "running", "between batches", "paused", "stopping", "stopped", "cancelled", "completed", ...
const char *nl_run_state_name(const Nodelink__V1__Run *run);
const char *nl_run_action_name(const Nodelink__V1__RunAction *action);  // such as "approved"
uint32_t nl_run_count(const Nodelink__V1__Run *run, Nodelink__V1__RunMark mark);
// Agents on which it did not succeed, as far as is known.
uint32_t nl_run_failed(const Nodelink__V1__Run *run);
// Whether the run was stopped, or did not succeed on a host for a reason other than a cancel.
bool nl_run_has_failed(const Nodelink__V1__Run *run);
// Whether the run was active at this time or later.
bool nl_run_is_since(const Nodelink__V1__Run *run, uint64_t since_ms);

// ---- what people read ------------------------------------------------------

// "3", "signal 9", "-". out holds 32. `result` may be NULL.
const char *nl_result_exit_text(char out[32], const Nodelink__V1__TaskResult *result);
// How long the task ran; UINT64_MAX: not known, or not yet.
uint64_t nl_task_ran_ms(const Nodelink__V1__Task *task);
// Since when the agent has been in its state.
uint64_t nl_agent_since_ms(const Nodelink__V1__Agent *agent);
// Which two hosts run under its id in turn, and what to do; "": none do. As the hosts call
// themselves: to be printed as common/term/escape.h says.
#define NL_SHARED_TEXT 512
void nl_agent_shared_text(const Nodelink__V1__Agent *agent, char out[NL_SHARED_TEXT]);
// "os=linux,zone=a", as much as fits.
void nl_agent_labels_text(const Nodelink__V1__Agent *agent, char *out, size_t size);

// Bytes of a command's output: "NAME" as text if they are UTF-8, else "NAME_base64".
void nl_json_set_bytes(json_t *object, const char *name, const void *data, size_t len);

#endif
