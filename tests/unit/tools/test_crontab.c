#include "tools/config/crontab.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "common/base/err.h"
#include "tools/config/crontab_convert.h"
#include "tools/config/crontab_name.h"

#define COUNT(rows) (sizeof(rows) / sizeof *(rows))

static void variables_follow_crons_quoting(void **state) {
    static const char *const ROWS[][3] = {
        {"A=b", "A", "b"},           {" \tA = b c  ", "A", "b c"},
        {"A=\" b \"", "A", " b"},    {"A='\"b \"'", "A", "b "},
        {"A=$B # c", "A", "$B # c"}, {"'A B'=c=d", "A B", "c=d"},
        {"A=\"\"", "A", ""},         {"A=", "A", ""},
        {"A=5%\\%", "A", "5%\\%"},   {"A=b\"c\"", "A", "b\"c\""},
    };
    struct nl_crontab_line line;
    (void)state;
    for (size_t i = 0; i < COUNT(ROWS); i++) {
        nl_crontab_parse_line(ROWS[i][0], false, &line);
        assert_int_equal(line.kind, NL_CRONTAB_VARIABLE);
        assert_string_equal(line.name, ROWS[i][1]);
        assert_string_equal(line.value, ROWS[i][2]);
    }
}

static void percent_signs_split_command_and_input(void **state) {
    static const char *const ROWS[][3] = {
        {"* * * * * date +\\%F  ", "date +%F", ""},
        {"@daily A=b cat%x%y", "A=b cat", "x\ny\n"},
        {"@daily cat %x%", "cat", "x\n"},
        {"@daily cat%", "cat", ""},
        {"@daily cat%%", "cat", "\n"},
        {"@daily cat%5\\% \\\\ \\\\%", "cat", "5% \\\\ \\%\n"},
        {"@daily echo \\\\ \\n \\\\\\%", "echo \\ \\n \\%", ""},
        {"@daily echo a\\ ", "echo a\\ ", ""},
        {"@daily true # it's 5% done", "true # it's 5", " done\n"},
    };
    struct nl_crontab_line line;
    (void)state;
    for (size_t i = 0; i < COUNT(ROWS); i++) {
        nl_crontab_parse_line(ROWS[i][0], false, &line);
        assert_int_equal(line.kind, NL_CRONTAB_JOB);
        assert_string_equal(line.command, ROWS[i][1]);
        assert_string_equal(line.input, ROWS[i][2]);
    }
}

static void environment_files_follow_pam_env(void **state) {
    static const char *const REFUSED[] = {"A=\"b\" # c", "A=b ", "A=b\\", "A = b", "A"};
    struct nl_crontab_line line;
    (void)state;
    nl_crontab_parse_environment_line(" export A='b \"c\" #d'x", &line);
    assert_int_equal(line.kind, NL_CRONTAB_INVALID);
    nl_crontab_parse_environment_line(" export A='b \"c\" $d'#e", &line);
    assert_string_equal(line.name, "A");
    assert_string_equal(line.value, "b \"c\" $d");
    for (size_t i = 0; i < COUNT(REFUSED); i++) {
        nl_crontab_parse_environment_line(REFUSED[i], &line);
        assert_int_equal(line.kind, NL_CRONTAB_INVALID);
    }
}

static void programs_name_schedules(void **state) {
    static const char *const ROWS[][2] = {
        {"cd /srv && nice -n 19 ./Backup_DB.sh >log 2>&1", "backup-db"},
        {"test -x /usr/sbin/anacron || { cd / && run-parts /etc/cron.daily; }", "run-parts"},
        {"A=/b flock -n /run/x.lock /usr/bin/php /srv/cron.php", "cron"},
        {"abcdefghijklmnopqrstuvw-xyz", "abcdefghijklmnopqrstuvw"},
        {": >log", "job"},
    };
    char program[NL_CRONTAB_PROGRAM_SIZE];
    (void)state;
    for (size_t i = 0; i < COUNT(ROWS); i++) {
        nl_crontab_program(ROWS[i][0], program);
        assert_string_equal(program, ROWS[i][1]);
    }
}

static char findings[2048];

static void record_finding(void *context, const struct nl_crontab_finding *finding) {
    size_t len = strlen(findings);
    (void)context;
    snprintf(findings + len, sizeof findings - len, "%zu %s: %s\n", finding->line,
             finding->is_error ? "error" : "warning", finding->text);
}

