// The table of task features covers the protocol, and a task is never passed to an agent that
// lacks a feature that the task needs.
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include <cmocka.h>

#include "common/proto/messages.h"
#include "common/proto/outdated.h"
#include "common/proto/task_features.h"
#include "common/proto/upgrade.h"

static const ProtobufCFieldDescriptor *field_of(const ProtobufCMessageDescriptor *type,
                                                const char *name) {
    return protobuf_c_message_descriptor_get_field_by_name(type, name);
}

static void every_field_of_the_spec_has_one_row(void **state) {
    const ProtobufCMessageDescriptor *spec = &nodelink__v1__task_spec__descriptor;
    (void)state;
    for (unsigned i = 0; i < spec->n_fields; i++) {
        int rows = 0;
        for (const struct nl_task_field *f = NL_TASK_FIELDS; f->name != NULL; f++) {
            rows += strcmp(f->name, spec->fields[i].name) == 0;
        }
        if (rows != 1) {
            fail_msg("TaskSpec.%s has %d rows in task_features.c", spec->fields[i].name, rows);
        }
    }
}

static void rows_name_real_fields(void **state) {
    (void)state;
    for (const struct nl_task_field *f = NL_TASK_FIELDS; f->name != NULL; f++) {
        const ProtobufCFieldDescriptor *in_spec =
            field_of(&nodelink__v1__task_spec__descriptor, f->name);
        const ProtobufCFieldDescriptor *in_options =
            field_of(&nodelink__v1__shell_options__descriptor, f->name);
        assert_non_null(in_spec);
        assert_true(!f->is_option || (in_options != NULL && in_options->type == in_spec->type &&
                                      in_options->label == in_spec->label));
    }
}

static bool can_run(const Nodelink__V1__Hello *hello, const char *cmd) {
    Nodelink__V1__TaskSpec spec = NODELINK__V1__TASK_SPEC__INIT;
    spec.cmd = nl_message_text(cmd);
    return nl_task_undeclared_feature(&spec, nl_task_agent_features(hello)) == NULL;
}

static void an_older_agent_gets_no_command_that_it_would_misread(void **state) {
    Nodelink__V1__Hello hello = NODELINK__V1__HELLO__INIT;
    Nodelink__V1__HostFacts facts = NODELINK__V1__HOST_FACTS__INIT;
    (void)state;
    assert_false(can_run(&hello, "[[ -e a ]] && exit"));
    assert_true(can_run(&hello, "#!/bin/sh\na"));

    nl_task_declare_features(&hello);
    hello.version = nl_message_text("0.6.0");
    hello.facts = &facts;
    assert_true(can_run(&hello, "#!/bin/bash -e\na"));
    assert_false(nl_task_agent_features(&hello).bash_for_checks);

    facts.supervisor_version = nl_message_text("0.5.0+80b870f");
    assert_false(can_run(&hello, "#!/bin/bash -e\na"));
    assert_true(can_run(&hello, "#!/bin/bash\n((a)) && exit"));
    assert_true(nl_task_agent_features(&hello).bash_for_checks);

    facts.sh = nl_message_text("busybox");
    assert_true(can_run(&hello, "source a &>b"));
    assert_false(can_run(&hello, "source a; ((a)) && exit"));
}

static void an_agent_must_declare_features(void **state) {
    Nodelink__V1__TaskSpec spec = NODELINK__V1__TASK_SPEC__INIT;
    Nodelink__V1__ShellOptions options = NODELINK__V1__SHELL_OPTIONS__INIT;
    Nodelink__V1__Hello hello = NODELINK__V1__HELLO__INIT;
    char user[] = "deploy", *argv[] = {user};
    (void)state;
    spec.argv = argv;
    spec.n_argv = 1;
    spec.timeout_ms = UINT64_C(1) << 40;
    assert_null(nl_task_undeclared_feature(&spec, nl_task_agent_features(&hello)));

    spec.input = hello.input = true;
    spec.as_user = spec.shell = user;
    assert_string_equal(nl_task_undeclared_feature(&spec, nl_task_agent_features(&hello)),
                        "--shell and --login");
    hello.shells = true;
    assert_string_equal(nl_task_undeclared_feature(&spec, nl_task_agent_features(&hello)),
                        "--as and resource limits");
    nl_task_declare_features(&hello);
    assert_null(nl_task_undeclared_feature(&spec, nl_task_agent_features(&hello)));

    nl_task_copy_options(&options, &spec);
    assert_true(options.input && options.argv == argv && options.n_argv == 1);
    assert_true(options.as_user == user && options.timeout_ms == spec.timeout_ms);
}

