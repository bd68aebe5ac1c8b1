// `nodelink schedule import`: prints a crontab as YAML for `nodelink apply`.
#include <fnmatch.h>
#include <limits.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/config/textfile.h"
#include "common/config/timezone.h"
#include "common/selector/selector.h"
#include "tools/config/crontab.h"
#include "tools/config/crontab_convert.h"
#include "tools/config/files.h"
#include "tools/core/commands.h"

enum { FILE_BYTES_MAX = 256 << 10 };

struct options {
    const char *user, *timezone, *cron_tz, *notify, *prefix;
    struct nl_arg_list environments;
    bool system, partial;
};

#define ARG(f) offsetof(struct options, f)
static const struct nl_arg ARGS[] = {
    {"as", 0, NL_ARG_STRING, ARG(user), "USER", NULL,
     "Read the file as the crontab of this Unix "
     "user"},
    {"system", 0, NL_ARG_BOOL, ARG(system), NULL, NULL,
     "Read the file as a system crontab, which has a user column"},
    {"timezone", 0, NL_ARG_STRING, ARG(timezone), "NAME", NULL,
     "Time zone of the hosts, such as Europe/Berlin or UTC (required)"},
    {"cron-tz", 0, NL_ARG_STRING, ARG(cron_tz), "use|ignore", NULL,
     "Obey a CRON_TZ variable as cronie does, or ignore it as Debian's cron does. Required if the "
     "crontab sets CRON_TZ"},
    {"environment", 0, NL_ARG_LIST, ARG(environments), "FILE", NULL,
     "Add the variables from this copy of the hosts' /etc/environment or /etc/default/locale"},
    {"notify", 0, NL_ARG_STRING, ARG(notify), "TARGET", NULL,
     "Report failures and their output to this notification target, as a replacement for cron's "
     "mail"},
    {"prefix", 0, NL_ARG_STRING, ARG(prefix), "TEXT", "cron",
     "Prefix for the names of the "
     "schedules"},
    {"partial", 0, NL_ARG_BOOL, ARG(partial), NULL, NULL,
     "Print the converted lines even if others cannot be converted"},
    {0},
};

// ---- arguments ---------------------------------------------------------------

static bool is_in_cron_d(const char *path) {
    return fnmatch("*/etc/cron.d/*", path, 0) == 0;
}

static bool is_spooled(const char *path) {
    return fnmatch("*/var/spool/cron/*", path, 0) == 0;
}

// Sets *ret_user to the crontab's owner, or to NULL for a system crontab. `path` is absolute or "".
static int choose_format(const struct nl_cli *cli, const struct options *o, const char *path,
                         const char **ret_user) {
    bool is_system = is_in_cron_d(path) || fnmatch("*/etc/crontab", path, 0) == 0;
    *ret_user = o->user;
    if (o->user != NULL && o->system) {
        return nl_cli_usage(cli,
                            "--as cannot be combined with --system, because a system crontab "
                            "names the user on each line");
    }
    if (o->user != NULL && is_system) {
        return nl_cli_usage(cli, "%s names the user on each line; remove --as", path);
    }
    if (o->system && is_spooled(path)) {
        return nl_cli_usage(cli, "%s is a user's crontab; remove --system", path);
    }
    if (o->user == NULL && is_spooled(path)) {
        *ret_user = strrchr(path, '/') + 1;
    }
    if (*ret_user == NULL && !o->system && !is_system) {
        return nl_cli_usage(cli,
                            "the crontab's format is unknown; add --as USER for a user's "
                            "crontab, or --system for a file with a user column");
    }
    if (*ret_user != NULL && !nl_crontab_user_ok(*ret_user)) {
        return nl_cli_usage(cli, "'%s' is not a valid user name; name the user with --as",
                            *ret_user);
    }
    return NL_EXIT_OK;
}

// Only the cluster knows its groups, so `apply` checks them.
static const char *accept_any_group(void *user, const char *name) {
    (void)user;
    (void)name;
    return "";
}

static int check_selector(const struct nl_cli *cli, const char *text) {
    struct nl_selector_error error = {.text = "it is empty or not UTF-8 text"};
    struct nl_selector *selector = nl_selector_new();
    int rv = selector != NULL ? NL_EINVAL : NL_ENOMEM;
    if (selector != NULL && text[0] != '\0' && nl_text_utf8_ok(text, strlen(text))) {
        nl_selector_groups(selector, accept_any_group, NULL);
        rv = nl_selector_add(selector, text, &error);
    }
    nl_selector_free(selector);
    if (rv == NL_OK) {
        return NL_EXIT_OK;
    }
    return nl_cli_usage(cli, "selector '%s': %s", text,
                        rv == NL_EINVAL ? error.text : nl_strerror(rv));
}

