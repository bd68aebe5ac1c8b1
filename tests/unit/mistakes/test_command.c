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
#include "common/mistakes/command_parameters.h"
#include "common/proto/display.h"
#include "common/proto/messages.h"
#include "tests/unit/mistakes/spec.h"

#define MINOR NL_MISTAKE_MINOR
#define HARMFUL NL_MISTAKE_HARMFUL

struct mistake_case {
    const char *command;
    enum nl_mistake_level level;
    const char *part;  // of the text or the fix
};

static struct nl_mistakes check(const Nodelink__V1__TaskSpec *spec,
                                const Nodelink__V1__JobSet *job) {
    struct nl_mistakes found = {0};
    nl_mistakes_of_command(spec, &(struct nl_command_context){.field = "cmd", .job = job}, &found);
    return found;
}

static void expect_spec(const Nodelink__V1__TaskSpec *spec, const Nodelink__V1__JobSet *job,
                        enum nl_mistake_rule rule, enum nl_mistake_level level, const char *part) {
    const struct nl_mistakes found = check(spec, job);
    const struct nl_mistake *m = &found.items[0];
    if (found.count != 1 || m->rule != rule || m->level != level ||
        (strstr(m->text, part) == NULL && strstr(m->fix, part) == NULL)) {
        fail_msg("%s: %zu found, level %d: %s; %s", spec->cmd, found.count, m->level, m->text,
                 m->fix);
    }
    assert_string_equal(m->field, "cmd");
}

static void expect_none(const Nodelink__V1__TaskSpec *spec, const Nodelink__V1__JobSet *job) {
    const struct nl_mistakes found = check(spec, job);
    if (found.count != 0) {
        fail_msg("%s: %s", spec->cmd, found.items[0].text);
    }
}

static void expect_all(enum nl_mistake_rule rule, const struct mistake_case *cases, size_t n,
                       const Nodelink__V1__JobSet *job) {
    for (size_t i = 0; i < n; i++) {
        const Nodelink__V1__TaskSpec spec = spec_of(cases[i].command);
        expect_spec(&spec, job, rule, cases[i].level, cases[i].part);
    }
}

static void expect_correct(const char *const *commands, size_t n, const Nodelink__V1__JobSet *job) {
    for (size_t i = 0; i < n; i++) {
        const Nodelink__V1__TaskSpec spec = spec_of(commands[i]);
        expect_none(&spec, job);
    }
}

static void bash_syntax(void **state) {
    (void)state;
    static const struct mistake_case WRONG[] = {
        {"#!/bin/sh\ncheck &>/dev/null", HARMFUL, "#!/bin/bash, or write >FILE"},
        {"\n#!/usr/bin/env -S sh -e\n[[ -e a ]]", HARMFUL, "#!/bin/bash"},
        {"#!/bin/sh\na |& b", MINOR, "|& needs bash"},
        {"argv:sh -ec `source a`", HARMFUL, "bash -c"},
        {"sudo /bin/sh -c 'a &>b'", HARMFUL, "bash -c"},
        {"argv:/bin/sh -c `#!/bin/sh\nsource a` script x", HARMFUL, "#!/bin/bash"},
    };
    static const char *const CORRECT[] = {
        "check &>/dev/null",
        "#!/bin/bash -e\n[[ -e a ]]",
        "#!/usr/bin/python3\nsource = [[1]]",
        "argv:/bin/sh -c `source a` script x",
        "argv:bash -c `a &>b`",
        "argv:docker exec c sh -c `a &>b`",
        "SHELL=/bin/bash\nbackup",
        "echo 's/(a)/\\1/' >script.sed",
        "#!/bin/sh\necho 'a\\tb'",
    };
    expect_all(NL_RULE_BASH_SYNTAX, WRONG, COUNT(WRONG), NULL);
    expect_correct(CORRECT, COUNT(CORRECT), NULL);
}

static void bash_syntax_depends_on_the_spec(void **state) {
    (void)state;
    Nodelink__V1__TaskSpec spec = spec_of("a &>b");
    spec.shell = nl_message_text("/bin/sh");
    expect_spec(&spec, NULL, NL_RULE_BASH_SYNTAX, HARMFUL, "--shell bash");
    spec = spec_of("a &>b");
    spec.login = true;
    expect_none(&spec, NULL);

    char *env[] = {nl_message_text("HOSTNAME=web")};
    spec = spec_of("echo $HOSTNAME");
    spec.shell = nl_message_text("sh");
    spec.env = env;
    spec.n_env = 1;
    expect_none(&spec, NULL);
}

