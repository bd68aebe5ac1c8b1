#include "server/control/config/edit.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cluster/state/draft.h"
#include "cluster/state/edits.h"
#include "cluster/state/rights.h"
#include "common/base/err.h"
#include "common/proto/messages.h"
#include "common/proto/revision.h"
#include "common/proto/runs.h"
#include "server/auth/auth.h"
#include "server/auth/ci_identity.h"
#include "server/control/config/edit_report.h"
#include "server/control/config/prepare.h"
#include "server/control/config/problems.h"
#include "server/control/mistakes.h"
#include "server/jobs/mistakes/exclusions.h"
#include "server/jobs/schedule_job.h"

typedef Nodelink__V1__Command Command;
typedef Nodelink__V1__ReplyHeader Header;

struct edit {
    struct nl_edit_report made;
    struct nl_trial *trial;           // finds the effects over several loop iterations; or NULL
    char revision[NL_REVISION_SIZE];  // of the compared object; empty if it does not exist
    nl_read_done read_done;
    bool is_scan;
    nl_edit_done done;
};

static void free_edit(void *kept) {
    struct edit *edit = kept;
    nl_trial_free(edit->trial);
    nl_rpc_message_free((ProtobufCMessage *)edit->made.report);
    free(edit);
}

static struct edit *get_or_create_edit(struct nl_control_op *op) {
    if (op->kept == NULL) {
        op->kept = calloc(1, sizeof(struct edit));
        op->drop = free_edit;
    }
    return op->kept;
}

// ---- reading -----------------------------------------------------------------

// Replaces the method's read_done while a trial runs, so that the method does not prepare its
// command again in each loop iteration.
static void continue_trial(struct nl_control_op *op, Header *header) {
    const struct edit *edit = op->kept;
    (void)header;
    int rv = nl_trial_continue(edit->trial);
    if (rv < 0) {
        nl_control_no_memory(op->call);
        return;
    }
    op->read_done = rv == 0 ? edit->read_done : op->read_done;
    op->again = true;
}

static void read_again(const struct nl_control_op *op, nl_read_done read_done, bool is_scan) {
    struct nl_control_op *again = nl_control_op_again(op);
    if (again != NULL) {
        again->is_scan = is_scan;
        nl_control_read(again, NULL, read_done);
    }
}

// ---- comparing ---------------------------------------------------------------

static const char *wanted_revision(const ProtobufCMessage *request) {
    const ProtobufCFieldDescriptor *field =
        protobuf_c_message_descriptor_get_field_by_name(request->descriptor, "if_revision");
    size_t n;
    return field != NULL ? *(char *const *)nl_message_values(request, field, &n) : "";
}

// Returns the first field that keeps a request for a new object from repeating the stored one, or
// NULL. Encrypted values always differ, and anybody may take over a schedule without an owner.
static const char *find_conflict(const struct nl_control_op *op, const struct edit *edit) {
    const Nodelink__V1__EditReport *report = edit->made.report;
    const Nodelink__V1__ScheduleRecord *record =
        edit->made.kind == NL_KIND_SCHEDULE
            ? nl_state_schedule(nl_control_state(op), edit->made.name)
            : nullptr;
    if (record != nullptr && record->schedule->at_ms != 0 && nl_schedule_is_over(record)) {
        return nullptr;  // its name is free again
    }
    bool is_orphan = record != nullptr &&
                     nl_owner_was_removed(nl_control_state(op), record->schedule->plan->spec);
    for (size_t i = 0; i < report->n_changes; i++) {
        const Nodelink__V1__FieldChange *change = report->changes[i];
        bool takes_over = is_orphan && strncmp(change->field, "owner", strlen("owner")) == 0;
        if (!takes_over && (record == nullptr || !change->secret)) {
            return change->field;
        }
    }
    return nullptr;
}

static bool may_create(const struct nl_control_op *op, const struct edit *edit) {
    enum nl_kind kind = edit->made.kind;
    const char *field = find_conflict(op, edit), *name = NL_KIND_INFO[kind].name;
    char next[128] = "Choose another name, or edit the existing one";
    if (kind == NL_KIND_USER || kind == NL_KIND_SCHEDULE) {
        snprintf(next, sizeof next,
                 "Change it with nodelink %s edit, or replace it with nodelink %s set", name, name);
    }
    if (field != nullptr) {
        nl_control_fail(op->call, NL_RPC_ABORTED,
                        "failed: %s %s already exists, and differs in %s; nothing was changed. %s",
                        name, edit->made.name, field, next);
    }
    return field == nullptr;
}

