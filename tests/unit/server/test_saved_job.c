// Tests the validation of saved jobs, and that a parameter value cannot escape from its argument.

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>

#include <cmocka.h>

#include "common/base/err.h"
#include "common/proto/display.h"
#include "server/jobs/saved_job.h"

enum { ARGV_MAX = 8, PARAMETERS_MAX = 3, PARAMETER_SIZE = 5 };

static const char WRAPPER[] = NL_SCRIPT_FROM_ARGUMENT;

// The argv that `job set -- -` creates for a bash script.
#define SCRIPT(text) \
    { "/bin/sh", "-c", WRAPPER, "script", text, "/bin/bash" }
#define PYTHON(text) \
    { "/bin/sh", "-c", WRAPPER, "script", ("#!/bin/python3\n" text), "/bin/python3" }
// A shell line, which has no argv.
#define LINE(text) \
    { NULL, text }

struct job {
    const char *argv[ARGV_MAX];
    const char *parameters[PARAMETERS_MAX][PARAMETER_SIZE];  // name, default, choices
};

// Builds a JobSet message in static storage, which the next call overwrites.
static Nodelink__V1__JobSet *make(const struct job *of) {
    static Nodelink__V1__JobSet job;
    static Nodelink__V1__TaskSpec spec;
    static Nodelink__V1__JobParameter parameters[PARAMETERS_MAX], *pointers[PARAMETERS_MAX];
    nodelink__v1__job_set__init(&job);
    nodelink__v1__task_spec__init(&spec);
    job.name = (char *)"j";
    job.spec = &spec;
    spec.argv = (char **)(uintptr_t)of->argv;
    while (spec.n_argv < ARGV_MAX && of->argv[spec.n_argv] != NULL) {
        spec.n_argv++;
    }
    if (of->argv[0] == NULL && of->argv[1] != NULL) {
        spec.cmd = (char *)(uintptr_t)of->argv[1];
    }
    job.parameters = pointers;
    for (size_t i = 0; i < PARAMETERS_MAX && of->parameters[i][0] != NULL; i++) {
        Nodelink__V1__JobParameter *p = pointers[i] = &parameters[i];
        nodelink__v1__job_parameter__init(p);
        p->name = (char *)(uintptr_t)of->parameters[i][0];
        p->has_default = of->parameters[i][1] != NULL;
        p->default_value =
            p->has_default ? (char *)(uintptr_t)of->parameters[i][1] : p->default_value;
        p->choices = (char **)(uintptr_t)&of->parameters[i][2];
        while (p->n_choices < 3 && p->choices[p->n_choices] != NULL) {
            p->n_choices++;
        }
        job.n_parameters++;
    }
    return &job;
}