static void changes_of_the_shell(void **state) {
    (void)state;
    static const char *const CHANGED[] = {"#!/bin/bash -e\na", "a &>b", "echo 'a\\nb' >c"};
    static const char *const SAME[] = {"#!/bin/sh\necho 'a\\n'", "printf 'a\\n'", "echo '\\.php'",
                                       "argv:echo a\\n"};
    for (size_t i = 0; i < COUNT(CHANGED); i++) {
        const Nodelink__V1__TaskSpec spec = spec_of(CHANGED[i]);
        assert_non_null(nl_command_shell_change(&spec));
    }
    for (size_t i = 0; i < COUNT(SAME); i++) {
        const Nodelink__V1__TaskSpec spec = spec_of(SAME[i]);
        assert_null(nl_command_shell_change(&spec));
    }
}

static void scripts_are_checked_without_their_wrapper(void **state) {
    (void)state;
    Nodelink__V1__TaskSpec spec = script_spec_of("/bin/bash", "a &>b");
    expect_none(&spec, NULL);
    spec = script_spec_of("/usr/bin/sh", "a &>b");
    expect_spec(&spec, NULL, NL_RULE_BASH_SYNTAX, HARMFUL, "#!/bin/bash");
    spec = script_spec_of("/bin/bash", "rm -rf /*");
    expect_spec(&spec, NULL, NL_RULE_EMPTY_VALUE, HARMFUL, "/*");
    spec = script_spec_of("/usr/bin/python3", "rm -rf /*");
    expect_none(&spec, NULL);
    spec = spec_of("argv:/bin/sh -c `" NL_SCRIPT_FROM_VERIFIED_INPUT "` script 1 ab /bin/sh | x");
    expect_none(&spec, NULL);
    spec = spec_of("argv:rm a && b");
    spec.builtin = nl_message_text("send");
    expect_none(&spec, NULL);
}

static void no_shell(void **state) {
    (void)state;
    static const struct mistake_case WRONG[] = {
        {"argv:rm -rf cache && ls keep", HARMFUL, "-- 'rm -rf cache && ls keep'"},
        {"argv:ps -ef | grep x", HARMFUL, "'|'"},
        {"argv:ls -t | head", HARMFUL, "'|'"},
        {"argv:grep a f | wc", HARMFUL, "'|'"},
        {"argv:a ; b", HARMFUL, "';'"},
        {"argv:rm a; ls b", HARMFUL, "'a;'"},
        {"argv:echo a; echo b", HARMFUL, "'a;'"},
        {"argv:touch /a; /b", HARMFUL, "'/a;'"},
        {"argv:find . -exec a {} ; ; b", HARMFUL, "';'"},
        {"argv:echo 1 > /proc/x", HARMFUL, "'>'"},
        {"argv:a >>/var/log/a", HARMFUL, "'>>/var/log/a'"},
        {"argv:a 2>&1", HARMFUL, "'2>&1'"},
        {"argv:mysql db < dump.sql", HARMFUL, "'<'"},
        {"argv:nohup a &", HARMFUL, "'&'"},
        {"argv:env TOKEN=secret a | b", HARMFUL, "-- 'COMMAND LINE'"},
        {"argv:grep -c `'a b'` f", MINOR, "the quotes in 'a b'"},
        {"argv:find /x -name \"f*\"", MINOR, "only once"},
        {"argv:rm -f dir/*.gz", HARMFUL, "-- 'rm -f dir/*.gz'"},
        {"argv:sudo -u app mkdir a/{b,c}", HARMFUL, "one file name"},
        {"argv:grep error /var/log/*.log", HARMFUL, "one file name"},
        {"argv:grep --include *.log /api/.* logs", MINOR, "one file name"},
        {"argv:cat page?id=1", MINOR, "one file name"},
        {"argv:ls ~", HARMFUL, "home directory"},
        {"argv:deploy --config ~/app.conf", MINOR, "home directory"},
        {"argv:echo `on $HOSTNAME`", MINOR, "'$HOSTNAME'"},
        {"argv:deploy --host=${NODELINK_AGENT_ID}", MINOR, "'${NODELINK_AGENT_ID}'"},
        {"argv:kill `$(pidof a)`", MINOR, "'$(pidof a)'"},
        {"argv:TOKEN=secret deploy", MINOR, "'TOKEN=...'"},
        {"argv:cd /srv", MINOR, "part of a shell"},
        {"argv:sudo source a", MINOR, "part of a shell"},
        {"argv:`ls -l`", MINOR, "name of the program"},
    };
    expect_all(NL_RULE_NO_SHELL, WRONG, COUNT(WRONG), NULL);
}

