#include "server/base/memory.h"

#include <ctype.h>
#include <limits.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { ENOUGH_BYTES = 256 * 1024 * 1024, LINE_SIZE = 1024 };

#define UNKNOWN UINT64_MAX

// Returns the text after `key` in the first line that starts with it, or NULL.
static char *find_line(const char *dir, const char *name, const char *key, char line[LINE_SIZE]) {
    char path[PATH_MAX], *found = NULL;
    int n = snprintf(path, sizeof path, "%s/%s", dir, name);
    FILE *file = n > 0 && n < PATH_MAX ? fopen(path, "re") : NULL;
    if (file == NULL) {
        return NULL;
    }
    while (found == NULL && fgets(line, LINE_SIZE, file) != NULL) {
        if (strncmp(line, key, strlen(key)) == 0) {
            line[strcspn(line, "\n")] = '\0';
            found = line + strlen(key) + strspn(line + strlen(key), " ");
        }
    }
    fclose(file);
    return found;
}

static uint64_t read_number(const char *dir, const char *name, const char *key) {
    char line[LINE_SIZE];
    const char *text = find_line(dir, name, key, line);
    return text != NULL && isdigit((unsigned char)*text) ? strtoull(text, NULL, 10) : UNKNOWN;
}

static bool is_below_threshold(uint64_t available, uint64_t total) {
    return available < total / 10 && available < ENOUGH_BYTES;
}

static bool cgroup_is_low(const char *dir) {
    uint64_t max = read_number(dir, "memory.max", ""), high = read_number(dir, "memory.high", "");
    uint64_t limit = high < max ? high : max;
    if (limit == UNKNOWN) {
        return false;
    }
    // These caches count as available memory, because the kernel reclaims them when it needs to.
    static const char *const CACHES[] = {"active_file ", "inactive_file ", "slab_reclaimable "};
    uint64_t used = read_number(dir, "memory.current", ""), usable = limit;
    for (size_t i = 0; i < sizeof CACHES / sizeof CACHES[0]; i++) {
        uint64_t cached = read_number(dir, "memory.stat", CACHES[i]);
        usable += cached != UNKNOWN ? cached : 0;
    }
    return used != UNKNOWN && is_below_threshold(usable > used ? usable - used : 0, limit);
}

bool nl_memory_is_low(const char *root) {
    char line[LINE_SIZE], dir[PATH_MAX];
    uint64_t total_kb = read_number(root, "proc/meminfo", "MemTotal:");
    uint64_t available_kb = read_number(root, "proc/meminfo", "MemAvailable:");
    bool low = available_kb != UNKNOWN && is_below_threshold(available_kb * 1024, total_kb * 1024);
    char *group = find_line(root, "proc/self/cgroup", "0::", line);
    while (!low && group != NULL) {
        snprintf(dir, sizeof dir, "%s/sys/fs/cgroup%s", root, group);
        low = cgroup_is_low(dir);
        char *slash = strrchr(group, '/');
        if (slash == NULL) {
            break;
        }
        *slash = '\0';
    }
    return low;
}
