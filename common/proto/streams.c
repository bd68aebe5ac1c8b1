#include "common/proto/streams.h"

#include <stdio.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/text.h"

enum { HOST_MAX = 253, SOCKET_PATH_MAX = 107, PORT_MAX = 65535 };

const char NL_SSH_LAUNCHER[] =
    "IFS= read -r e && IFS= read -r c || exit 255; cd \"$HOME\" 2>/dev/null; "
    "case $SHELL in ''|*/nologin|*/false) SHELL=/bin/sh; esac; "
    "[ -z \"$e\" ] || eval \"$(printf %b \"$e\")\"; [ -n \"$1$c\" ] || exec \"$SHELL\"; "
    "[ -z \"$c\" ] || c=$(printf %b \"$c\"); exec \"$SHELL\" -c \"$1$c\"";

// As with sshd, the account's shell starts sftp-server, so a restricted shell can deny SFTP access.
const char NL_SSH_SFTP[] =
    "cd \"$HOME\" 2>/dev/null; case $SHELL in ''|*/nologin|*/false) SHELL=/bin/sh; esac; "
    "for p in /usr/lib/openssh /usr/libexec/openssh /usr/lib/ssh /usr/libexec; do "
    "[ ! -x $p/sftp-server ] || exec \"$SHELL\" -c $p/sftp-server; done; "
    "echo 'sftp-server is not installed on this host; install it (Debian: openssh-sftp-server), "
    "or use nodelink cp' >&2; exit 127";

static bool runs_script(const Nodelink__V1__TaskSpec *spec, const char *script) {
    return spec->builtin[0] == '\0' && spec->n_argv == 5 && strcmp(spec->argv[0], "/bin/sh") == 0 &&
           strcmp(spec->argv[1], "-c") == 0 && strcmp(spec->argv[2], script) == 0;
}

const char *nl_ssh_program(const Nodelink__V1__TaskSpec *spec) {
    return runs_script(spec, NL_SSH_LAUNCHER) ? spec->argv[4] : NULL;
}

char *nl_ssh_describe(const Nodelink__V1__TaskSpec *spec) {
    const char *program = nl_ssh_program(spec);
    char *text = NULL;
    if (runs_script(spec, NL_SSH_SFTP)) {
        return strdup("(ssh) sftp");
    }
    return program != NULL && asprintf(&text, "(ssh) %s%s[private command line]", program,
                                       program[0] != '\0' ? " " : "") >= 0
               ? text
               : NULL;
}

bool nl_task_is_stream(const Nodelink__V1__TaskSpec *spec) {
    for (size_t i = 0; spec->private_output && spec->input && i < spec->n_labels; i++) {
        if (strcmp(spec->labels[i]->key, NL_STREAM_LABEL) == 0) {
            return true;
        }
    }
    return false;
}

bool nl_task_hangs_up(const Nodelink__V1__TaskSpec *spec) {
    bool fits = spec->docker == NULL && spec->builtin[0] == '\0' && spec->upload[0] == '\0' &&
                (spec->terminal != NULL || nl_task_is_stream(spec));
    for (size_t i = 0; fits && i < spec->n_labels; i++) {
        if (strcmp(spec->labels[i]->key, NL_STREAM_LABEL) == 0) {
            return strcmp(spec->labels[i]->value, "ssh") == 0;
        }
    }
    return false;
}

static bool is_valid_socket_path(const char *path) {
    size_t len = 0;
    while ((unsigned char)path[len] >= ' ' && path[len] != 0x7f) {
        len++;
    }
    return path[len] == '\0' && len > 1 && len <= SOCKET_PATH_MAX;
}

// Rejects leading zeros, so that each port has only one spelling.
static bool is_valid_port(const char *text) {
    uint64_t port = 0;
    return text[0] != '0' && nl_parse_u64(text, &port) == NL_OK && port <= PORT_MAX;
}

static bool is_valid_host(const char *host, size_t len) {
    if (host[0] == '[') {
        return len > 3 && len <= HOST_MAX && host[len - 1] == ']' &&
               strspn(host + 1, "0123456789abcdefABCDEF:.") == len - 2;
    }
    return len > 0 && len <= HOST_MAX && host[0] != '-' &&
           strspn(host, "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789._-") == len;
}

bool nl_forward_target_ok(const char *target) {
    const char *colon = strrchr(target, ':');
    return target[0] == '/' ? is_valid_socket_path(target)
                            : colon != NULL && is_valid_host(target, (size_t)(colon - target)) &&
                                  is_valid_port(colon + 1);
}

bool nl_forward_arguments_ok(char *const *argv, size_t n) {
    return (n == 1 || (n == 2 && strcmp(argv[1], NL_FORWARD_MULTIPLEX) == 0)) &&
           nl_forward_target_ok(argv[0]);
}

bool nl_forward_pattern_ok(const char *pattern) {
    const char *colon = strrchr(pattern, ':');
    if (pattern[0] == '/' || colon == NULL) {
        return nl_forward_target_ok(pattern) || strcmp(pattern, "loopback") == 0 ||
               strcmp(pattern, "*") == 0;
    }
    const char *host = strncmp(pattern, "*.", 2) == 0 ? pattern + 1 : pattern;
    return (strncmp(pattern, "*:", 2) == 0 ? colon == pattern + 1
                                           : is_valid_host(host, (size_t)(colon - host))) &&
           (strcmp(colon, ":*") == 0 || is_valid_port(colon + 1));
}

static bool equals_ignoring_case(const char *a, const char *b, size_t len) {
    for (size_t i = 0; i < len; i++) {
        bool letter = (a[i] | 0x20) >= 'a' && (a[i] | 0x20) <= 'z';
        if (letter ? (a[i] | 0x20) != (b[i] | 0x20) : a[i] != b[i]) {
            return false;
        }
    }
    return true;
}

static bool matches_address(const char *pattern, const char *target) {
    const char *wanted_port = strrchr(pattern, ':'), *port = strrchr(target, ':');
    if (wanted_port == NULL || (strcmp(wanted_port, ":*") != 0 && strcmp(wanted_port, port) != 0)) {
        return false;
    }
    bool suffix = pattern[0] == '*';
    size_t wanted_len = (size_t)(wanted_port - pattern) - suffix, len = (size_t)(port - target);
    return (suffix ? len > wanted_len : len == wanted_len) &&
           equals_ignoring_case(pattern + suffix, port - wanted_len, wanted_len);
}

static bool matches_target(const char *pattern, const char *target) {
    if (strcmp(pattern, "*") == 0 || pattern[0] == '/' || target[0] == '/') {
        return strcmp(pattern, "*") == 0 || strcmp(pattern, target) == 0;
    }
    return strcmp(pattern, "loopback") != 0
               ? matches_address(pattern, target)
               : matches_address("localhost:*", target) || matches_address("127.0.0.1:*", target) ||
                     matches_address("[::1]:*", target);
}

bool nl_forward_allows(char *const *patterns, size_t n, const char *target) {
    if (!nl_forward_target_ok(target)) {
        return false;
    }
    for (size_t i = 0; i < n; i++) {
        if (matches_target(patterns[i], target)) {
            return true;
        }
    }
    return n == 0 && matches_target("loopback", target);
}