static void no_shell_is_often_right(void **state) {
    (void)state;
    static const char *const CORRECT[] = {
        "argv:grep \"error\" log.json",
        "argv:tr -d '",
        "argv:sed s/'a'/'b'/ f",
        "argv:find /var -name *.gz -exec rm {} ; -print",
        "argv:find . -exec a {} ; -o -exec b {} ;",
        "argv:grep a.*b f",
        "argv:grep -F && notes",
        "argv:grep -A 3 /api/.* log",
        "argv:tr | ,",
        "argv:tr ; x",
        "argv:awk -F | `{print $1, $NF}` f",
        "argv:expr 1 > 2",
        "argv:dpkg --compare-versions 1 < 2",
        "argv:sh -c `ls *.gz | wc >$HOME/n`",
        "argv:su - app -c $HOME/run",
        "argv:apt-get install linux-*",
        "argv:systemctl status php*",
        "argv:rsync --exclude *.o a b:~/c",
        "argv:du --exclude *.o --exclude=*.a .",
        "argv:cut -d ; file",
        "argv:sort -t | file",
        "argv:docker exec c sh -c $CMD",
        "argv:ssh host ls | wc",
        "argv:pip install a>=1 >=2",
        "argv:echo <b>a</b> -> 5$",
        "argv:usermod -p $6$AB$CD app",
        "argv:dpkg-query -W -f `${Package} ${Version}`",
        "argv:dpkg-query -W -f=${Version} bash",
        "argv:ls /srv/{a},{b}",
        "argv:ls Main$Inner.class [id].js",
        "argv:`/opt/My App/run` a",
    };
    expect_correct(CORRECT, COUNT(CORRECT), NULL);
}

static void cron_escape(void **state) {
    (void)state;
    static const struct mistake_case WRONG[] = {
        {"if [ \"$(date \"+\\%u\")\" -le 7 ]; then a; fi", HARMFUL, "without the backslash"},
        {"tar cf a-`date '+\\%F'`.tar b", HARMFUL, "only cron turns \\% into %"},
        {"argv:date +\\%F", HARMFUL, "only cron"},
        {"argv:bash -c `date '+\\%F'`", HARMFUL, "only cron"},
        {"backup --name 'db-\\%Y'", MINOR, "only cron"},
        {"*/5 2,4 * jan mon-fri backup", HARMFUL, "--cron"},
        {"argv:0 2 * * * backup", HARMFUL, "--cron"},
        {"@daily backup", HARMFUL, "schedule import"},
    };
    static const char *const CORRECT[] = {
        "date +\\%F \"+%F\" \"+\\\\%F\"",
        "tar cf \"a-$(date +\\%F).tar\" b",
        "argv:sh -c `date +\\%F`",
        "sed 's%a\\%%b%' f",
        "psql -c \"select 1 where a like '5\\%'\"",
        "pdflatex '\\def\\a{5\\%}'",
        "echo '@daily a \\%F' | crontab -",
        "cat >f <<E\n0 2 * * * date '+\\%F'\nE",
        "7z a b c d e",
    };
    expect_all(NL_RULE_CRON_ESCAPE, WRONG, COUNT(WRONG), NULL);
    expect_correct(CORRECT, COUNT(CORRECT), NULL);
}

static const Nodelink__V1__JobSet *example_job(void) {
    static const char *const NAMES[] = {"dir", "user", "app-name", "name"};
    static Nodelink__V1__JobParameter parameters[COUNT(NAMES)], *list[COUNT(NAMES)];
    static Nodelink__V1__JobSet job = NODELINK__V1__JOB_SET__INIT;
    for (size_t i = 0; i < COUNT(NAMES); i++) {
        nodelink__v1__job_parameter__init(&parameters[i]);
        parameters[i].name = nl_message_text(NAMES[i]);
        list[i] = &parameters[i];
    }
    parameters[1].has_default = true;
    job.parameters = list;
    job.n_parameters = COUNT(list);
    return &job;
}

