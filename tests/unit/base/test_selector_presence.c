// Selector terms about an agent's state, and ephemeral agents that are gone.
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include <cmocka.h>

#include "common/base/err.h"
#include "common/selector/trust.h"
#include "common/term/columns.h"

#define COUNT(list) (sizeof(list) / sizeof(list)[0])
#define STATE(name) NODELINK__V1__AGENT_CONNECTION__AGENT_##name

enum { HOUR_MS = 3600000, NOW_MS = 100 * HOUR_MS };

static const struct {
    const char *id;
    struct nl_presence presence;
} FLEET[] = {
    {"up", {STATE(CONNECTED), false, false, 1, 0}},
    {"paused", {STATE(CONNECTED), true, false, 1, 0}},
    {"blip", {STATE(DISCONNECTED), false, true, 1, NOW_MS + 5}},
    {"lost", {STATE(LOST), false, false, 1, NOW_MS - HOUR_MS}},
    {"new", {STATE(NEVER_CONNECTED), false, false, NOW_MS - 3 * HOUR_MS, 0}},
    {"gone", {STATE(LOST), false, true, 1, NOW_MS - 2 * HOUR_MS}},
};

static const char *find_group(void *unused, const char *name) {
    (void)unused;
    if (strcmp(name, "away") == 0) {
        return ".offline>0s";
    }
    return strcmp(name, "g") == 0 ? "g*" : "*,!.state=lost";
}

static struct nl_selector *parse(const char *text) {
    struct nl_selector *c = nl_selector_new();
    struct nl_selector_error error;
    nl_selector_groups(c, find_group, NULL);
    assert_int_equal(nl_selector_add(c, text, &error), NL_OK);
    return c;
}

static void terms_select(void **state) {
    static const char *const ROWS[][2] = {
        {".state=connected", "up paused "},
        {".state = Lost,.state=never_connected", "lost new gone "},
        {".state=connected,!.state=paused", "up "},
        {".offline>1h", "new gone "},
        {".offline>=1h", "lost new gone "},
        {".offline>=1h,.offline<=2h", "lost gone "},
        {".offline<1m", "up paused blip "},
        {".offline>0s", "blip lost new gone "},
        {"*", "up paused blip lost new "},
        {"*,!.state=paused", "up blip lost new "},
        {"*,&.state=lost", "lost gone "},
        {"gone", "gone "},
        {"gone,up,!@g", "up "},
        {"@away", "blip lost new gone "},
        {"*,!@away", "up paused "},
    };
    (void)state;
    for (size_t i = 0; i < COUNT(ROWS); i++) {
        struct nl_selector *c = parse(ROWS[i][0]);
        char found[128] = "";
        for (size_t k = 0; k < COUNT(FLEET); k++) {
            const struct nl_selector_agent agent = {
                .id = FLEET[k].id, .now_ms = NOW_MS, .presence = FLEET[k].presence};
            if (nl_selector_takes(c, &agent)) {
                nl_text_append(found, sizeof found, agent.id);
                nl_text_append(found, sizeof found, " ");
            }
        }
        assert_string_equal(found, ROWS[i][1]);
        assert_false(nl_selector_uses_facts(c));
        nl_selector_free(c);
    }
}

// If an agent's state is unknown, terms about the state must not exclude the agent. The state
// machine relies on this when it checks a run's selector again before each start, without the
// agent's state.
static void an_unknown_state_excludes_nobody(void **state) {
    static const char *const TEXTS[] = {".state=lost", "*,!.state=lost", "*,&.offline>1h",
                                        "@away",       "*,!@away",       "*,!@present"};
    const struct nl_selector_agent agent = {.id = "a"};
    (void)state;
    for (size_t i = 0; i < COUNT(TEXTS); i++) {
        struct nl_selector *c = parse(TEXTS[i]);
        assert_true(nl_selector_takes(c, &agent));
        nl_selector_free(c);
    }
}

static void a_state_does_not_make_a_declared_label_trusted(void **state) {
    Nodelink__V1__Label web = NODELINK__V1__LABEL__INIT, *labels[] = {&web};
    const struct nl_selector_agent agent = {
        .id = "a", .labels = labels, .n_labels = 1, .presence = FLEET[0].presence};
    struct nl_selector *c = parse("role=web,.state=connected");
    char why[NL_SELECTOR_TRUST_WHY];
    (void)state;
    web.key = "role";
    web.value = "web";
    assert_true(nl_selector_trusts(c, &agent, labels, 1, "secrets", why));
    assert_false(nl_selector_trusts(c, &agent, NULL, 0, "secrets", why));
    nl_selector_free(c);
}

static void mistakes_are_explained(void **state) {
    static const char *const ROWS[][2] = {
        {".state=gone", ".state needs"},  {".state=deleted", ".state needs"},
        {".state!=lost", "!.state=lost"}, {".state>lost", ".state needs"},
        {".state=", ".state needs"},      {".offline=1h", ".offline needs"},
        {".offline>5", ".offline needs"}, {".offline>", ".offline needs"},
        {".states=lost", "unknown host"},
    };
    (void)state;
    for (size_t i = 0; i < COUNT(ROWS); i++) {
        struct nl_selector *c = nl_selector_new();
        struct nl_selector_error error;
        assert_int_equal(nl_selector_add(c, ROWS[i][0], &error), NL_EINVAL);
        assert_non_null(strstr(error.text, ROWS[i][1]));
        nl_selector_free(c);
    }
}

// An index of agents that have no labels.
static size_t count_source(void *unused, const struct nl_selector_source *source, bool chosen) {
    (void)unused;
    (void)chosen;
    return source->kind == NL_SOURCE_LABEL ? 0 : COUNT(FLEET);
}

static void an_index_does_not_take_a_state_for_a_label(void **state) {
    static const char *const TEXTS[] = {".state=lost", ".offline>1h", "*,&.state=lost", "@away"};
    (void)state;
    for (size_t i = 0; i < COUNT(TEXTS); i++) {
        struct nl_selector *c = parse(TEXTS[i]);
        assert_int_equal(nl_selector_sources(c, count_source, NULL, false), COUNT(FLEET));
        nl_selector_free(c);
    }
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(an_index_does_not_take_a_state_for_a_label),
        cmocka_unit_test(terms_select),
        cmocka_unit_test(an_unknown_state_excludes_nobody),
        cmocka_unit_test(a_state_does_not_make_a_declared_label_trusted),
        cmocka_unit_test(mistakes_are_explained),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
