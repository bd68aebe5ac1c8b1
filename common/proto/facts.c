#include "common/proto/facts.h"

#include <string.h>

// It leaves room for the fields of later versions, which nodes pass on but do not store.
enum { PACKED_MAX = 1024 };

bool nl_facts_ok(const Nodelink__V1__HostFacts *facts) {
    return facts == NULL ||
           (strlen(facts->os) <= NL_FACT_TEXT_MAX &&
            strlen(facts->os_version) <= NL_FACT_TEXT_MAX &&
            strlen(facts->kernel) <= NL_FACT_TEXT_MAX && strlen(facts->arch) <= NL_FACT_TEXT_MAX &&
            facts->memory_bytes <= NL_FACT_MEMORY_MAX && facts->boot_ms <= NL_FACT_BOOT_MS_MAX &&
            protobuf_c_message_get_packed_size(&facts->base) <= PACKED_MAX);
}
