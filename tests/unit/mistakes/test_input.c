#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
// cmocka needs the headers above first
#include <cmocka.h>

#include "common/mistakes/command.h"
#include "tests/unit/mistakes/spec.h"

static void expect(enum nl_input_use expected, const char *const *commands, size_t n) {
    for (size_t i = 0; i < n; i++) {
        const Nodelink__V1__TaskSpec spec = spec_of(commands[i]);
        enum nl_input_use use = nl_command_input_use(&spec);
        if (use != expected) {
            fail_msg("%s: %d instead of %d", commands[i], use, expected);
        }
    }
}

static void required(void **state) {
    (void)state;
    static const char *const COMMANDS[] = {
        "cat >/d/$NODELINK_AGENT_ID.conf",
        "cat - >>f",
        "sort -u >f",
        "sort -o f",
        "sed s/a/b/ >f",
        "cat | foo",
        "cd x && cat >y",
        "(umask 077; cat >y) 2>log",
        "argv:tee f",
        "sudo -u app tee -a \"$f\" >/dev/null",
        "argv:dd of=f bs=1M",
        "argv:bash -s",
        "argv:bash -s -- a b",
        "argv:sh",
        "argv:sudo bash -eo pipefail",
        "argv:python3 - a",
        "argv:sh -c `cat >f`",
        "su app -c 'cat >f'",
        "tar x",
        "tar xzf - -C /srv",
        "tar -C \"$d\" -xz",
        "argv:tar --extract --file=-",
        "argv:crontab -",
        "crontab -u app -",
        "argv:kubectl apply -f -",
        "argv:docker load",
        "docker image load -q",
        "gzip -9 >f",
        "base64 -d >f",
        "install -m 600 /dev/stdin f",
        "psql -f -",
        "chpasswd",
    };
    expect(NL_INPUT_REQUIRED, COMMANDS, COUNT(COMMANDS));
}

static void likely(void **state) {
    (void)state;
    static const char *const COMMANDS[] = {
        "psql app",
        "grep word",
        "head -n 5",
        "cat",
        "cat >/dev/null",
        "cat a - >b",
        "while read a; do echo $a; done",
        "docker exec -i c sh",
        "bash -i",
        // These need input only on some paths.
        "test -e f || cat >f",
        "if a; then cat >f; fi",
        "case $1 in a) cat >f;; esac",
        "f() { cat >f; }",
        "cat >f; echo 'unfinished",
    };
    expect(NL_INPUT_LIKELY, COMMANDS, COUNT(COMMANDS));
}

static void unknown(void **state) {
    (void)state;
    static const char *const COMMANDS[] = {
        "./deploy.sh", "./install",    "argv:bash deploy.sh", "python3 -c 'print(1)'",
        "$PROGRAM",    "sh -c \"$1\"", "tar x $FLAGS",        "uptime; app",
    };
    expect(NL_INPUT_UNKNOWN, COMMANDS, COUNT(COMMANDS));
    const Nodelink__V1__TaskSpec script = script_spec_of("/usr/bin/python3", "sh");
    assert_int_equal(nl_command_input_use(&script), NL_INPUT_UNKNOWN);
}

static void unused(void **state) {
    (void)state;
    static const char *const COMMANDS[] = {
        "argv:uptime",
        "sudo systemctl restart app && df -h",
        "cat f",
        "cat $f >g",
        "cat /dev/null >f",
        "cat <a >b",
        "cat >f <<E\nsh\nE",
        "echo a | sudo tee f",
        "curl -s url |\n sh",
        "echo a | { cd x; cat >f; }",
        "(cat >f) <g",
        "while read a; do cat >f; done <g",
        "exec <f; cat >g",
        "echo 'cat >f'",
        "command -v cat",
        "argv:bash --version",
        "argv:sh -c uptime",
        "dd if=/dev/zero of=f",
        "dd of=f seek=1G count=0",
        "tar xf a.tar",
        "tar -xzfa.tgz",
        "tar czf - /etc",
        "tar c --exclude x /etc",
        "tar -c -Hposix /etc",
        "crontab -l",
        "crontab -u app file",
        "docker load -i f",
        "kubectl apply -f f",
        "gzip f",
        "grep word f",
        "grep -r word",
        "psql -c 'select 1'",
    };
    expect(NL_INPUT_UNUSED, COMMANDS, COUNT(COMMANDS));
    const Nodelink__V1__TaskSpec script = script_spec_of("/bin/bash", "uptime");
    assert_int_equal(nl_command_input_use(&script), NL_INPUT_UNUSED);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(required),
        cmocka_unit_test(likely),
        cmocka_unit_test(unknown),
        cmocka_unit_test(unused),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
