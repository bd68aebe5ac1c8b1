#include "tools/copy/messages.h"

#include <stdio.h>
#include <string.h>

#include "common/term/escape.h"

void nl_copy_print_message(const char *agent, const char *text) {
    fprintf(stderr, "nodelink: %s%s", agent != NULL ? agent : "", agent != NULL ? ": " : "");
    nl_print_escaped(stderr, text, 2);
    fputc('\n', stderr);
}

void nl_copy_messages_flush(struct nl_copy_messages *m) {
    static const char PREFIX[] = "failed: ";
    const char *text = m->line;
    if (m->len == 0) {
        return;
    }
    m->line[m->len] = '\0';
    m->len = 0;
    if (strncmp(text, PREFIX, sizeof PREFIX - 1) == 0) {
        text += sizeof PREFIX - 1;
    }
    nl_copy_print_message(m->agent, text);
}

void nl_copy_messages_add(struct nl_copy_messages *m, const uint8_t *data, size_t len) {
    for (size_t i = 0; i < len; i++) {
        if (data[i] != '\n') {
            m->line[m->len++] = (char)data[i];
        }
        if (data[i] == '\n' || m->len == NL_COPY_MESSAGE_MAX) {
            nl_copy_messages_flush(m);
        }
    }
}
