#include "common/proto/run_marks.h"

#define DETAIL(name) NODELINK__V1__RUN_DETAIL__RUN_DETAIL_##name
#define MARK(name) NODELINK__V1__RUN_MARK__RUN_##name

const char *const nl_run_mark_names[] = {"waiting",   "running",   "succeeded", "failed",
                                         "timed_out", "cancelled", "unknown",   "not_reached",
                                         "skipped",   NULL};

const char *nl_run_mark_note(Nodelink__V1__RunMark mark, Nodelink__V1__RunDetail detail) {
    static const char *const NOTES[] = {
        [DETAIL(REBOOTED)] = "the host has rebooted",
        [DETAIL(BOOT_DUE)] = "waiting for the host to reboot",
        [DETAIL(BOOTING)] = "waiting for the host to reboot",
        [DETAIL(VERIFY_DUE)] = "verifying",
        [DETAIL(VERIFYING)] = "verifying",
        [DETAIL(NOT_BACK)] = "the host did not come back in time, or came back unable to run tasks",
        [DETAIL(UNHEALTHY)] = "the verify command did not succeed in time",
        [DETAIL(OFFLINE)] = "not reached: the agent is not connected",
        [DETAIL(NO_AGENT)] = "not reached: the agent does not exist",
        [DETAIL(FULL)] = "not reached: the agent has too many unfinished tasks",
        [DETAIL(ID_TAKEN)] = "not started: a different task already has this id or key",
        [DETAIL(NO_BOOT_ID)] = "not started: the agent reports no boot id; upgrade or restart it",
        [DETAIL(DENIED)] = "not started: the run's owner no longer has the permission",
        [DETAIL(BUSY)] = "skipped: the host is still busy with an earlier run",
        [DETAIL(REPLACED)] = "another host took the agent's name after the run was created",
        [DETAIL(OUT_OF_SCOPE)] = "the host no longer matches the selector of the run or its job",
        [DETAIL(NOT_VERIFIED)] = "not verified: the agent was paused",
        [DETAIL(GONE)] = "skipped: the ephemeral host is gone",
        [DETAIL(CONDITION)] = "checking whether the host needs a reboot",
        [DETAIL(AWAITS_BEFORE)] = "waiting for the before command",
        [DETAIL(READY)] = "waiting for its turn",
        [DETAIL(AWAITS_AFTER)] = "waiting for the after command",
        [DETAIL(NOT_NEEDED)] = "skipped: the host needs no reboot",
        [DETAIL(CONDITION_FAILED)] = "the reboot-if command did not exit with 0 or 1",
        [DETAIL(AFTER_FAILED)] = "the command succeeded, but the after command did not",
        [DETAIL(BEFORE_FAILED)] = "not started: the before command did not succeed",
        [DETAIL(LEFT_OUT)] = "not started, and left out of service by the before command",
        [DETAIL(PAUSED)] = "not started: the agent is paused",
        [DETAIL(NOT_STARTED)] = "not started: the run ended first",
        [DETAIL(NOT_PICKED)] = "not picked",
        [DETAIL(PASSED_OVER)] = "passed over: the host could not start the command",
        [DETAIL(OTHER_BOOT)] = "skipped: the machine that booted no longer has the agent's name",
        [DETAIL(RECHECKING)] =
            "repeating the health check of the deployment that left it unfinished",
        [DETAIL(RECHECK_FAILED)] =
            "kept out of service: it still fails the health check of another deployment",
        [DETAIL(KEPT_OUT)] = "kept out of service: another deployment has left it unfinished",
    };
    if (mark == MARK(FAILED) && detail == DETAIL(DENIED)) {
        return "the command ran, but was not verified: the run's owner no longer has the "
               "permission";
    }
    if ((size_t)detail < sizeof NOTES / sizeof *NOTES && NOTES[detail] != NULL) {
        return NOTES[detail];
    }
    if (mark == MARK(UNREACHED)) {
        return "not reached: the agent is disconnected or takes no more tasks";
    }
    return mark == MARK(SKIPPED) ? "skipped: the agent is paused" : "";
}

const char *nl_run_late_name(Nodelink__V1__RunMark late) {
    return late != MARK(WAITING) && (size_t)late < NL_RUN_MARK_NAMES ? nl_run_mark_names[late] : "";
}

const char *nl_run_late_note(Nodelink__V1__RunMark late) {
    static const char *const NOTES[] = {
        [MARK(BEGUN)] = "the command is still running",
        [MARK(SUCCEEDED)] = "late result: succeeded",
        [MARK(FAILED)] = "late result: failed",
        [MARK(TIMED_OUT)] = "late result: timed out",
        [MARK(TAKEN_BACK)] = "late result: cancelled",
    };
    return (size_t)late < sizeof NOTES / sizeof *NOTES && NOTES[late] != NULL ? NOTES[late] : "";
}

Nodelink__V1__RunMark nl_run_late_mark_at(const Nodelink__V1__Run *run, size_t i) {
    return i < run->late_marks.len ? (Nodelink__V1__RunMark)run->late_marks.data[i] : MARK(WAITING);
}

enum nl_run_verdict nl_run_verdict(const Nodelink__V1__Run *run) {
    uint64_t succeeded = 0, skipped = 0, others = 0;
    for (size_t mark = 0; mark < run->n_counts; mark++) {
        if (mark == MARK(SUCCEEDED)) {
            succeeded = run->counts[mark];
        } else if (mark == MARK(SKIPPED)) {
            skipped = run->counts[mark] - run->unused;
        } else {
            others += run->counts[mark];
        }
    }
    if (run->finished_ms == 0) {
        return NL_VERDICT_NONE;
    }
    if (succeeded > 0 && skipped + others == 0) {
        return NL_VERDICT_SUCCEEDED;
    }
    if (run->state == NODELINK__V1__RUN_STATE__RUN_CANCELLED) {
        return NL_VERDICT_CANCELLED;
    }
    bool stopped = run->state == NODELINK__V1__RUN_STATE__RUN_STOPPED;
    return stopped || others > 0 || succeeded == 0 ? NL_VERDICT_FAILED : NL_VERDICT_PARTIAL;
}

const char *nl_run_verdict_name(const Nodelink__V1__Run *run) {
    static const char *const NAMES[] = {"", "succeeded", "partial", "cancelled", "failed"};
    return NAMES[nl_run_verdict(run)];
}
