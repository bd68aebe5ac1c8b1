#include "tools/client/tls_reason.h"

#include <stdio.h>

#include "common/base/clock.h"
#include "common/tls/diagnose.h"

enum { ASK_MS = 1000, ALL_MS = 2000, REST_MS = 10000 };

static const struct nl_tls_terms TERMS = {.ca = "NODELINK_CACERT",
                                          .cert = "NODELINK_CLIENT_CERT and NODELINK_CLIENT_KEY",
                                          .plain = "--insecure"};

static bool diagnose_address(const struct nl_client_target *target, const char *address,
                             struct nl_client_error *error) {
    const struct nl_tls_diagnose question = {
        .address = address,
        .ca_file = target->tls.ca_file,
        .cert_file = target->tls.cert_file,
        .key_file = target->tls.key_file,
        .server_name = target->tls.server_name,
        .terms = &TERMS,
        .timeout_ms = ASK_MS,
    };
    struct nl_tls_diagnosis answer;
    if (!nl_tls_diagnose(&question, &answer)) {
        return false;
    }
    error->unverified = !answer.is_proxy;
    // A node that the proxy cannot reach counts as down, and another node may reveal more.
    error->proxy_failed = answer.is_proxy && !answer.no_target;
    snprintf(error->text, sizeof error->text, "can't connect to %s: %s", address, answer.why);
    snprintf(error->next, sizeof error->next, "%s", answer.next);
    return !answer.no_target;
}

void nl_tls_reason_add(const struct nl_client_target *target, const char *only,
                       struct nl_client_error *error) {
    // Silent nodes block the loop until the timeout, so many failing calls must not each ask them.
    static thread_local uint64_t rest_until_ms;
    uint64_t end_ms = nl_clock_mono_ms() + ALL_MS - ASK_MS;
    if (only != NULL) {
        diagnose_address(target, only, error);
        return;
    }
    if (nl_clock_mono_ms() < rest_until_ms) {
        return;
    }
    for (size_t i = 0; i < target->n_addresses && nl_clock_mono_ms() <= end_ms; i++) {
        if (diagnose_address(target, target->addresses[i], error)) {
            return;
        }
    }
    if (nl_clock_mono_ms() >= end_ms) {
        rest_until_ms = nl_clock_mono_ms() + REST_MS;
    }
}