static void test_what_can_be_one(void **state) {
    static const struct {
        struct job job;
        const char *why;  // the expected error; NULL: the job is valid
    } rows[] = {
        {{{"uptime"}, {{0}}}, NULL},
        {{{"tar", "c", "{dir}"}, {{"dir"}}}, NULL},
        {{{"tar", "c", "{dri}"}, {{"dir"}}}, "not used by the command"},
        {{{"awk", "{print}"}, {{0}}}, NULL},
        {{{"{prog}", "x"}, {{"prog"}}}, "selects the program"},
        {{{"{prog}", "x"}, {{"prog", NULL, "ls", "df"}}}, NULL},
        {{{"ls", "{d}"}, {{"d", "/a", "/b"}}}, "not one of its choices"},
        {{{"ls", "{d}"}, {{"d"}, {"d"}}}, "declared twice"},
        {{{"ls", "{a b}"}, {{"a b"}}}, "a name must have"},
        {{{"sh", "-c", "ls {d}"}, {{"d"}}}, "a shell would"},
        {{{"env", "A=1", "/bin/bash", "-l", "-ec", "ls {d}"}, {{"d"}}}, "a shell would"},
        {{{"sh", "-c", "ls \"$1\"", "sh", "{d}"}, {{"d"}}}, NULL},
        {{SCRIPT("ls {d}"), {{"d"}}}, "the script would execute"},
        {{SCRIPT("ls ${d}"), {{"d", "/x"}}}, "the script would execute"},
        {{SCRIPT("ls {d}"), {{"d", NULL, "-l", "-a"}}}, NULL},
        {{SCRIPT("ls {d} /srv/${d}"), {{"d", NULL, "a", "b"}}}, "the script's ${d}"},
        {{SCRIPT("ls {d} ${dir} $d"), {{"d", NULL, "a", "b"}}}, NULL},
        {{LINE("ls"), {{"d"}}}, "not used by the command"},
        {{{"/opt/deploy"}, {{"d"}}}, NULL},
        {{LINE("cd /srv && make install"), {{"d"}}}, NULL},
        {{{"/opt/deploy", "{dri}"}, {{"dir"}}}, "not used by the command"},
        {{{"/opt/deploy", ""}, {{"d"}}}, "not used by the command"},
        {{LINE("/opt/deploy "), {{"d"}}}, "not used by the command"},
        {{LINE("/opt/stop; rm -rf /releases/"), {{"d"}}}, "not used by the command"},
        {{{"sh", "-c", "systemctl stop app-"}, {{"d"}}}, "not used by the command"},
        {{{"/opt/deploy"}, {{"a.b"}, {"a-b"}}}, "have the same variable"},
        {{SCRIPT("d=\"$NODELINK_PARAM_D\"; ls \"${d}\""), {{"d"}}}, NULL},
        {{SCRIPT("d=\"$NODELINK_PARAM_D\"; ls {d}"), {{"d"}}}, "the script would execute"},
        {{PYTHON("d = environ['NODELINK_PARAM_D']; f'{d}'"), {{"d"}}}, NULL},
        {{PYTHON("d = '{d}'"), {{"d"}}}, "the script would execute"},
        {{LINE("sed \"s/{{d}}/$NODELINK_PARAM_D/\" f"), {{"d"}}}, NULL},
        {{SCRIPT("ls \"$NODELINK_PARAM_D\""), {{"d"}}}, NULL},
        {{LINE("ls \"$NODELINK_PARAM_MY_DIR\""), {{"my-dir"}}}, NULL},
        {{LINE("d=$NODELINK_PARAM_D; ls \"${d}\""), {{"d"}}}, NULL},
        {{LINE("ls {d}"), {{"d", NULL, "a", "b"}}}, "write \"$NODELINK_PARAM_D\""},
        {{LINE("ls $NODELINK_PARAM_DD"), {{"d"}}}, "not used by the command"},
        {{LINE("ls $NODELINK_PARAM_D $NODELINK_PARAM_d"), {{"d"}}}, "uses $NODELINK_PARAM_d, but"},
        {{LINE("ls $NODELINK_PARAM_A_B"), {{"a.b"}, {"a-b"}}}, "have the same variable"},
        {{{"ls", "{a.b}", "{a-b}"}, {{"a.b"}, {"a-b"}}}, NULL},
    };
    (void)state;
    for (size_t i = 0; i < sizeof rows / sizeof rows[0]; i++) {
        char why[NL_SAVED_JOB_WHY] = "";
        bool ok = nl_saved_job_ok(make(&rows[i].job), why);
        assert_int_equal(ok, rows[i].why == NULL);
        if (rows[i].why != NULL && strstr(why, rows[i].why) == NULL) {
            fail_msg("row %zu: %s", i, why);
        }
    }
}

