// Derives the marks and details that clients know from the state of a host.
#include "cluster/state/runs/host.h"

#include "cluster/state/runs/internal.h"

uint8_t nl_run_host_mark(struct nl_run_host host) {
    static const uint8_t MARKS[NL_HOST_OUTCOMES] = {
        [NL_HOST_DUE] = NL_RUN_BEGUN,           [NL_HOST_RUNNING] = NL_RUN_BEGUN,
        [NL_HOST_SUCCEEDED] = NL_RUN_SUCCEEDED, [NL_HOST_FAILED] = NL_RUN_FAILED,
        [NL_HOST_TIMED_OUT] = NL_RUN_TIMED_OUT, [NL_HOST_CANCELLED] = NL_RUN_TAKEN_BACK,
        [NL_HOST_UNKNOWN] = NL_RUN_LOST,        [NL_HOST_NOT_STARTED] = NL_RUN_UNREACHED,
        [NL_HOST_SKIPPED] = NL_RUN_SKIPPED};
    if (nl_run_host_is(host, NL_PHASE_START, NL_HOST_DUE)) {
        return NL_RUN_WAITING;
    }
    // "Not reached" promises that the command has not run.
    if (host.outcome == NL_HOST_NOT_STARTED && host.phase > NL_PHASE_COMMAND) {
        return NL_RUN_FAILED;
    }
    return MARKS[host.outcome];
}

uint8_t nl_run_cause_detail(enum nl_run_cause cause) {
    static const uint8_t DETAILS[NL_CAUSES] = {
        [NL_CAUSE_OFFLINE] = DETAIL(OFFLINE),
        [NL_CAUSE_NO_AGENT] = DETAIL(NO_AGENT),
        [NL_CAUSE_FULL] = DETAIL(FULL),
        [NL_CAUSE_ID_TAKEN] = DETAIL(ID_TAKEN),
        [NL_CAUSE_NO_BOOT_ID] = DETAIL(NO_BOOT_ID),
        [NL_CAUSE_DENIED] = DETAIL(DENIED),
        [NL_CAUSE_BUSY] = DETAIL(BUSY),
        [NL_CAUSE_REPLACED] = DETAIL(REPLACED),
        [NL_CAUSE_OUT_OF_SCOPE] = DETAIL(OUT_OF_SCOPE),
        [NL_CAUSE_PAUSED] = DETAIL(PAUSED),
        [NL_CAUSE_GONE] = DETAIL(GONE),
        [NL_CAUSE_HOOK_FAILED] = DETAIL(BEFORE_FAILED),
        [NL_CAUSE_RUN_ENDED] = DETAIL(LEFT_OUT),
        [NL_CAUSE_NOT_PICKED] = DETAIL(NOT_PICKED),
        [NL_CAUSE_PASSED_OVER] = DETAIL(PASSED_OVER),
        [NL_CAUSE_REBOOTED] = DETAIL(REBOOTED),
        [NL_CAUSE_OTHER_BOOT] = DETAIL(OTHER_BOOT),
        [NL_CAUSE_RECHECK] = DETAIL(RECHECK_FAILED),
        [NL_CAUSE_KEPT_OUT] = DETAIL(KEPT_OUT),
    };
    return DETAILS[cause];
}

static uint8_t detail_of_phase(struct nl_run_host host) {
    static const uint8_t DETAILS[NL_PHASES][NL_HOST_OUTCOMES] = {
        [NL_PHASE_CONDITION] = {[NL_HOST_RUNNING] = DETAIL(CONDITION),
                                [NL_HOST_SUCCEEDED] = DETAIL(NOT_NEEDED),
                                [NL_HOST_FAILED] = DETAIL(CONDITION_FAILED)},
        [NL_PHASE_BEFORE] = {[NL_HOST_DUE] = DETAIL(AWAITS_BEFORE)},
        [NL_PHASE_COMMAND] = {[NL_HOST_DUE] = DETAIL(READY)},
        [NL_PHASE_REBOOT] = {[NL_HOST_DUE] = DETAIL(BOOT_DUE),
                             [NL_HOST_RUNNING] = DETAIL(BOOTING),
                             [NL_HOST_FAILED] = DETAIL(NOT_BACK)},
        [NL_PHASE_VERIFY] = {[NL_HOST_DUE] = DETAIL(VERIFY_DUE),
                             [NL_HOST_RUNNING] = DETAIL(VERIFYING),
                             [NL_HOST_FAILED] = DETAIL(UNHEALTHY)},
        [NL_PHASE_AFTER] = {[NL_HOST_DUE] = DETAIL(AWAITS_AFTER),
                            [NL_HOST_FAILED] = DETAIL(AFTER_FAILED),
                            [NL_HOST_NOT_STARTED] = DETAIL(AFTER_FAILED)},
    };
    return DETAILS[host.phase][host.outcome];
}

// A detail can tell either the cause or that the host is out of service. These causes matter more.
static bool needs_operator(enum nl_run_cause cause) {
    return cause == NL_CAUSE_HOOK_FAILED || cause == NL_CAUSE_DENIED ||
           cause == NL_CAUSE_REPLACED || cause == NL_CAUSE_OUT_OF_SCOPE;
}

uint8_t nl_run_host_detail_of(struct nl_run_host host, bool has_after) {
    if (has_after && nl_run_host_is(host, NL_PHASE_BEFORE, NL_HOST_NOT_STARTED) &&
        !needs_operator(host.cause)) {
        return DETAIL(LEFT_OUT);
    }
    if (host.cause == NL_CAUSE_NONE || host.cause == NL_CAUSE_NO_RESULT ||
        host.outcome == NL_HOST_CANCELLED) {
        return detail_of_phase(host);
    }
    if (host.cause == NL_CAUSE_RECHECK && host.phase == NL_PHASE_VERIFY) {
        return host.outcome == NL_HOST_RUNNING ? DETAIL(RECHECKING) : DETAIL(VERIFY_DUE);
    }
    if (host.cause == NL_CAUSE_PAUSED && host.phase == NL_PHASE_VERIFY) {
        return DETAIL(NOT_VERIFIED);
    }
    if (host.outcome == NL_HOST_SKIPPED && host.cause == NL_CAUSE_PAUSED) {
        return DETAIL(NONE);
    }
    if (host.outcome == NL_HOST_SKIPPED && host.cause == NL_CAUSE_RUN_ENDED) {
        return DETAIL(NOT_STARTED);
    }
    return nl_run_cause_detail(host.cause);
}
