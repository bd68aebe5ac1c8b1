// Tests configuration files: every stored field must survive `export` and `apply`, and YAML values
// must be read as written.
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "common/base/err.h"
#include "common/json/yaml_write.h"
#include "common/proto/messages.h"
#include "common/proto/plan.h"
#include "tools/config/diff.h"
#include "tools/config/files.h"

#define COUNT(list) (sizeof(list) / sizeof(list)[0])

static int parse(struct nl_files *files, const char *text) {
    *files = (struct nl_files){.sandboxed = true};
    return nl_files_parse(files, "f", strdup(text), strlen(text));
}

// ---- every stored field ------------------------------------------------------

// Path suffixes of the fields that an exported definition omits. Every other field must be
// exported.
static const char *const NOT_DEFINED[] = {
    // The cluster sets these fields itself. A schedule's submitted_by is exported as `owner`.
    ".set_by", "user.sso", "user.sso_groups", ".submitted_by", ".submitted_as", ".submitter_id",
    "spec.run", "check.run", "verify.run", "before.run", "after.run", "reboot_if.run", ".run_place",
    ".traceparent", ".tracestate", ".after_boot_id", "schedule.deferred_defaults", "user.identity",
    // The cluster preserves these hidden fields (nl_spec_keep_hidden).
    ".upload", "secrets.sealed",
    // The cluster rejects these fields in a definition.
    "spec.agent_id", "verify.agent_id", "reboot_if.agent_id", ".terminal", "plan.agents",
    "check.job", "check.job_parameters", "before.job", "before.job_parameters", "after.job",
    "after.job_parameters", "job.spec.job", "job.spec.job_parameters", "job.spec.docker",
    "job.spec.input", "job.spec.unattended_ms", "job.spec.builtin", "job.spec.start_by_ms",
    "job.spec.finish_by_ms", ".allow_paused"};

struct walk {
    enum nl_kind kind;
    Nodelink__V1__ConfigChange *change;
    char path[256];
    size_t fields;
};

static bool is_defined(const char *path) {
    for (const struct nl_plan_field *f = NL_PLAN_FIELDS; f->name != NULL; f++) {
        char in_schedule[64], in_job[64];
        snprintf(in_schedule, sizeof in_schedule, "schedule.plan.%s", f->name);
        snprintf(in_job, sizeof in_job, "job.rollout.%s", f->name);
        if ((f->api_name == NULL && strcmp(path, in_schedule) == 0) ||
            (!nl_plan_is_rule(f) && strcmp(path, in_job) == 0)) {
            return false;
        }
    }
    for (size_t i = 0; i < COUNT(NOT_DEFINED); i++) {
        size_t len = strlen(NOT_DEFINED[i]);
        if (strlen(path) >= len && strcmp(path + strlen(path) - len, NOT_DEFINED[i]) == 0) {
            return false;
        }
    }
    return true;
}

static bool same_message(const ProtobufCMessage *a, const ProtobufCMessage *b) {
    uint8_t x[1024], y[1024];
    size_t len = protobuf_c_message_pack(a, x);
    return len == protobuf_c_message_pack(b, y) && memcmp(x, y, len) == 0;
}

static void assert_survives(struct walk *w) {
    struct nl_files files;
    json_t *document = json_pack("{s:[o]}", NL_KIND_INFO[w->kind].list,
                                 nl_definition_of_change(w->kind, w->change));
    char *text = nl_yaml_write(document);
    if (parse(&files, text) != NL_OK ||
        !same_message(&w->change->base, &files.objects[0].change->base)) {
        fail_msg(
            "%s is lost by export and apply (%s); add it in common/json, or to NOT_DEFINED:\n%s",
            w->path, files.error.text, text);
    }
    w->fields++;
    nl_files_close(&files);
    free(text);
    json_decref(document);
}

static void set_sample(const ProtobufCFieldDescriptor *field, void *at) {
    if (field->type == PROTOBUF_C_TYPE_STRING) {
        *(const char **)at = "view";  // "view" is also valid where a role's verb is expected
    } else if (field->type == PROTOBUF_C_TYPE_BYTES) {
        *(ProtobufCBinaryData *)at = (ProtobufCBinaryData){1, (uint8_t *)(uintptr_t) "x"};
    } else if (field->type == PROTOBUF_C_TYPE_UINT64 || field->type == PROTOBUF_C_TYPE_INT64) {
        *(uint64_t *)at = 5000000000u;
    } else {
        *(uint32_t *)at = field->type == PROTOBUF_C_TYPE_ENUM ? 2 : 1;
    }
}

