#include "common/term/modes.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

// The DEC private modes, which "ESC [ ? NUMBER h" sets and "ESC [ ? NUMBER l" resets (see xterm's
// ctlseqs). `normal` means that the mode is on by default.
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
    // "ESC [ > ... u" and "ESC [ < u" switch extended key reports, which a shell cannot read.
    KEYBOARD,
    MODIFIED,  // ESC [ > 4 ; ... m: xterm's modifyOtherKeys, which also changes key reports
};

static void set_mode_bit(struct nl_modes *m, unsigned bit, bool on) {
    m->on = on ? m->on | 1u << bit : m->on & ~(1u << bit);
}

static void set_private_modes(struct nl_modes *m, const char *numbers, bool on) {
    for (char *end; *numbers != '\0'; numbers = *end == ';' ? end + 1 : end) {
        unsigned long number = strtoul(numbers, &end, 10);
        for (unsigned i = 0; i < N_MODES; i++) {
            if (MODES[i].number == number) {
                set_mode_bit(m, i, on != MODES[i].normal);
            }
        }
        if (end == numbers) {
            return;
        }
    }
}

// Handles xterm's modifyOtherKeys sequences, "[>4;2m" and "[>4m". Numbers other than 4 control
// other keys and are ignored.
static void set_modify_other_keys(struct nl_modes *m, const char *numbers) {
    char *end;
    if (strtoul(numbers, &end, 10) == 4) {
        m->modified = *end == ';' ? (uint8_t)strtoul(end + 1, NULL, 10) : 0;
        set_mode_bit(m, MODIFIED, m->modified > 0);
    }
}

// Updates the modes from one complete escape sequence, given without its ESC.
static void apply_escape_sequence(struct nl_modes *m, char *text, size_t len) {
    char last = text[len - 1];
    text[len - 1] = '\0';
    if (last == '=' || (last == '>' && len == 1)) {
        set_mode_bit(m, KEYPAD, last == '=');
    } else if (strncmp(text, "[?", 2) == 0 && (last == 'h' || last == 'l')) {
        set_private_modes(m, text + 2, last == 'h');
    } else if (text[0] != '[') {
        return;  // a short sequence without parameters
    } else if (last == 'u' && (text[1] == '>' || text[1] == '<')) {
        set_mode_bit(m, KEYBOARD, text[1] == '>');
        m->keyboard = (uint8_t)strtoul(text + 2, NULL, 10);
    } else if (last == 'm' && text[1] == '>') {
        set_modify_other_keys(m, text + 2);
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
            apply_escape_sequence(m, m->pending, m->len - 1);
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

static size_t write_private_modes(const struct nl_modes *m, bool on, char out[NL_MODES_TEXT_MAX]) {
    size_t n = 0;
    for (unsigned i = 0; i < N_MODES; i++) {
        if ((m->on & 1u << i) != 0) {
            n += (size_t)snprintf(out + n, NL_MODES_TEXT_MAX - n, "\x1b[?%u%c", MODES[i].number,
                                  on != MODES[i].normal ? 'h' : 'l');
        }
    }
    return n;
}

static size_t append_sequence(char out[NL_MODES_TEXT_MAX], size_t n, const char *text) {
    return n + (size_t)snprintf(out + n, NL_MODES_TEXT_MAX - n, "%s", text);
}

size_t nl_modes_reset(const struct nl_modes *m, char out[NL_MODES_TEXT_MAX]) {
    size_t n = write_private_modes(m, false, out);
    n = (m->on & 1u << KEYPAD) != 0 ? append_sequence(out, n, "\x1b>") : n;
    n = (m->on & 1u << KEYBOARD) != 0 ? append_sequence(out, n, "\x1b[<u") : n;
    n = (m->on & 1u << MODIFIED) != 0 ? append_sequence(out, n, "\x1b[>4m") : n;
    return n > 0 ? append_sequence(out, n, "\x1b[0m") : n;  // also reset the colors
}

size_t nl_modes_restore(const struct nl_modes *m, char out[NL_MODES_TEXT_MAX]) {
    char text[16];
    size_t n = write_private_modes(m, true, out);
    n = (m->on & 1u << KEYPAD) != 0 ? append_sequence(out, n, "\x1b=") : n;
    snprintf(text, sizeof text, "\x1b[>%uu", m->keyboard);
    n = (m->on & 1u << KEYBOARD) != 0 ? append_sequence(out, n, text) : n;
    snprintf(text, sizeof text, "\x1b[>4;%um", m->modified);
    return (m->on & 1u << MODIFIED) != 0 ? append_sequence(out, n, text) : n;
}
