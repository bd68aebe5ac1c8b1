// The simulated operator, who starts runs, edits schedules and other configuration, and manages
// hosts and users. The checks in this directory compare the results with a model of their own.
#ifndef NODELINK_TESTS_SIM_OPERATOR_OPERATOR_H
#define NODELINK_TESTS_SIM_OPERATOR_OPERATOR_H

#include "tests/sim/agents.h"

#define SIM_BODY(name) NODELINK__V1__COMMAND__BODY_##name

// ---- operator.c: chooses and proposes commands -----------------------------------------

void sim_operator_start(void);  // Call it before the nodes start.
bool sim_operator_active(void);
bool sim_operator_generates(Nodelink__V1__Command__BodyCase type);
// After the faults have healed: checks that every run ends and that a new schedule still fires.
void sim_operator_finish(void);
void sim_operator_free(void);

// The generators below run as the code of one node. These functions refer to that node.
const struct nl_state *sim_operator_state(void);
uint64_t sim_operator_now_ms(void);
void sim_operator_propose(Nodelink__V1__Command__BodyCase type, void *body);

// These return temporary strings, which stay valid until the generator returns.
char *sim_text(const char *format, ...) __attribute__((format(printf, 1, 2)));
char *sim_pick_name(const char *prefix, unsigned count);  // "PREFIX-1" to "PREFIX-count"
char *sim_unique_name(const char *prefix);
char *sim_pick_host(void);
ProtobufCBinaryData sim_secret(unsigned number);  // 32 bytes that depend only on the number

// ---- generate_runs.c -------------------------------------------------------------------

enum { SIM_SCHEDULES = 3, SIM_JOBS = 2, SIM_GROUPS = 2, SIM_TARGETS = 2, SIM_USERS = 3 };
enum { SIM_STEPS_MAX = 3 };

#define SIM_ALL_HOSTS "host-*"
#define SIM_RELEASE "release"  // the saved job with steps

// A run plan with storage for its parts. Do not copy it.
struct sim_plan {
    Nodelink__V1__RunPlan plan;
    Nodelink__V1__TaskSpec spec, check, verify, before, after, reboot_if;
    Nodelink__V1__Notify notify;
    char *no_warn;
    uint32_t batches[2];
    char *target;
};

void sim_plan_init(struct sim_plan *p);       // one command on all hosts at once
void sim_plan_randomize(struct sim_plan *p);  // adds rollout options, but no hosts
// Adds only options that the step of a job can have.
void sim_plan_randomize_rules(struct sim_plan *p);
char *sim_pick_selector(void);
void sim_generate_run_create(void);
void sim_generate_run_retry(void);
void sim_generate_run_change(void);
void sim_generate_run_step(void);
void sim_generate_unfinished_clear(void);
void sim_generate_lock_wait(void);
void sim_generate_schedule_change(void);
void sim_generate_schedule_fire(void);
void sim_generate_clock_rewind(void);

// ---- generate_config.c -----------------------------------------------------------------

void sim_generate_group_set(void);
void sim_generate_job_set(void);
void sim_generate_schedule_set(void);
void sim_generate_target_set(void);
void sim_generate_role_set(void);
void sim_generate_mapping_set(void);
void sim_generate_config_batch(void);
void sim_generate_target_change(void);
void sim_generate_notify_attempt(void);

// ---- generate_jobs.c -------------------------------------------------------------------

void sim_generate_release(void);

// ---- generate_access.c -----------------------------------------------------------------

void sim_generate_user_invite(void);
void sim_generate_invitation_redeem(void);
void sim_generate_token_use(void);
void sim_generate_sso_login(void);
void sim_generate_user_link(void);
void sim_generate_user_remove(void);

// ---- generate_hosts.c ------------------------------------------------------------------

void sim_generate_join_token_create(void);
void sim_generate_join_token_revoke(void);
void sim_generate_agent_join(void);
void sim_generate_agent_machine(void);
void sim_generate_agent_label(void);
void sim_generate_agent_pause(void);
void sim_generate_revert_evidence(void);
void sim_generate_hold_release(void);
void sim_generate_task_unknown(void);
void sim_generate_task_waits(void);
void sim_generate_node_report(void);
void sim_generate_node_remove(void);

// ---- scheduler.c: runs the real server/jobs/runs.c on each node --------------------------

void sim_scheduler_start(struct sim_node *node);  // does nothing in a world without an operator
void sim_scheduler_stop(const struct sim_node *node);   // before the node's cluster closes
void sim_scheduler_close(const struct sim_node *node);  // after it has closed
void sim_scheduler_forget(const struct sim_node *node);
void sim_scheduler_effect(const struct sim_node *node, const struct nl_effect *effect);
void sim_scheduler_role(const struct sim_node *node, enum nl_cluster_role role);
struct nl_server *sim_scheduler_server(const struct sim_node *node);

// ---- check_runs.c, check_config.c --------------------------------------------------------
//
// Only the first node that applies a command calls these, so they see each command once and in log
// order. The hashes of the states show that the other nodes agree.

void sim_check_run_effect(const struct nl_state *state, const Nodelink__V1__Command *command,
                          const struct nl_effect *effect);
void sim_check_runs_free(void);
void sim_check_config_before(const struct nl_state *state, const Nodelink__V1__Command *command);
void sim_check_config_effect(const struct nl_state *state, const Nodelink__V1__Command *command,
                             const struct nl_effect *effect);
void sim_check_config_free(void);
// Returns true if, at this log index, a host has reported a revert and no release has followed.
bool sim_hold_is_expected(uint64_t index);
bool sim_revert_was_reported(void);

// ---- defects.c -------------------------------------------------------------------------

// Returns a copy of the encoded command with the planted defect, and updates *len. The caller frees
// it. Returns NULL if no such defect is planted.
uint8_t *sim_plant_in_command(const struct nl_state *state, const uint8_t *data, size_t *len);

#endif
