#include "tools/core/progress.h"

#include <inttypes.h>
#include <jansson.h>
#include <string.h>
#include <sys/ioctl.h>
#include <unistd.h>

#include "common/base/clock.h"
#include "common/base/text.h"
#include "common/term/columns.h"
#include "tools/core/format.h"

enum { EVERY_MS = 200, QUIET_MS = 2000, LINE_MAX_BYTES = 400, COLUMNS = 80 };

static const double NEW_PART = 0.1;  // weight of the latest sample in the rate

void nl_copy_progress_text(char *out, size_t size, const char *title,
                           const struct nl_copy_state *state, double rate) {
    char done[32], all[32], more[64];
    bool known = state->size > 0 && state->bytes <= state->size;
    nl_text_append(out, size, title);
    nl_text_append(out, size, ": ");
    nl_format_size(done, state->bytes);
    nl_text_append(out, size, done);
    if (known) {
        nl_format_size(all, state->size);
        snprintf(more, sizeof more, " of %s, %.0f%%", all,
                 100.0 * (double)state->bytes / (double)state->size);
        nl_text_append(out, size, more);
    }
    if (state->phase[0] != '\0') {
        nl_text_append(out, size, ", ");
        nl_text_append(out, size, state->phase);
        return;
    }
    if (rate < 1) {
        return;
    }
    nl_format_size(done, (uint64_t)rate);
    snprintf(more, sizeof more, ", %s/s", done);
    nl_text_append(out, size, more);
    if (known) {
        double left = (double)(state->size - state->bytes) / rate;
        nl_text_duration(all, 1000 * (unsigned long long)(left < 1e9 ? left + 0.5 : 1e9));
        snprintf(more, sizeof more, ", %s left", all);
        nl_text_append(out, size, more);
    }
}

void nl_copy_progress_clear(struct nl_copy_progress *p) {
    static const char CLEAR[] = "\r\033[K";
    if (p->on_screen) {
        p->on_screen = write(STDERR_FILENO, CLEAR, sizeof CLEAR - 1) < 0;
    }
}

void nl_copy_progress_measure(struct nl_copy_progress *p, struct nl_copy_state *state,
                              uint64_t now) {
    uint64_t took = now > p->drawn_ms ? now - p->drawn_ms : 1;
    uint64_t moved = state->moved > p->moved ? state->moved - p->moved : 0;
    double latest = 1000.0 * (double)moved / (double)took;
    p->rate = p->rate > 0 ? p->rate + (latest - p->rate) * NEW_PART : latest;
    p->changed_ms = moved > 0 || state->phase[0] != '\0' ? now : p->changed_ms;
    p->moved += moved;
    p->drawn_ms = now;
    if (now - p->changed_ms >= QUIET_MS) {
        state->phase = "waiting for node or agent";
    }
}

static const char TOLD[] = "{\"at\":";

static void print_json_progress(struct nl_copy_progress *p, uint64_t now) {
    struct nl_copy_state state = {.phase = ""};
    if (now >= p->drawn_ms + EVERY_MS) {
        p->look(p->user, &state);
        p->drawn_ms = now;
        printf("%s%" PRIu64 ",\"size\":%" PRIu64 "}\n", TOLD, state.bytes, state.size);
        fflush(stdout);
    }
}

size_t nl_copy_progress_told(const char *said, size_t len, struct nl_copy_state *ret) {
    size_t at = 0;
    const char *end;
    while (len - at > sizeof TOLD && memcmp(said + at, TOLD, sizeof TOLD - 1) == 0 &&
           (end = memchr(said + at, '\n', len - at)) != NULL) {
        json_t *line = json_loadb(said + at, (size_t)(end - said) - at, 0, NULL);
        ret->bytes = (uint64_t)json_integer_value(json_object_get(line, "at"));
        ret->size = (uint64_t)json_integer_value(json_object_get(line, "size"));
        json_decref(line);
        at = (size_t)(end - said) + 1;
    }
    return at;
}

void nl_copy_progress_draw(struct nl_copy_progress *p) {
    uint64_t now = nl_clock_mono_ms();
    if (p->tell) {
        print_json_progress(p, now);
        return;
    }
    // Do not draw while this process is in the background.
    if (p->before == NULL || now < p->drawn_ms + EVERY_MS ||
        tcgetpgrp(STDERR_FILENO) != getpgrp()) {
        return;
    }
    char text[LINE_MAX_BYTES] = "", line[LINE_MAX_BYTES + 8];
    struct nl_copy_state state = {.phase = ""};
    struct winsize size;
    p->look(p->user, &state);
    nl_copy_progress_measure(p, &state, now);
    nl_copy_progress_text(text, sizeof text, p->title, &state, p->rate);
    bool known = ioctl(STDERR_FILENO, TIOCGWINSZ, &size) == 0 && size.ws_col > 1;
    memcpy(line, "\r\033[K", 4);
    // Truncate the line to the terminal's width, because a wrapped line could not be erased.
    nl_text_fit(line + 4, sizeof line - 4, text, (known ? size.ws_col : COLUMNS) - 1u);
    p->on_screen = write(STDERR_FILENO, line, strlen(line)) > 0;
}

static void on_timer(uv_timer_t *timer) {
    nl_copy_progress_draw(timer->data);
}

// The write function of the replacement stderr stream. It erases the progress line before each
// message, which works because all messages use stdio.
static ssize_t write_message(void *user, const char *data, size_t len) {
    nl_copy_progress_clear(user);
    return write(STDERR_FILENO, data, len);
}

void nl_copy_progress_open(struct nl_copy_progress *p, uv_loop_t *loop) {
    static const cookie_io_functions_t io = {.write = write_message};
    if (!p->tell && isatty(STDERR_FILENO) != 1) {
        return;
    }
    if (!p->tell) {
        p->messages = fopencookie(p, "w", io);
        if (p->messages == NULL) {
            return;
        }
        setvbuf(p->messages, NULL, _IONBF, 0);
        p->before = stderr;
        stderr = p->messages;
    }
    p->open = true;
    p->drawn_ms = p->changed_ms = nl_clock_mono_ms();
    uv_timer_init(loop, &p->timer);
    p->timer.data = p;
    uv_timer_start(&p->timer, on_timer, EVERY_MS, EVERY_MS);
}

void nl_copy_progress_close(struct nl_copy_progress *p) {
    if (!p->open) {
        return;
    }
    p->open = false;
    if (p->before != NULL) {
        nl_copy_progress_clear(p);
        stderr = p->before;
        p->before = NULL;
        fclose(p->messages);
    }
    uv_close((uv_handle_t *)&p->timer, NULL);
}