// Checks the request's `if_revision`. A request that changes nothing always passes, so that a
// client can repeat it after a lost reply.
static bool revision_ok(const struct nl_control_op *op, const struct edit *edit) {
    const Nodelink__V1__EditReport *report = edit->made.report;
    const char *wanted = wanted_revision(op->request);
    if (wanted[0] == '\0' || strcmp(wanted, edit->revision) == 0 ||
        (report != NULL && report->n_changes == 0)) {
        return true;
    }
    if (report != NULL && strcmp(wanted, "none") == 0) {
        return may_create(op, edit);
    }
    if (report == NULL) {
        nl_control_fail(op->call, NL_RPC_INVALID_ARGUMENT,
                        "if_revision applies only to a request that creates or replaces an object");
    } else {
        nl_control_fail(op->call, NL_RPC_ABORTED,
                        "failed: %s %s was %s after it was read (its revision is now %s); nothing "
                        "was changed. Read it again, then repeat the change",
                        NL_KIND_INFO[edit->made.kind].name, edit->made.name,
                        report->existed ? "changed" : "removed", edit->revision);
    }
    return false;
}

// Adds the likely mistakes to `found`, and all of those to the report. Returns false after ending
// the call.
static bool add_warnings(const struct nl_control_op *op, const Command *command,
                         struct nl_mistakes *found, Nodelink__V1__EditReport *report) {
    struct nl_warnings warnings;
    struct nl_problem problem;
    bool strict = nl_control_is_strict(op->control->server, op->request);
    char why[NL_SAVED_JOB_WHY];
    const char *schedule = command->body_case == NODELINK__V1__COMMAND__BODY_JOB_SET
                               ? nl_job_find_unfit_schedule(nl_control_state(op), command->job_set,
                                                            NL_JOB_HINDERS, why)
                               : NULL;
    if (schedule != NULL) {
        nl_add_schedule_conflict(command->job_set, schedule, why, found);
    }
    struct nl_who who;
    nl_auth_caller(op->control->server, op->call, &who);
    const struct nl_exclusion_check check = {.state = nl_control_state(op), .who = &who};
    if (nl_find_saved_exclusion(&check, command, found) != NL_OK) {
        nl_control_no_memory(op->call);
        return false;
    }
    if (!nl_check_for_mistakes(nl_control_state(op), command, strict, found, &problem)) {
        nl_problem_fail(op, &problem);
        return false;
    }
    nl_mistakes_to_warnings(found, &warnings);
    report->warnings = calloc(NL_MISTAKES_MAX, sizeof(Nodelink__V1__Warning *));
    while (report->warnings != NULL && report->n_warnings < warnings.count) {
        ProtobufCMessage *copy = nl_message_clone(&warnings.list[report->n_warnings]->base);
        if (copy == NULL) {
            break;
        }
        report->warnings[report->n_warnings++] = (void *)copy;
    }
    if (report->n_warnings < warnings.count) {
        nl_control_no_memory(op->call);
    }
    return report->n_warnings == warnings.count;
}

// This is a note instead of a likely mistake, so that `strict` never refuses it.
// Returns false after ending the call.
static bool note_reusable_name(const struct nl_control_op *op, const Command *command,
                               Nodelink__V1__EditReport *report) {
    char text[NL_CI_WARNING_SIZE];
    if (nl_ci_grants_to_reusable_name(op->control->server->settings, command, text) &&
        !nl_edit_report_add_problem(report, text)) {
        nl_control_no_memory(op->call);
        return false;
    }
    return true;
}

// Tries the request on a copy of the state. Adds its effects to the report, if there is one, and
// its likely mistakes to `found`. Returns false if the call has ended, or if read_done will be
// called again.
static bool find_effects(struct nl_control_op *op, struct edit *edit, struct nl_mistakes *found) {
    if (!op->is_scan) {
        read_again(op, op->read_done, true);
        return false;
    }
    if (edit->trial == NULL) {
        edit->trial = nl_trial_of_edit(op);
        edit->read_done = op->read_done;
        op->read_done = continue_trial;
        op->again = edit->trial != NULL;
        if (edit->trial == NULL) {
            nl_control_no_memory(op->call);
        }
        return false;
    }
    *found = *nl_trial_mistakes(edit->trial);
    int rv = edit->made.report != NULL ? nl_trial_report(edit->trial, edit->made.report) : NL_OK;
    nl_trial_free(edit->trial);
    edit->trial = NULL;
    if (rv != NL_OK) {
        nl_control_no_memory(op->call);
    }
    return rv == NL_OK;
}

