// Tests terminals and standard input with a real supervisor: attached clients and session
// recording.
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
// cmocka.h needs the four headers above to be included first.
#include <cmocka.h>
#include <fcntl.h>
#include <jansson.h>
#include <stdio.h>
#include <sys/wait.h>
#include <unistd.h>

#include "agent/supervisor/recording.h"
#include "tests/unit/supervisor/harness.h"

enum { STREAM = 5, LOOK = 99 };

static void run_in_terminal(struct harness *h, const char *id, const char *cmd) {
    Nodelink__V1__Terminal terminal = NODELINK__V1__TERMINAL__INIT;
    terminal.columns = 90;
    terminal.rows = 30;
    terminal.term = (char *)(uintptr_t) "xterm";
    harness_run(h, &(struct run){.id = id, .cmd = cmd, .terminal = &terminal, .record = true});
}

// ---- who is there ----------------------------------------------------------

static void send_input(struct harness *h, Nodelink__V1__SupInput *input) {
    Nodelink__V1__ToSupervisor m = NODELINK__V1__TO_SUPERVISOR__INIT;
    input->stream = STREAM;
    m.body_case = NODELINK__V1__TO_SUPERVISOR__BODY_INPUT;
    m.input = input;
    harness_send(h, &m);
}

static void come(struct harness *h, const char *id, uint64_t sub, const char *who, bool watch,
                 uint32_t look_at) {
    Nodelink__V1__SupInput input = NODELINK__V1__SUP_INPUT__INIT;
    Nodelink__V1__InputOpen open = NODELINK__V1__INPUT_OPEN__INIT;
    open.sub = sub;
    open.task_id = (char *)(uintptr_t)id;
    open.attempt = look_at != 0 ? 0 : 1;
    open.look_at = look_at;
    open.writer = open.who = (char *)(uintptr_t)who;
    open.watch = watch;
    input.what_case = NODELINK__V1__SUP_INPUT__WHAT_OPEN;
    input.open = &open;
    send_input(h, &input);
}

static void say(struct harness *h, uint64_t sub, const char *text, uint32_t columns) {
    Nodelink__V1__SupInput input = NODELINK__V1__SUP_INPUT__INIT;
    Nodelink__V1__InputData data = NODELINK__V1__INPUT_DATA__INIT;
    Nodelink__V1__TerminalSize size = NODELINK__V1__TERMINAL_SIZE__INIT;
    size.columns = columns;
    size.rows = 30;
    size.count = 1;
    data.sub = sub;
    data.data = (ProtobufCBinaryData){strlen(text), (uint8_t *)(uintptr_t)text};
    data.size = &size;
    input.what_case = NODELINK__V1__SUP_INPUT__WHAT_DATA;
    input.data = &data;
    send_input(h, &input);
}

static void go(struct harness *h, uint64_t sub) {
    Nodelink__V1__SupInput input = NODELINK__V1__SUP_INPUT__INIT;
    Nodelink__V1__InputClose end = NODELINK__V1__INPUT_CLOSE__INIT;
    end.sub = sub;
    input.what_case = NODELINK__V1__SUP_INPUT__WHAT_CLOSE;
    input.close = &end;
    send_input(h, &input);
}

static bool has_looked(struct harness *h, void *arg) {
    (void)arg;
    return h->taken[1] != NULL && h->taken[1]->sub == LOOK;
}

static const Nodelink__V1__InputWriters *look(struct harness *h, const char *id) {
    if (h->taken[1] != NULL) {
        h->taken[1]->sub = 0;  // invalidate the previous reply
    }
    come(h, id, LOOK, "look", true, 1);
    harness_until(h, has_looked, NULL, "an answer");
    return h->taken[1]->others;
}

static void who_is_there(void **state) {
    struct harness *h = *state;
    harness_start(h);
    run_in_terminal(h, "cat", "cat");
    harness_running(h, "cat");
    assert_true(look(h, "cat")->alone_ms > 0);
    come(h, "cat", 1, "anna", false, 0);
    come(h, "cat", 2, "bob", true, 0);
    say(h, 1, "x", 80);
    const Nodelink__V1__InputWriters *there = look(h, "cat");
    assert_int_equal(there->n_writers, 2);
    assert_string_equal(there->writers[0]->who, "anna");
    assert_true(there->writers[0]->typed_ms > 0);
    assert_true(there->writers[1]->watch);
    assert_int_equal(there->alone_ms, 0);
    assert_true(there->recorded);
    go(h, 1);
    go(h, 2);
    there = look(h, "cat");
    assert_int_equal(there->n_writers, 0);
    assert_true(there->alone_ms > 0);
    harness_cancel(h, "cat", "over");
    harness_finished(h, "cat");
}

static void run_with_input(struct harness *h, const char *id, const char *cmd) {
    enum { ALONE_MS = 3000 };
    harness_run(
        h,
        &(struct run){
            .id = id, .cmd = cmd, .working_dir = h->dir, .input = true, .unattended_ms = ALONE_MS});
    harness_running(h, id);
}

