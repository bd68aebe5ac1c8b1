// The operations that are neither a run nor an exec: a conversation with the engine for each way
// that they can go.
#include <string.h>

#include "tests/unit/docker/rig.h"

#define WEB "/containers/web"
#define IS(tty)                   \
    TURN("GET " WEB "/json", 200, \
         "{\"Id\":\"" RIG_ID      \
         "\",\"State\":{\"Status\":\"running\",\"ExitCode\":0},\"Config\":{\"Tty\":" tty "}}")
#define RUNS_SINCE(time)                                                                     \
    TURN("GET /containers/bb/json", 200,                                                     \
         "{\"Id\":\"bb\",\"State\":{\"Status\":\"running\",\"Running\":true,\"ExitCode\":0," \
         "\"StartedAt\":\"" time "\"}}")
#define STARTED(running, time)                                                     \
    TURN("GET ", 200,                                                              \
         "{\"Id\":\"" RIG_ID "\",\"State\":{\"Status\":\"x\",\"Running\":" running \
         ",\"ExitCode\":4,"                                                        \
         "\"StartedAt\":\"" time "\"}}")
#define AT_NINE "2026-12-17T09:00:00.123456789Z"
#define LATER "2026-12-17T09:00:00.123456790Z"
#define START "POST /containers/" RIG_ID "/start"
#define LOGS "GET /containers/" RIG_ID "/logs?stdout=1&stderr=1"
#define PULL "POST /images/create?fromImage=host%3A5000%2Fa&tag=1.0"
#define IMAGE TURN("GET /images/host%3A5000%2Fa%3A1.0/json", 200, "{\"Id\":\"sha256:22\"}")

enum {
    LOGS_ALL,
    LOGS_FOLLOW,
    LOGS_TAIL,
    LOGS_NEW,
    PULL_IT,
    START_IT,
    STOP_IT,
    STOP_AT_ONCE,
    RESTART_IT,
    KILL_IT,
    PAUSE_IT,
    UNPAUSE_IT,
    REMOVE_IT,
    LIST_THEM,
    STATS,
    EVENTS,
    CLEAN_UP,
};

