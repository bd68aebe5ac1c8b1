#include "tools/core/resources.h"

#include <stdlib.h>

#include "common/base/err.h"
#include "common/config/value.h"

// Converts "1.5" CPUs to 1500 millicores, or returns false. The minimum is 0.01, because the
// kernel's smallest quota is 1 ms per 100 ms.
static bool parse_cpus(const char *text, uint64_t *ret_millis) {
    char *end = NULL;
    double value = strtod(text, &end);
    bool ok = end != text && *end == '\0' && value >= 0.01 && value <= 1000;
    *ret_millis = ok ? (uint64_t)(value * 1000 + 0.5) : 0;
    return ok;
}

int nl_resources_read(const struct nl_cli *cli, const char *memory, const char *cpus,
                      uint64_t *ret_memory_bytes, uint64_t *ret_cpu_millis) {
    if (memory != NULL && nl_parse_size(memory, ret_memory_bytes) != NL_OK) {
        return nl_cli_usage(cli, "--memory %s is not a valid size; use a value such as 512m",
                            memory);
    }
    if (cpus != NULL && !parse_cpus(cpus, ret_cpu_millis)) {
        return nl_cli_usage(cli, "--cpus %s is not a number between 0.01 and 1000", cpus);
    }
    return NL_EXIT_OK;
}
