#include "tools/config/crontab_convert.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/buf.h"
#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/base/text.h"
#include "common/config/timezone.h"
#include "common/json/definition.h"
#include "common/json/yaml_write.h"
#include "common/mistakes/request.h"
#include "common/shell/program.h"
#include "tools/config/crontab.h"
#include "tools/config/crontab_name.h"
#include "tools/core/args.h"

#define DEFAULT_SHELL "/bin/sh"
#define DEFAULT_PATH "/usr/bin:/bin"
#define ROOT_HOME "/root"

enum { VARIABLES_MAX = 256 };

void nl_crontab_import_close(struct nl_crontab_import *import) {
    json_decref(import->schedules);
    json_decref(import->comments);
    json_decref(import->environment);
    json_decref(import->variables);
    json_decref(import->names);
}

static int open_import(struct nl_crontab_import *import) {
    if (import->schedules == NULL) {
        import->schedules = json_array();
        import->comments = json_array();
        import->environment = json_object();
        import->variables = json_pack("{s:s, s:s}", "SHELL", DEFAULT_SHELL, "PATH", DEFAULT_PATH);
        import->names = json_object();
    }
    import->line = 0;
    return import->schedules != NULL && import->comments != NULL && import->environment != NULL &&
                   import->variables != NULL && import->names != NULL
               ? NL_OK
               : NL_ENOMEM;
}

static void warn(const struct nl_crontab_import *import, const char *text, const char *fix) {
    import->report(import->context, &(struct nl_crontab_finding){import->line, false, text, fix});
}

static bool refuse(struct nl_crontab_import *import, const char *text, const char *fix) {
    import->errors++;
    import->report(import->context, &(struct nl_crontab_finding){import->line, true, text, fix});
    return false;
}

// ---- variables ---------------------------------------------------------------

static const char *get_variable(const struct nl_crontab_import *import, const char *name) {
    return json_string_value(json_object_get(import->variables, name));
}

static bool has_url_password(const char *text) {
    const char *host = strstr(text, "://");
    if (host == NULL) {
        return false;
    }
    host += strlen("://");
    size_t user_len = strcspn(host, "@/ ");
    return host[user_len] == '@' && memchr(host, ':', user_len) != NULL;
}

static bool looks_secret(const char *name, const char *value) {
    static const char *const WORDS[] = {"PASS", "_PWD", "SECRET", "TOKEN", "_KEY", "APIKEY"};
    bool has_value = value[0] != '\0' && value[0] != '/';
    for (size_t i = 0; has_value && i < sizeof WORDS / sizeof *WORDS; i++) {
        if (strcasestr(name, WORDS[i]) != NULL) {
            return true;
        }
    }
    return has_url_password(value);
}

static void warn_of_secret(const struct nl_crontab_import *import, const char *subject) {
    char text[256];
    nl_text_format(
        text, sizeof text,
        "%.64s seems to contain a password, and everyone who can view a schedule can read its "
        "command and env",
        subject);
    warn(import, text, "move it to a file on the hosts, or to a secret of the schedule (--secret)");
}

static int set_variable(struct nl_crontab_import *import, json_t *variables,
                        const struct nl_crontab_line *line) {
    if (json_object_size(variables) >= VARIABLES_MAX) {
        refuse(import, "the file sets too many variables", "set fewer than 250");
        return NL_OK;
    }
    if (looks_secret(line->name, line->value)) {
        warn_of_secret(import, line->name);
    }
    return json_object_set_new(variables, line->name, json_string(line->value)) == 0 ? NL_OK
                                                                                     : NL_ENOMEM;
}

static int add_crontab_variable(struct nl_crontab_import *import,
                                const struct nl_crontab_line *line) {
    if (strcmp(line->name, "LOGNAME") == 0) {
        return NL_OK;  // cron always sets it to the user's name
    }
    if (strcmp(line->name, "PATH") == 0 && strchr(line->value, '$') != NULL) {
        warn(import, "neither cron nor a schedule expands $NAME in the value of PATH",
             "write out the directories");
    }
    if (strcmp(line->name, "TZ") == 0 && strcmp(line->value, import->timezone) != 0) {
        warn(import, "TZ applies to the commands, but not to the times at which they start",
             "check that --timezone is the time zone of the hosts");
    }
    if (strcmp(line->name, "RANDOM_DELAY") == 0) {
        warn(import,
             "cronie obeys RANDOM_DELAY, but a schedule starts on all hosts without a delay",
             "to spread the load, set parallel or batches in the schedules");
    }
    return set_variable(import, import->variables, line);
}