// Refuses to remove a job or group that another object needs. Returns false as find_effects does.
static bool check_removal(struct nl_control_op *op, struct edit *edit, const Command *command) {
    struct nl_mistakes found = {0};
    char text[NL_MISTAKE_LINE_SIZE];
    if ((command->body_case != NODELINK__V1__COMMAND__BODY_JOB_SET &&
         command->body_case != NODELINK__V1__COMMAND__BODY_GROUP_SET) ||
        nl_state_edited(nl_control_state(op), command) == nullptr) {
        return true;
    }
    if (!find_effects(op, edit, &found)) {
        return false;
    }
    if (nl_mistakes_refusal(&found, nl_control_is_strict(op->control->server, op->request), text)) {
        nl_control_fail(op->call, NL_RPC_INVALID_ARGUMENT, "%s", text);
        return false;
    }
    return true;
}

bool nl_edit_compare(struct nl_control_op *op, const Command *command,
                     const char *const *new_secrets) {
    struct edit *edit = get_or_create_edit(op);
    if (edit != NULL) {
        nl_rpc_message_free((ProtobufCMessage *)edit->made.report);
        edit->made.report = NULL;
    }
    if (edit == NULL ||
        nl_edit_report_make(nl_control_state(op), command, new_secrets, &edit->made) != NL_OK) {
        nl_control_no_memory(op->call);
        return false;
    }
    Nodelink__V1__EditReport *report = edit->made.report;
    if (report == NULL) {
        return revision_ok(op, edit) && check_removal(op, edit, command);
    }
    nl_revision(nl_state_edited(nl_control_state(op), command), edit->revision);
    struct nl_mistakes found = {.silenced = nl_control_silenced_rules(op->request)};
    // A new object takes nothing away, so it needs no copy of the state.
    bool replaces = report->existed && report->n_changes > 0 && nl_trial_takes(op->request);
    return revision_ok(op, edit) && (!replaces || find_effects(op, edit, &found)) &&
           note_reusable_name(op, command, report) && add_warnings(op, command, &found, report);
}

Nodelink__V1__EditReport *nl_edit_report(const struct nl_control_op *op) {
    return ((const struct edit *)op->kept)->made.report;
}

// ---- writing -----------------------------------------------------------------

static void on_edit_written(struct nl_control_op *op, struct nl_outcome outcome, Header *header) {
    const struct edit *edit = op->kept;
    if (outcome.code != NL_OUTCOME_STALE) {
        edit->done(op, outcome, header);
        return;
    }
    if (op->control->server->cluster == NULL || nl_rpc_call_time_left_ms(op->call) == 0) {
        nl_control_fail(op->call, NL_RPC_ABORTED,
                        "failed: another request changed %s at the same time; try again", op->what);
        return;
    }
    read_again(op, edit->read_done, edit->is_scan);
}

static void apply_dry_run(struct nl_control_op *op, Header *header, const Command *command) {
    const struct edit *edit = op->kept;
    struct nl_outcome outcome = {.code = NL_OUTCOME_INVALID};
    struct nl_draft *draft = nl_draft_borrow(nl_control_state(op));
    int rv =
        draft != NULL ? nl_draft_apply(draft, nl_control_state(op), command, &outcome) : NL_ENOMEM;
    nl_draft_free(draft);
    if (rv == NL_ENOMEM) {
        nl_control_no_memory(op->call);
    } else {
        edit->done(op, outcome, header);
    }
}

struct nl_control_op *nl_edit_begin(struct nl_control_op *op, Header *header,
                                    const Command *command, nl_edit_done done) {
    struct edit *edit = op->kept;
    edit->done = done;
    if (nl_message_has(op->request, "dry_run")) {
        apply_dry_run(op, header, command);
        return NULL;
    }
    struct nl_control_op *write = nl_control_op_again(op);
    if (write != NULL) {
        edit->read_done = op->read_done;
        edit->is_scan = op->is_scan;
        write->kept = edit;
        write->drop = free_edit;
        write->write_done = on_edit_written;
        op->kept = NULL;
    }
    return write;
}

void nl_edit_write(struct nl_control_op *write, const Command *command) {
    struct edit *edit = write->kept;
    Command guarded = *command;
    guarded.if_revision = edit->revision;
    nl_control_write(write, &guarded);
}
