#include "common/term/escape.h"

#include <stdint.h>
#include <stdlib.h>
#include <string.h>

// Returns the code point of the UTF-8 sequence at `s` if it must be escaped, else 0.
static unsigned unsafe_code_point(const unsigned char *s, size_t *ret_len) {
    *ret_len = 1;
    if (s[0] < 0x20 || s[0] == 0x7f) {
        return s[0];
    }
    unsigned c = 0;
    if (s[0] == 0xc2 && s[1] >= 0x80 && s[1] <= 0x9f) {
        *ret_len = 2;
        return s[1];
    }
    if (s[0] == 0xd8 && s[1] == 0x9c) {
        *ret_len = 2;
        return 0x61c;
    }
    if (s[0] == 0xe2 && (s[1] == 0x80 || s[1] == 0x81) && (s[2] & 0xc0) == 0x80) {
        c = 0x2000u + (s[1] & 1u) * 0x40 + (s[2] & 0x3fu);
    }
    bool turns =
        c == 0x200e || c == 0x200f || (c >= 0x2028 && c <= 0x202e) || (c >= 0x2066 && c <= 0x2069);
    *ret_len = turns ? 3 : 1;
    return turns ? c : 0;
}

static int format_escape(char to[8], unsigned c) {
    if (c == '\n' || c == '\t') {
        return snprintf(to, 8, "\\%c", c == '\n' ? 'n' : 't');
    }
    return snprintf(to, 8, c < 0x80 ? "\\x%02x" : "\\u%04x", c);
}

// Writes the next character or its escape (at most 6 characters) to `out`, and advances *at.
static int escape_next_char(const char **at, bool lines, char out[8]) {
    size_t len = 1;
    unsigned c = unsafe_code_point((const unsigned char *)*at, &len);
    int n = 1;
    out[0] = **at;
    if ((c != 0 || **at == '\0') && !(lines && (c == '\n' || c == '\t'))) {
        n = format_escape(out, c);
    }
    *at += len;
    return n;
}

char *nl_text_escaped(const char *text) {
    char *copy = malloc(strlen(text) * 6 + 8);
    char *to = copy;
    while (copy != NULL && *text != '\0') {
        to += escape_next_char(&text, false, to);
    }
    if (copy != NULL) {
        *to = '\0';
    }
    return copy;
}

void nl_print_escaped(FILE *out, const char *text, int indent) {
    char shown[8];
    while (*text != '\0') {
        fwrite(shown, 1, (size_t)escape_next_char(&text, true, shown), out);
        if (shown[0] == '\n' && *text != '\0') {
            fprintf(out, "%*s", indent, "");
        }
    }
}
