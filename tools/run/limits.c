// `run`: how often, and until when.
#include <stdio.h>
#include <string.h>

#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/base/text.h"
#include "common/config/config.h"
#include "common/config/relative_time.h"
#include "common/config/timezone.h"
#include "tools/core/resources.h"
#include "tools/run/run.h"

enum {
    ATTEMPTS_MAX = 100,
    DELAY_MS_MAX = 24 * 3600 * 1000,
};

static const struct {
    const char *name;
    Nodelink__V1__RetryOn value;
} ENDS[NL_RETRY_ON_MAX] = {
    {"exit", NODELINK__V1__RETRY_ON__RETRY_ON_EXIT},
    {"signal", NODELINK__V1__RETRY_ON__RETRY_ON_SIGNAL},
    {"timeout", NODELINK__V1__RETRY_ON__RETRY_ON_TIMEOUT},
    {"not-started", NODELINK__V1__RETRY_ON__RETRY_ON_NOT_STARTED},
    {"lost", NODELINK__V1__RETRY_ON__RETRY_ON_LOST},
};

static bool add_end(struct nl_run_plan *plan, const char *name, size_t len) {
    for (size_t i = 0; i < NL_RETRY_ON_MAX; i++) {
        if (strlen(ENDS[i].name) == len && memcmp(ENDS[i].name, name, len) == 0) {
            if (plan->spec.n_retry_on == NL_RETRY_ON_MAX) {
                return false;
            }
            plan->retry_on[plan->spec.n_retry_on++] = ENDS[i].value;
            return true;
        }
    }
    return false;
}

static int parse_ends(const struct nl_cli *cli, struct nl_run_plan *plan, const char *text) {
    for (const char *at = text;; at++) {
        size_t len = strcspn(at, ",");
        if (!add_end(plan, at, len)) {
            return nl_cli_usage(cli,
                                "--retry-on %s: expected a list of exit, signal, timeout, "
                                "not-started and lost, without repeats",
                                text);
        }
        at += len;
        if (*at == '\0') {
            return NL_EXIT_OK;
        }
    }
}

// A duration counts from the submit, and a time is one: repeated with the same words it is the same
// request (P8). A time of day that has passed does not move to tomorrow, because that would start
// work after its maintenance window.
static int parse_deadline(const struct nl_cli *cli, const char *flag, const char *text,
                          uint64_t *ret_by, uint64_t *ret_within) {
    char utc[32];
    if (text == NULL) {
        return NL_EXIT_OK;
    }
    if (nl_parse_delay_ms(text, ret_within) == NL_OK && *ret_within > 0) {
        return NL_EXIT_OK;
    }
    *ret_within = 0;
    bool local = false;
    if (nl_parse_time(text, ret_by, &local) == NL_OK) {
        if (local) {
            (void)nl_timezone_parse_time(text, NULL, ret_by);  // the first of two occurrences
            nl_output_note(cli, "nodelink: --%s %s is read as local time: %s\n", flag, text,
                           nl_format_time(utc, *ret_by));
        }
        return NL_EXIT_OK;
    }
    uint64_t now_ms = nl_clock_wall_ms();
    if (nl_parse_time_of_day(text, NULL, NL_DAY_TODAY, now_ms, ret_by) != NL_OK) {
        return nl_cli_usage(cli,
                            "--%s %s: neither a duration (90s, 10m) nor a time "
                            "(23:00, 'tomorrow 06:00', 2026-11-24T06:00:00Z)",
                            flag, text);
    }
    nl_format_time(utc, *ret_by);
    if (*ret_by <= now_ms) {
        return nl_cli_usage(cli, "--%s %s: %s has passed; for the next day, write 'tomorrow HH:MM'",
                            flag, text, utc);
    }
    nl_output_note(cli, "nodelink: --%s %s is read as %s\n", flag, text, utc);
    return NL_EXIT_OK;
}

int nl_run_read_at(const struct nl_cli *cli, const char *at, const char *zone, uint64_t *ret_ms) {
    uint64_t within_ms = 0;
    if (at == NULL) {
        return NL_EXIT_OK;
    }
    zone = zone != NULL && zone[0] != '\0' ? zone : NULL;
    int rv = nl_parse_time_of_day(at, zone, NL_DAY_NEXT, nl_clock_wall_ms(), ret_ms);
    if (rv == NL_EINVAL) {
        rv = nl_timezone_parse_time(at, zone, ret_ms);
        // parse_deadline reads a local time in the same way, and tells the user how.
        rv = rv == NL_OK && zone == NULL ? NL_EINVAL : rv;
    }
    if (rv == NL_OK) {
        return NL_EXIT_OK;
    }
    if (rv == NL_EGAP) {
        return nl_cli_usage(cli, "--at %s: %s skips this time when its clocks go forward", at,
                            zone != NULL ? zone : "your time zone");
    }
    if (rv != NL_EINVAL) {
        return nl_cli_usage(cli,
                            "--timezone %s: unknown time zone; use a name such as Europe/Berlin "
                            "(from the package tzdata) or an offset such as UTC+2",
                            zone);
    }
    int rc = parse_deadline(cli, "at", at, ret_ms, &within_ms);
    *ret_ms += within_ms != 0 ? nl_clock_wall_ms() + within_ms : 0;
    return rc;
}

static int parse_delay(const struct nl_cli *cli, const char *flag, const char *text,
                       uint64_t fallback_ms, uint64_t *ret_ms) {
    *ret_ms = fallback_ms;
    if (text == NULL) {
        return NL_EXIT_OK;
    }
    if (nl_parse_duration_ms(text, ret_ms) != NL_OK || *ret_ms > DELAY_MS_MAX) {
        return nl_cli_usage(cli, "--%s %s: not a duration up to 24h", flag, text);
    }
    return NL_EXIT_OK;
}

