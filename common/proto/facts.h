// Host facts: what an agent reports about its host. They are unverified, like the labels that an
// agent declares. Pure.
#ifndef NODELINK_COMMON_PROTO_FACTS_H
#define NODELINK_COMMON_PROTO_FACTS_H

#include <nodelink/v1/task.pb-c.h>

enum { NL_FACT_TEXT_MAX = 64, NL_FACT_CONFIG_ERROR_MAX = 400 };
// These limits keep both numbers exact in every JSON parser, and keep the boot time before the year
// 10000.
#define NL_FACT_MEMORY_MAX (UINT64_C(1) << 53)
#define NL_FACT_BOOT_MS_MAX UINT64_C(253402300799999)

// HostFacts.config_error starts with the first text, or ends with the second, if it is of that
// kind. Released nodes store no other field that could tell, and released agents send the second
// too.
#define NL_FACT_SETTINGS_FAIL "new connection settings do not work"
#define NL_FACT_RESTART_NEEDED ": not applied by a reload; restart the agent"

enum nl_config_problem {
    NL_CONFIG_FINE,
    NL_CONFIG_FAILING,   // the new connection settings do not work
    NL_CONFIG_REJECTED,  // the file, or one of its settings, is not in use
    NL_CONFIG_AWAITS_RESTART,
    NL_CONFIG_PROBLEMS,
};
enum nl_config_problem nl_facts_config_problem(const char *config_error);

// Whether the facts are within their limits. NULL is allowed.
bool nl_facts_ok(const Nodelink__V1__HostFacts *facts);
// Clears the fields that the cluster stores only from feature version 16 on.
void nl_facts_clear_status(Nodelink__V1__HostFacts *facts);

#endif