int nl_crontab_add_environment(struct nl_crontab_import *import, char *text) {
    static const char *const SET_BY_CRON[] = {"SHELL", "PATH", "HOME", "LOGNAME", NULL};
    struct nl_crontab_line line;
    int rv = open_import(import);
    while (rv == NL_OK && text != NULL) {
        import->line++;
        nl_crontab_parse_environment_line(strsep(&text, "\n"), &line);
        if (line.kind == NL_CRONTAB_INVALID) {
            refuse(import, line.problem, line.fix);
        } else if (line.kind == NL_CRONTAB_VARIABLE && !nl_text_is_listed(line.name, SET_BY_CRON)) {
            rv = set_variable(import, import->environment, &line);
        }
    }
    return rv;
}

// ---- what cannot be converted ------------------------------------------------

static bool is_boot(const struct nl_crontab_line *job) {
    return strcmp(job->time, "@reboot") == 0;
}

static bool has_here_documents(const char *shell) {
    static const char *const SHELLS[] = {"sh", "bash", "dash", "ash", "ksh", "mksh", "zsh", NULL};
    return nl_text_is_listed(strrchr(shell, '/') + 1, SHELLS);
}

// Returns whether the command is also valid as a user name that is followed by a command.
static bool reads_as_user_column(const char *command, char user[NL_CRONTAB_TEXT_SIZE]) {
    size_t len = strcspn(command, " \t");
    const char *rest = command + len + strspn(command + len, " \t");
    snprintf(user, NL_CRONTAB_TEXT_SIZE, "%.*s", (int)len, command);
    return nl_crontab_user_ok(user) && strchr("-+<>|&;#", rest[0]) == nullptr &&
           strncmp(rest, "2>", 2) != 0;
}

// A file with a user column has one in every line.
static bool has_line_without_user(const char *text) {
    char source[4 * NL_CRONTAB_TEXT_SIZE], user[NL_CRONTAB_TEXT_SIZE];
    struct nl_crontab_line line;
    while (*text != '\0') {
        size_t len = strcspn(text, "\n");
        snprintf(source, sizeof source, "%.*s", (int)len, text);
        nl_crontab_parse_line(source, false, &line);
        if (line.kind == NL_CRONTAB_JOB && !reads_as_user_column(line.command, user)) {
            return true;
        }
        text += len + (text[len] == '\n');
    }
    return false;
}

// The accounts of the hosts are unknown here. Unless the file has no user column for certain, any
// first word may therefore be one, except the name of a common program.
static bool may_start_with_user(const struct nl_crontab_import *import, const char *command) {
    static const char PROGRAMS[] =
        "cd test if for while until case exec command eval source export set umask ulimit echo "
        "printf "
        "sleep env nice ionice nohup timeout time flock sudo su chronic run-parts sh bash dash zsh "
        "php "
        "python python2 python3 perl ruby java npm bundle composer make docker podman systemctl "
        "service "
        "find rm cp mv cat touch mkdir chmod chown tar gzip rsync scp ssh curl wget logger "
        "logrotate "
        "mysqldump pg_dump pg_dumpall psql sqlite3 certbot restic borg rclone aws apt apt-get dnf "
        "yum";
    char word[NL_CRONTAB_TEXT_SIZE];
    if (import->user == nullptr || !reads_as_user_column(command, word)) {
        return false;
    }
    return strcmp(word, "root") == 0 || strcmp(word, import->user) == 0 ||
           nl_shell_name_in(word, "www-data nobody daemon") ||
           (!import->has_no_user_column && !nl_shell_name_in(word, PROGRAMS));
}