static const struct {
    struct job job;
    const char *given[4];  // alternating names and values
    const char *line;      // expected arguments, each in [], and variables in <>; or the error
} REQUESTS[] = {
    {{{"ls", "{d}"}, {{"d"}}}, {"d", "/a b; id"}, "[ls][/a b; id]"},
    {{{"ls", "{d}"}, {{"d", "/x"}}}, {NULL}, "[ls][/x]"},
    {{{"ls", "{d}"}, {{"d"}}}, {NULL}, "job j needs d=VALUE"},
    {{{"ls", "{d}"}, {{"d"}}}, {"e", "1"}, "job j has no parameter e"},
    {{{"ls", "{d}"}, {{"d"}}}, {"d", "1", "d", "2"}, "job j: d is given twice"},
    {{{"ls", "{d}"}, {{"d"}}}, {"d", "{d}{e}"}, "[ls][{d}{e}]"},
    {{{"cp", "{a}{b}", "x{b}/{a}{c}"}, {{"a"}, {"b", ""}}}, {"a", "1", "b", ""}, "[cp][1][x/1{c}]"},
    {{{"tar", "{d}"}, {{"d"}}},
     {"d", "--to-command=id"},
     "job j: d can't begin with '-': the command would treat it as an option"},
    {{{"tar", "{a}{b}"}, {{"a", ""}, {"b"}}},
     {"a", "", "b", "-x"},
     "job j: b can't begin with '-': the command would treat it as an option"},
    {{{"ls", "/a/{d}"}, {{"d", "x"}}},
     {"d", ""},
     "job j: the parameter d is empty, as if a variable was not set; give it a value, or if this "
     "is intended, add --no-warn empty-value (in YAML and JSON, the list no_warn) [empty-value]"},
    {{{"python3", "-c", "print({n})"}, {{"n", "1"}}},
     {"n", "2"},
     "job j: a program would run the value of n as code; ask an administrator to save the job "
     "with a list of choices [parameter-as-code]"},
    {{{"python3", "-c", "print({n})"}, {{"n", "1"}}}, {NULL}, "[python3][-c][print(1)]"},
    {{{"/opt/deploy"}, {{"d", "a b"}}}, {NULL}, "[/opt/deploy]<NODELINK_PARAM_D=a b>"},
    {{{"/opt/deploy"}, {{"d"}}},
     {"d", "-x"},
     "job j: d can't begin with '-': the command would treat it as an option"},
    {{SCRIPT("d={d}; ls ${d} {e}"), {{"d", NULL, "a"}, {"e", NULL, "b"}}},
     {"d", "a", "e", "b"},
     "[/bin/sh][-c][" NL_SCRIPT_FROM_ARGUMENT "][script][d=a; ls ${d} b][/bin/bash]"},
    {{{"tar", "-C{d}"}, {{"d"}}}, {"d", "-x"}, "[tar][-C-x]"},
    {{{"ls", "{d}"}, {{"d", NULL, "-l", "-a"}}}, {"d", "-l"}, "[ls][-l]"},
    {{{"ls", "{d}"}, {{"d", NULL, "-l", "-a"}}}, {"d", "-R"}, "job j: d must be one of -l, -a"},
    {{SCRIPT("ls {d}"), {{"d", "/x"}}},
     {"d", "; id"},
     "job j: its script would execute the value of d; ask an administrator to save the job "
     "with a list of choices"},
    {{SCRIPT("ls {d}"), {{"d", "/x"}}},
     {NULL},
     "[/bin/sh][-c][" NL_SCRIPT_FROM_ARGUMENT "][script][ls /x][/bin/bash]"},
    {{SCRIPT("ls /srv/${d}"), {{"d", NULL, "a", "b"}}},
     {"d", "a"},
     "job j: parameter d would replace the braces in the script's ${d}; ask an administrator "
     "to correct the script"},
    {{LINE("ls \"$NODELINK_PARAM_D\" $NODELINK_PARAM_E"), {{"d"}, {"e", "x"}}},
     {"d", "a b; $(id)"},
     "<NODELINK_PARAM_D=a b; $(id)><NODELINK_PARAM_E=x>"},
    {{LINE("tar c \"$NODELINK_PARAM_D\""), {{"d"}}},
     {"d", "--to-command=id"},
     "job j: d can't begin with '-': the command would treat it as an option"},
    {{LINE("tar c $NODELINK_PARAM_D"), {{"d"}}}, {"d", "/a-b"}, "<NODELINK_PARAM_D=/a-b>"},
    {{LINE("tar c $NODELINK_PARAM_D"), {{"d"}}},
     {"d", "x --to-command=id"},
     "job j: d can't contain spaces or shell characters, because the job uses its variable "
     "without double quotes; ask an administrator to add them"},
    {{LINE("ls $NODELINK_PARAM_D"), {{"d", NULL, "-l -a"}}},
     {"d", "-l -a"},
     "<NODELINK_PARAM_D=-l -a>"},
};