static const struct talk TALKS[] = {
    // logs
    {"logs", LOGS_ALL, {HELLO, IS("false"), {LOGS "&follow=0", 200, ""}}, {EXITED, 0, NULL}},
    {"logs: no such container",
     LOGS_ALL,
     {HELLO, {"GET " WEB "/json", 404, "{\"message\":\"No such container: web\"}"}},
     {NOT_STARTED, 0, "No such container: web"}},
    {"logs: followed, then read to their end",
     LOGS_FOLLOW,
     {HELLO, IS("false"), {LOGS "&follow=1", 200, ""}, {LOGS "&follow=0", 200, ""}},
     {EXITED, 0, NULL}},
    {"logs: followed, and the container goes with its end",
     LOGS_FOLLOW,
     {HELLO, IS("false"), {LOGS "&follow=1", 200, ""}, {LOGS "&follow=0", 404, ""}},
     {EXITED, 0, NULL}},
    {"logs: followed, and the container is just being removed",
     LOGS_FOLLOW,
     {HELLO, IS("false"), {LOGS "&follow=1", 200, ""}, {LOGS "&follow=0", 409, ""}},
     {EXITED, 0, NULL}},
    {"logs: followed, the engine breaks",
     LOGS_FOLLOW,
     {HELLO,
      IS("false"),
      {LOGS "&follow=1", BREAK, ""},
      AWAY,
      IS("false"),
      {LOGS "&follow=1", 200, ""},
      {LOGS "&follow=0", 200, ""}},
     {EXITED, 0, NULL}},
    {"logs: cancelled",
     LOGS_FOLLOW,
     {HELLO, IS("false"), {LOGS "&follow=1", OPEN, ""}, {NULL, CANCEL, ""}},
     {EXITED, 1, "cancelled"}},
    {"logs: the last lines",
     LOGS_TAIL,
     {HELLO, IS("false"), {LOGS "&follow=1&timestamps=1&since=1.005&until=2.000&tail=7", 200, ""}},
     {EXITED, 0, NULL}},
    {"logs: the last lines are others the second time",
     LOGS_TAIL,
     {HELLO, IS("false"), {LOGS "&follow=1", BREAK, ""}},
     {LOST, 0, "unknown"}},
    {"logs: only what is new",
     LOGS_NEW,
     {HELLO, IS("false"), {LOGS "&follow=1&timestamps=0&tail=0", 200, ""}},
     {EXITED, 0, NULL}},
    {"logs: what was new is not the second time",
     LOGS_NEW,
     {HELLO, IS("false"), {LOGS "&follow=1", BREAK, ""}},
     {LOST, 0, "unknown"}},
    // pull
    {"pull",
     PULL_IT,
     {HELLO,
      {PULL, LINE, "{\"id\":\"aa\",\"status\":\"Pulling\"}"},
      {PULL, LINE, "{\"id\":\"aa\",\"status\":\"..\",\"progressDetail\":{\"current\":1}}"},
      {PULL, 200, ""},
      IMAGE},
     {EXITED, 0, NULL}},
    {"pull: an error in the middle",
     PULL_IT,
     {HELLO, {PULL, LINE, "{\"error\":\"manifest unknown\"}"}, {PULL, 200, ""}},
     {EXITED, 1, "manifest unknown"}},
    {"pull: refused",
     PULL_IT,
     {HELLO, {PULL, 404, "{\"message\":\"access denied\"}"}},
     {NOT_STARTED, 0, "access denied"}},
    {"pull: the engine breaks",
     PULL_IT,
     {HELLO,
      {PULL, LINE, "{\"error\":\"unexpected EOF\"}"},
      {PULL, BREAK, ""},
      AWAY,
      {PULL, 200, ""},
      IMAGE},
     {EXITED, 0, NULL}},
    {"pull: cancelled",
     PULL_IT,
     {HELLO, {PULL, OPEN, ""}, {NULL, CANCEL, ""}},
     {EXITED, 1, "cancelled"}},
    // one request
    {"start", START_IT, {HELLO, STARTED("false", AT_NINE), {START, 204, ""}}, {EXITED, 0, NULL}},
    {"start: no such container",
     START_IT,
     {HELLO, {"GET " WEB "/json", 404, "{\"message\":\"No such container: web\"}"}},
     {NOT_STARTED, 0, "No such container: web"}},
    {"start: the engine fails",
     START_IT,
     {HELLO, STARTED("false", AT_NINE), {START, 500, "no JSON\n"}},
     {EXITED, 1, "(500): no JSON"}},
    {"start: not done, and the engine breaks",
     START_IT,
     {HELLO,
      STARTED("false", AT_NINE),
      {START, BREAK, ""},
      AWAY,
      STARTED("false", AT_NINE),
      {START, BREAK, ""},
      AWAY,
      STARTED("false", AT_NINE),
      {START, 204, ""}},
     {EXITED, 0, NULL}},
    {"start: done, and the answer is lost",
     START_IT,
     {HELLO, STARTED("false", AT_NINE), {START, BREAK, ""}, AWAY, STARTED("true", LATER)},
     {EXITED, 0, NULL}},
    {"start: done, and the job ended before the engine was back",
     START_IT,
     {HELLO, STARTED("false", AT_NINE), {START, BREAK, ""}, AWAY, STARTED("false", LATER)},
     {EXITED, 0, "exited with code 4 and was not started again"}},
    {"start: cancelled before it is asked for",
     START_IT,
     {HELLO, {"GET " WEB "/json", BREAK, ""}, {NULL, CANCEL, ""}},
     {NOT_STARTED, 0, "cancelled before"}},
    {"start: the answer is lost, and the container gone",
     START_IT,
     {HELLO, STARTED("false", AT_NINE), {START, BREAK, ""}, AWAY, {"GET ", 404, ""}},
     {LOST, 0, "whether it was started is not known"}},
    {"stop: the answer is lost",
     STOP_IT,
     {HELLO, {"POST " WEB "/stop?t=2", BREAK, ""}, AWAY, {"POST " WEB "/stop?t=2", 304, ""}},
     {EXITED, 0, NULL}},
    {"stop: at once", STOP_AT_ONCE, {HELLO, {"POST " WEB "/stop?t=0", 204, ""}}, {EXITED, 0, NULL}},
    {"stop: cancelled", STOP_IT, {HELLO, {NULL, CANCEL, ""}}, {LOST, 0, "cancelled"}},
    {"restart: the answer is lost",
     RESTART_IT,
     {HELLO, {"POST " WEB "/restart", BREAK, ""}},
     {LOST, 0, "unknown"}},
    {"kill", KILL_IT, {HELLO, {"POST " WEB "/kill?signal=KILL", 204, ""}}, {EXITED, 0, NULL}},
    {"kill: the answer is lost",
     KILL_IT,
     {HELLO, {"POST " WEB "/kill", BREAK, ""}},
     {LOST, 0, "unknown"}},
    {"pause: done, and the answer is lost",
     PAUSE_IT,
     {HELLO,
      {"POST " WEB "/pause", BREAK, ""},
      AWAY,
      {"POST " WEB "/pause", 409, "{\"message\":\"Container web is already paused\"}"}},
     {EXITED, 0, NULL}},
    {"pause: the container ended with the engine",
     PAUSE_IT,
     {HELLO,
      {"POST " WEB "/pause", BREAK, ""},
      AWAY,
      {"POST " WEB "/pause", 409, "{\"message\":\"Container web is not running\"}"}},
     {NOT_STARTED, 0, "not running"}},
    {"unpause: done, and the answer is lost",
     UNPAUSE_IT,
     {HELLO,
      {"POST " WEB "/unpause", BREAK, ""},
      AWAY,
      {"POST " WEB "/unpause", 500, "{\"message\":\"Container web is not paused\"}"}},
     {EXITED, 0, NULL}},
    {"remove: done, and the answer is lost",
     REMOVE_IT,
     {HELLO,
      {"DELETE " WEB "?force=1&v=0", BREAK, ""},
      AWAY,
      {"DELETE " WEB, 404, "{\"message\":\"No such container: web\"}"}},
     {EXITED, 0, NULL}},
    {"remove: no such container",
     REMOVE_IT,
     {HELLO, {"DELETE " WEB, 404, "{\"message\":\"No such container: web\"}"}},
     {NOT_STARTED, 0, "No such container: web"}},
    {"list: no JSON",
     LIST_THEM,
     {HELLO, {"GET /containers/json?all=1&filters=", 200, "<html>"}},
     {EXITED, 1, "not valid JSON"}},
    // streams
    {"stats", STATS, {HELLO, {"GET " WEB "/stats?stream=1", 200, ""}}, {EXITED, 0, NULL}},
    {"stats: the engine breaks",
     STATS,
     {HELLO, {"GET " WEB "/stats", BREAK, ""}},
     {LOST, 0, "unknown"}},
    {"events",
     EVENTS,
     {HELLO, {"GET /events?filters=%7B%7D&since=0.007&until=1.000", 200, ""}},
     {EXITED, 0, NULL}},
    {"events: cancelled", EVENTS, {HELLO, {NULL, CANCEL, ""}}, {EXITED, 1, "cancelled"}},
    // leftovers: the first is removed, the second only must not run
    {"leftovers",
     CLEAN_UP,
     {HELLO,
      {"GET /containers/json?all=1", 200, "[{\"Id\":\"aa\"}]"},
      {"DELETE /containers/aa?force=1&v=1", 204, ""},
      {"GET /containers/json?all=0", 200, "[{\"Id\":\"bb\"}]"},
      RUNS_SINCE("1970-01-01T00:01:39.5Z"),
      {"POST /containers/bb/kill", 204, ""}},
     {EXITED, 0, NULL}},
    {"leftovers: gone already, ended meanwhile",
     CLEAN_UP,
     {HELLO,
      {"GET /containers/json?all=1", 200, "[]"},
      {"GET /containers/json?all=0", 200, "[{\"Id\":\"bb\"}]"},
      RUNS_SINCE("1970-01-01T00:01:39.5Z"),
      {"POST /containers/bb/kill", 409, "{\"message\":\"is not running\"}"}},
     {EXITED, 0, NULL}},
    {"leftovers: started again by somebody, who wants it",
     CLEAN_UP,
     {HELLO,
      {"GET /containers/json?all=1", 200, "[]"},
      {"GET /containers/json?all=0", 200, "[{\"Id\":\"bb\"}]"},
      RUNS_SINCE("1970-01-01T00:01:41.5Z")},
     {EXITED, 0, NULL}},
    {"leftovers: the engine breaks",
     CLEAN_UP,
     {{"GET /version", BREAK, ""},
      AWAY,
      {"GET /containers/json?all=1", 200, "[{\"Id\":\"aa\"}]"},
      {"DELETE /containers/aa", BREAK, ""},
      AWAY,
      {"GET /containers/json?all=1", 200, "[]"},
      {"GET /containers/json?all=0", 200, "[]"}},
     {EXITED, 0, NULL}},
    {"leftovers: not removed, so tried again later",
     CLEAN_UP,
     {HELLO,
      {"GET /containers/json?all=1", 200, "[{\"Id\":\"aa\"}]"},
      {"DELETE /containers/aa", 500, "{\"message\":\"busy\"}"},
      {"GET /containers/json?all=0", 200, "[]"}},
     {EXITED, 1, "busy"}},
    // Only an exit code tells the supervisor.
    {"leftovers: not to be listed, so tried again later",
     CLEAN_UP,
     {HELLO,
      {"GET /containers/json?all=1", 403, "{\"message\":\"no rights\"}"},
      {"GET /containers/json?all=0", 200, "[]"}},
     {EXITED, 1, "no rights"}},
};