static bool has_taken(struct harness *h, void *sub) {
    return h->taken[0] != NULL && h->taken[0]->sub == *(const uint64_t *)sub;
}

static bool has_closed(struct harness *h, void *sub) {
    return has_taken(h, sub) && h->taken[0]->end == NODELINK__V1__INPUT_TAKEN__END__CLOSED;
}

static bool has_said_something(struct harness *h, void *id) {
    return harness_seen(h, id)->end[0] > 0;
}

static void make_file(struct harness *h, const char *name) {
    FILE *f = fopen(harness_path(h, name), "w");
    assert_non_null(f);
    fclose(f);
}

#define WAIT_FOR(name) "until [ -e " name " ]; do sleep 0.02; done; "

// A task that has closed its standard input is not cancelled for lack of a client. Task "early"
// closes its input before its client leaves, and "late" afterwards. Task "waits" keeps its input
// open and is cancelled.
static void nobody_is_needed_at_a_closed_input(void **state) {
    struct harness *h = *state;
    static char much[200000];  // more than a pipe holds
    uint64_t early = 1, late = 2;
    memset(much, 'x', sizeof much - 1);
    harness_start(h);
    run_with_input(h, "early", "exec </dev/null; echo; " WAIT_FOR("end"));
    harness_until(h, has_said_something, (void *)(uintptr_t) "early", "it has closed its input");
    come(h, "early", early, "anna", false, 0);
    harness_until(h, has_taken, &early, "its client is there");
    say(h, early, "x", 0);
    harness_until(h, has_closed, &early, "its client hears of it");
    run_with_input(h, "late", WAIT_FOR("close") "exec </dev/null; " WAIT_FOR("end"));
    come(h, "late", late, "bob", false, 0);
    harness_until(h, has_taken, &late, "its client is there");
    say(h, late, much, 0);
    go(h, early);
    go(h, late);
    make_file(h, "close");
    run_with_input(h, "waits", "cat");
    const Nodelink__V1__TaskResult *r = harness_finished(h, "waits");
    assert_int_equal(r->kind, NODELINK__V1__TASK_RESULT__KIND__CANCELLED);
    assert_string_equal(r->reason, "no client was attached to its standard input for 3s");
    make_file(h, "end");
    assert_int_equal(harness_finished(h, "early")->kind, NODELINK__V1__TASK_RESULT__KIND__EXITED);
    assert_int_equal(harness_finished(h, "late")->kind, NODELINK__V1__TASK_RESULT__KIND__EXITED);
}

// ---- recording -------------------------------------------------------------

struct cast {
    int status;
    char *text, *errors;  // all recorded output, and the text written to stderr
    json_t *header;
    unsigned resizes, remarks;
};

static void fetch(struct harness *h, const char *id, struct cast *ret) {
    char out[96], err[96], *argv[] = {h->state_dir, (char *)(uintptr_t)id, (char *)(uintptr_t) "1"};
    snprintf(out, sizeof out, "%s/cast", h->dir);
    snprintf(err, sizeof err, "%s/cast.err", h->dir);
    fflush(NULL);
    pid_t pid = fork();
    if (pid == 0) {
        dup2(open(out, O_WRONLY | O_CREAT | O_TRUNC, 0600), STDOUT_FILENO);
        dup2(open(err, O_WRONLY | O_CREAT | O_TRUNC, 0600), STDERR_FILENO);
        int status = nl_recording_main(3, argv);
        fflush(NULL);
        _exit(status);
    }
    assert_int_equal(waitpid(pid, &ret->status, 0), pid);
    ret->status = WEXITSTATUS(ret->status);
    size_t len = 0;
    ret->errors = harness_read_file(err, &len);
}

// Reads a recording, and checks that each line is JSON (and thus UTF-8) and that timestamps never
// decrease.
static void read_cast(struct harness *h, struct cast *c) {
    char path[96], *line = NULL;
    size_t size = 0, len = 0;
    double last = 0;
    FILE *text = open_memstream(&c->text, &len);
    snprintf(path, sizeof path, "%s/cast", h->dir);
    FILE *file = fopen(path, "r");
    assert_true(getline(&line, &size, file) > 0);
    c->header = json_loads(line, 0, NULL);
    assert_non_null(c->header);
    while (getline(&line, &size, file) > 0) {
        json_t *event = json_loads(line, 0, NULL);
        assert_int_equal(json_array_size(event), 3);
        double at = json_real_value(json_array_get(event, 0));
        const char *kind = json_string_value(json_array_get(event, 1));
        assert_true(at >= last);
        last = at;
        c->resizes += *kind == 'r';
        c->remarks += *kind == 'm';
        if (*kind == 'o') {
            fputs(json_string_value(json_array_get(event, 2)), text);
        }
        json_decref(event);
    }
    free(line);
    fclose(file);
    fclose(text);
}

static void close_cast(struct cast *c) {
    json_decref(c->header);
    free(c->text);
    free(c->errors);
    *c = (struct cast){0};
}