// Creates a message with all fields set, for use as a list item. `texts` provides storage for its
// string lists.
static ProtobufCMessage *sample_item(const ProtobufCMessageDescriptor *type, const char **texts) {
    ProtobufCMessage *item = nl_message_new(type);
    for (unsigned i = 0; i < type->n_fields; i++) {
        const ProtobufCFieldDescriptor *field = &type->fields[i];
        void *at = (char *)item + field->offset;
        if (field->label == PROTOBUF_C_LABEL_REPEATED) {
            assert_int_equal(field->type, PROTOBUF_C_TYPE_STRING);
            *(size_t *)(void *)((char *)item + field->quantifier_offset) = 1;
            *(const char ***)at = texts;
            at = (void *)texts;
        }
        set_sample(field, at);
    }
    return item;
}

static void visit(struct walk *w, ProtobufCMessage *message);

static void try_field(struct walk *w, ProtobufCMessage *message,
                      const ProtobufCFieldDescriptor *field) {
    void *at = (char *)message + field->offset;
    void *quantifier = (char *)message + field->quantifier_offset;
    ProtobufCMessage *made = NULL;
    union {
        ProtobufCBinaryData bytes;
        ProtobufCMessage *message;
    } item = {{0}};
    const char *texts[1];
    if ((field->flags & PROTOBUF_C_FIELD_FLAG_ONEOF) != 0) {
        *(uint32_t *)quantifier = field->id;
    }
    if (field->label == PROTOBUF_C_LABEL_REPEATED) {
        *(size_t *)quantifier = 1;
        *(void **)at = &item;
        at = &item;
    }
    bool nested = field->type == PROTOBUF_C_TYPE_MESSAGE && at != &item;
    if (field->type != PROTOBUF_C_TYPE_MESSAGE) {
        set_sample(field, at);
    } else if (!nested) {
        made = item.message = sample_item(field->descriptor, texts);
    } else if (*(ProtobufCMessage **)at == NULL) {
        made = *(ProtobufCMessage **)at = nl_message_new(field->descriptor);
    }
    assert_survives(w);
    if (nested) {
        visit(w, *(ProtobufCMessage **)at);
    }
    free(made);
}

// Tests each field of `message` by setting one at a time, and restores the message afterwards.
static void visit(struct walk *w, ProtobufCMessage *message) {
    const ProtobufCMessageDescriptor *type = message->descriptor;
    size_t len = strlen(w->path);
    void *saved = malloc(type->sizeof_message);
    memcpy(saved, message, type->sizeof_message);
    for (unsigned i = 0; i < type->n_fields; i++) {
        snprintf(w->path + len, sizeof w->path - len, ".%s", type->fields[i].name);
        if (is_defined(w->path)) {
            try_field(w, message, &type->fields[i]);
            memcpy(message, saved, type->sizeof_message);
        }
    }
    w->path[len] = '\0';
    free(saved);
}

static void test_every_stored_field_survives_export_and_apply(void **state) {
    struct nl_files files;
    (void)state;
    assert_int_equal(parse(&files,
                           "groups: [{name: a, selection: b}]\n"
                           "jobs: [{name: a, lock: b}]\n"
                           "targets: [{name: a, kind: webhook}]\n"
                           "roles: [{name: a, verbs: [run]}]\n"
                           "users: [{name: a, roles: [b]}]\n"
                           "mappings: [{name: a, roles: [b]}]\n"
                           "schedules: [{name: a, selection: b, spec: {}, check: {agent: c}}]\n"),
                     NL_OK);
    assert_int_equal(files.n, NL_KINDS);
    for (size_t i = 0; i < files.n; i++) {
        Nodelink__V1__ConfigChange *c = files.objects[i].change;
        struct walk w = {.kind = files.objects[i].kind, .change = c};
        ProtobufCMessage *message = c->group != NULL              ? &c->group->group->base
                                    : c->job != NULL              ? &c->job->job->base
                                    : c->target != NULL           ? &c->target->target->base
                                    : c->schedule != NULL         ? &c->schedule->schedule->base
                                    : c->access->set_role != NULL ? &c->access->set_role->base
                                    : c->access->set_user != NULL ? &c->access->set_user->base
                                                                  : &c->access->set_mapping->base;
        snprintf(w.path, sizeof w.path, "%s", NL_KIND_INFO[w.kind].name);
        visit(&w, message);
        assert_true(w.fields >= 2);
    }
    nl_files_close(&files);
}

// ---- reading -----------------------------------------------------------------