// ---- jobs ------------------------------------------------------------------

static Nodelink__V1__DockerLogs all_logs = NODELINK__V1__DOCKER_LOGS__INIT;
static Nodelink__V1__DockerLogs followed = NODELINK__V1__DOCKER_LOGS__INIT;
static Nodelink__V1__DockerLogs last_lines = NODELINK__V1__DOCKER_LOGS__INIT;
static Nodelink__V1__DockerLogs new_lines = NODELINK__V1__DOCKER_LOGS__INIT;
static Nodelink__V1__DockerPull a_pull = NODELINK__V1__DOCKER_PULL__INIT;
static Nodelink__V1__DockerStart a_start = NODELINK__V1__DOCKER_START__INIT;
static Nodelink__V1__DockerStop a_stop = NODELINK__V1__DOCKER_STOP__INIT;
static Nodelink__V1__DockerStop a_stop_at_once = NODELINK__V1__DOCKER_STOP__INIT;
static Nodelink__V1__DockerRestart a_restart = NODELINK__V1__DOCKER_RESTART__INIT;
static Nodelink__V1__DockerKill a_kill = NODELINK__V1__DOCKER_KILL__INIT;
static Nodelink__V1__DockerPause a_pause = NODELINK__V1__DOCKER_PAUSE__INIT;
static Nodelink__V1__DockerUnpause an_unpause = NODELINK__V1__DOCKER_UNPAUSE__INIT;
static Nodelink__V1__DockerRemove a_remove = NODELINK__V1__DOCKER_REMOVE__INIT;
static Nodelink__V1__DockerList a_list = NODELINK__V1__DOCKER_LIST__INIT;
static Nodelink__V1__DockerStats stats = NODELINK__V1__DOCKER_STATS__INIT;
static Nodelink__V1__DockerEvents events = NODELINK__V1__DOCKER_EVENTS__INIT;

