#include "common/proto/facts.h"

#include <string.h>

// The size limit of encoded host facts. It leaves room for fields of later versions, which nodes
// pass on but do not store.
enum { PACKED_MAX = 1024 };

bool nl_facts_ok(const Nodelink__V1__HostFacts *facts) {
    return facts == NULL ||
           (strlen(facts->os) <= NL_FACT_TEXT_MAX &&
            strlen(facts->os_version) <= NL_FACT_TEXT_MAX &&
            strlen(facts->kernel) <= NL_FACT_TEXT_MAX && strlen(facts->arch) <= NL_FACT_TEXT_MAX &&
            strlen(facts->supervisor_version) <= NL_FACT_TEXT_MAX &&
            strlen(facts->sh) <= NL_FACT_TEXT_MAX &&
            strlen(facts->disk_error) <= NL_FACT_TEXT_MAX &&
            strlen(facts->config_error) <= NL_FACT_CONFIG_ERROR_MAX &&
            facts->memory_bytes <= NL_FACT_MEMORY_MAX && facts->boot_ms <= NL_FACT_BOOT_MS_MAX &&
            protobuf_c_message_get_packed_size(&facts->base) <= PACKED_MAX);
}

void nl_facts_clear_status(Nodelink__V1__HostFacts *facts) {
    facts->disk_low = facts->restart_pending = false;
    facts->supervisor_version = facts->config_error = (char *)protobuf_c_empty_string;
}

enum nl_config_problem nl_facts_config_problem(const char *config_error) {
    size_t len = strlen(config_error), suffix_len = strlen(NL_FACT_RESTART_NEEDED);
    if (len == 0) {
        return NL_CONFIG_FINE;
    }
    if (strncmp(config_error, NL_FACT_SETTINGS_FAIL, strlen(NL_FACT_SETTINGS_FAIL)) == 0) {
        return NL_CONFIG_FAILING;
    }
    if (len > suffix_len && strcmp(config_error + len - suffix_len, NL_FACT_RESTART_NEEDED) == 0) {
        return NL_CONFIG_AWAITS_RESTART;
    }
    return NL_CONFIG_REJECTED;
}
