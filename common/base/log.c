#include "common/base/log.h"

#include <errno.h>
#include <inttypes.h>
#include <limits.h>
#include <poll.h>
#include <pthread.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdio.h>
#include <string.h>
#include <strings.h>
#include <time.h>
#include <unistd.h>

#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/base/text.h"

// A pipe that is ready takes a line of PIPE_BUF bytes whole and at once, a longer one perhaps not.
enum { LINE_MAX_LEN = PIPE_BUF, VALUE_LEN_MAX = 2048 };

// All that nodes and agents log under. LEVEL_INHERIT: the default level counts.
enum { LEVEL_INHERIT = -1 };
static struct module_level {
    const char *name;
    atomic_int level;
} modules[] = {
    {"agent", LEVEL_INHERIT},        {"audit", LEVEL_INHERIT},      {"auth", LEVEL_INHERIT},
    {"backup", LEVEL_INHERIT},       {"cluster", LEVEL_INHERIT},    {"control", LEVEL_INHERIT},
    {"dev", LEVEL_INHERIT},          {"dns", LEVEL_INHERIT},        {"events", LEVEL_INHERIT},
    {"failpoint", LEVEL_INHERIT},    {"files", LEVEL_INHERIT},      {"grpc", LEVEL_INHERIT},
    {"housekeeping", LEVEL_INHERIT}, {"http", LEVEL_INHERIT},       {"link", LEVEL_INHERIT},
    {"node", LEVEL_INHERIT},         {"notify", LEVEL_INHERIT},     {"output", LEVEL_INHERIT},
    {"raft", LEVEL_INHERIT},         {"runs", LEVEL_INHERIT},       {"session", LEVEL_INHERIT},
    {"settings", LEVEL_INHERIT},     {"supervisor", LEVEL_INHERIT}, {"task", LEVEL_INHERIT},
    {"trace", LEVEL_INHERIT},        {"watch", LEVEL_INHERIT},
};
enum { MODULE_COUNT = sizeof modules / sizeof modules[0] };

static struct {
    atomic_int level;
    atomic_int format;
    pthread_mutex_t change;  // among callers of nl_log_set_levels, and for what follows
    struct module_level *named[MODULE_COUNT];  // in the order in which they were first named
    size_t n_named;
    char program[64];
} state = {.level = NL_LOG_INFO, .change = PTHREAD_MUTEX_INITIALIZER};

// The way out. A reader that stands still (a pager, a stuck journal) must not hold the program up:
// what it does not take is lost, and the next line that goes says how much.
static struct {
    pthread_mutex_t lock;
    uint64_t lost;  // lines
    uint64_t second_ms;
    uint32_t waited_ms, patience_ms;  // in that second
    nl_log_writer writer;
} out = {.lock = PTHREAD_MUTEX_INITIALIZER, .patience_ms = 100, .writer = write};

static const char *const level_names[] = {"debug", "info", "warn", "error", "off"};

void nl_log_init(enum nl_log_level level, enum nl_log_format format, const char *program) {
    atomic_store(&state.level, (int)level);
    atomic_store(&state.format, (int)format);
    snprintf(state.program, sizeof state.program, "%s", program != NULL ? program : "");
}

// LEVEL_INHERIT for "default", NL_EINVAL for what is no level.
static int parse_level(const char *text, size_t len) {
    static const struct {
        const char *name;
        int level;
    } names[] = {{"default", LEVEL_INHERIT}, {"debug", NL_LOG_DEBUG},  {"info", NL_LOG_INFO},
                 {"warn", NL_LOG_WARN},      {"warning", NL_LOG_WARN}, {"error", NL_LOG_ERROR},
                 {"off", NL_LOG_OFF}};
    for (size_t i = 0; i < sizeof names / sizeof names[0]; i++) {
        if (strlen(names[i].name) == len && strncasecmp(names[i].name, text, len) == 0) {
            return names[i].level;
        }
    }
    return NL_EINVAL;
}

static struct module_level *find_module(const char *name, size_t len) {
    for (size_t i = 0; i < MODULE_COUNT; i++) {
        if (strlen(modules[i].name) == len && memcmp(modules[i].name, name, len) == 0) {
            return &modules[i];
        }
    }
    return NULL;
}

static void remember(struct module_level *module) {
    for (size_t i = 0; i < state.n_named; i++) {
        if (state.named[i] == module) {
            return;
        }
    }
    state.named[state.n_named++] = module;
}

