#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <stdio.h>
#include <string.h>

#include "common/proto/context_env.h"

static Nodelink__V1__TaskSpec line(const char *text) {
    Nodelink__V1__TaskSpec spec = NODELINK__V1__TASK_SPEC__INIT;
    spec.cmd = (char *)(uintptr_t)text;
    return spec;
}

static void test_names(void **state) {
    char name[NL_CONTEXT_NAME_SIZE];
    (void)state;
    nl_context_name(NL_LABEL_PREFIX, "k8s.io:Zone-2", name);
    assert_string_equal(name, "NODELINK_LABEL_K8S_IO_ZONE_2");
}

static void test_quoting(void **state) {
    static const struct {
        const char *text;
        bool unquoted;
    } rows[] = {
        {"ls $NODELINK_PARAM_X", true},
        {"ls \"a ${NODELINK_PARAM_X}\"", false},
        {"ls \"a\" $NODELINK_PARAM_X \"b\"", true},
        {"ls \\\" $NODELINK_PARAM_X", true},
        {"ls \"$(ls $NODELINK_PARAM_X)\"", true},
        {"ls \"`ls $NODELINK_PARAM_X`\"", true},
        {"ls \"$(ls \"$NODELINK_PARAM_X\")\"", false},
        {"ls \"$(pwd)/$NODELINK_PARAM_X\"", false},
        {"echo \"$((NODELINK_PARAM_X + 1))\"", true},
        {"# don't\nls \"it's $NODELINK_PARAM_X\"", false},
        {"su -c 'ls \"$NODELINK_PARAM_X\"'", false},
        {"su -c 'ls $NODELINK_PARAM_X'", true},
        {"print(os.environ['NODELINK_PARAM_X'])", false},
        // A shell splits none of these.
        {"# Prints $NODELINK_PARAM_X.", false},
        {"cat <<EOF\nDon't\nEOF\necho \"a $NODELINK_PARAM_X\"", false},
        {"cat <<EOF\nDon't\nEOF\n# it's $NODELINK_PARAM_X", false},
        {"if a; then cat <<EOF >&2\ngot $NODELINK_PARAM_X\nEOF\nfi", false},
        {"case $NODELINK_PARAM_X in a) b;; esac", false},
        {"a=\"/srv/$NODELINK_PARAM_X\"; ls \"$a\"", false},
        {"echo ${#NODELINK_PARAM_X}", false},
        {"ls ${NODELINK_PARAM_X:+-l}", false},
        {"ls \"${A:-\"$NODELINK_PARAM_X\"}\"", false},
        // The value reaches a place where it is split or may be evaluated.
        {"a=$NODELINK_PARAM_X; ls $a", true},
        {"a=$NODELINK_PARAM_X; [[ \"$a\" -gt 1 ]]", true},
        {"a=$NODELINK_PARAM_X; set -- \"$a\"; ls $1", true},
        {"a=$NODELINK_PARAM_X; b=$a; echo $((b))", true},
        {"a=$NODELINK_PARAM_X; ssh db \"ls $a\"", true},
        {"a=${b:$NODELINK_PARAM_X}", true},
        {"a=$(ls $NODELINK_PARAM_X)", true},
        {"ls a=$NODELINK_PARAM_X", true},
        {"ls $(printenv NODELINK_PARAM_X)", true},
        {"cat <<EOF | psql\n$NODELINK_PARAM_X\nEOF", true},
        {"cat <<EOF >/etc/cron.d/a\n$NODELINK_PARAM_X\nEOF", true},
        {"{ cat <<EOF\n$NODELINK_PARAM_X\nEOF\n} | psql", true},
        {"ssh db <<EOF\n# $NODELINK_PARAM_X\nEOF", true},
        {"bash <<'EOF'\necho \"$(ls $NODELINK_PARAM_X)\"\nEOF", true},
        {"bash <<'EOF'\n((NODELINK_PARAM_X))\nEOF", true},
        {"cat <<EOF\n5\" disk\nEOF\nls $NODELINK_PARAM_X", true},
        {"a) ls $NODELINK_PARAM_X", true},
        // Quotes also count in text that the scanner cannot read as commands.
        {"a) ls \"/srv/$NODELINK_PARAM_X\"", false},
        {"a=$(curl -d @- b <<EOF\n{\"c\": \"d $NODELINK_PARAM_X\"}\nEOF\n)", false},
        {"mail a <<EOF\nDon't use \"$NODELINK_PARAM_X\"\nEOF", false},
        {"mail a <<EOF\n(#1) \"b $NODELINK_PARAM_X\"\nEOF", false},
        {"bash <<'EOF'\nls \"/srv/$NODELINK_PARAM_X\"\nEOF", false},
        {"a = ((env['NODELINK_PARAM_X']))", false},
    };
    (void)state;
    for (size_t i = 0; i < sizeof rows / sizeof *rows; i++) {
        Nodelink__V1__TaskSpec spec = line(rows[i].text);
        struct nl_context_use use = {.spec = &spec};
        assert_true(nl_context_next_use(&use));
        assert_string_equal(use.name, "NODELINK_PARAM_X");
        if ((nl_context_unquoted_line(&spec, use.name) > 0) != rows[i].unquoted) {
            fail_msg("%s", rows[i].text);
        }
        assert_false(nl_context_next_use(&use));
    }
}

static void test_missing_variables(void **state) {
    static char *env[] = {(char *)"NODELINK_LABEL_AB=1"};
    static const struct {
        const char *text;
        bool missing;
    } rows[] = {
        {"rm -r /srv/$NODELINK_LABEL_A", true},
        {"echo $NODELINK_LABEL_AB ${NODELINK_LABEL_A%x}", true},
        {"echo $NODELINK_LABEL_AB", false},
        {"echo ${NODELINK_LABEL_A:-none}", false},
        {"[ -n \"$NODELINK_LABEL_A\" ] && echo $NODELINK_LABEL_A", false},
        {"echo -n \"$NODELINK_LABEL_A\"", true},
        {"[ \"${NODELINK_LABEL_A+set}\" ] && echo $NODELINK_LABEL_A", false},
        {"NODELINK_LABEL_A=1; echo $NODELINK_LABEL_A", false},
        {"echo \\$NODELINK_LABEL_A $MY_NODELINK_LABEL_A", false},
        {"env | grep NODELINK_LABEL_A # $NODELINK_LABEL_A", false},
        {"cat <<EOF\n# $NODELINK_LABEL_A\nEOF", false},
        {"echo 'a # b' $NODELINK_LABEL_A", true},
    };
    (void)state;
    for (size_t i = 0; i < sizeof rows / sizeof *rows; i++) {
        Nodelink__V1__TaskSpec spec = line(rows[i].text);
        char name[NL_CONTEXT_NAME_SIZE] = "";
        nl_context_find_missing(&spec, NL_LABEL_PREFIX, env, 1, name);
        assert_string_equal(name, rows[i].missing ? "NODELINK_LABEL_A" : "");
    }
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_names),
        cmocka_unit_test(test_quoting),
        cmocka_unit_test(test_missing_variables),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