static struct nl_crontab_import convert(const char *user, enum nl_cron_tz cron_tz,
                                        const char *text) {
    struct nl_crontab_import import = {.selection = "web",
                                       .timezone = "UTC",
                                       .prefix = "cron",
                                       .user = user,
                                       .notify = "ops",
                                       .cron_tz = cron_tz,
                                       .report = record_finding};
    char *copy = strdup(text);
    findings[0] = '\0';
    assert_int_equal(nl_crontab_convert(&import, copy), NL_OK);
    free(copy);
    return import;
}

static const char *field(const struct nl_crontab_import *import, size_t index, const char *key) {
    return json_string_value(json_object_get(json_array_get(import->schedules, index), key));
}

static void refused_lines_are_named(void **state) {
    static const char *const ROWS[][3] = {
        {"ann", "export A=b", "1 error: the line is neither"},
        {"ann", "A=\"b\" # c", "1 error: a quoted value"},
        {"ann", "\n#\n* * * *", "3 error: the line does not have five"},
        {"ann", "* * * * *", "1 error: the line has no command"},
        {"ann", "0 0 12 * * ? run", "1 error: the line has more than five"},
        {"ann", "0 22-2 * * * run", "1 error: not a valid hour"},
        {"ann", "0 0 * * 1,fri-sun run", "1 error: Debian's cron matches no day"},
        {"ann", "0 0 * * 6-0 run", "1 error: Debian's cron matches no day"},
        {"ann", "0 0 30 2 * run", "1 error: this date does not exist"},
        {"ann", "@often run", "1 error: only @hourly"},
        {"ann", "@daily date +%F", "1 error: cron ends the command"},
        {"ann", "@daily echo ${A%b}", "1 error: cron ends the command"},
        {"ann", "@daily -n run", "1 error: the command starts with an option"},
        {"ann", "@daily root run", "1 error: the command starts with a user"},
        {"ann", "@daily postgres pg_dump db", "1 error: the command starts with a user"},
        {"ann", "@daily echo \xe4", "1 error: the line is not UTF-8"},
        {"ann", "@daily cat%\\", "1 error: the input after %"},
        {"ann", "SHELL=bash\n@daily run", "2 error: SHELL is not"},
        {"ann", "SHELL=/bin/tcsh\n@daily cat%a", "2 error: input after %"},
        {"ann", "HOME=~\n@daily run", "2 error: HOME is not"},
        {"ann", "CRON_TZ=Asia/Tokyo\n@daily run", "2 error: CRON_TZ is set"},
        {NULL, "@daily /bin/run now", "1 error: the time is not followed"},
        {NULL, "@daily run", "1 error: the time is not followed"},
    };
    (void)state;
    for (size_t i = 0; i < COUNT(ROWS); i++) {
        struct nl_crontab_import import = convert(ROWS[i][0], NL_CRON_TZ_UNDECIDED, ROWS[i][1]);
        if (strncmp(findings, ROWS[i][2], strlen(ROWS[i][2])) != 0) {
            fail_msg("%s: %s", ROWS[i][1], findings);
        }
        assert_int_equal(import.errors, 1);
        assert_int_equal(json_array_size(import.schedules), 0);
        nl_crontab_import_close(&import);
    }
}

static void the_longest_command_is_that_of_cron(void **state) {
    char text[2 * NL_CRONTAB_TEXT_SIZE];
    struct nl_crontab_line line;
    (void)state;
    snprintf(text, sizeof text, "@daily a%%%0996d", 0);
    nl_crontab_parse_line(text, false, &line);
    assert_int_equal(strlen(line.input), 997);
    snprintf(text, sizeof text, "@daily a%%%0997d", 0);
    nl_crontab_parse_line(text, false, &line);
    assert_int_equal(line.kind, NL_CRONTAB_INVALID);
}

static void names_survive_edits(void **state) {
    (void)state;
    struct nl_crontab_import before =
        convert("ann", NL_CRON_TZ_USE, "@daily run a\n@daily run b\n@daily run");
    struct nl_crontab_import after =
        convert("ann", NL_CRON_TZ_USE,
                "A=b\n@daily run c\n@hourly run b \n@daily run a\n@weekly run a\n@daily run");
    assert_string_equal(field(&before, 0, "name"), "cron-run-746eab");
    assert_string_equal(field(&after, 2, "name"), "cron-run-746eab");
    assert_string_equal(field(&after, 3, "name"), "cron-run-746eab-2");
    assert_string_equal(field(&after, 1, "name"), field(&before, 1, "name"));
    assert_string_not_equal(field(&after, 0, "name"), field(&after, 1, "name"));
    nl_crontab_import_close(&before);
    nl_crontab_import_close(&after);
}