// One element of the list: "level" or "module=level". With `apply` false only checks.
static int take_element(const char *at, size_t len, bool apply) {
    size_t blanks = strspn(at, " ");
    at += blanks < len ? blanks : len;
    len -= blanks < len ? blanks : len;
    while (len > 0 && at[len - 1] == ' ') {
        len--;
    }
    const char *equals = memchr(at, '=', len);
    size_t name_len = equals == NULL ? 0 : (size_t)(equals - at);
    const char *text = equals == NULL ? at : equals + 1;
    int level = parse_level(text, len - (size_t)(text - at));
    bool inherit = level == LEVEL_INHERIT && equals != NULL;
    struct module_level *module = equals == NULL ? NULL : find_module(at, name_len);
    if ((level < 0 && !inherit) || (equals != NULL && module == NULL)) {
        return NL_EINVAL;
    }
    if (apply && module != NULL) {
        remember(module);
    }
    if (apply) {
        atomic_store(module == NULL ? &state.level : &module->level, level);
    }
    return NL_OK;
}

static int walk_levels(const char *spec, bool apply) {
    for (const char *at = spec;;) {
        size_t len = strcspn(at, ",");
        int rv = take_element(at, len, apply);
        if (rv != NL_OK) {
            return rv;
        }
        if (at[len] == '\0') {
            return NL_OK;
        }
        at += len + 1;
    }
}

static int change_levels(const char *spec, bool anew) {
    if (spec == NULL || walk_levels(spec, false) != NL_OK) {
        return NL_EINVAL;
    }
    pthread_mutex_lock(&state.change);
    for (size_t i = 0; anew && i < MODULE_COUNT; i++) {
        atomic_store(&modules[i].level, LEVEL_INHERIT);
    }
    int rv = walk_levels(spec, true);
    pthread_mutex_unlock(&state.change);
    return rv;
}

int nl_log_set_levels(const char *spec) {
    return change_levels(spec, true);
}

int nl_log_change_levels(const char *spec) {
    return change_levels(spec, false);
}

void nl_log_usage(char *ret, size_t size) {
    int n = snprintf(ret, size,
                     "use for example info or info,session=debug; levels are debug, info, warn, "
                     "error, off; modules are ");
    for (size_t i = 0; i < MODULE_COUNT && n >= 0 && (size_t)n < size; i++) {
        int more = snprintf(ret + n, size - (size_t)n, "%s%s", i == 0 ? "" : ", ", modules[i].name);
        n = more < 0 ? more : n + more;
    }
}

void nl_log_levels(char *ret, size_t size) {
    int n = snprintf(ret, size, "%s", level_names[atomic_load(&state.level)]);
    pthread_mutex_lock(&state.change);
    for (size_t i = 0; i < state.n_named && n >= 0 && (size_t)n < size; i++) {
        int level = atomic_load(&state.named[i]->level);
        if (level != LEVEL_INHERIT) {
            int more = snprintf(ret + n, size - (size_t)n, ",%s=%s", state.named[i]->name,
                                level_names[level]);
            n = more < 0 ? more : n + more;
        }
    }
    pthread_mutex_unlock(&state.change);
}

bool nl_log_enabled(enum nl_log_level level, const char *module) {
    int limit = LEVEL_INHERIT;
    struct module_level *m = module != NULL ? find_module(module, strlen(module)) : NULL;
    if (m != NULL) {
        limit = atomic_load_explicit(&m->level, memory_order_relaxed);
    }
    if (limit == LEVEL_INHERIT) {
        limit = atomic_load_explicit(&state.level, memory_order_relaxed);
    }
    return (int)level >= limit && level != NL_LOG_OFF;
}

// The line under construction. Each field is added whole or not at all.
struct line {
    char text[LINE_MAX_LEN];
    size_t len;
    bool overflow;
};

// Room that stays for the end of the line and the note of truncation.
enum { LINE_TAIL = 32 };

static void put(struct line *l, const char *s, size_t len) {
    if (l->len + len > sizeof l->text - LINE_TAIL) {
        l->overflow = true;
        return;
    }
    memcpy(l->text + l->len, s, len);
    l->len += len;
}

static void put_str(struct line *l, const char *s) {
    put(l, s, strlen(s));
}

