// Fuzzes the selector parser. Any text is either refused with a position and a message, or can be
// matched against agents. Agent names that are combined into one selector must still match when
// that selector is parsed.
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/selector/selector.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

enum { IDS_MAX = 64 };

static void require(bool condition) {
    if (!condition) {
        abort();
    }
}

static struct nl_selector *read_text(const char *text) {
    struct nl_selector_error error = {.text = ""};
    struct nl_selector *c = nl_selector_new();
    require(c != NULL);
    int rv = nl_selector_add(c, text, &error);
    require(rv == NL_OK || rv == NL_EINVAL);
    if (rv == NL_EINVAL) {
        require(error.at <= strlen(text) && error.text[0] != '\0');
        nl_selector_free(c);
        return NULL;
    }
    return c;
}

static void ask(const char *text) {
    static const char *const ids[] = {"a1", "web-01.example.org", "db:1", "0", "a-007-b-12"};
    Nodelink__V1__Label label = NODELINK__V1__LABEL__INIT, *labels[] = {&label};
    label.key = (char *)(uintptr_t) "role";
    label.value = (char *)(uintptr_t) "web";
    Nodelink__V1__HostFacts facts = NODELINK__V1__HOST_FACTS__INIT;
    facts.os = (char *)(uintptr_t) "debian";
    facts.kernel = (char *)(uintptr_t) "6.1.0-018-amd64";
    facts.cpus = 8;
    facts.memory_bytes = facts.boot_ms = 1000;
    struct nl_selector *c = read_text(text);
    char idle[64];
    size_t state = 0;
    const char *unknown;
    if (c == NULL) {
        return;
    }
    for (size_t i = 0; i < sizeof ids / sizeof ids[0]; i++) {
        struct nl_selector_agent agent = {
            ids[i], labels, i % 2, i == 3, i < 2 ? &facts : NULL, 5000, .presence = {0}};
        agent.presence.connection = (Nodelink__V1__AgentConnection)(i % 6);
        bool taken = nl_selector_takes(c, &agent);
        require(!taken || nl_selector_adds(c));
        require(taken == nl_selector_takes(c, &agent));
        // Hiding an agent's facts must never cause it to be selected.
        agent.facts = NULL;
        require(taken || !nl_selector_takes(c, &agent));
        require(!taken || nl_selector_takes(c, &agent) || nl_selector_lacks_facts(c, &agent));
    }
    require((nl_selector_unknown(c, &unknown) == 0) == (unknown == NULL));
    while (nl_selector_idle(c, &state, idle, sizeof idle)) {
    }
    nl_selector_free(c);
}

static int compare(const void *a, const void *b) {
    return nl_selector_order(*(const char *const *)a, *(const char *const *)b);
}

// Combines the valid agent IDs in `text` into one selector, and checks that the selector matches
// all of them.
static void fold(char *text) {
    const char *ids[IDS_MAX];
    size_t n = 0, distinct = 0;
    for (char *rest = text, *word; n < IDS_MAX && (word = strsep(&rest, " ,\n")) != NULL;) {
        if (nl_text_id_ok(word)) {
            ids[n++] = word;
        }
    }
    qsort(ids, n, sizeof *ids, compare);
    for (size_t i = 0; i < n; i++) {
        if (distinct == 0 || strcmp(ids[i], ids[distinct - 1]) != 0) {
            ids[distinct++] = ids[i];
        }
    }
    if (distinct == 0) {
        return;
    }
    struct nl_buf out = {0};
    require(nl_selector_fold(ids, distinct, &out) == NL_OK && nl_buf_append(&out, "", 1) == NL_OK);
    struct nl_selector *c = read_text((const char *)out.data);
    require(c != NULL);
    for (size_t i = 0; i < distinct; i++) {
        const struct nl_selector_agent agent = {.id = ids[i]};
        require(nl_selector_takes(c, &agent));
    }
    const char *unknown;
    require(nl_selector_unknown(c, &unknown) == 0);
    nl_selector_free(c);
    nl_buf_close(&out);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    char *text = calloc(1, size + 1);
    if (text == NULL) {
        return 0;
    }
    memcpy(text, data, size);
    ask(text);
    fold(text);
    free(text);
    return 0;
}