static void test_values_are_read_as_written(void **state) {
    static const char *const ROWS[][2] = {
        {"jobs: [{name: 010, argv: [no, on, 1e3, 0x1F, 1.10, 12:30:00, true, !!str null]}]",
         "{'name':'010','argv':['no','on','1e3','0x1F','1.10','12:30:00','true','null']}"},
        {"roles: [{name: r, verbs: [run, view], labels: {no: off, 7: 007}}]",
         "{'name':'r','verbs':['view','run'],'labels':{'no':'off','7':'007'}}"},
        {"\xef\xbb\xbfjobs:\r\n- name: j\r\n  cmd: |\r\n    a\r\n    b\r\n",
         "{'name':'j','cmd':'a\\nb\\n'}"},
        {"jobs: [{name: j, cmd: x, timeout_ms: 90, kill_grace_ms: 1.5s, private: TRUE,"
         " bounds: {memory_bytes: 2M}}]",
         "{'name':'j','cmd':'x','timeout_ms':90,'kill_grace_ms':1500,"
         "'bounds':{'memory_bytes':2097152},'private':true}"},
        {"x-a: &a {cmd: a, about: a}\nx-b: &b {cmd: b, as_user: b}\n"
         "jobs: [{name: j, <<: [*a, *b], about: own}]",
         "{'name':'j','about':'own','cmd':'a','as_user':'b'}"},
        {"{\"jobs\": [{\"name\": \"j\", \"cmd\": \"\\ud83d\\uDE00 \\\\ud83d\\u00e9\\/\"}]}",
         "{'name':'j','cmd':'\xf0\x9f\x98\x80 \\\\ud83d\xc3\xa9/'}"},
        {"---\n# nothing\n---\njobs: [{name: j, argv: [x], parameters: [{name: p, default: null},"
         " {name: q, default: ''}]}]\n...\n",
         "{'name':'j','parameters':[{'name':'p'},{'name':'q','default':''}],'argv':['x']}"},
        {"jobs: [{name: j, script: \"#!/usr/bin/env  python3 -u \\nx\"}]",
         "{'name':'j','script':'#!/usr/bin/env  python3 -u \\nx'}"},
        {"schedules: [{name: s, selection: a, at_ms: 1970-01-01T01:00:01+01:00, spec: {cmd: x},"
         " batches: [1, 10%], health: {state: ok}, next_ms: 7}]",
         "{'name':'s','at_ms':1000,'selection':'a','spec':{'cmd':'x'},'batches':[1,'10%']}"},
    };
    (void)state;
    for (size_t i = 0; i < COUNT(ROWS); i++) {
        struct nl_files files;
        if (parse(&files, ROWS[i][0]) != NL_OK) {
            fail_msg("%s: %s", ROWS[i][0], files.error.text);
        }
        json_t *read = nl_definition_of_change(files.objects[0].kind, files.objects[0].change);
        char *text = json_dumps(read, JSON_COMPACT);
        for (char *c = text; (c = strchr(c, '"')) != NULL;) {
            *c = '\'';
        }
        assert_string_equal(text, ROWS[i][1]);
        free(text);
        json_decref(read);
        nl_files_close(&files);
    }
}

static void assert_refused(const char *text, size_t line, const char *part) {
    struct nl_files files;
    if (parse(&files, text) != NL_EINVAL || files.error.line != line ||
        strstr(files.error.text, part) == NULL) {
        fail_msg("%.200s\nline %zu: %s", text, files.error.line, files.error.text);
    }
    nl_files_close(&files);
}

static void test_mistakes_are_refused_with_their_line(void **state) {
    static const struct {
        const char *field, *error;  // a YAML field to put on line 3, and its expected error
    } ROWS[] = {
        {"name: k", "'name' is already set on line 2"},
        {"timeout: 5m", "did you mean 'timeout_ms'?"},
        {"abuot: x", "did you mean 'about'?"},
        {"colour: x", "valid fields are name, about"},
        {"attempts: 010", "without leading zeros"},
        {"attempts: 1e3", "not a whole number"},
        {"attempts: -1", "not a whole number"},
        {"timeout_ms: 1.5", "a duration such as 10m"},
        {"timeout_ms: 9223372036854775808", "not a whole number"},
        {"private: no", "neither true nor false"},
        {"selection:", "selection has no value"},
        {"selection: ~", "selection has no value"},
        {"selection: @web", "put quotes around"},
        {"selection: *", "put quotes around"},
        {"selection: *web", "refers to no earlier anchor"},
        {"cmd: ! grep -q x", "the tag '!' is not supported"},
        {"cmd: !!binary eA==", "is not supported"},
        {"cmd: \"a\\0b\"", "NUL"},
        {"cmd: caf\xe9", "save the file as UTF-8"},
        {"cmd: [a]", "expected a single value"},
        {"env: {A: b}", "expected a list"},
        {"argv: [ls, {dir}]", "put quotes around"},
        {"argv: &a [*a]", "refers to no earlier anchor"},
        {"retry_on: [never]", "valid values are exit, signal"},
        {"<<: text", "'<<' needs a mapping"},
        {"cmd: ls\n  argv: [-l]", "cmd and argv are different commands"},
        {"script: ls\n  cmd: ls", "cannot be combined"},
    };
    (void)state;
    for (size_t i = 0; i < COUNT(ROWS); i++) {
        char text[256];
        snprintf(text, sizeof text, "jobs:\n- name: j\n  %s\n", ROWS[i].field);
        assert_refused(text, 3, ROWS[i].error);
    }
    assert_refused("jobs: []\n\tusers: []", 2, "invalid YAML");
    assert_refused("# list\n- name: j", 2, "expected a mapping of lists");
    assert_refused("jobs: []\nuser: []", 2, "did you mean 'users'?");
    assert_refused("jobs: []\nusers:\n", 2, "[] for an empty list");
    assert_refused("jobs: [{name: j}]\n---\njobs: [{name: j}]", 3, "already defined at f:1");
    assert_refused("targets:\n- kind: mail", 2, "valid values are webhook, slack, job");
    // Empty values are rejected, because the cluster would treat them as removals.
    assert_refused("groups:\n- name: g\n  selection: ''", 3, "selection is missing or empty");
    assert_refused("mappings:\n- name: g", 2, "roles is missing or empty");
    assert_refused("users:\n- name: u\n  roles: [a]\n  sso: true", 4, "group mappings");
    assert_refused("schedules:\n- {name: s, selection: a, spec: {},\n  at_ms: 2030-01-01T06:00}", 3,
                   "a time with a zone");
}

