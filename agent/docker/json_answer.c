// What the engine answers.
#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <time.h>

#include "agent/docker/json.h"
#include "common/base/err.h"
#include "common/base/text.h"

static json_t *load(const uint8_t *data, size_t len) {
    return data == NULL ? NULL : json_loadb((const char *)data, len, JSON_DISABLE_EOF_CHECK, NULL);
}

static void copy_text(char *out, size_t size, json_t *value) {
    const char *text = json_string_value(value);
    nl_text_format(out, size, "%s", text == NULL ? "" : text);
}

// Sentences go into logs and tables: one line.
static void one_line(char *text) {
    for (; *text != '\0'; text++) {
        *text = (unsigned char)*text < ' ' ? ' ' : *text;
    }
}

void dk_json_error(const uint8_t *data, size_t len, char *out, size_t size) {
    json_t *value = load(data, len);
    copy_text(out, size, json_object_get(value, "message"));
    json_decref(value);
    if (out[0] == '\0' && len > 0) {
        size_t n = len < size ? len : nl_text_whole_len((const char *)data, size - 1);
        snprintf(out, size, "%.*s", (int)n, (const char *)data);
        if (!nl_text_utf8_ok(out, strlen(out))) {
            snprintf(out, size, "(an answer that is no text)");
        }
    }
    one_line(out);
}

static unsigned version_number(json_t *value) {
    const char *text = json_string_value(value);
    unsigned major = 0, minor = 0;
    char end;
    bool ok = text != NULL && sscanf(text, "%2u.%2u%c", &major, &minor, &end) == 2;
    return ok ? major * 100 + minor : 0;
}

bool dk_json_version(const uint8_t *data, size_t len, struct dk_version *ret) {
    json_t *value = load(data, len);
    ret->api = version_number(json_object_get(value, "ApiVersion"));
    ret->api_min = version_number(json_object_get(value, "MinAPIVersion"));
    json_decref(value);
    return ret->api != 0;
}

// Ids go into paths: anything but letters and digits is none.
static bool id_ok(const char *id) {
    size_t n = strspn(id, "0123456789abcdefABCDEFghijklmnopqrstuvwxyzGHIJKLMNOPQRSTUVWXYZ");
    return n > 0 && id[n] == '\0';
}

bool dk_json_id(const uint8_t *data, size_t len, char out[DK_ID_SIZE]) {
    json_t *value = load(data, len);
    json_t *object = json_is_array(value) ? json_array_get(value, 0) : value;
    copy_text(out, DK_ID_SIZE, json_object_get(object, "Id"));
    json_decref(value);
    return id_ok(out);
}

void dk_json_warnings(const uint8_t *data, size_t len, void (*take)(void *user, const char *text),
                      void *user) {
    json_t *value = load(data, len), *list = json_object_get(value, "Warnings");
    for (size_t i = 0; i < json_array_size(list); i++) {
        char text[DK_WARNING_SIZE];
        copy_text(text, sizeof text, json_array_get(list, i));
        one_line(text);
        take(user, text);
    }
    json_decref(value);
}

void dk_json_label(const uint8_t *data, size_t len, const char *key, char *out, size_t size) {
    json_t *value = load(data, len);
    json_t *labels = json_object_get(json_object_get(value, "Config"), "Labels");
    copy_text(out, size, json_object_get(labels, key));
    json_decref(value);
}

bool dk_json_image_id(const uint8_t *data, size_t len, char out[DK_ID_SIZE]) {
    json_t *value = load(data, len);
    copy_text(out, DK_ID_SIZE, json_object_get(value, "Id"));
    json_decref(value);
    return out[0] != '\0';
}

// How much later than UTC a clock is whose times end with "+01:00".
static int zone_seconds(const char *text) {
    const char *sign = text + strcspn(text, "+-");
    unsigned hours = 0, minutes = 0;
    bool ok = *sign != '\0' && sscanf(sign + 1, "%2u:%2u", &hours, &minutes) == 2;
    int seconds = ok ? (int)(hours * 3600 + minutes * 60) : 0;
    return *sign == '-' ? -seconds : seconds;
}

// "2026-12-17T15:21:25.123456789Z"; Podman's are in its host's time zone.
static uint64_t time_of(json_t *value) {
    const char *text = json_string_value(value);
    struct tm tm = {0};
    const char *rest = text != NULL ? strptime(text, "%Y-%m-%dT%H:%M:%S", &tm) : NULL;
    bool ok = rest != NULL && *rest != '\0' && strchr(".Z+-", *rest) != NULL;
    time_t seconds = ok ? timegm(&tm) - zone_seconds(rest) : 0;
    bool fraction = seconds > 0 && *rest == '.';
    uint64_t ms = 0;
    for (unsigned unit = 100; fraction && unit > 0; unit /= 10) {
        rest++;  // behind the '.', or a digit
        if (*rest < '0' || *rest > '9') {
            break;
        }
        ms += (uint64_t)(*rest - '0') * unit;
    }
    return seconds > 0 ? (uint64_t)seconds * 1000 + ms : 0;
}

// Only a json-file without a size is known to have all that was said. Podman does not say its size.
static bool log_bounded(json_t *config) {
    const char *driver = json_string_value(json_object_get(config, "Type"));
    json_t *options = json_object_get(config, "Config");
    bool whole = driver == NULL || (strcmp(driver, "json-file") == 0 && json_is_object(options) &&
                                    json_object_get(options, "max-size") == NULL);
    return !whole;
}

