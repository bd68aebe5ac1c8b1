#include "server/output/ends_core.h"

#include <stdlib.h>
#include <string.h>
#include <utlist.h>

#include "common/base/err.h"

void nl_ends_init(struct nl_ends *ends, uint32_t max) {
    *ends = (struct nl_ends){.max = max};
}

int nl_ends_add(struct nl_ends *ends, const char *task_id, struct nl_end **ret) {
    if (ends->count >= ends->max) {
        return NL_EFULL;
    }
    size_t size = strlen(task_id) + 1;
    struct nl_end *end = calloc(1, sizeof *end + size);
    if (end == NULL) {
        return NL_ENOMEM;
    }
    memcpy(end->id, task_id, size);
    end->ends = ends;
    end->changed = true;
    DL_APPEND(ends->changed, end);
    ends->count++;
    *ret = end;
    return NL_OK;
}

void nl_ends_changed(struct nl_end *end) {
    if (!end->changed) {
        end->changed = true;
        DL_DELETE(end->ends->waiting, end);
        DL_APPEND(end->ends->changed, end);
    }
}

struct nl_end *nl_ends_first(const struct nl_ends *ends) {
    return ends->changed;
}

void nl_ends_not_yet(struct nl_end *end) {
    if (end->changed) {
        end->changed = false;
        DL_DELETE(end->ends->changed, end);
        DL_APPEND(end->ends->waiting, end);
    }
}

void nl_ends_remove(struct nl_end *end) {
    if (end->changed) {
        DL_DELETE(end->ends->changed, end);
    } else {
        DL_DELETE(end->ends->waiting, end);
    }
    end->ends->count--;
    free(end);
}

struct nl_end *nl_ends_any(const struct nl_ends *ends) {
    return ends->changed != NULL ? ends->changed : ends->waiting;
}

void nl_ends_blocked(struct nl_ends *ends, uint64_t now_ms) {
    if (ends->blocked_since_ms == 0) {
        ends->blocked_since_ms = now_ms > 0 ? now_ms : 1;
    }
}

void nl_ends_sent(struct nl_ends *ends) {
    ends->blocked_since_ms = 0;
}

bool nl_ends_too_slow(const struct nl_ends *ends, uint64_t now_ms, uint64_t timeout_ms) {
    return ends->blocked_since_ms != 0 && now_ms >= ends->blocked_since_ms + timeout_ms;
}
