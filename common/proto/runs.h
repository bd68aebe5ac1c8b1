// Conventions of runs and schedules that the state machine, the nodes and the clients share. Pure.
#ifndef NODELINK_COMMON_PROTO_RUNS_H
#define NODELINK_COMMON_PROTO_RUNS_H

#include <nodelink/v1/command.pb-c.h>
#include <stddef.h>
#include <stdint.h>

#include "common/proto/plan.h"

enum {
    NL_RUN_TASK_ID_SIZE = 160,
    // Default time limits of a plan.
    NL_RUN_CHECK_MS = 600000,
    NL_RUN_VERIFY_MS = 300000,
    NL_RUN_REBOOT_MS = 600000,
    NL_SCHEDULE_LATE_MS = 60000,   // a schedule that is this late has missed its due time
    NL_SCHEDULE_RESULTS_MAX = 14,  // entries in ScheduleRecord.results
};

// Builds the id of a host's task in a run, such as "RUN-3" for the third host. The phases BOOTING
// and NOT_BACK give "RUN-3-boot". VERIFYING, UNHEALTHY and NOT_VERIFIED give "RUN-3-verify". The
// phases of `reboot_if` give "RUN-3-if".
void nl_run_host_task_id(const char *run, uint32_t place, Nodelink__V1__RunDetail phase,
                         char out[NL_RUN_TASK_ID_SIZE]);
// Builds "RUN-check-3", "RUN-before-3" or "RUN-after-3". A check before the first batch has number
// 0.
void nl_run_hook_id(const char *run, enum nl_plan_extra hook, uint32_t batch,
                    char out[NL_RUN_TASK_ID_SIZE]);
// Returns the hook that has this task id in the run, or NL_PLAN_HOOKS if none does.
enum nl_plan_extra nl_run_hook_of(const char *run, const char *task_id, uint32_t *ret_batch);

// Whether a host with this detail has not been given its command, and is not known to get it yet.
bool nl_run_awaits_command(Nodelink__V1__RunDetail detail);
// Whether a host with this detail is a spare that `pick` did not use.
bool nl_run_is_unused(Nodelink__V1__RunDetail detail);

// The hosts from `start` to before `end`, and the plan of their step. A run without steps has one
// part, whose plan is that of the run.
struct nl_run_part {
    const Nodelink__V1__RunPlan *plan;
    uint32_t start, end;
};
struct nl_run_part nl_run_part_at(const Nodelink__V1__RunPlan *plan, uint32_t index);
// Returns the name of the step of the host with this index, or "" in a run without steps.
const char *nl_run_step_name(const Nodelink__V1__RunPlan *plan, uint32_t index);

// Returns the parameter values with which a run or step started, and their number in *ret_n. A run
// without steps from before feature version 19 may lack the defaults.
Nodelink__V1__Label **nl_run_parameters(const Nodelink__V1__RunPlan *step, size_t *ret_n);

// nl_keyed_task_id derives a task id from an idempotency key and an agent's name.
enum { NL_KEYED_TASK_ID_SIZE = 45 };
void nl_keyed_task_id(const char *key, const char *agent, char out[NL_KEYED_TASK_ID_SIZE]);
bool nl_is_keyed_task_id(const char *id);
// Builds the id of the run that a schedule starts for a due time.
void nl_schedule_run_id(const char *schedule, uint64_t due_ms, char *out, size_t size);

// nl_run_agents_in converts a plan's batch size or stop rule to a number of agents. A count with
// the NL_RUN_PERCENT bit is a percentage of `n_agents`, rounded down, but at least 1.
#define NL_RUN_PERCENT 0x80000000u
uint32_t nl_run_agents_in(uint32_t count, size_t n_agents);
// Returns the batch group of the host with this index, or NULL. A batch never spans two groups or
// two steps.
const Nodelink__V1__BatchGroup *nl_run_group_at(const Nodelink__V1__RunPlan *plan, uint32_t index);
uint32_t nl_run_group_end(const Nodelink__V1__RunPlan *plan, uint32_t index);
// Returns the host index just past the batch that starts at index `start`. `stage` selects the
// batch size from plan->batches.
uint32_t nl_run_batch_end(const Nodelink__V1__RunPlan *plan, uint32_t stage, uint32_t start);
// The size of that batch, even if fewer hosts are left.
uint32_t nl_run_batch_size(const Nodelink__V1__RunPlan *plan, uint32_t stage, uint32_t start);
// Like nl_run_batch_end, for a preview: without the places of the hosts that stay out of service.
uint32_t nl_run_expected_batch_end(const Nodelink__V1__RunPlan *plan, uint32_t stage,
                                   uint32_t start);

uint64_t nl_run_verify_ms(const Nodelink__V1__RunPlan *plan);
uint64_t nl_run_reboot_ms(const Nodelink__V1__RunPlan *plan);

// Returns whether both sets of secrets exist and have the same names. The values are encrypted, so
// they cannot be compared.
bool nl_secrets_alike(const Nodelink__V1__Secrets *a, const Nodelink__V1__Secrets *b);
// Returns whether secrets that were encrypted for one of the commands also work for the other
// (common/tls/seal.h).
bool nl_spec_same_command(const Nodelink__V1__TaskSpec *a, const Nodelink__V1__TaskSpec *b);

enum nl_schedule_health {
    NL_SCHEDULE_OK,       // the latest result is a success
    NL_SCHEDULE_NEW,      // the schedule has no result yet
    NL_SCHEDULE_RUNNING,  // a run is active, and the previous result was not a failure
    NL_SCHEDULE_DONE,     // no due time remains, and the schedule did not fail
    NL_SCHEDULE_PAUSED,
    NL_SCHEDULE_HELD,
    NL_SCHEDULE_LATE,
    NL_SCHEDULE_FAILING,
};
enum nl_schedule_health nl_schedule_health(const Nodelink__V1__ScheduleRecord *record,
                                           uint64_t now_ms);
const char *nl_schedule_health_name(enum nl_schedule_health health);
// Returns why the schedule is failing, late or on hold. Otherwise returns "".
const char *nl_schedule_health_reason(const Nodelink__V1__ScheduleRecord *record, uint64_t now_ms);
// Returns "succeeded" or "failed", or "" if the schedule has no result yet.
const char *nl_schedule_last_result(const Nodelink__V1__ScheduleRecord *record);

// Returns whether the schedule starts runs when hosts join or boot, instead of at set times.
bool nl_schedule_is_trigger(const Nodelink__V1__Schedule *schedule);
// Returns the key by which schedules are shown: the next due time, then those that wait for hosts,
// then those that are paused or over. Equal keys are ordered by name.
uint64_t nl_schedule_order(const Nodelink__V1__ScheduleRecord *record);
// Sorts schedules into that order. Pages of ListSchedules arrive sorted by name.
void nl_schedules_sort(Nodelink__V1__ScheduleRecord **records, size_t n);
// Returns whether the schedule will never again start a run by itself.
bool nl_schedule_is_over(const Nodelink__V1__ScheduleRecord *record);
const char *nl_schedule_when_name(const Nodelink__V1__Schedule *schedule);  // "boot"

#endif