static const struct {
    Nodelink__V1__DockerOperation__OperationCase which;
    void *inner;
} OPERATIONS[] = {
    [LOGS_ALL] = {RIG_CASE(LOGS), &all_logs},
    [LOGS_FOLLOW] = {RIG_CASE(LOGS), &followed},
    [LOGS_TAIL] = {RIG_CASE(LOGS), &last_lines},
    [LOGS_NEW] = {RIG_CASE(LOGS), &new_lines},
    [PULL_IT] = {RIG_CASE(PULL), &a_pull},
    [START_IT] = {RIG_CASE(START), &a_start},
    [STOP_IT] = {RIG_CASE(STOP), &a_stop},
    [STOP_AT_ONCE] = {RIG_CASE(STOP), &a_stop_at_once},
    [RESTART_IT] = {RIG_CASE(RESTART), &a_restart},
    [KILL_IT] = {RIG_CASE(KILL), &a_kill},
    [PAUSE_IT] = {RIG_CASE(PAUSE), &a_pause},
    [UNPAUSE_IT] = {RIG_CASE(UNPAUSE), &an_unpause},
    [REMOVE_IT] = {RIG_CASE(REMOVE), &a_remove},
    [LIST_THEM] = {RIG_CASE(LIST), &a_list},
    [STATS] = {RIG_CASE(STATS), &stats},
    [EVENTS] = {RIG_CASE(EVENTS), &events},
};