static void releases_before_0_5_are_outdated(void **state) {
    static const char *const OUTDATED[] = {"0.1.0", "0.3.0+9907cef", "0.4.12"};
    static const char *const OTHERS[] = {nullptr, "",       "bench", "0.5.0+80b870f",
                                         "0.6.0", "0.10.0", "1.0.0", "10.4.0"};
    (void)state;
    for (size_t i = 0; i < sizeof OUTDATED / sizeof *OUTDATED; i++) {
        assert_true(nl_version_is_outdated(OUTDATED[i]));
    }
    for (size_t i = 0; i < sizeof OTHERS / sizeof *OTHERS; i++) {
        assert_false(nl_version_is_outdated(OTHERS[i]));
    }
}

static void options_make_a_command_more_than_plain(void **state) {
    static const char *const TEXTS[] = {"as_user", "shell", "builtin", "upload"};
    static const char *const FLAGS[] = {"login", "input", "private_output"};
    (void)state;
    for (size_t i = 0; i < sizeof TEXTS / sizeof *TEXTS; i++) {
        Nodelink__V1__TaskSpec spec = NODELINK__V1__TASK_SPEC__INIT;
        spec.cmd = spec.working_dir = spec.run = nl_message_text("x");
        spec.timeout_ms = spec.attempts = 2;
        assert_int_equal(nl_task_kind_of_spec(&spec), NL_TASK_KIND_PLAIN);
        *(char **)nl_message_field(&spec.base, TEXTS[i]) = nl_message_text("x");
        assert_int_equal(nl_task_kind_of_spec(&spec), NL_TASK_KIND_OTHER);
    }
    for (size_t i = 0; i < sizeof FLAGS / sizeof *FLAGS; i++) {
        Nodelink__V1__TaskSpec spec = NODELINK__V1__TASK_SPEC__INIT;
        *(protobuf_c_boolean *)nl_message_field(&spec.base, FLAGS[i]) = true;
        assert_int_equal(nl_task_kind_of_spec(&spec), NL_TASK_KIND_OTHER);
    }
}

static void only_the_copy_of_an_upgrade_is_recognized(void **state) {
    Nodelink__V1__TaskSpec spec = NODELINK__V1__TASK_SPEC__INIT;
    char *argv[] = {nl_message_text("--"), nl_message_text(NL_UPGRADE_DIR)};
    (void)state;
    spec.builtin = nl_message_text("receive");
    spec.upload = nl_message_text("id");
    spec.input = true;
    spec.argv = argv;
    spec.n_argv = 2;
    assert_int_equal(nl_task_kind_of_spec(&spec), NL_TASK_KIND_UPGRADE_COPY);
    spec.as_user = nl_message_text("www");
    assert_int_equal(nl_task_kind_of_spec(&spec), NL_TASK_KIND_OTHER);
    spec.as_user = nl_message_text("");
    argv[1] = nl_message_text("/etc/");
    assert_int_equal(nl_task_kind_of_spec(&spec), NL_TASK_KIND_OTHER);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(every_field_of_the_spec_has_one_row),
        cmocka_unit_test(rows_name_real_fields),
        cmocka_unit_test(an_older_agent_gets_no_command_that_it_would_misread),
        cmocka_unit_test(an_agent_must_declare_features),
        cmocka_unit_test(releases_before_0_5_are_outdated),
        cmocka_unit_test(options_make_a_command_more_than_plain),
        cmocka_unit_test(only_the_copy_of_an_upgrade_is_recognized),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
