#include "agent/supervisor/safeguards/oom.h"

#include <fcntl.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

// A score counts like that many thousandths of the available memory.
enum { SCORE_MAX = 1000, TASK_MARGIN = 500, RECENT_MS = 1000 };
// With -1000, the kernel could not even kill an agent that has used up the memory itself.
#define PROTECTED_SCORE "-900"

static char original_score[SUP_OOM_SCORE_SIZE];

static bool read_score(char text[SUP_OOM_SCORE_SIZE], long *ret) {
    memset(text, 0, SUP_OOM_SCORE_SIZE);
    int fd = open(SUP_OOM_SCORE_FILE, O_RDONLY | O_CLOEXEC);
    if (fd < 0) {
        return false;
    }
    bool ok = read(fd, text, SUP_OOM_SCORE_SIZE - 1) > 0;
    close(fd);
    *ret = strtol(text, NULL, 10);
    return ok;
}

static bool write_score(const char *text) {
    int fd = open(SUP_OOM_SCORE_FILE, O_WRONLY | O_CLOEXEC);
    if (fd < 0) {
        return false;
    }
    bool ok = write(fd, text, strlen(text)) > 0;
    close(fd);
    return ok;
}

// After a rollback, the supervisor that the link process starts can be an older program.
static void restore_score(void) {
    write_score(original_score);
}

void nl_oom_protect(void) {
    long score = 0;
    if (read_score(original_score, &score) && (score == 0 || score > SCORE_MAX - TASK_MARGIN) &&
        write_score(PROTECTED_SCORE)) {
        pthread_atfork(NULL, NULL, restore_score);
    }
}

void sup_oom_task_score(char ret[SUP_OOM_SCORE_SIZE]) {
    static bool known;
    static long own;
    known = known || read_score(ret, &own);
    long score = own > -TASK_MARGIN ? own + TASK_MARGIN : 0;
    memset(ret, 0, SUP_OOM_SCORE_SIZE);
    snprintf(ret, SUP_OOM_SCORE_SIZE, "%hd", (short)(score < SCORE_MAX ? score : SCORE_MAX));
}

uint64_t sup_oom_kills(void) {
    static const char NAME[] = "oom_kill ";
    char line[128];
    uint64_t kills = 0;
    FILE *file = fopen("/proc/vmstat", "re");
    if (file == NULL) {
        return 0;
    }
    while (fgets(line, sizeof line, file) != NULL) {
        if (strncmp(line, NAME, strlen(NAME)) == 0) {
            kills = strtoull(line + strlen(NAME), NULL, 10);
        }
    }
    fclose(file);
    return kills;
}

uint64_t sup_oom_kills_recent(uint64_t now_ms) {
    static uint64_t kills, expires_ms;
    if (now_ms >= expires_ms) {
        uint64_t now = sup_oom_kills();
        kills = now > kills ? now : kills;  // the read fails if no descriptor is free
        expires_ms = now_ms + RECENT_MS;
    }
    return kills;
}
