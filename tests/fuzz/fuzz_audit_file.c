// Fuzzes the reader of audit files, which a crash, a full disk or an edit may have damaged. Reading
// must always succeed, and return whole lines within the limit.
#include <assert.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

#include "common/base/err.h"
#include "server/auth/audit_internal.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void on_answer(void *user, const struct nl_audit_answer *answer) {
    const struct nl_audit_query *query = user;
    uint32_t lines = 0;
    assert(answer != NULL);
    for (const char *at = answer->lines, *end = at + answer->len; at < end; lines++) {
        const char *newline = memchr(at, '\n', (size_t)(end - at));
        assert(newline != NULL && at[0] == '{' && newline[-1] == '}');
        at = newline + 1;
    }
    assert(lines <= query->limit);
}

// The first input byte selects the query, and the rest is the content of the audit file.
int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    static const struct nl_audit_position POSITION;
    if (size == 0) {
        return 0;
    }
    struct nl_audit_query query = {.limit = 1 + data[0] % 4, .all_nodes = (data[0] & 4) != 0};
    snprintf(query.user, sizeof query.user, "%s", (data[0] & 8) != 0 ? "ann" : "");
    snprintf(query.agent, sizeof query.agent, "%s", (data[0] & 16) != 0 ? "a1" : "");
    char path[64], missing[] = "";
    int fd = memfd_create("audit", MFD_CLOEXEC);
    assert(fd >= 0 && write(fd, data + 1, size - 1) == (ssize_t)size - 1);
    snprintf(path, sizeof path, "/proc/self/fd/%d", fd);
    struct nl_audit_paths paths = {0};
    for (size_t kind = 0; kind < NL_AUDIT_KINDS; kind++) {
        paths.current[kind] = path;
        paths.older[kind] = missing;
    }
    struct nl_audit_reading *reading = NULL;
    uv_loop_t *loop = uv_default_loop();
    assert(nl_audit_reading_add(&reading, &query, "n1", on_answer, &query) == NL_OK);
    nl_audit_readings_open(reading, &paths);
    nl_audit_readings_start(reading, loop, &POSITION, true);
    uv_run(loop, UV_RUN_DEFAULT);
    close(fd);
    return 0;
}