static void test_aliases_and_nesting_are_limited(void **state) {
    char text[8192] = "x-a: [&a0 {cmd: x}";
    (void)state;
    for (int i = 1; i <= 30; i++) {
        size_t len = strlen(text);
        snprintf(text + len, sizeof text - len, ", &a%d {<<: [*a%d, *a%d]}%s", i, i - 1, i - 1,
                 i == 30 ? "]\njobs: [*a30]" : "");
    }
    assert_refused(text, 1, "too large once its aliases are expanded");
    memset(text, '[', sizeof text - 1);
    assert_refused(text, 1, "nested more than 32 levels");
}

// ---- writing -----------------------------------------------------------------

static void test_text_is_written_so_that_it_reads_the_same(void **state) {
    static const char *const ROWS[][2] = {
        {"role=web", "role=web\n"},
        {"No", "'No'\n"},
        {"010", "'010'\n"},
        {"it's: #1 ", "'it''s: #1 '\n"},
        {"caf\xc3\xa9", "'caf\xc3\xa9'\n"},
        {"a\n\n\tb\n", "|\n      a\n\n      \tb\n"},
        {"date +%41 list%: 100%", "'date +%41 list%: 100%'\n"},
        {"echo \xf0\x9f\x9a\x80\nlist%:\n", "|\n      echo \xf0\x9f\x9a\x80\n      list%:\n"},
        {"a\n---", "|-\n      a\n      ---\n"},
        {"a \n \nb\t\n", "|\n      a \n       \n      b\t\n"},
        {"a\n ", "|-\n      a\n       \n"},
        {" a\nb", "\" a\\nb\"\n"},
        {"a\n\n", "\"a\\n\\n\"\n"},
        {"\x1b[2J\r\xc2\xa0\xe2\x80\xae\"\\", "\"\\e[2J\\r\\_\\u202E\\\"\\\\\"\n"},
    };
    (void)state;
    for (size_t i = 0; i < COUNT(ROWS); i++) {
        struct nl_files files;
        json_t *document = json_pack("{s:[{s:s, s:s}]}", "jobs", "name", "j", "cmd", ROWS[i][0]);
        char *text = nl_yaml_write(document);
        assert_string_equal(text + strlen("jobs:\n  - name: j\n    cmd: "), ROWS[i][1]);
        assert_int_equal(parse(&files, text), NL_OK);
        assert_string_equal(files.objects[0].change->job->job->spec->cmd, ROWS[i][0]);
        nl_files_close(&files);
        free(text);
        json_decref(document);
    }
}

static void test_a_diff_shows_changed_lines_with_their_context(void **state) {
    char *text = NULL;
    size_t len = 0;
    FILE *out = open_memstream(&text, &len);
    (void)state;
    assert_int_equal(
        nl_diff_print(out, "1\n2\n3\n4\n5\nold\n6\n7\n", "1\n2\n3\n4\n5\nnew\n6\n+\n7\n", false),
        NL_OK);
    assert_int_equal(fclose(out), 0);
    assert_string_equal(text,
                        "    ...\n    3\n    4\n    5\n  - old\n  + new\n    6\n  + +\n    7\n");
    free(text);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_every_stored_field_survives_export_and_apply),
        cmocka_unit_test(test_values_are_read_as_written),
        cmocka_unit_test(test_mistakes_are_refused_with_their_line),
        cmocka_unit_test(test_aliases_and_nesting_are_limited),
        cmocka_unit_test(test_text_is_written_so_that_it_reads_the_same),
        cmocka_unit_test(test_a_diff_shows_changed_lines_with_their_context),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