static void parameter_spelling(void **state) {
    (void)state;
    static const struct mistake_case WRONG[] = {
        {"argv:ls {{dir}}", HARMFUL, "write {dir}"},
        {"argv:ls `{{ dir }}`", HARMFUL, "{{ dir }} does not"},
        {"argv:ls /a/${dir}", HARMFUL, "${dir} does not"},
        {"argv:ls $DIR", HARMFUL, "$DIR does not"},
        {"argv:ls %dir%", HARMFUL, "%dir% does not"},
        {"argv:ls <dir>", HARMFUL, "<dir> does not"},
        {"argv:ls @option.dir@", HARMFUL, "@option.dir@ does not"},
        {"argv:ls ${option.dir}", HARMFUL, "${option.dir} does not"},
        {"argv:ls ${params.dir}", HARMFUL, "${params.dir} does not"},
        {"argv:ls `${{ inputs.dir }}`", HARMFUL, "${{ inputs.dir }} does not"},
        {"ls $RD_OPTION_DIR", HARMFUL, "write \"$NODELINK_PARAM_DIR\""},
        {"ls {dir}", HARMFUL, "write \"$NODELINK_PARAM_DIR\""},
        {"ls \"$dir\"", HARMFUL, "$dir does not"},
        {"ls $NODELINK_PARAM_dir", HARMFUL, "write \"$NODELINK_PARAM_DIR\""},
        {"sed \"s/{{dir}}/$NODELINK_PARAM_DIR/\" f", MINOR, "{{dir}} does not"},
        {"ls $APP_NAME", HARMFUL, "write \"$NODELINK_PARAM_APP_NAME\""},
        {"argv:sh -c `ls $dir` sh {dir}", HARMFUL, "write \"$NODELINK_PARAM_DIR\""},
    };
    static const char *const CORRECT[] = {
        "argv:ls {dir} --user={user} {app-name}",
        "argv:sh -c `dir=$1; ls ${dir}` sh {dir}",
        "argv:docker inspect -f {{.Name}} {name}",
        "argv:awk -v dir={dir} `{print $dir}`",
        "ls \"$NODELINK_PARAM_DIR\" \"${NODELINK_PARAM_APP_NAME}\" $directory $USER",
        "dir=\"$NODELINK_PARAM_DIR\"; ls \"$dir\"",
        "for dir in a b; do ls ${dir}; done",
        "jq '{name}' \"$NODELINK_PARAM_NAME\"",
        "docker ps --format '{{.Name}}'",
    };
    expect_all(NL_RULE_PARAMETER_SPELLING, WRONG, COUNT(WRONG), example_job());
    expect_correct(CORRECT, COUNT(CORRECT), example_job());
    Nodelink__V1__TaskSpec spec = script_spec_of("/bin/bash", "ls {dir}");
    expect_none(&spec, example_job());
    spec = spec_of("argv:ls {{dir}}");
    expect_none(&spec, NULL);
    char *env[] = {nl_message_text("A={other}"), nl_message_text("DIR=/srv/{dir}")};
    spec = spec_of("argv:ls {dir}");
    spec.env = env;
    spec.n_env = 1;
    expect_none(&spec, example_job());
    spec.n_env = 2;
    expect_spec(&spec, example_job(), NL_RULE_PARAMETER_SPELLING, HARMFUL, "{dir} in an env");
    spec.n_env = 0;
    spec.working_dir = nl_message_text("/srv/{dir}");
    expect_spec(&spec, example_job(), NL_RULE_PARAMETER_SPELLING, HARMFUL, "{dir} in the work");
}

static void parameter_as_code(void **state) {
    (void)state;
    static const struct mistake_case WRONG[] = {
        {"argv:python3 -c print({dir})", HARMFUL, "--choice"},
        {"python3 -c \"print($NODELINK_PARAM_DIR)\"", HARMFUL, "parameter dir"},
        {"eval \"${NODELINK_PARAM_DIR}\"", HARMFUL, "parameter dir"},
        {"sudo sh -c \"ls $NODELINK_PARAM_DIR\"", HARMFUL, "parameter dir"},
        {"ssh db ls \"$NODELINK_PARAM_DIR\"", HARMFUL, "parameter dir"},
        {"case \"$NODELINK_PARAM_DIR\" in a|b) ssh db ls \"$NODELINK_PARAM_DIR\";; esac", MINOR,
         "parameter dir"},
    };
    static const char *const CORRECT[] = {
        "sh -c 'ls \"$NODELINK_PARAM_DIR\"'",
        "sh -c 'ls \"$1\"' sh \"$NODELINK_PARAM_DIR\"",
        "python3 -c 'import sys' \"$NODELINK_PARAM_DIR\"",
        "ssh \"$NODELINK_PARAM_NAME\" uptime",
        "eval \"$(ssh-agent)\"; make \"DIR=$NODELINK_PARAM_DIR\"",
    };
    expect_all(NL_RULE_PARAMETER_AS_CODE, WRONG, COUNT(WRONG), example_job());
    expect_correct(CORRECT, COUNT(CORRECT), example_job());
}