static bool check_job(struct nl_crontab_import *import, const struct nl_crontab_line *job) {
    const char *shell = get_variable(import, "SHELL"), *home = get_variable(import, "HOME");
    size_t input_len = strlen(job->input);
    if (may_start_with_user(import, job->command)) {
        return refuse(import,
                      "the command starts with a user name, as in a system crontab, or with an "
                      "unknown program",
                      "use --system instead of --as, or write the full path of the program");
    }
    if (shell[0] != '/') {
        return refuse(import, "SHELL is not an absolute path, so cron cannot start the command",
                      "write a path such as SHELL=/bin/bash");
    }
    if (home != NULL && home[0] != '/') {
        return refuse(import, "HOME is not an absolute path, so it cannot be the working directory",
                      "write out the path, because cron does not expand ~ or $NAME");
    }
    if (input_len > 0 && !has_here_documents(shell)) {
        return refuse(import, "input after % can be converted only for a shell like sh or bash",
                      "read the input from a file");
    }
    if (input_len > 0 && job->input[input_len - 1] != '\n') {
        return refuse(import, "the input after % ends with a line of only backslashes",
                      "read the input from a file");
    }
    return true;
}

// Returns NULL if the line is refused.
static const char *choose_timezone(struct nl_crontab_import *import) {
    const char *zone = get_variable(import, "CRON_TZ");
    if (zone == NULL || zone[0] == '\0' || import->cron_tz == NL_CRON_TZ_IGNORE ||
        strcmp(zone, import->timezone) == 0) {
        return import->timezone;
    }
    if (import->cron_tz == NL_CRON_TZ_UNDECIDED) {
        refuse(import, "CRON_TZ is set, which cronie obeys and Debian's cron ignores",
               "add --cron-tz use for Red Hat, Fedora and SUSE, or --cron-tz ignore for Debian "
               "and Ubuntu");
        return NULL;
    }
    // In CRON_TZ, UTC+2 is two hours behind UTC. In a schedule, it is two hours ahead.
    int32_t offset_s = 0;
    if (!nl_timezone_exists(zone) ||
        (nl_timezone_offset(zone, &offset_s) == NL_OK && offset_s != 0)) {
        refuse(import, "CRON_TZ is not the name of a time zone",
               "use a name such as Europe/Berlin");
        return NULL;
    }
    return zone;
}

// ---- one schedule ------------------------------------------------------------

static size_t trimmed_length(const char *text) {
    size_t len = strlen(text);
    while (len > 0 && strchr(" \t\n", text[len - 1]) != NULL) {
        len--;
    }
    return len;
}

// A schedule has no standard input, so a here-document provides it.
static json_t *build_command(const struct nl_crontab_line *job) {
    char end[32] = "EOF";
    if (job->input[0] == '\0') {
        return json_string(job->command);
    }
    for (unsigned n = 1; strstr(job->input, end) != NULL; n++) {
        snprintf(end, sizeof end, "EOF%u", n);
    }
    return json_sprintf("exec <<'%s'\n%s%s\n%s", end, job->input, end, job->command);
}

// Returns the job's variables as an object. For other users than root, as_user sets HOME and
// LOGNAME.
static json_t *merge_variables(const struct nl_crontab_import *import, bool is_root) {
    json_t *all =
        is_root ? json_pack("{s:s, s:s}", "HOME", ROOT_HOME, "LOGNAME", "root") : json_object();
    if (json_object_update(all, import->environment) != 0 ||
        json_object_update(all, import->variables) != 0) {
        json_decref(all);
        return NULL;
    }
    return all;
}

static bool set_text(json_t *object, const char *key, const char *text) {
    return json_object_set_new(object, key, json_string(text)) == 0;
}

static bool silence(json_t *rules, enum nl_mistake_rule rule) {
    return json_array_append_new(rules, json_string(nl_mistake_rule_name(rule))) == 0;
}