static void put_code(struct line *l, unsigned code) {
    char text[8];
    snprintf(text, sizeof text, "\\u%04x", code);
    put(l, text, 6);
}

// U+0080 to U+009F, U+2028 and U+2029: controls for some terminals, ends of a line for some readers
// of logs.
static bool is_control(uint32_t c) {
    return (c >= 0x80 && c < 0xA0) || c == 0x2028 || c == 0x2029;
}

// Escapes as JSON does; bytes that are no UTF-8 become U+FFFD, so that a line is always
// valid JSON and never carries a terminal's control sequences.
static void put_escaped(struct line *l, const char *s) {
    size_t len = strnlen(s, VALUE_LEN_MAX + 1);
    bool cut = len > VALUE_LEN_MAX;
    size_t end = cut ? VALUE_LEN_MAX : len;
    for (size_t i = 0; i < end;) {
        unsigned char c = (unsigned char)s[i];
        size_t n = 1;
        if (c == '"' || c == '\\') {
            char pair[2] = {'\\', (char)c};
            put(l, pair, sizeof pair);
        } else if (c < 0x20 || c == 0x7F) {
            put_code(l, c);
        } else if (c < 0x80) {
            put(l, s + i, 1);
        } else {
            uint32_t code = 0;
            n = nl_text_utf8_char(s + i, end - i, &code);
            bool ok = n > 0;
            n = ok ? n : 1;
            if (is_control(code)) {
                put_code(l, code);
            } else {
                put(l, ok ? s + i : "\xEF\xBF\xBD", ok ? n : 3);
            }
        }
        i += n;
    }
    if (cut) {
        put_str(l, "...");
    }
}

static bool needs_quotes(const char *s) {
    if (s[0] == '\0') {
        return true;
    }
    for (; *s != '\0'; s++) {
        unsigned char c = (unsigned char)*s;
        if (c <= ' ' || c == '"' || c == '=' || c == '\\' || c >= 0x7F) {
            return true;
        }
    }
    return false;
}

static void put_field(struct line *l, bool json, const char *key, const char *value) {
    size_t before = l->len;
    if (l->overflow) {
        return;
    }
    if (json) {
        put_str(l, ",\"");
        put_escaped(l, key);
        put_str(l, "\":\"");
        put_escaped(l, value);
        put_str(l, "\"");
    } else {
        bool quotes = needs_quotes(value);
        put_str(l, " ");
        put_escaped(l, key);
        put_str(l, quotes ? "=\"" : "=");
        put_escaped(l, value);
        put_str(l, quotes ? "\"" : "");
    }
    if (l->overflow) {
        l->len = before;
    }
}

static void put_time(struct line *l) {
    struct timespec ts;
    struct tm tm;
    clock_gettime(CLOCK_REALTIME, &ts);
    gmtime_r(&ts.tv_sec, &tm);
    char text[64];
    size_t n = strftime(text, sizeof text, "%Y-%m-%dT%H:%M:%S", &tm);
    snprintf(text + n, sizeof text - n, ".%03ldZ", ts.tv_nsec / 1000000);
    put_str(l, text);
}

static void put_head(struct line *l, bool json, enum nl_log_level level, const char *module,
                     const char *event) {
    if (json) {
        put_str(l, "{\"time\":\"");
        put_time(l);
        put_str(l, "\"");
        put_field(l, json, "level", level_names[level]);
        put_field(l, json, "program", state.program);
        put_field(l, json, "module", module);
        put_field(l, json, "event", event);
        return;
    }
    char level_text[8];
    snprintf(level_text, sizeof level_text, " %-5s ", level_names[level]);
    put_time(l);
    put_str(l, level_text);
    if (state.program[0] != '\0') {
        put_escaped(l, state.program);
        put_str(l, " ");
    }
    put_escaped(l, module);
    put_str(l, ": ");
    put_escaped(l, event);
}

static void put_end(struct line *l, bool json) {
    const char *note = json ? ",\"truncated\":\"true\"" : " truncated=true";
    const char *end = json ? "}\n" : "\n";
    char *at = l->text + l->len;
    int n = snprintf(at, sizeof l->text - l->len, "%s%s", l->overflow ? note : "", end);
    l->len += (size_t)n;
}