static void test_what_a_request_means(void **state) {
    (void)state;
    for (size_t i = 0; i < sizeof REQUESTS / sizeof REQUESTS[0]; i++) {
        Nodelink__V1__TaskSpec asked = NODELINK__V1__TASK_SPEC__INIT, *got;
        Nodelink__V1__Label labels[2], *pointers[2];
        char text[NL_SAVED_JOB_WHY] = "";
        asked.job = (char *)"j";
        asked.agent_id = (char *)"a1";
        asked.job_parameters = pointers;
        for (size_t k = 0; k < 4 && REQUESTS[i].given[k] != NULL; k += 2) {
            Nodelink__V1__Label *label = pointers[asked.n_job_parameters] =
                &labels[asked.n_job_parameters];
            nodelink__v1__label__init(label);
            label->key = (char *)(uintptr_t)REQUESTS[i].given[k];
            label->value = (char *)(uintptr_t)REQUESTS[i].given[k + 1];
            asked.n_job_parameters++;
        }
        int rv = nl_saved_job_fill(make(&REQUESTS[i].job), &asked, &got, text);
        for (size_t k = 0; rv == NL_OK && k < got->n_argv; k++) {
            size_t len = strlen(text);
            snprintf(text + len, sizeof text - len, "[%s]", got->argv[k]);
        }
        for (size_t k = 0; rv == NL_OK && k < got->n_env; k++) {
            size_t len = strlen(text);
            snprintf(text + len, sizeof text - len, "<%s>", got->env[k]);
        }
        assert_string_equal(text, REQUESTS[i].line);
        if (rv == NL_OK) {
            assert_string_equal(got->agent_id, "a1");
            assert_string_equal(got->job, "j");
            protobuf_c_message_free_unpacked(&got->base, NULL);
        }
    }
}

static void test_a_request_adds_nothing_to_what_runs(void **state) {
    static const struct job job = {{"ls"}, {{0}}};
    static char *env[] = {(char *)"LD_PRELOAD=/x"};
    (void)state;
    for (int i = 0; i < 6; i++) {
        Nodelink__V1__TaskSpec asked = NODELINK__V1__TASK_SPEC__INIT, *got;
        char why[NL_SAVED_JOB_WHY];
        asked.timeout_ms = 1000;
        asked.env = env;
        asked.n_env = i == 1;
        asked.working_dir = i == 2 ? (char *)"/tmp" : asked.working_dir;
        asked.cmd = i == 3 ? (char *)"id" : asked.cmd;
        asked.input = i == 4;
        asked.as_user = i == 5 ? (char *)"root" : asked.as_user;
        int rv = nl_saved_job_fill(make(&job), &asked, &got, why);
        assert_int_equal(rv, i == 0 ? NL_OK : NL_EINVAL);
        if (rv == NL_OK) {
            assert_int_equal(got->timeout_ms, 1000);
            protobuf_c_message_free_unpacked(&got->base, NULL);
        }
    }
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_what_can_be_one),
        cmocka_unit_test(test_what_a_request_means),
        cmocka_unit_test(test_a_request_adds_nothing_to_what_runs),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
