// The engine's JSON: what it is asked and what it answers. Pure; answers are from outside and may
// be anything. Single-threaded.
#ifndef NODELINK_AGENT_DOCKER_JSON_H
#define NODELINK_AGENT_DOCKER_JSON_H

#include <nodelink/v1/supervisor.pb-c.h>
#include <stddef.h>
#include <stdint.h>

#include "common/base/buf.h"

#define DK_ID_SIZE 80
#define DK_NAME_SIZE 256
#define DK_TEXT_SIZE 320
#define DK_WARNING_SIZE 640
#define DK_TIME_SIZE 48

// ---- requests; owned texts, NULL: no memory --------------------------------

// Label values that only the agent gives: one container for each task and attempt.
// no_local: the engine does not have the log driver `local`.
char *dk_json_create(const Nodelink__V1__DockerJob *job, const Nodelink__V1__DockerRun *run,
                     bool no_local);
// Adds a label to a result of dk_json_create, which it frees. NULL is allowed.
char *dk_json_add_label(char *body, const char *key, const char *value);
// input: it reads, or has a terminal.
char *dk_json_exec(const Nodelink__V1__DockerExec *exec, bool input, bool terminal);
// columns 0: the engine does not take a size.
char *dk_json_exec_start(bool terminal, unsigned columns, unsigned rows);
// The `filters` parameter: {"label":["a=b"],...} of NAME=VALUE texts; not escaped for a URL.
char *dk_json_filters(char *const *filters, size_t n);
char *dk_json_own_labels(const char *journal_id, const char *task_id, uint32_t attempt);

// ---- answers ---------------------------------------------------------------

// Of an error body the engine's message, else its printable beginning. Always ends with NUL.
void dk_json_error(const uint8_t *data, size_t len, char *out, size_t size);

struct dk_version {
    unsigned api, api_min;  // 1.41 is 141, 1.9 is 109
};
// False: no answer of a Docker engine.
bool dk_json_version(const uint8_t *data, size_t len, struct dk_version *ret);

// The id of a created container or exec, of the first of a list. False: there is none.
bool dk_json_id(const uint8_t *data, size_t len, char out[DK_ID_SIZE]);

// Calls `take` with each entry of "Warnings", as one line of less than DK_WARNING_SIZE bytes.
void dk_json_warnings(const uint8_t *data, size_t len, void (*take)(void *user, const char *text),
                      void *user);
// Copies the value of a label from the inspection of a container, or "" if there is no such label.
void dk_json_label(const uint8_t *data, size_t len, const char *key, char *out, size_t size);

bool dk_json_image_id(const uint8_t *data, size_t len, char out[DK_ID_SIZE]);  // "sha256:..."

struct dk_container {
    char id[DK_ID_SIZE], name[DK_NAME_SIZE], image[DK_ID_SIZE], status[24], error[DK_TEXT_SIZE];
    int32_t exit_code;
    bool running, oom_killed, tty;
    bool log_bounded;                  // its log may lack its beginning, or may not be readable
    char started[DK_TIME_SIZE];        // as the engine writes it: another one after each start
    uint64_t started_ms, finished_ms;  // wall clock; 0: never, or not understood
};
bool dk_json_container(const uint8_t *data, size_t len, struct dk_container *ret);

struct dk_exec {
    char container[DK_ID_SIZE];
    bool running;
    int32_t exit_code;
    int32_t pid;  // on the engine's host; 0: none
};
bool dk_json_exec_state(const uint8_t *data, size_t len, struct dk_exec *ret);

// A document, or each element of an array, on a line of its own. NL_ECORRUPT, NL_ENOMEM.
int dk_json_lines(const uint8_t *data, size_t len, struct nl_buf *out, uint32_t *ret_count);

struct dk_progress {
    char text[DK_TEXT_SIZE];        // "layer: status", "" for a mere growth
    char error[DK_TEXT_SIZE];       // "" none
    char warning[DK_WARNING_SIZE];  // the status, if it is a warning or a deprecation notice
    bool downloaded;                // "Downloaded newer image"
};
// One line of a pull's answer. False: not understood.
bool dk_json_progress(const uint8_t *line, size_t len, struct dk_progress *ret);

// ---- logins ----------------------------------------------------------------

struct dk_login {
    char *header;     // the value of X-Registry-Auth: owned, and a secret; NULL: none
    char helper[64];  // else docker-credential-NAME is to be asked; "": none
};
// What a config.json of Docker's client has for a registry. NL_ENOTFOUND, NL_ECORRUPT, NL_ENOMEM.
int dk_json_login(const char *config, size_t len, const char *registry, struct dk_login *ret);
// The header of what a credential helper answers; the same errors.
int dk_json_helper_login(const uint8_t *answer, size_t len, const char *registry, char **ret);

#endif
