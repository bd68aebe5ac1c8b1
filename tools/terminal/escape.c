#include "tools/terminal/escape.h"

void nl_escape_init(struct nl_escape *e, uint8_t character) {
    *e = (struct nl_escape){.character = character, .state = NL_ESCAPE_LINE_BEGINS};
}

static enum nl_escape_order escape_command_for_key(uint8_t key) {
    switch (key) {
        case '.':
            return NL_ESCAPE_END;
        case 'd':
            return NL_ESCAPE_DETACH;
        case 'Z' & 0x1f:
            return NL_ESCAPE_SUSPEND;
        case '?':
            return NL_ESCAPE_HELP;
        default:
            return NL_ESCAPE_NONE;
    }
}

size_t nl_escape_take(struct nl_escape *e, const uint8_t **data, const uint8_t *end, uint8_t *out,
                      enum nl_escape_order *ret_order) {
    size_t n = 0;
    *ret_order = NL_ESCAPE_NONE;
    while (*data < end && *ret_order == NL_ESCAPE_NONE) {
        uint8_t key = *(*data)++;
        if (e->state == NL_ESCAPE_SEEN) {
            e->state = NL_ESCAPE_LINE_BEGINS;
            *ret_order = escape_command_for_key(key);
            if (*ret_order != NL_ESCAPE_NONE) {
                break;
            }
            if (key != e->character) {  // typing the escape character twice sends it once
                out[n++] = e->character;
            }
        } else if (e->state == NL_ESCAPE_LINE_BEGINS && e->character != 0 && key == e->character) {
            e->state = NL_ESCAPE_SEEN;
            continue;
        }
        out[n++] = key;
        e->state = key == '\r' || key == '\n' ? NL_ESCAPE_LINE_BEGINS : NL_ESCAPE_IN_LINE;
    }
    return n;
}
