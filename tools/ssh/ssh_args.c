#include "tools/ssh/ssh_args.h"

#include <fnmatch.h>
#include <stdio.h>
#include <string.h>
#include <strings.h>

static const char WITH_VALUE[] = "BDEFIJLOPQRSWbceilmopw";
static const char WITHOUT_VALUE[] = "1246ACGKMNTVXYafgknqstvxy";

#define REFUSE(...) (snprintf(error, NL_SSH_ERROR_SIZE, __VA_ARGS__), false)

// Sets the remote user. If the command line names several users, the first one is used, as in ssh.
static bool set_user(struct nl_ssh_args *a, const char *name, size_t len, char *error) {
    if (len == 0 || len >= sizeof a->user) {
        return REFUSE("the user name must have 1 to %zu bytes", sizeof a->user - 1);
    }
    if (a->user[0] == '\0') {
        memcpy(a->user, name, len);
    }
    return true;
}

static bool option_name_equals(const char *text, size_t len, const char *key) {
    return strlen(key) == len && strncasecmp(text, key, len) == 0;
}

static void record_ignored_option(struct nl_ssh_args *a, const char *prefix, const char *name,
                                  size_t len) {
    size_t at = strlen(a->ignored);
    snprintf(a->ignored + at, sizeof a->ignored - at, "%s%s%.*s", at > 0 ? ", " : "", prefix,
             (int)len, name);
}

// Whether the option only tunes SSH's own authentication or transport, or turns a feature off.
static bool is_harmless_option(const char *text, size_t len, const char *value) {
    static const char *const KEYS[] = {"*Authentication*",
                                       "*Algorithms",
                                       "*HostKey*",
                                       "*KnownHosts*",
                                       "*Password*",
                                       "*Alive*",
                                       "Identit*",
                                       "GSSAPI*",
                                       "Control*",
                                       "Connect*",
                                       "AddressFamily",
                                       "BatchMode",
                                       "CertificateFile",
                                       "CheckHostIP",
                                       "Ciphers",
                                       "ClearAllForwardings",
                                       "Compression",
                                       "ExitOnForwardFailure",
                                       "IPQoS",
                                       "MACs",
                                       "Protocol",
                                       "RekeyLimit"};
    char key[NL_SSH_NAME_SIZE];
    snprintf(key, sizeof key, "%.*s", (int)len, text);
    for (size_t i = 0; i < sizeof KEYS / sizeof *KEYS; i++) {
        if (fnmatch(KEYS[i], key, FNM_CASEFOLD) == 0) {
            return true;
        }
    }
    return strcasecmp(value, "no") == 0 || strcasecmp(value, "none") == 0 ||
           (option_name_equals(text, len, "Port") && strcmp(value, "22") == 0);
}

static bool is_valid_escape_char(const char *value) {
    return strlen(value) == 1 || strcmp(value, "none") == 0;
}

// Parses the value of -o, which is "KEY=VALUE" or "KEY VALUE".
static bool parse_o_option(struct nl_ssh_args *a, const char *text, char *error) {
    static const char *const UNSUPPORTED[] = {"LocalForward",  "RemoteForward", "DynamicForward",
                                              "RemoteCommand", "SetEnv",        NULL};
    size_t len = strcspn(text, "= \t");
    const char *value = text + len + strspn(text + len, "= \t");
    for (const char *const *key = UNSUPPORTED; *key != NULL; key++) {
        if (option_name_equals(text, len, *key) && strcasecmp(value, "none") != 0) {
            return REFUSE("-o %s is not supported; see nodelink ssh --help", *key);
        }
    }
    if (option_name_equals(text, len, "User")) {
        value += value[0] == '"';
        return set_user(a, value, strcspn(value, "\""), error);
    }
    if (option_name_equals(text, len, "SendEnv")) {
        if (a->n_send_env == NL_SSH_SEND_ENV_MAX) {
            return REFUSE("-o SendEnv can be given at most %d times", NL_SSH_SEND_ENV_MAX);
        }
        a->send_env[a->n_send_env++] = value;
    } else if (option_name_equals(text, len, "RequestTTY")) {
        a->terminal = strcasecmp(value, "yes") == 0 || strcasecmp(value, "force") == 0;
        a->no_terminal = strcasecmp(value, "no") == 0;
    } else if (option_name_equals(text, len, "StdinNull")) {
        a->no_input |= strcasecmp(value, "yes") == 0;
    } else if (option_name_equals(text, len, "AllowPaused")) {
        a->allow_paused |= strcasecmp(value, "yes") == 0;
    } else if (option_name_equals(text, len, "Login")) {
        a->login = a->login != NULL ? a->login : value;
    } else if (option_name_equals(text, len, "LogLevel")) {
        a->quiet |= strcasecmp(value, "quiet") == 0 || strcasecmp(value, "fatal") == 0 ||
                    strcasecmp(value, "error") == 0;
    } else if (option_name_equals(text, len, "EscapeChar") && is_valid_escape_char(value)) {
        a->escape = value;
    } else if (!is_harmless_option(text, len, value)) {
        record_ignored_option(a, "-o ", text, len);
    }
    return true;
}