static int set_delay(const struct nl_cli *cli, struct nl_run_plan *plan) {
    const struct nl_run_options *o = plan->options;
    uint64_t delay, max;
    if (o->attempts == 1) {
        return o->retry_delay == NULL && o->retry_delay_max == NULL
                   ? NL_EXIT_OK
                   : nl_cli_usage(cli, "--retry-delay needs --attempts");
    }
    if (parse_delay(cli, "retry-delay", o->retry_delay, NL_RUN_RETRY_DELAY_MS, &delay) !=
            NL_EXIT_OK ||
        parse_delay(cli, "retry-delay-max", o->retry_delay_max, NL_RUN_RETRY_DELAY_MAX_MS, &max) !=
            NL_EXIT_OK) {
        return NL_EXIT_USAGE;
    }
    plan->spec.retry_delay_ms = delay;
    plan->spec.retry_delay_max_ms = delay > 0 && max > delay ? max : 0;
    return NL_EXIT_OK;
}

// 0 in the spec, as from who says nothing, means: as long as the agent is expected back.
int nl_run_wait(const struct nl_cli *cli, struct nl_run_plan *plan) {
    const char *text = plan->options->wait_for_agent;
    if (text == NULL) {
        return NL_EXIT_OK;
    }
    if (nl_parse_duration_ms(text, &plan->spec.wait_for_agent_ms) != NL_OK) {
        return nl_cli_usage(cli,
                            "--wait-for-agent %s: expected a duration such as 90s or 10m, or 0s to "
                            "fail immediately",
                            text);
    }
    plan->no_wait = plan->spec.wait_for_agent_ms == 0;
    return NL_EXIT_OK;
}

static int check_processes(const struct nl_cli *cli, const struct nl_run_options *o) {
    if (o->processes > UINT32_MAX) {
        return nl_cli_usage(cli, "--processes: the number is too large (at most %u)", UINT32_MAX);
    }
    return NL_EXIT_OK;
}

int nl_run_check_numbers(const struct nl_cli *cli, const struct nl_run_options *o) {
    if (o->attempts == 0 || o->attempts > ATTEMPTS_MAX) {
        return nl_cli_usage(cli, "--attempts must be between 1 and %d", ATTEMPTS_MAX);
    }
    return check_processes(cli, o);
}

int nl_run_limits(const struct nl_cli *cli, struct nl_run_plan *plan) {
    const struct nl_run_options *o = plan->options;
    if (nl_run_check_numbers(cli, o) != NL_EXIT_OK) {
        return NL_EXIT_USAGE;
    }
    if (o->retry_on != NULL && o->attempts == 1) {
        return nl_cli_usage(cli, "--retry-on needs --attempts");
    }
    // One attempt is what no number says: so the request stays the same.
    plan->spec.attempts = o->attempts == 1 ? 0 : (uint32_t)o->attempts;
    plan->spec.retry_on = plan->retry_on;
    if (set_delay(cli, plan) != NL_EXIT_OK) {
        return NL_EXIT_USAGE;
    }
    if (o->retry_on != NULL && parse_ends(cli, plan, o->retry_on) != NL_EXIT_OK) {
        return NL_EXIT_USAGE;
    }
    int rc = parse_deadline(cli, "start-by", o->start_by, &plan->spec.start_by_ms,
                            &plan->spec.start_within_ms);
    return rc != NL_EXIT_OK
               ? rc
               : parse_deadline(cli, "finish-by", o->finish_by, &plan->spec.finish_by_ms,
                                &plan->spec.finish_within_ms);
}

int nl_run_set_host(const struct nl_cli *cli, struct nl_run_plan *plan) {
    const struct nl_run_options *o = plan->options;
    const char *user = o->spec.as_user;
    if (user != NULL && (*user == '\0' || !nl_text_utf8_ok(user, strlen(user)))) {
        return nl_cli_usage(cli, "--as needs the name of a user on the agent's host");
    }
    if (check_processes(cli, o) != NL_EXIT_OK) {
        return NL_EXIT_USAGE;
    }
    if (o->memory == NULL && o->cpus == NULL && o->processes == 0) {
        return NL_EXIT_OK;
    }
    nodelink__v1__bounds__init(&plan->bounds);
    plan->bounds.processes = (uint32_t)o->processes;
    plan->spec.bounds = &plan->bounds;
    return nl_resources_read(cli, o->memory, o->cpus, &plan->bounds.memory_bytes,
                             &plan->bounds.cpu_millis);
}

void nl_run_name_flags(char *text) {
    static const struct {
        const char *field, *flag;  // never longer than the field
    } NAMES[] = {
        {"wait_for_agent_ms", "--wait-for-agent"}, {"start_by_ms", "--start-by"},
        {"finish_by_ms", "--finish-by"},           {"as_user", "--as"},
        {"bounds.memory_bytes", "--memory"},
    };
    for (size_t i = 0; i < sizeof NAMES / sizeof NAMES[0]; i++) {
        size_t field_len = strlen(NAMES[i].field), flag_len = strlen(NAMES[i].flag);
        for (char *at = text; (at = strstr(at, NAMES[i].field)) != NULL; at += flag_len) {
            memcpy(at, NAMES[i].flag, flag_len);
            memmove(at + flag_len, at + field_len, strlen(at + field_len) + 1);
        }
    }
}