static void fill_in(void) {
    char *web = (char *)"web";
    all_logs.container = followed.container = last_lines.container = new_lines.container = web;
    a_stop_at_once.container = web;
    a_start.container = a_stop.container = a_restart.container = a_kill.container = web;
    a_pause.container = an_unpause.container = a_remove.container = stats.container = web;
    followed.follow = last_lines.follow = last_lines.timestamps = true;
    last_lines.since_ms = 1005;
    last_lines.until_ms = 2000;
    last_lines.tail = 7;
    new_lines.follow = new_lines.only_new = true;
    new_lines.since_ms = 1005;  // for agents that don't know only_new
    a_stop_at_once.timeout_ms = 1;
    a_pull.image = (char *)"host:5000/a:1.0";
    a_stop.timeout_ms = 1001;
    a_remove.force = a_list.all = stats.stream = true;
    events.since_ms = 7;
    events.until_ms = 1000;
}

static struct rig r;

static int tear_down(void **state) {
    (void)state;
    rig_close(&r);
    return 0;
}

static void begin(int what) {
    static Nodelink__V1__DockerLeftover first, second, *leftovers[] = {&first, &second};
    static Nodelink__V1__DockerOperation operation;
    static Nodelink__V1__DockerJob job;
    fill_in();
    if (what == CLEAN_UP) {
        nodelink__v1__docker_leftover__init(&first);
        nodelink__v1__docker_leftover__init(&second);
        first.remove = true;
        first.ended_ms = second.ended_ms = 100000;
        job = rig_job(NULL);
        job.leftovers = leftovers;
        job.n_leftovers = 2;
    } else {
        operation = rig_operation(OPERATIONS[what].which, OPERATIONS[what].inner);
        job = rig_job(&operation);
    }
    rig_open(&r, &job);
}

#define BEGIN_WITH(what, ...)      \
    do {                           \
        begin(what);               \
        RIG_TALK(&r, __VA_ARGS__); \
    } while (0)

static void talk(void **state) {
    const struct talk *t = *state;
    begin(t->what);
    rig_talk(&r, t->turns, RIG_COUNT(t->turns));
    rig_ends(&r, t->ending);
}

// ---- the engine is away, and the task is cancelled -------------------------

// Nothing is begun again for nobody; a log that is followed would never end.
static void what_is_cancelled_meanwhile_is_not_begun_again(void **state) {
    (void)state;
    static const int kinds[] = {LOGS_FOLLOW, PULL_IT, START_IT};
    for (size_t i = 0; i < RIG_COUNT(kinds); i++) {
        BEGIN_WITH(kinds[i], HELLO);
        enum dk_slot slot = r.asked[DK_STREAM].busy ? DK_STREAM : DK_CONTROL;
        rig_give(&r, DK_EV_BROKEN, slot, 0, "");
        rig_give(&r, DK_EV_CANCEL, DK_CONTROL, 0, "");
        for (int k = 0; k < 10 && !r.finished; k++) {
            if (!r.asked[DK_CONTROL].busy && !r.asked[DK_STREAM].busy) {
                rig_fire(&r);
            } else {
                RIG_TALK(&r, HELLO);
            }
        }
        assert_true(r.finished);
        rig_close(&r);
    }
}

// ---- what they give --------------------------------------------------------

