#include "common/term/modes.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

// DEC private modes, "ESC [ ? NUMBER h" and "l" (xterm's ctlseqs). `normal`: on by default.
static const struct mode {
    unsigned number;
    bool normal, screen;
} MODES[] = {
    {1049, false, true},  {1047, false, true},  {47, false, true},    {1, false, false},
    {25, true, false},    {2004, false, false}, {1000, false, false}, {1002, false, false},
    {1003, false, false}, {1004, false, false}, {1005, false, false}, {1006, false, false},
    {1015, false, false}, {2026, false, false},
};
enum {
    N_MODES = sizeof MODES / sizeof MODES[0],
    KEYPAD = N_MODES,  // ESC = and ESC >
    KEYBOARD,          // ESC [ > ... u and ESC [ < u: key reports that a shell cannot read
    MODIFIED,          // ESC [ > 4 ; ... m: xterm's equivalent
};

static void set(struct nl_modes *m, unsigned bit, bool on) {
    m->on = on ? m->on | 1u << bit : m->on & ~(1u << bit);
}

static void set_private(struct nl_modes *m, const char *numbers, bool on) {
    for (char *end; *numbers != '\0'; numbers = *end == ';' ? end + 1 : end) {
        unsigned long number = strtoul(numbers, &end, 10);
        for (unsigned i = 0; i < N_MODES; i++) {
            if (MODES[i].number == number) {
                set(m, i, on != MODES[i].normal);
            }
        }
        if (end == numbers) {
            return;
        }
    }
}

// Handles "[>4;2m" and "[>4m". Numbers other than 4 control other keys.
static void set_modified(struct nl_modes *m, const char *numbers) {
    char *end;
    if (strtoul(numbers, &end, 10) == 4) {
        m->modified = *end == ';' ? (uint8_t)strtoul(end + 1, NULL, 10) : 0;
        set(m, MODIFIED, m->modified > 0);
    }
}

// Handles a complete sequence, without its ESC.
static void take(struct nl_modes *m, char *text, size_t len) {
    char last = text[len - 1];
    text[len - 1] = '\0';
    if (last == '=' || (last == '>' && len == 1)) {
        set(m, KEYPAD, last == '=');
    } else if (strncmp(text, "[?", 2) == 0 && (last == 'h' || last == 'l')) {
        set_private(m, text + 2, last == 'h');
    } else if (text[0] != '[') {
        return;  // a short sequence without parameters
    } else if (last == 'u' && (text[1] == '>' || text[1] == '<')) {
        set(m, KEYBOARD, text[1] == '>');
        m->keyboard = (uint8_t)strtoul(text + 2, NULL, 10);
    } else if (last == 'm' && text[1] == '>') {
        set_modified(m, text + 2);
    }
}

void nl_modes_see(struct nl_modes *m, const uint8_t *data, size_t len) {
    for (size_t i = 0; i < len; i++) {
        if (data[i] == 0x1b) {
            m->len = 1;
            continue;
        }
        if (m->len == 0) {
            const uint8_t *next = memchr(data + i, 0x1b, len - i);
            if (next == NULL) {
                return;
            }
            i = (size_t)(next - data) - 1;
            continue;
        }
        m->pending[m->len - 1] = (char)data[i];
        m->len++;
        bool more = data[i] == '[' ? m->len == 2
                                   : m->pending[0] == '[' && data[i] >= 0x20 && data[i] < 0x40;
        if (!more) {
            take(m, m->pending, m->len - 1);
        }
        m->len = more && m->len < sizeof m->pending - 1 ? m->len : 0;
    }
}

bool nl_modes_full_screen(const struct nl_modes *m) {
    for (unsigned i = 0; i < N_MODES; i++) {
        if (MODES[i].screen && (m->on & 1u << i) != 0) {
            return true;
        }
    }
    return false;
}

static size_t put_private(const struct nl_modes *m, bool on, char out[NL_MODES_TEXT_MAX]) {
    size_t n = 0;
    for (unsigned i = 0; i < N_MODES; i++) {
        if ((m->on & 1u << i) != 0) {
            n += (size_t)snprintf(out + n, NL_MODES_TEXT_MAX - n, "\x1b[?%u%c", MODES[i].number,
                                  on != MODES[i].normal ? 'h' : 'l');
        }
    }
    return n;
}

static size_t put(char out[NL_MODES_TEXT_MAX], size_t n, const char *text) {
    return n + (size_t)snprintf(out + n, NL_MODES_TEXT_MAX - n, "%s", text);
}

size_t nl_modes_reset(const struct nl_modes *m, char out[NL_MODES_TEXT_MAX]) {
    size_t n = put_private(m, false, out);
    n = (m->on & 1u << KEYPAD) != 0 ? put(out, n, "\x1b>") : n;
    n = (m->on & 1u << KEYBOARD) != 0 ? put(out, n, "\x1b[<u") : n;
    n = (m->on & 1u << MODIFIED) != 0 ? put(out, n, "\x1b[>4m") : n;
    return n > 0 ? put(out, n, "\x1b[0m") : n;  // also reset the colors
}

size_t nl_modes_restore(const struct nl_modes *m, char out[NL_MODES_TEXT_MAX]) {
    char text[16];
    size_t n = put_private(m, true, out);
    n = (m->on & 1u << KEYPAD) != 0 ? put(out, n, "\x1b=") : n;
    snprintf(text, sizeof text, "\x1b[>%uu", m->keyboard);
    n = (m->on & 1u << KEYBOARD) != 0 ? put(out, n, text) : n;
    snprintf(text, sizeof text, "\x1b[>4;%um", m->modified);
    return (m->on & 1u << MODIFIED) != 0 ? put(out, n, text) : n;
}