static void empty_value(void **state) {
    (void)state;
    static const struct mistake_case WRONG[] = {
        {"argv:rm -rf ``", HARMFUL, "'' of rm is empty"},
        {"argv:pkill -f ``", HARMFUL, "is empty"},
        {"argv:systemctl restart ``", MINOR, "${NAME:?}"},
        {"argv:deploy --version ``", MINOR, "is empty"},
        {"deploy --version=", MINOR, "'--version=' of deploy"},
        {"argv:docker pull registry/app:", MINOR, "without a value"},
        {"apt-get install -y nginx=", MINOR, "without a value"},
        {"pip install app==", MINOR, "without a value"},
        {"sudo rm -rf /srv/app//cache", HARMFUL, "two slashes"},
        {"ls /srv//cache", MINOR, "two slashes"},
        {"rm -rf /*", HARMFUL, "whole file system"},
        {"argv:rm -rf /", HARMFUL, "whole file system"},
        {"chown -R app /", HARMFUL, "whole file system"},
        {"rsync -a --delete new/ /", HARMFUL, "whole file system"},
        {"argv:bash -c `cd  && rm -r a`", HARMFUL, "cd has no directory"},
        {"cd ; make", HARMFUL, "cd has no directory"},
        {"rm -rf ", MINOR, "rm has no file"},
    };
    static const char *const CORRECT[] = {
        "argv:sed -i `` s/a/b/ f",
        "argv:ssh-keygen -N `` -f key",
        "argv:cut -d `` f",
        "argv:echo ``",
        "argv:grep -c `` f",
        "argv:git config user.name ``",
        "argv:adduser --gecos `` app",
        "deploy '' --tag=''",
        "git show --format= HEAD; ps -o pid=; echo --a=",
        "docker cp a c:; chown app: f; scp a host:",
        "curl http://a//b; ls //server/share /; rm \"$a//b\"",
        "mv a /; chmod 755 /; rsync -a --delete / /mnt",
        "cd && ls; cd; ls | xargs rm -f",
    };
    expect_all(NL_RULE_EMPTY_VALUE, WRONG, COUNT(WRONG), NULL);
    expect_correct(CORRECT, COUNT(CORRECT), NULL);
}

static void empty_settings(void **state) {
    (void)state;
    struct nl_mistakes found = {};
    nl_mistakes_of_env_flag("A=b=", &found);
    nl_mistakes_of_env_flag("http_proxy=", &found);
    assert_int_equal(found.count, 0);
    nl_mistakes_of_env_flag("VERSION=", &found);
    assert_int_equal(found.items[0].level, MINOR);
    assert_non_null(strstr(found.items[0].text, "variable VERSION"));

    Nodelink__V1__Label value = NODELINK__V1__LABEL__INIT, *values[] = {&value};
    Nodelink__V1__TaskSpec spec = spec_of("");
    spec.job_parameters = values;
    spec.n_job_parameters = 1;
    value.key = nl_message_text("dir");
    expect_spec(&spec, example_job(), NL_RULE_EMPTY_VALUE, HARMFUL, "parameter dir");
    value.key = nl_message_text("user");  // its default is empty
    expect_none(&spec, example_job());
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(bash_syntax),
        cmocka_unit_test(bash_syntax_depends_on_the_spec),
        cmocka_unit_test(scripts_are_checked_without_their_wrapper),
        cmocka_unit_test(changes_of_the_shell),
        cmocka_unit_test(no_shell),
        cmocka_unit_test(no_shell_is_often_right),
        cmocka_unit_test(cron_escape),
        cmocka_unit_test(parameter_spelling),
        cmocka_unit_test(parameter_as_code),
        cmocka_unit_test(empty_value),
        cmocka_unit_test(empty_settings),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
