// Handles an agent's reports about a task other than its result, such as its start. Each kind of
// report has a table row in session_reports.c. A report is recorded in the task's slot and then
// proposed to the Raft log.
#ifndef NODELINK_SERVER_AGENTS_SESSION_REPORTS_H
#define NODELINK_SERVER_AGENTS_SESSION_REPORTS_H

#include "server/agents/session_slots.h"

// Returns whether the frame is such a report. A third-party agent's "in progress" counts as a
// start.
bool session_report_is(const Nodelink__V1__TaskResponse *frame);
void session_report_heard(struct nl_session_core *core, uint64_t now_ms,
                          const Nodelink__V1__TaskResponse *frame);
// Marks the task's start as already in the Raft log, so that it is not proposed again.
void session_report_started(struct slot *slot);
// Builds the Raft proposal for the slot's next pending report. The slot must be in the SLOT_START
// queue.
void session_report_propose(const struct nl_session_core *core, const struct slot *slot,
                            struct nl_session_action *a);
// Call when the slot's proposal has ended. `known` means that the report is in the Raft log.
// Returns whether more reports are pending.
bool session_report_proposed(struct slot *slot, bool known);

#endif