static json_t *build_spec(const struct nl_crontab_import *import, const struct nl_crontab_line *job,
                          const char *user) {
    bool is_root = strcmp(user, "root") == 0;
    json_t *variables = merge_variables(import, is_root), *value;
    json_t *spec = json_object(), *env = json_array(), *no_warn = json_array();
    const char *shell = get_variable(import, "SHELL"), *name;
    const char *home = json_string_value(json_object_get(variables, "HOME"));
    bool ok = variables != NULL && json_object_set_new(spec, "cmd", build_command(job)) == 0;
    json_object_foreach(variables, name, value) {
        ok = ok &&
             json_array_append_new(env, json_sprintf("%s=%s", name, json_string_value(value))) == 0;
    }
    bool has_escape = strstr(job->command, "\\%") != NULL || strstr(job->input, "\\%") != NULL;
    ok = ok && set_text(spec, "shell", shell);
    // Without as_user, the schedule's owner needs no role with host_users.
    ok = ok && (is_root || set_text(spec, "as_user", user));
    ok = ok && (home == NULL || set_text(spec, "working_dir", home));
    ok = ok && json_object_set(spec, "env", env) == 0;
    ok = ok && (!has_escape || silence(no_warn, NL_RULE_CRON_ESCAPE));
    ok = ok && (json_array_size(no_warn) == 0 || json_object_set(spec, "no_warn", no_warn) == 0);
    json_decref(variables);
    json_decref(env);
    json_decref(no_warn);
    if (!ok) {
        json_decref(spec);
        return NULL;
    }
    return spec;
}

// The name depends on the hosts, the user and the command, but not on the time or on other lines.
// Repeats of one command are numbered.
static json_t *build_name(struct nl_crontab_import *import, const struct nl_crontab_line *job,
                          const char *user) {
    char program[NL_CRONTAB_PROGRAM_SIZE], name[NL_CRONTAB_PREFIX_MAX + sizeof program + 16];
    uint8_t hash[NL_SHA256_LEN];
    char *identity = NULL;
    int len = asprintf(&identity, "%s\n%s\n%s\n%.*s", import->selection, user, job->command,
                       (int)trimmed_length(job->input), job->input);
    if (len < 0) {
        return NULL;
    }
    nl_sha256_of(identity, (size_t)len, hash);
    free(identity);
    nl_crontab_program(job->command, program);
    snprintf(name, sizeof name, "%s-%s-%02x%02x%02x", import->prefix, program, hash[0], hash[1],
             hash[2]);
    json_int_t count = json_integer_value(json_object_get(import->names, name)) + 1;
    if (json_object_set_new(import->names, name, json_integer(count)) != 0) {
        return NULL;
    }
    return count == 1 ? json_string(name) : json_sprintf("%s-%d", name, (int)count);
}

static bool set_times(json_t *schedule, const struct nl_crontab_line *job, const char *zone) {
    if (is_boot(job)) {
        return set_text(schedule, "when", "boot");
    }
    // Cron starts a job even if it is still running, and never catches up after downtime.
    return set_text(schedule, "cron", job->time) && set_text(schedule, "timezone", zone) &&
           set_text(schedule, "overlap", "allow") && set_text(schedule, "missed", "skip");
}

static bool set_notify(struct nl_crontab_import *import, json_t *schedule) {
    const char *mailto = get_variable(import, "MAILTO");
    if (mailto != NULL && mailto[0] == '\0') {
        return true;
    }
    if (import->notify == NULL) {
        import->loses_mail = true;
        return true;
    }
    import->notifies = true;
    json_t *notify = json_pack("{s:[s], s:b}", "targets", import->notify, "output", 1);
    return json_object_set_new(schedule, "notify", notify) == 0;
}

// The command works as it does under cron, so `apply` must not refuse it for a likely mistake.
static bool silence_refusals(const struct nl_crontab_import *import, json_t *schedule) {
    json_t *copy = json_deep_copy(schedule), *spec = json_object_get(schedule, "spec");
    Nodelink__V1__ConfigChange *change = nullptr;
    struct nl_mistakes found = {};
    char why[NL_MISTAKE_TEXT_SIZE];
    bool ok = copy != nullptr;
    if (ok && nl_definition_parse(NL_KIND_SCHEDULE, copy, &change, why, sizeof why) == NL_OK) {
        nl_mistakes_of_work(change->schedule->schedule->plan->spec, nullptr, nullptr, &found);
    }
    for (size_t i = 0; ok && i < found.count; i++) {
        const struct nl_mistake *m = &found.items[i];
        if (m->level == NL_MISTAKE_HARMFUL) {
            warn(import, m->text, m->fix);
            ok = (json_object_get(spec, "no_warn") != nullptr ||
                  json_object_set_new(spec, "no_warn", json_array()) == 0) &&
                 silence(json_object_get(spec, "no_warn"), m->rule);
        }
    }
    nl_change_free(change);
    json_decref(copy);
    return ok;
}