static void a_pull_tells_its_progress(void **state) {
    (void)state;
    BEGIN_WITH(PULL_IT, HELLO, {PULL, LINE, "{\"id\":\"aa\",\"status\":\"Pulling\"}"},
               {PULL, LINE, "{\"id\":\"aa\",\"status\":\"..\",\"progressDetail\":{\"current\":1}}"},
               {PULL, LINE, "{\"status\":\"Status: Downloaded newer image for a\"}"},
               {PULL, 200, ""}, IMAGE);
    const Nodelink__V1__DockerOperationResponse *response = dk_op_report(r.op)->response;
    assert_string_equal(r.output, "aa: Pulling\nStatus: Downloaded newer image for a\n");
    assert_string_equal(response->image->id, "sha256:22");
    assert_true(response->image->downloaded);
}

// The registry as Docker's client names it in its config.json.
static void a_pull_takes_the_login_along(void **state) {
    (void)state;
    static const struct {
        const char *image, *registry;
    } cases[] = {
        {"host:5000/a:1.0", "host:5000"},
        {"ghcr.io/a/b@sha256:11", "ghcr.io"},
        {"localhost/a", "localhost"},
        {"a", "https://index.docker.io/v1/"},
        {"a:1.0", "https://index.docker.io/v1/"},
        {"team/a", "https://index.docker.io/v1/"},
        {"docker.io/team/a", "https://index.docker.io/v1/"},
    };
    for (size_t i = 0; i < RIG_COUNT(cases); i++) {
        Nodelink__V1__DockerPull pull = NODELINK__V1__DOCKER_PULL__INIT;
        pull.image = (char *)(uintptr_t)cases[i].image;
        Nodelink__V1__DockerOperation operation = rig_operation(RIG_CASE(PULL), &pull);
        Nodelink__V1__DockerJob job = rig_job(&operation);
        rig_open(&r, &job);
        RIG_TALK(&r, HELLO);
        assert_string_equal(r.asked[DK_STREAM].registry, cases[i].registry);
        rig_close(&r);
    }
}

// Said where a login could have helped, and only there.
static void a_pull_says_why_it_had_no_login(void **state) {
    (void)state;
    static const char *const refused = "{\"message\":\"no basic auth credentials\"}";
    begin(PULL_IT);
    r.no_login = "x has none";
    RIG_TALK(&r, HELLO, {PULL, 500, refused});
    rig_ends(&r,
             (struct ending){EXITED, 1, "no basic auth credentials; on the agent's host x has"});
    rig_close(&r);
    begin(PULL_IT);
    r.no_login = "x has none";
    RIG_TALK(&r, HELLO, {PULL, LINE, "{\"error\":\"manifest unknown\"}"}, {PULL, 200, ""});
    rig_ends(&r, (struct ending){EXITED, 1, "manifest unknown"});
    assert_null(strstr(dk_op_report(r.op)->reason, "x has none"));
}

static void a_list_is_a_line_for_each(void **state) {
    (void)state;
    BEGIN_WITH(LIST_THEM, HELLO, {"GET /containers", 200, "[{\"Id\": \"a\"},\n{\"Id\": \"b\"}]"});
    rig_ends(&r, (struct ending){EXITED, 0, NULL});
    assert_string_equal(r.output, "{\"Id\":\"a\"}\n{\"Id\":\"b\"}\n");
    assert_int_equal(dk_op_report(r.op)->response->count->count, 2);
}

static void the_engines_status_is_kept(void **state) {
    (void)state;
    BEGIN_WITH(START_IT, HELLO, STARTED("true", AT_NINE), {START, 304, ""});
    assert_true(dk_op_report(r.op)->response->container->unchanged);
    assert_string_equal(dk_op_report(r.op)->response->container->name, "web");
    rig_close(&r);
    BEGIN_WITH(START_IT, HELLO, STARTED("false", AT_NINE), {START, 204, ""});
    assert_false(dk_op_report(r.op)->response->container->unchanged);
    rig_close(&r);
    BEGIN_WITH(START_IT, HELLO, STARTED("false", AT_NINE), {START, 404, ""});
    assert_int_equal(dk_op_report(r.op)->response->engine_status, 404);
}