static bool has_said_a_line(struct harness *h, void *arg) {
    (void)arg;
    return harness_seen(h, "s")->end[0] >= strlen("a\xc3\xa4z\r\n");
}

static void what_it_showed(void **state) {
    struct harness *h = *state;
    struct cast c = {0};
    harness_start(h);
    // The command prints a UTF-8 character in two parts with different timestamps. Then the
    // terminal is resized.
    run_in_terminal(
        h, "s", "stty -echo; printf 'a\\303'; sleep 0.1; printf '\\244z\\n'; read x; stty size");
    harness_running(h, "s");
    come(h, "s", 1, "anna", false, 0);
    harness_until(h, has_said_a_line, NULL, "its output");
    say(h, 1, "secret\n", 77);
    harness_finished(h, "s");
    fetch(h, "s", &c);
    read_cast(h, &c);
    assert_string_equal(c.errors, "");
    assert_int_equal(c.status, 0);
    assert_int_equal(json_integer_value(json_object_get(c.header, "version")), 2);
    assert_int_equal(json_integer_value(json_object_get(c.header, "width")), 90);
    assert_string_equal(c.text, "a\xc3\xa4z\r\n30 77\r\n");
    assert_int_equal(c.resizes, 1);
    close_cast(&c);
}

static void too_much_output(void **state) {
    struct harness *h = *state;
    struct cast c = {0};
    h->options.spool_task_bytes_max = 64 * 1024;
    harness_start(h);
    run_in_terminal(h, "s", "seq 1 50000");
    harness_finished(h, "s");
    fetch(h, "s", &c);
    read_cast(h, &c);
    assert_int_equal(c.status, 1);
    assert_non_null(strstr(c.errors, "is incomplete"));
    assert_non_null(strstr(c.text, "bytes before this are gone"));
    assert_non_null(strstr(c.text, "\r\n50000\r\n"));
    assert_null(strstr(c.text, "\r\n100\r\n"));
    close_cast(&c);
}

static bool lacks_something(struct harness *h, void *arg) {
    (void)arg;
    const Nodelink__V1__InputTaken *taken = h->taken[0];
    return taken != NULL && taken->others != NULL && taken->others->record_lacks[0] != '\0';
}

static void a_full_disk(void **state) {
    struct harness *h = *state;
    struct cast c = {0};
    h->file_bytes_max = 100000;
    harness_start(h);
    run_in_terminal(h, "s", "read x; seq 1 30000; cat");
    harness_running(h, "s");
    come(h, "s", 1, "anna", false, 0);
    assert_string_equal(look(h, "s")->record_lacks, "");
    say(h, 1, "\n", 80);
    harness_until(h, lacks_something, NULL, "word that the recording isn't whole");
    assert_non_null(strstr(h->taken[0]->others->record_lacks, "a part: File too large"));
    harness_cancel(h, "s", "over");
    harness_finished(h, "s");
    fetch(h, "s", &c);
    read_cast(h, &c);
    assert_int_equal(c.status, 1);
    assert_non_null(strstr(c.text, "are gone"));
    close_cast(&c);
}

#ifdef NL_FAILPOINTS
static void times_that_are_missing(void **state) {
    struct harness *h = *state;
    struct cast c = {0};
    // Make the second write of the recording's timestamps fail. The first write is the header.
    h->failpoints = "spool.during_times=error@2";
    harness_start(h);
    run_in_terminal(h, "s", "echo one; sleep 0.1; echo two");
    harness_finished(h, "s");
    fetch(h, "s", &c);
    read_cast(h, &c);
    assert_string_equal(c.text, "one\r\ntwo\r\n");
    assert_int_equal(c.remarks, 1);
    close_cast(&c);
}
#endif

static void what_is_no_recording(void **state) {
    struct harness *h = *state;
    struct cast c = {0};
    harness_start(h);
    harness_shell(h, "plain", "echo hello");
    harness_finished(h, "plain");
    static const char *const CASES[][2] = {
        {"plain", "was not recorded"}, {"other", "it was deleted"}, {"../x", "usage"}};
    for (size_t i = 0; i < 3; i++) {
        fetch(h, CASES[i][0], &c);
        assert_int_not_equal(c.status, 0);
        assert_non_null(strstr(c.errors, CASES[i][1]));
        close_cast(&c);
    }
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(who_is_there, harness_setup, harness_teardown),
        cmocka_unit_test_setup_teardown(nobody_is_needed_at_a_closed_input, harness_setup,
                                        harness_teardown),
        cmocka_unit_test_setup_teardown(what_it_showed, harness_setup, harness_teardown),
        cmocka_unit_test_setup_teardown(too_much_output, harness_setup, harness_teardown),
        cmocka_unit_test_setup_teardown(a_full_disk, harness_setup, harness_teardown),
#ifdef NL_FAILPOINTS
        cmocka_unit_test_setup_teardown(times_that_are_missing, harness_setup, harness_teardown),
#endif
        cmocka_unit_test_setup_teardown(what_is_no_recording, harness_setup, harness_teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
