// Whether a variable can select the code that a command runs.
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
// cmocka needs the headers above first
#include <cmocka.h>

#include "common/shell/executes.h"

static void check_lines(const char *const *lines, bool expected) {
    for (; *lines != NULL; lines++) {
        if (nl_shell_may_execute(*lines, NULL, 0, "PARAM") != expected) {
            fail_msg("%s: %s", expected ? "not found" : "wrongly found", *lines);
        }
    }
}

static void finds_a_value_that_selects_code(void **state) {
    static const char *const LINES[] = {"$PARAM x",
                                        "\"/opt/${PARAM}/run\"",
                                        "sudo -u app timeout 5 \"$PARAM\"",
                                        "true && x=$($PARAM)",
                                        "eval \"x $PARAM\"",
                                        "eval 'x $PARAM'",
                                        ". \"/etc/$PARAM\"",
                                        "source \"$PARAM\"",
                                        "sh -c \"x $PARAM\"",
                                        "bash -ec '$PARAM'",
                                        "sh \"$PARAM\"",
                                        "python3.11 -u \"$PARAM\"",
                                        "python3 -m \"$PARAM\"",
                                        "perl -I lib -e \"$PARAM\"",
                                        "awk \"/$PARAM/\" file",
                                        "echo \"$PARAM\" | sh",
                                        "sh <<EOF\n$PARAM\nEOF\n",
                                        "a=$PARAM; b=\"x;$a\"; $b",
                                        "export a=\"$PARAM\"; \"$a\"",
                                        ": ${a:=$PARAM}; $a",
                                        "for a in $PARAM; do $a; done",
                                        "echo $PARAM | while read a; do $a; done",
                                        "f() { \"$1\"; }; f \"$PARAM\"",
                                        "set -- $PARAM; exec \"$@\"",
                                        "$(printenv PARAM)",
                                        "cd \"/srv/$PARAM\" && ./run",
                                        "cd \"$PARAM\"; sh run.sh",
                                        "PATH=/opt/$PARAM run",
                                        "find . -exec \"$PARAM\" {} +",
                                        "ssh \"$PARAM\" cat",
                                        "x \"$PARAM\" 'unfinished",
                                        NULL};
    (void)state;
    check_lines(LINES, true);
}

static void accepts_a_value_that_is_data(void **state) {
    static const char *const LINES[] = {"deploy \"$PARAM\" <\"$NODELINK_SECRETS/db\"",
                                        ". \"$NODELINK_SECRETS/env\"; x \"$PARAM\"",
                                        "\"$HOME/bin/deploy\" \"$PARAM\"",
                                        "APP=/opt/app; v=$PARAM; \"$APP/run\" \"$v\"",
                                        "python3 -u deploy.py -e \"$PARAM\"",
                                        "sh /opt/deploy \"$PARAM\"",
                                        "sh -c 'deploy \"$PARAM\"'",
                                        "env V=\"$PARAM\" sudo -E deploy",
                                        "cd \"/srv/$PARAM\" && /usr/bin/git pull",
                                        "echo \"$PARAM\" | sed s/a/b/",
                                        "eval \"$(ssh-agent)\"; git fetch \"$PARAM\"",
                                        "awk -v v=\"$PARAM\" '$1 == v' file",
                                        "case $PARAM in a) run;; esac",
                                        "\"$1\" other",
                                        NULL};
    (void)state;
    check_lines(LINES, false);
}

static void reads_shell_text_in_arguments(void **state) {
    char shell[] = "sh", option[] = "-c", runs[] = "$PARAM", passes[] = "x \"$PARAM\"";
    char script[] = "#!/usr/bin/env bash\n$PARAM\n", other[] = "#!/usr/bin/perl\n$PARAM = 1;\n";
    (void)state;
    assert_true(nl_shell_may_execute("", (char *[]){shell, option, runs}, 3, "PARAM"));
    assert_false(nl_shell_may_execute("", (char *[]){shell, option, passes}, 3, "PARAM"));
    assert_true(nl_shell_may_execute("", (char *[]){shell, script}, 2, "PARAM"));
    assert_false(nl_shell_may_execute("", (char *[]){shell, other}, 2, "PARAM"));
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(finds_a_value_that_selects_code),
        cmocka_unit_test(accepts_a_value_that_is_data),
        cmocka_unit_test(reads_shell_text_in_arguments),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