// Whether the reader takes a line. Slow ones are waited for, but only so long in a second.
static bool reader_is_ready(void) {
    struct pollfd reader = {.fd = STDERR_FILENO, .events = POLLOUT};
    if (poll(&reader, 1, 0) != 0) {
        return true;
    }
    uint64_t began_ms = nl_clock_mono_ms();
    if (began_ms - out.second_ms >= 1000) {
        out.second_ms = began_ms;
        out.waited_ms = 0;
    }
    if (out.waited_ms >= out.patience_ms) {
        return false;
    }
    int n = poll(&reader, 1, (int)(out.patience_ms - out.waited_ms));
    out.waited_ms += (uint32_t)(nl_clock_mono_ms() - began_ms);
    return n != 0;
}

// false: it is lost, or a part of it.
static bool write_line(const char *text, size_t len) {
    while (len > 0) {
        ssize_t n = reader_is_ready() ? out.writer(STDERR_FILENO, text, len) : 0;
        if (n < 0 && errno == EINTR) {
            continue;
        }
        if (n <= 0) {
            return false;
        }
        text += n;
        len -= (size_t)n;
    }
    return true;
}

void nl_log_set_patience(uint32_t ms) {
    pthread_mutex_lock(&out.lock);
    out.patience_ms = ms;
    pthread_mutex_unlock(&out.lock);
}

void nl_log_set_writer(nl_log_writer writer) {
    pthread_mutex_lock(&out.lock);
    out.writer = writer;
    pthread_mutex_unlock(&out.lock);
}

static void finish_line(struct line *l, bool json) {
    pthread_mutex_lock(&out.lock);
    if (out.lost > 0) {
        put_field(l, json, "lost", nl_log_u64(out.lost).s);
    }
    bool said = !l->overflow;
    put_end(l, json);
    if (!write_line(l->text, l->len)) {
        out.lost++;
    } else if (said) {
        out.lost = 0;
    }
    pthread_mutex_unlock(&out.lock);
}

static void log_v(enum nl_log_level level, const char *module, const char *event,
                  uint32_t suppressed, va_list args) {
    int kept_errno = errno;
    bool json = atomic_load_explicit(&state.format, memory_order_relaxed) == NL_LOG_JSON;
    struct line line;
    line.len = 0;
    line.overflow = false;
    put_head(&line, json, level, module != NULL ? module : "", event);
    for (const char *key = va_arg(args, const char *); key != NULL;) {
        const char *value = va_arg(args, const char *);
        put_field(&line, json, key, value != NULL ? value : "(null)");
        // A NULL value can't be told from the end of the list: stop there.
        key = value != NULL ? va_arg(args, const char *) : NULL;
    }
    if (suppressed > 0) {
        put_field(&line, json, "suppressed", nl_log_u64(suppressed).s);
    }
    finish_line(&line, json);
    errno = kept_errno;
}

void nl_log(enum nl_log_level level, const char *module, const char *event, ...) {
    va_list args;
    if (nl_log_enabled(level, module)) {
        va_start(args, event);
        log_v(level, module, event, 0, args);
        va_end(args);
    }
}

void nl_log_limited(struct nl_log_limit *limit, uint64_t now_ms, uint32_t burst, uint32_t period_ms,
                    enum nl_log_level level, const char *module, const char *event, ...) {
    uint32_t suppressed = 0;
    va_list args;
    if (nl_log_enabled(level, module) &&
        nl_log_allow(limit, now_ms, burst, period_ms, &suppressed)) {
        va_start(args, event);
        log_v(level, module, event, suppressed, args);
        va_end(args);
    }
}

struct nl_log_num nl_log_u64(uint64_t v) {
    struct nl_log_num n;
    snprintf(n.s, sizeof n.s, "%" PRIu64, v);
    return n;
}

struct nl_log_num nl_log_i64(int64_t v) {
    struct nl_log_num n;
    snprintf(n.s, sizeof n.s, "%" PRId64, v);
    return n;
}

bool nl_log_allow(struct nl_log_limit *limit, uint64_t now_ms, uint32_t burst, uint32_t period_ms,
                  uint32_t *ret_suppressed) {
    if (limit->window_start_ms == 0 || now_ms - limit->window_start_ms >= period_ms) {
        limit->window_start_ms = now_ms > 0 ? now_ms : 1;
        limit->in_window = 0;
    }
    if (limit->in_window >= burst) {
        limit->suppressed += 1;
        return false;
    }
    limit->in_window += 1;
    *ret_suppressed = limit->suppressed;
    limit->suppressed = 0;
    return true;
}