static int add_job(struct nl_crontab_import *import, const struct nl_crontab_line *job,
                   const struct nl_buf *comment) {
    const char *user = import->user != NULL ? import->user : job->user;
    if (!check_job(import, job)) {
        return NL_OK;
    }
    const char *zone = is_boot(job) ? "" : choose_timezone(import);
    if (zone == NULL) {
        return NL_OK;
    }
    if (strcasestr(job->command, "password=") != NULL || has_url_password(job->command)) {
        warn_of_secret(import, "the command");
    }
    if (job->is_cut) {
        warn(import, "the command ends at the first %, as in cron, and the rest is its input",
             "write \\% for each percent sign that belongs to the command");
    }
    const char *after_input = job->input + trimmed_length(job->input);
    if (after_input[0] == ' ' || after_input[0] == '\t') {
        warn(import, "the input after % ends with blanks, which the command receives, as in cron",
             "remove them if they are unintended");
    }
    import->has_root = import->has_root || strcmp(user, "root") == 0;
    import->has_boot = import->has_boot || is_boot(job);
    const char *above = comment->len > 0 ? (const char *)comment->data : "";
    json_t *schedule = json_object();
    bool ok = json_object_set_new(schedule, "name", build_name(import, job, user)) == 0 &&
              set_text(schedule, "selection", import->selection) &&
              set_times(schedule, job, zone) &&
              json_object_set_new(schedule, "spec", build_spec(import, job, user)) == 0 &&
              set_notify(import, schedule) && silence_refusals(import, schedule) &&
              json_array_append(import->schedules, schedule) == 0 &&
              json_array_append_new(import->comments, json_stringn(above, comment->len)) == 0;
    json_decref(schedule);
    return ok ? NL_OK : NL_ENOMEM;
}

// ---- the file ----------------------------------------------------------------

static int add_comment(struct nl_buf *comment, char *text) {
    text[trimmed_length(text)] = '\0';
    nl_text_utf8_mend(text);
    return nl_buf_printf(comment, "%s\n", strchr(text, '#'));
}

int nl_crontab_convert(struct nl_crontab_import *import, char *text) {
    struct nl_crontab_line line;
    struct nl_buf comment;
    nl_buf_init(&comment, 0);
    import->has_no_user_column = import->has_no_user_column || has_line_without_user(text);
    int rv = open_import(import);
    while (rv == NL_OK && text != NULL) {
        char *source = strsep(&text, "\n");
        import->line++;
        nl_crontab_parse_line(source, import->user == NULL, &line);
        if (line.kind == NL_CRONTAB_COMMENT) {
            rv = add_comment(&comment, source);
            continue;
        }
        if (line.kind == NL_CRONTAB_VARIABLE) {
            rv = add_crontab_variable(import, &line);
            continue;
        }
        if (line.kind == NL_CRONTAB_JOB) {
            rv = add_job(import, &line, &comment);
        } else if (line.kind == NL_CRONTAB_INVALID) {
            refuse(import, line.problem, line.fix);
        }
        nl_buf_clear(&comment);
    }
    nl_buf_close(&comment);
    return rv;
}

static bool write_schedule(FILE *out, json_t *schedule, const char *comment) {
    json_t *document = json_pack("{s:[O]}", "schedules", schedule);
    char *text = document != NULL ? nl_yaml_write(document) : NULL;
    json_decref(document);
    if (text == NULL) {
        return false;
    }
    nl_yaml_write_comment(out, comment, 2);
    fputs(strchr(text, '\n') + 1, out);  // the list item, without the key above it
    free(text);
    return true;
}

char *nl_crontab_yaml(const struct nl_crontab_import *import) {
    char *text = NULL;
    size_t len = 0;
    FILE *out = open_memstream(&text, &len);
    if (out == NULL) {
        return NULL;
    }
    bool ok = true;
    for (size_t i = 0; ok && i < json_array_size(import->schedules); i++) {
        fputs(i == 0 ? "schedules:\n" : "\n", out);
        ok = write_schedule(out, json_array_get(import->schedules, i),
                            json_string_value(json_array_get(import->comments, i)));
    }
    ok = ok && ferror(out) == 0;
    if (fclose(out) != 0 || !ok) {
        free(text);
        return NULL;
    }
    return text;
}
