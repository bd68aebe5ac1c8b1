// Fuzzes the shell scanner and the rules for one command. The input is a shell line, and its lines
// are also used as the words of an `argv`. Every warning must be complete and printable.
#include <stdlib.h>
#include <string.h>

#include "common/base/text.h"
#include "common/mistakes/command.h"
#include "common/proto/messages.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

enum { WORDS_MAX = 100 };

static void require(bool condition) {
    if (!condition) {
        abort();
    }
}

static void require_printable(const char *text) {
    size_t len = strlen(text);
    require(len > 0 && len < NL_MISTAKE_TEXT_SIZE - 1);
    require(nl_text_utf8_ok(text, len));
    for (const unsigned char *c = (const unsigned char *)text; *c != '\0'; c++) {
        bool is_c1_control = c[0] == 0xc2 && c[1] < 0xa0;
        require(*c >= ' ' && *c != 0x7f && !is_c1_control);
    }
}

static void check(const Nodelink__V1__TaskSpec *spec) {
    Nodelink__V1__JobParameter parameter = NODELINK__V1__JOB_PARAMETER__INIT,
                               *list[] = {&parameter};
    Nodelink__V1__JobSet job = NODELINK__V1__JOB_SET__INIT;
    parameter.name = nl_message_text("dir");
    job.parameters = list;
    for (job.n_parameters = 0; job.n_parameters <= 1; job.n_parameters++) {
        struct nl_mistakes found = {0};
        nl_mistakes_of_command(spec, &(struct nl_command_context){.field = "", .job = &job},
                               &found);
        for (size_t i = 0; i < found.count; i++) {
            require(found.items[i].level <= NL_MISTAKE_HARMFUL);
            require_printable(found.items[i].text);
            require_printable(found.items[i].fix);
        }
    }
    require(nl_command_input_use(spec) <= NL_INPUT_REQUIRED);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    char *text = calloc(1, size + 1), *argv[WORDS_MAX];
    require(text != NULL);
    if (size > 0) {
        memcpy(text, data, size);
    }
    Nodelink__V1__TaskSpec spec = NODELINK__V1__TASK_SPEC__INIT;
    spec.cmd = text;
    check(&spec);
    spec.argv = argv;
    for (char *rest = text; rest != NULL && spec.n_argv < WORDS_MAX;) {
        argv[spec.n_argv++] = strsep(&rest, "\n");
    }
    check(&spec);
    free(text);
    return 0;
}
