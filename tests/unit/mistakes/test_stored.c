#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>
// cmocka needs the headers above first
#include <cmocka.h>

#include "common/mistakes/stored.h"
#include "common/proto/messages.h"

static const char *const HOSTS[] = {"web-1", "web-2", "web-12", "db-a", "cache-use1"};
static constexpr size_t N_HOSTS = sizeof HOSTS / sizeof *HOSTS;

static const Nodelink__V1__GroupSet *find_group(const void *, const char *name) {
    static Nodelink__V1__GroupSet group = NODELINK__V1__GROUP_SET__INIT;
    group.name = nl_message_text("canaries");
    group.selection = nl_message_text("web-1");
    return strcmp(name, group.name) == 0 ? &group : nullptr;
}

static bool has_agent(const void *, const char *id) {
    for (size_t i = 0; i < N_HOSTS; i++) {
        if (strcmp(id, HOSTS[i]) == 0) {
            return true;
        }
    }
    return false;
}

static struct nl_selector_agent get_host(const void *, size_t index) {
    static Nodelink__V1__Label team = NODELINK__V1__LABEL__INIT,
                               primary = NODELINK__V1__LABEL__INIT, *labels[] = {&team, &primary};
    team.key = nl_message_text("team");
    team.value = nl_message_text("blue");
    primary.key = nl_message_text("primary");
    primary.value = nl_message_text("db-9");
    return (struct nl_selector_agent){.id = HOSTS[index], .labels = labels, .n_labels = 2};
}

static bool is_refused(const char *selector, struct nl_stored *ret) {
    static const struct nl_stored_view VIEW = {
        .group = find_group, .has_agent = has_agent, .n_hosts = N_HOSTS, .host = get_host};
    Nodelink__V1__GroupSet group = NODELINK__V1__GROUP_SET__INIT;
    group.name = nl_message_text("g");
    group.selection = nl_message_text(selector);
    return nl_stored_is_refused(&VIEW, &group.base, ret);
}

static void typos_are_refused_and_corrected(void **) {
    static const char *const CASES[][2] = {
        {"*,!web2", "*,!web-2"},
        {"*,!WEB_2,!web-1", "*,!web-2,!web-1"},
        {"*,!web-2.example.com", "*,!web-2"},
        {"*,!wbe-2", "*,!web-2"},
        {"*,!wb-2", "*,!web-2"},
        {"*,!webb-2", "*,!web-2"},
        {"*,!web12,!web1", "*,!web-12,!web-1"},
        {"*,!blue", "*,!team=blue"},
        {"*,!team:blue", "*,!team=blue"},
        {"*,!canaries", "*,!@canaries"},
        {"*,!web[1-2]", ""},
    };
    for (size_t i = 0; i < sizeof CASES / sizeof *CASES; i++) {
        struct nl_stored stored;
        if (!is_refused(CASES[i][0], &stored)) {
            fail_msg("%s is not refused", CASES[i][0]);
        }
        assert_string_equal(stored.corrected, CASES[i][1]);
    }
}

static void names_of_deleted_hosts_are_accepted(void **) {
    static const char *const SELECTORS[] = {
        "*,!web-7", "*,!web-21", "*,!web-1-2", "*,!web-1a",     "*,!web-2-old", "*,!web",
        "*,!db-b",  "*,!db-9",   "*,!dba-a",   "*,!cache-usw1", "*,!leaving",   "db-*,!web2",
    };
    for (size_t i = 0; i < sizeof SELECTORS / sizeof *SELECTORS; i++) {
        struct nl_stored stored;
        if (is_refused(SELECTORS[i], &stored)) {
            fail_msg("%s is refused", SELECTORS[i]);
        }
    }
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(typos_are_refused_and_corrected),
        cmocka_unit_test(names_of_deleted_hosts_are_accepted),
    };
    return cmocka_run_group_tests(tests, nullptr, nullptr);
}