bool dk_json_container(const uint8_t *data, size_t len, struct dk_container *ret) {
    memset(ret, 0, sizeof *ret);
    json_t *value = load(data, len), *state = json_object_get(value, "State");
    copy_text(ret->id, sizeof ret->id, json_object_get(value, "Id"));
    copy_text(ret->name, sizeof ret->name, json_object_get(value, "Name"));
    copy_text(ret->image, sizeof ret->image, json_object_get(value, "Image"));
    copy_text(ret->status, sizeof ret->status, json_object_get(state, "Status"));
    copy_text(ret->error, sizeof ret->error, json_object_get(state, "Error"));
    one_line(ret->error);
    ret->exit_code = (int32_t)json_integer_value(json_object_get(state, "ExitCode"));
    ret->running = json_is_true(json_object_get(state, "Running"));
    ret->oom_killed = json_is_true(json_object_get(state, "OOMKilled"));
    copy_text(ret->started, sizeof ret->started, json_object_get(state, "StartedAt"));
    ret->started_ms = time_of(json_object_get(state, "StartedAt"));
    ret->finished_ms = time_of(json_object_get(state, "FinishedAt"));
    ret->tty = json_is_true(json_object_get(json_object_get(value, "Config"), "Tty"));
    ret->log_bounded =
        log_bounded(json_object_get(json_object_get(value, "HostConfig"), "LogConfig"));
    if (ret->name[0] == '/') {
        memmove(ret->name, ret->name + 1, strlen(ret->name));
    }
    bool ok = id_ok(ret->id) && ret->status[0] != '\0' &&
              json_is_integer(json_object_get(state, "ExitCode"));
    json_decref(value);
    return ok;
}

bool dk_json_exec_state(const uint8_t *data, size_t len, struct dk_exec *ret) {
    memset(ret, 0, sizeof *ret);
    json_t *value = load(data, len), *code = json_object_get(value, "ExitCode");
    copy_text(ret->container, sizeof ret->container, json_object_get(value, "ContainerID"));
    ret->running = json_is_true(json_object_get(value, "Running"));
    ret->exit_code = (int32_t)json_integer_value(code);
    json_int_t pid = json_integer_value(json_object_get(value, "Pid"));
    ret->pid = pid > 0 && pid < INT32_MAX ? (int32_t)pid : 0;
    bool ok = json_is_object(value) && (ret->running || json_is_integer(code));
    json_decref(value);
    return ok;
}

static int add_line(json_t *value, struct nl_buf *out) {
    char *text = json_dumps(value, JSON_COMPACT);
    int rv = text == NULL ? NL_ENOMEM : nl_buf_append(out, text, strlen(text));
    free(text);
    return rv == NL_OK ? nl_buf_append(out, "\n", 1) : rv;
}

int dk_json_lines(const uint8_t *data, size_t len, struct nl_buf *out, uint32_t *ret_count) {
    json_t *value = load(data, len);
    if (value == NULL) {
        return NL_ECORRUPT;
    }
    int rv = NL_OK;
    *ret_count = json_is_array(value) ? (uint32_t)json_array_size(value) : 1;
    if (!json_is_array(value)) {
        rv = add_line(value, out);
    }
    for (size_t i = 0; i < json_array_size(value) && rv == NL_OK; i++) {
        rv = add_line(json_array_get(value, i), out);
    }
    json_decref(value);
    return rv;
}

// The API deprecates "error" in favor of "errorDetail", and an engine may send either or both.
static void read_pull_error(json_t *value, char out[DK_TEXT_SIZE]) {
    json_t *detail = json_object_get(value, "errorDetail");
    copy_text(out, DK_TEXT_SIZE, json_object_get(detail, "message"));
    if (out[0] == '\0') {
        copy_text(out, DK_TEXT_SIZE, json_object_get(value, "error"));
    }
    if (out[0] == '\0' && json_is_object(detail)) {
        snprintf(out, DK_TEXT_SIZE,
                 "the Docker engine reported an error without a message (code %lld)",
                 (long long)json_integer_value(json_object_get(detail, "code")));
    }
    one_line(out);
}

static bool is_warning(const char *status) {
    return strncasecmp(status, "warning", strlen("warning")) == 0 ||
           strncmp(status, "[DEPRECATION", strlen("[DEPRECATION")) == 0;
}

bool dk_json_progress(const uint8_t *line, size_t len, struct dk_progress *ret) {
    char id[64], status[DK_TEXT_SIZE - 80];
    memset(ret, 0, sizeof *ret);
    json_t *value = load(line, len);
    copy_text(id, sizeof id, json_object_get(value, "id"));
    copy_text(status, sizeof status, json_object_get(value, "status"));
    read_pull_error(value, ret->error);
    one_line(status);
    if (is_warning(status)) {
        copy_text(ret->warning, sizeof ret->warning, json_object_get(value, "status"));
        one_line(ret->warning);
    }
    bool growth = json_object_get(json_object_get(value, "progressDetail"), "current") != NULL;
    if (status[0] != '\0' && !growth) {
        snprintf(ret->text, sizeof ret->text, "%s%s%s", id, id[0] != '\0' ? ": " : "", status);
    }
    ret->downloaded = strstr(status, "Downloaded newer image") != NULL;
    bool ok = json_is_object(value);
    json_decref(value);
    return ok;
}
