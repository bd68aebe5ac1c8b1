// The Docker machine with all that it asks for laid open, and conversations with it as tables.
#ifndef NODELINK_TESTS_DOCKER_RIG_H
#define NODELINK_TESTS_DOCKER_RIG_H

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "agent/docker/op.h"

#define RIG_ID "c0ffee"
#define RIG_VERSION "{\"ApiVersion\":\"1.41\",\"MinAPIVersion\":\"1.12\"}"
#define RIG_INSPECT(status, running, code, more)               \
    "{\"Id\":\"" RIG_ID                                        \
    "\",\"Name\":\"/web\",\"Image\":\"sha256:11\",\"State\":{" \
    "\"Status\":\"" status "\",\"Running\":" running ",\"ExitCode\":" code more "}}"
#define RIG_COUNT(list) (sizeof(list) / sizeof(list)[0])

struct rig_request {
    bool busy, opened, from_start, since_last, until_last, both_ways;
    enum dk_sink sink;
    char text[4200];    // "GET /containers/json?all=1"; the API's version is in rig.api
    char *body;         // NULL: none
    char registry[64];  // whose login goes along; "": none
};

struct rig {
    struct dk_op *op;
    uint64_t now_ms, timer_ms;  // 0: no timer
    struct rig_request asked[DK_N_SLOTS];
    char api[16];
    char output[1024];
    size_t output_len;
    unsigned n_signals;
    int sig;
    int32_t pid;
    char signalled[80];
    bool finished;
    uint64_t wall_ms;      // of replies
    const char *no_login;  // what replies say of it
    enum dk_log log;       // the same, of a log that is measured
};

void rig_open(struct rig *r, const Nodelink__V1__DockerJob *job);
void rig_close(struct rig *r);  // also one that is closed
// One event, and all that comes of it.
void rig_give(struct rig *r, enum dk_event_type type, enum dk_slot slot, int status,
              const char *text);
void rig_fire(struct rig *r);  // the timer, at its time
void rig_resize(struct rig *r, uint16_t columns, uint16_t rows);

// What a request that begins with `asks` gets: a status, or one of these. TIMER and CANCEL are
// about no request: `asks` is NULL.
enum { OPEN = 1, LINE, BREAK, TIMER, CANCEL };
struct turn {
    const char *asks;
    int gets;
    const char *text;
};
#define TURN(asks, gets, text) \
    { asks, gets, text }
void rig_talk(struct rig *r, const struct turn *turns, size_t n);
#define RIG_TALK(r, ...)                            \
    do {                                            \
        const struct turn turns_[] = {__VA_ARGS__}; \
        rig_talk(r, turns_, RIG_COUNT(turns_));     \
    } while (0)

struct ending {
    Nodelink__V1__TaskResult__Kind kind;
    int32_t exit_code;
    const char *reason;  // a part of it; NULL: none is given
};
void rig_ends(struct rig *r, struct ending ending);

// A test of its own for each conversation. `what` is for the file that has the table.
struct talk {
    const char *name;
    int what;
    struct turn turns[24];
    struct ending ending;
};
void rig_tests(struct CMUnitTest *tests, const struct talk *talks, size_t n,
               CMUnitTestFunction test, CMFixtureFunction tear_down);

#define HELLO TURN("GET /version", 200, RIG_VERSION)
// Its connection broke: for a while nobody is there.
#define AWAY TURN(NULL, TIMER, ""), TURN("GET /version", BREAK, ""), TURN(NULL, TIMER, ""), HELLO

#define EXITED NODELINK__V1__TASK_RESULT__KIND__EXITED
#define NOT_STARTED NODELINK__V1__TASK_RESULT__KIND__NOT_STARTED
#define LOST NODELINK__V1__TASK_RESULT__KIND__LOST

// A job around an operation, and the operation around its kind.
Nodelink__V1__DockerJob rig_job(Nodelink__V1__DockerOperation *operation);
Nodelink__V1__DockerOperation rig_operation(Nodelink__V1__DockerOperation__OperationCase which,
                                            void *inner);
#define RIG_CASE(name) NODELINK__V1__DOCKER_OPERATION__OPERATION_##name

#endif
