// Conventions of runs and schedules that the state machine, the nodes and the clients share. Pure.
#ifndef NODELINK_COMMON_PROTO_RUNS_H
#define NODELINK_COMMON_PROTO_RUNS_H

#include <nodelink/v1/command.pb-c.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum {
    NL_RUN_TASK_ID_SIZE = 160,
    // Default time limits of a plan.
    NL_RUN_CHECK_MS = 600000,
    NL_RUN_VERIFY_MS = 300000,
    NL_RUN_REBOOT_MS = 600000,
    NL_SCHEDULE_LATE_MS = 60000,   // a due time that has not fired for this long was missed
    NL_SCHEDULE_RESULTS_MAX = 14,  // of ScheduleRecord.results
};

// "RUN-3" for the third host. RUN_DETAIL_BOOTING and NOT_BACK give "RUN-3-boot", VERIFYING and
// UNHEALTHY "RUN-3-verify".
void nl_run_host_task_id(const char *run, uint32_t place, Nodelink__V1__RunDetail phase,
                         char out[NL_RUN_TASK_ID_SIZE]);
void nl_run_check_id(const char *run, uint32_t batch, char out[NL_RUN_TASK_ID_SIZE]);

// The id that an idempotency key stands for on this agent.
enum { NL_KEYED_TASK_ID_SIZE = 45 };
void nl_keyed_task_id(const char *key, const char *agent, char out[NL_KEYED_TASK_ID_SIZE]);
bool nl_is_keyed_task_id(const char *id);

// A batch size or stop rule of a plan as a number of agents. With NL_RUN_PERCENT it is a percentage
// of `n_agents`, rounded down, but at least 1.
#define NL_RUN_PERCENT 0x80000000u
uint32_t nl_run_agents_in(uint32_t count, size_t n_agents);
// The group of the host with this index, or NULL. No batch continues past the end of a group.
const Nodelink__V1__BatchGroup *nl_run_group_at(const Nodelink__V1__RunPlan *plan, uint32_t index);
uint32_t nl_run_group_end(const Nodelink__V1__RunPlan *plan, uint32_t index);
// The end of the batch that starts at this host and has the size with the index `stage`.
uint32_t nl_run_batch_end(const Nodelink__V1__RunPlan *plan, uint32_t stage, uint32_t start);

uint64_t nl_run_verify_ms(const Nodelink__V1__RunPlan *plan);
uint64_t nl_run_reboot_ms(const Nodelink__V1__RunPlan *plan);

// Whether both are present and have the same names. Sealed values cannot be compared.
bool nl_secrets_alike(const Nodelink__V1__Secrets *a, const Nodelink__V1__Secrets *b);

enum nl_schedule_health {
    NL_SCHEDULE_OK,       // its latest result is a success
    NL_SCHEDULE_NEW,      // it has no result yet
    NL_SCHEDULE_RUNNING,  // a run is active, and the result before it was no failure
    NL_SCHEDULE_DONE,     // it has no further time, and did not fail
    NL_SCHEDULE_PAUSED,
    NL_SCHEDULE_HELD,
    NL_SCHEDULE_LATE,
    NL_SCHEDULE_FAILING,
};
enum nl_schedule_health nl_schedule_health(const Nodelink__V1__ScheduleRecord *record,
                                           uint64_t now_ms);
const char *nl_schedule_health_name(enum nl_schedule_health health);
// Why it is failing, late or on hold; otherwise "".
const char *nl_schedule_health_reason(const Nodelink__V1__ScheduleRecord *record, uint64_t now_ms);
// "succeeded", "failed", or "" before the first result.
const char *nl_schedule_last_result(const Nodelink__V1__ScheduleRecord *record);

// Whether it starts runs when hosts join or boot, instead of at set times.
bool nl_schedule_is_trigger(const Nodelink__V1__Schedule *schedule);
// Whether it will never start a run again by itself.
bool nl_schedule_is_over(const Nodelink__V1__ScheduleRecord *record);
const char *nl_schedule_when_name(const Nodelink__V1__Schedule *schedule);  // "boot"

#endif