static bool apply_flag(struct nl_ssh_args *a, char letter, const char *value, char *error) {
    if (strchr("LWN", letter) != NULL) {
        return REFUSE("-%c is not supported; use nodelink forward", letter);
    }
    if (strchr("ADOQRXYfw", letter) != NULL) {
        return REFUSE("-%c is not supported; for it, use ssh itself with nodelink ssh-config",
                      letter);
    }
    if (letter == 't' || letter == 'T') {
        a->terminal = letter == 't';
        a->no_terminal = letter == 'T';
    }
    if (letter == 'e' && is_valid_escape_char(value)) {
        a->escape = value;
    } else if (strchr("BEFJbepy", letter) != NULL && strcmp(value, "none") != 0 &&
               strcmp(value, letter == 'p' ? "22" : "/dev/null") != 0) {
        record_ignored_option(a, "-", &letter, 1);
    }
    a->quiet |= letter == 'q';
    a->no_input |= letter == 'n';
    a->subsystem |= letter == 's';
    a->print_config |= letter == 'G';
    a->print_version |= letter == 'V';
    if (letter == 'l') {
        return set_user(a, value, strlen(value), error);
    }
    return letter != 'o' || parse_o_option(a, value, error);
}

// Parses the flags in argv[*at]. If a flag's value is in the next word, advances *at.
static bool parse_flag_word(struct nl_ssh_args *a, int argc, char **argv, int *at, char *error) {
    for (const char *letter = argv[*at] + 1; *letter != '\0'; letter++) {
        if (strchr(WITH_VALUE, *letter) != NULL) {
            if (letter[1] == '\0' && ++*at == argc) {
                return REFUSE("-%c needs a value", *letter);
            }
            return apply_flag(a, *letter, letter[1] != '\0' ? letter + 1 : argv[*at], error);
        }
        if (strchr(WITHOUT_VALUE, *letter) == NULL) {
            return REFUSE("unknown flag %.40s; put nodelink's own flags before 'ssh'", argv[*at]);
        }
        if (!apply_flag(a, *letter, "", error)) {
            return false;
        }
    }
    return true;
}

// Parses [USER@]HOST or ssh://[USER@]HOST[:PORT].
static bool parse_destination(struct nl_ssh_args *a, const char *text, char *error) {
    bool is_url = strncmp(text, "ssh://", strlen("ssh://")) == 0;
    text += is_url ? strlen("ssh://") : 0;
    const char *at = strrchr(text, '@'), *host = at != NULL ? at + 1 : text;
    size_t len = strcspn(host, is_url ? ":/" : "");
    if (len == 0 || len >= sizeof a->host) {
        return REFUSE("the agent's name is empty or too long (at most 128 characters)");
    }
    memcpy(a->host, host, len);
    return at == NULL || set_user(a, text, (size_t)(at - text), error);
}

bool nl_ssh_parse(int argc, char **argv, struct nl_ssh_args *ret, char error[NL_SSH_ERROR_SIZE]) {
    bool flags = true;
    int at = 0;
    *ret = (struct nl_ssh_args){0};
    for (; at < argc; at++) {
        bool ok = true;
        if (flags && strcmp(argv[at], "--") == 0) {
            flags = false;
        } else if (flags && strcmp(argv[at], "--allow-paused") == 0) {
            ret->allow_paused = true;
        } else if (flags && argv[at][0] == '-' && argv[at][1] != '\0') {
            ok = parse_flag_word(ret, argc, argv, &at, error);
        } else if (ret->host[0] == '\0') {
            ok = parse_destination(ret, argv[at], error);
        } else {
            break;
        }
        if (!ok) {
            return false;
        }
    }
    ret->command = argv + at;
    ret->n_command = (size_t)(argc - at);
    return ret->host[0] != '\0' || ret->print_version ||
           REFUSE("usage: nodelink ssh [SSH FLAGS] [USER@]AGENT [COMMAND...]");
}