static void cron_tz_applies_only_on_request(void **state) {
    static const char TEXT[] = "@daily a\nCRON_TZ=Asia/Tokyo\n@daily b\nCRON_TZ=UTC+2\n@daily c";
    (void)state;
    struct nl_crontab_import import = convert("ann", NL_CRON_TZ_USE, TEXT);
    assert_string_equal(field(&import, 0, "timezone"), "UTC");
    assert_string_equal(field(&import, 1, "timezone"), "Asia/Tokyo");
    assert_string_equal(findings, "5 error: CRON_TZ is not the name of a time zone\n");
    nl_crontab_import_close(&import);
    import = convert("ann", NL_CRON_TZ_IGNORE, TEXT);
    assert_string_equal(field(&import, 1, "timezone"), "UTC");
    assert_string_equal(findings, "");
    nl_crontab_import_close(&import);
}

static void passwords_get_a_warning_without_their_value(void **state) {
    (void)state;
    struct nl_crontab_import import =
        convert("ann", NL_CRON_TZ_USE,
                "PGPASSFILE=/etc/p\nURL=https://a:8/b@c\nPGPASSWORD=hunter2\n"
                "DB=pg://u:hunter2@h/d\n@daily mysql --password=hunter2");
    assert_ptr_equal(strstr(findings, "3 warning: PGPASSWORD seems"), findings);
    assert_non_null(strstr(findings, "4 warning: DB seems"));
    assert_non_null(strstr(findings, "5 warning: the command seems"));
    assert_null(strstr(findings, "hunter2"));
    assert_int_equal(import.errors, 0);
    nl_crontab_import_close(&import);
}

static void surprising_lines_get_a_warning(void **state) {
    (void)state;
    struct nl_crontab_import import =
        convert("ann", NL_CRON_TZ_USE,
                "RANDOM_DELAY=30\n@daily echo 50% full\n@daily echo 50%\n@daily echo 50\\%");
    assert_ptr_equal(strstr(findings, "1 warning: cronie obeys RANDOM_DELAY"), findings);
    assert_non_null(strstr(findings, "2 warning: the command ends at the first %"));
    assert_non_null(strstr(findings, "3 warning: the command ends at the first %"));
    assert_null(strstr(findings, "4 warning"));
    assert_int_equal(json_array_size(import.schedules), 3);
    nl_crontab_import_close(&import);
}

static void yaml_has_crons_defaults_and_the_comments(void **state) {
    (void)state;
    struct nl_crontab_import import =
        convert(NULL, NL_CRON_TZ_USE,
                "# Header\n\n # Backup\xe2\x80\xa8x: \xff\n0\t2 * * sun-sun root run\n"
                "SHELL=/bin/bash\nMAILTO=''\n@reboot ann cat%EOF\n");
    char *yaml = nl_crontab_yaml(&import);
    assert_string_equal(yaml,
                        "schedules:\n"
                        "  # Backup?x: ?\n"
                        "  - name: cron-run-69fcf5\n"
                        "    selection: web\n"
                        "    cron: '0 2 * * sun-sun'\n"
                        "    timezone: UTC\n"
                        "    overlap: allow\n"
                        "    missed: skip\n"
                        "    spec:\n"
                        "      cmd: run\n"
                        "      shell: /bin/sh\n"
                        "      working_dir: /root\n"
                        "      env:\n"
                        "        - HOME=/root\n"
                        "        - LOGNAME=root\n"
                        "        - SHELL=/bin/sh\n"
                        "        - 'PATH=/usr/bin:/bin'\n"
                        "    notify:\n"
                        "      targets: [ops]\n"
                        "      output: true\n"
                        "\n"
                        "  - name: cron-cat-8406f8\n"
                        "    selection: web\n"
                        "    when: boot\n"
                        "    spec:\n"
                        "      cmd: |-\n"
                        "        exec <<'EOF1'\n"
                        "        EOF\n"
                        "        EOF1\n"
                        "        cat\n"
                        "      shell: /bin/bash\n"
                        "      as_user: ann\n"
                        "      env: [SHELL=/bin/bash, 'PATH=/usr/bin:/bin', MAILTO=]\n");
    free(yaml);
    nl_crontab_import_close(&import);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(variables_follow_crons_quoting),
        cmocka_unit_test(percent_signs_split_command_and_input),
        cmocka_unit_test(environment_files_follow_pam_env),
        cmocka_unit_test(programs_name_schedules),
        cmocka_unit_test(refused_lines_are_named),
        cmocka_unit_test(the_longest_command_is_that_of_cron),
        cmocka_unit_test(names_survive_edits),
        cmocka_unit_test(cron_tz_applies_only_on_request),
        cmocka_unit_test(passwords_get_a_warning_without_their_value),
        cmocka_unit_test(surprising_lines_get_a_warning),
        cmocka_unit_test(yaml_has_crons_defaults_and_the_comments),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