static int check_options(const struct nl_cli *cli, const struct options *o) {
    if (o->timezone == NULL) {
        return nl_cli_usage(cli,
                            "--timezone is required, because cron uses the time zone of its "
                            "host; 'timedatectl' on a host shows the name");
    }
    if (!nl_timezone_exists(o->timezone)) {
        return nl_cli_usage(cli, "unknown time zone '%s'; use a name such as Europe/Berlin or UTC",
                            o->timezone);
    }
    if (!nl_text_id_ok(o->prefix) || strlen(o->prefix) > NL_CRONTAB_PREFIX_MAX) {
        return nl_cli_usage(cli,
                            "--prefix must have 1 to %d characters from A-Z a-z 0-9 . _ : - "
                            "and cannot start with . or -",
                            NL_CRONTAB_PREFIX_MAX);
    }
    if (o->notify != NULL && !nl_text_id_ok(o->notify)) {
        return nl_cli_usage(cli,
                            "--notify: '%s' is not the name of a notification target; "
                            "'nodelink notify list' shows them",
                            o->notify);
    }
    return NL_EXIT_OK;
}

static enum nl_cron_tz parse_cron_tz(const char *text) {
    if (text == NULL) {
        return NL_CRON_TZ_UNDECIDED;
    }
    return strcmp(text, "use") == 0 ? NL_CRON_TZ_USE : NL_CRON_TZ_IGNORE;
}

// ---- files -------------------------------------------------------------------

struct source {
    const struct nl_cli *cli;
    const char *name;
};

static void report_finding(void *context, const struct nl_crontab_finding *finding) {
    const struct source *source = context;
    char text[512];
    snprintf(text, sizeof text, "%s", finding->text);
    for (char *at = text; *at != '\0'; at++) {
        if ((unsigned char)*at < ' ') {
            *at = '?';
        }
    }
    nl_text_utf8_mend(text);
    if (finding->is_error) {
        nl_cli_error(source->cli, "INVALID_ARGUMENT", finding->fix, "%s:%zu: not converted: %s",
                     source->name, finding->line, text);
    } else {
        fprintf(stderr, "nodelink: note: %s:%zu: %s; %s\n", source->name, finding->line, text,
                finding->fix);
    }
}

static int read_text(const struct source *source, const char *path, char **ret) {
    char *data = NULL;
    size_t len = 0;
    int rv = nl_files_read_bytes(path, FILE_BYTES_MAX, &data, &len);
    if (rv != NL_OK) {
        return rv;
    }
    bool has_returns = memchr(data, '\r', len) != NULL;
    rv = nl_textfile_clean(data, len, ret);
    if (rv == NL_OK && (has_returns || strlen(*ret) != len)) {
        fprintf(stderr,
                "nodelink: note: %s has Windows line ends, a byte order mark or "
                "no-break spaces, which cron misreads; it was read as plain text\n",
                source->name);
    }
    return rv;
}

static int convert_file(struct nl_crontab_import *import, const char *path, bool is_crontab) {
    struct source *source = import->context;
    char *text = NULL;
    source->name = strcmp(path, "-") == 0 ? "standard input" : path;
    int rv = read_text(source, path, &text);
    if (rv == NL_OK && is_crontab) {
        const char *newline = strrchr(text, '\n'), *last = newline != NULL ? newline + 1 : text;
        if (strchr("#", last[strspn(last, " \t")]) == NULL) {
            fprintf(stderr,
                    "nodelink: note: %s does not end with a newline, so Debian's cron "
                    "ignores it; check that its jobs should run\n",
                    source->name);
        }
        rv = nl_crontab_convert(import, text);
    } else if (rv == NL_OK) {
        rv = nl_crontab_add_environment(import, text);
    }
    free(text);
    if (rv == NL_OK) {
        return NL_EXIT_OK;
    }
    const char *why = nl_textfile_problem(rv);
    return nl_cli_usage(source->cli, "cannot read %s: %s", source->name,
                        rv == NL_ETOOBIG ? "it is larger than 256 KiB; split it" : why);
}

// ---- results -----------------------------------------------------------------

static void print_notes(const struct nl_cli *cli, const struct options *o,
                        const struct nl_crontab_import *import, const char *path) {
    if (is_in_cron_d(path) && strpbrk(strrchr(path, '/'), ".~") != NULL) {
        fprintf(stderr,
                "nodelink: note: Debian's cron ignores %s because of the . or ~ in "
                "its name; check that its jobs should run\n",
                path);
    }
    if (import->loses_mail) {
        fprintf(stderr,
                "nodelink: note: cron's mail (MAILTO) is not converted; add --notify "
                "TARGET to receive failures and their output\n");
    }
    if (o->environments.count == 0) {
        nl_output_note(cli,
                       "Cron also sets the variables of /etc/environment. If the commands need "
                       "them, add --environment FILE.\n");
    }
    if (import->notifies) {
        nl_output_notice(cli,
                         "cron also mails the output of successful jobs, but --notify reports only "
                         "failures; a job that prints a report must now send the report itself");
    }
    if (import->has_root) {
        nl_output_note(cli,
                       "The commands of root run as the agent's own user, which must be root.\n");
    }
    if (import->has_boot) {
        nl_output_note(cli, "An @reboot command also runs when a new host joins the cluster.\n");
    }
}