#define IS_BOUNDED                                               \
    TURN("GET ", 200,                                            \
         "{\"Id\":\"" RIG_ID                                     \
         "\",\"State\":{\"Status\":\"running\",\"ExitCode\":0}," \
         "\"HostConfig\":{\"LogConfig\":{\"Type\":\"local\"}}}")

// What went out would be skipped in a log that no longer has it, and new lines with it.
static void a_log_that_was_cut_is_read_on_by_its_time(void **state) {
    (void)state;
    followed.since_ms = 1005;
    BEGIN_WITH(LOGS_FOLLOW, HELLO, IS_BOUNDED);
    assert_true(r.asked[DK_STREAM].from_start);  // nothing went out yet
    RIG_TALK(&r, {LOGS "&follow=1", BREAK, ""}, AWAY, IS_BOUNDED);
    assert_int_equal(r.asked[DK_STREAM].sink, DK_SINK_COUNT);
    assert_true(r.asked[DK_STREAM].until_last);
    r.log = DK_LOG_CUT;
    RIG_TALK(&r, {LOGS "&follow=0&timestamps=0&since=1.005", 200, ""});
    assert_true(r.asked[DK_STREAM].since_last && !r.asked[DK_STREAM].from_start);
    assert_null(strstr(r.asked[DK_STREAM].text, "since"));
    RIG_TALK(&r, {LOGS "&follow=1", 200, ""});
    assert_true(r.asked[DK_STREAM].since_last);
    RIG_TALK(&r, {LOGS "&follow=0", 200, ""});
    rig_ends(&r, (struct ending){EXITED, 1, "lines may be missing"});
    followed.since_ms = 0;
}

// It was heard all the time: nothing is missing, and nothing comes twice.
static void a_log_that_was_cut_while_it_was_followed(void **state) {
    (void)state;
    BEGIN_WITH(LOGS_FOLLOW, HELLO, IS_BOUNDED, {LOGS "&follow=1", 200, ""});
    assert_int_equal(r.asked[DK_STREAM].sink, DK_SINK_COUNT);
    r.log = DK_LOG_CUT;
    RIG_TALK(&r, {LOGS "&follow=0", 200, ""});
    assert_true(r.asked[DK_STREAM].since_last);
    RIG_TALK(&r, {LOGS "&follow=0", 200, ""});
    rig_ends(&r, (struct ending){EXITED, 0, NULL});
}

// A terminal's log is not framed.
static void logs_of_a_terminal_are_raw(void **state) {
    (void)state;
    BEGIN_WITH(LOGS_ALL, HELLO, IS("true"));
    assert_int_equal(r.asked[DK_STREAM].sink, DK_SINK_RAW);
    rig_close(&r);
    BEGIN_WITH(LOGS_ALL, HELLO, IS("false"));
    assert_int_equal(r.asked[DK_STREAM].sink, DK_SINK_MUX);
    assert_true(r.asked[DK_STREAM].from_start);
}

static const struct CMUnitTest OTHERS[] = {
    cmocka_unit_test_teardown(what_is_cancelled_meanwhile_is_not_begun_again, tear_down),
    cmocka_unit_test_teardown(a_pull_tells_its_progress, tear_down),
    cmocka_unit_test_teardown(a_pull_takes_the_login_along, tear_down),
    cmocka_unit_test_teardown(a_pull_says_why_it_had_no_login, tear_down),
    cmocka_unit_test_teardown(a_list_is_a_line_for_each, tear_down),
    cmocka_unit_test_teardown(the_engines_status_is_kept, tear_down),
    cmocka_unit_test_teardown(logs_of_a_terminal_are_raw, tear_down),
    cmocka_unit_test_teardown(a_log_that_was_cut_is_read_on_by_its_time, tear_down),
    cmocka_unit_test_teardown(a_log_that_was_cut_while_it_was_followed, tear_down),
};

int main(void) {
    struct CMUnitTest tests[RIG_COUNT(TALKS) + RIG_COUNT(OTHERS)];
    rig_tests(tests, TALKS, RIG_COUNT(TALKS), talk, tear_down);
    memcpy(tests + RIG_COUNT(TALKS), OTHERS, sizeof OTHERS);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