static bool print_schedules(const struct nl_cli *cli, const struct nl_crontab_import *import) {
    if (!nl_output_is_text(cli)) {
        json_t *document = json_pack("{s:O}", "schedules", import->schedules);
        return document != NULL && nl_output_value(cli, document);
    }
    char *text = nl_crontab_yaml(import);
    if (text == NULL) {
        return false;
    }
    fputs(text, stdout);
    free(text);
    return true;
}

// An incomplete or empty list would make `apply --prune` remove schedules. A pipeline hides the
// exit code, so such a list is not printed.
static int finish(const struct nl_cli *cli, const struct options *o,
                  const struct nl_crontab_import *import, const char *path) {
    const struct source *source = import->context;
    struct nl_failure failure = {.code = "INVALID_ARGUMENT", .outcome = "failed"};
    size_t count = json_array_size(import->schedules);
    if (count == 0 && import->errors == 0) {
        failure.next = "check the file, or the command that should have printed it";
        return nl_cli_fail(cli, &failure, "%s has no cron jobs", source->name);
    }
    bool prints = count > 0 && (import->errors == 0 || o->partial);
    if (prints && !print_schedules(cli, import)) {
        return nl_cli_error(cli, "INTERNAL", NULL, "out of memory");
    }
    if (prints) {
        print_notes(cli, o, import, path);
    }
    if (import->errors == 0) {
        nl_cli_confirm(cli,
                       "Converted %zu job%s. After 'nodelink apply', remove the jobs from cron, "
                       "or they run twice.",
                       count, count == 1 ? "" : "s");
        return NL_EXIT_OK;
    }
    failure.next = count > 0
                       ? "correct the lines named above, or add --partial to print the other jobs"
                       : "correct the lines named above";
    if (prints) {
        failure.next = "do not apply this output with --prune, which removes missing schedules";
    }
    return nl_cli_fail(cli, &failure, "%zu line%s not converted, so %s", import->errors,
                       import->errors == 1 ? " was" : "s were",
                       prints ? "the output is incomplete" : "nothing was printed");
}

static int run_import(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    const struct options *o = options;
    const char *file = operands->items[0];
    char path[PATH_MAX];
    struct source source = {.cli = cli};
    struct nl_crontab_import import = {.selection = operands->items[1],
                                       .timezone = o->timezone,
                                       .prefix = o->prefix,
                                       .notify = o->notify,
                                       .cron_tz = parse_cron_tz(o->cron_tz),
                                       .report = report_finding,
                                       .context = &source};
    // The given path decides first, because a file in /etc/cron.d can be a symbolic link.
    if (file[0] == '/' && is_in_cron_d(file) && strstr(file, "/../") == NULL) {
        snprintf(path, sizeof path, "%s", file);
    } else if (strcmp(file, "-") == 0 || realpath(file, path) == NULL) {
        path[0] = '\0';
    }
    int rc = choose_format(cli, o, path, &import.user);
    import.has_no_user_column = is_spooled(path);
    rc = rc == NL_EXIT_OK ? check_options(cli, o) : rc;
    rc = rc == NL_EXIT_OK ? check_selector(cli, import.selection) : rc;
    for (size_t i = 0; rc == NL_EXIT_OK && i < o->environments.count; i++) {
        rc = convert_file(&import, o->environments.items[i], false);
    }
    rc = rc == NL_EXIT_OK ? convert_file(&import, file, true) : rc;
    rc = rc == NL_EXIT_OK ? finish(cli, o, &import, path) : rc;
    nl_crontab_import_close(&import);
    return rc;
}

const struct nl_command NL_CMD_SCHEDULE_IMPORT = {
    .name = "schedule import",
    .operands = "FILE AGENTS",
    .required_flags = "--timezone NAME",
    .summary = "Convert a crontab to YAML for 'nodelink apply'",
    .details =
        "Prints one schedule for each cron job in FILE. If FILE is '-', the crontab is read from "
        "standard input. After you apply the YAML, the schedules run the commands on AGENTS as "
        "cron would. This command needs no cluster and changes nothing.\n"
        "\n"
        "Give --as or --system, unless FILE is /etc/crontab or is in /etc/cron.d or "
        "/var/spool/cron.\n"
        "\n"
        "If a line cannot be converted, the command names the line and exits with 1. It then "
        "prints no YAML, unless you pass --partial.\n",
    .examples =
        "nodelink schedule import /etc/cron.d/backup role=db --timezone UTC > cron.yaml\n"
        "crontab -l | nodelink schedule import - web-1 --as deploy --timezone UTC\n",
    .args = ARGS,
    .options_size = sizeof(struct options),
    .min = 2,
    .max = 2,
    .local = true,
    .run = run_import,
};
