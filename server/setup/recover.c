// `nodelinkd recover`: restarts a cluster that has permanently lost its majority, from one
// surviving node's data.
//
// To choose that node, the operator runs the command on each surviving node in turn. Each run
// prints the command line for the next node, which includes the results so far. The last run names
// the node to use.
#include "cluster/storage/recover.h"

#include <inttypes.h>
#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/base/text.h"
#include "common/config/command.h"
#include "server/base/settings.h"
#include "server/setup/held.h"
#include "server/setup/owner.h"
#include "server/setup/report.h"
#include "server/setup/setup.h"

#define fail(...) nl_setup_fail("recover", __VA_ARGS__)

// The default path of the configuration file, used by `nodelinkd setup` and the package.
#define USUAL_CONFIG "/etc/nodelink/nodelinkd.conf"

enum { SURVIVORS_MAX = NL_RECOVER_MEMBERS_MAX, SURVIVORS_SIZE = 4096 };

// A node whose data is still readable. Each run of this command passes survivors to the next as
// NAME=TERM.INDEX[.INCARNATION].
struct survivor {
    char name[NL_RECOVER_NAME_SIZE];
    uint64_t term, index;
    char incarnation[NL_INCARNATION_SIZE];
};

struct recover {
    bool dry, yes, json;
    char *output;
    struct nl_config_list others;
    const char *config;  // the configuration file as given; or NULL
    struct nl_settings settings;
    struct nl_recover *directory;
    const struct nl_recover_found *found;
    struct survivor survivors[SURVIVORS_MAX];  // this node is the last
    size_t n_survivors;
    const struct survivor *newest;
    char problem[400];  // why this node must not be recovered; or ""
};

static int print_help(void) {
    printf(
        "usage: nodelinkd recover [--config FILE] [--dry-run] [flags]\n\n"
        "Recover a cluster that has permanently lost its quorum, using the data of a surviving "
        "node.\n\n"
        "Stop the surviving nodes and run this command with --dry-run on one of them. It prints "
        "the\n"
        "command to run on the next survivor, so that you find the node with the newest log. "
        "Recover\n"
        "only that node. It becomes the only voter and keeps every entry in its log.\n\n"
        "The other nodes can no longer use their data. Run `nodelinkd rejoin` on each survivor, "
        "and\n"
        "replace or remove the lost nodes with `nodelink node`.\n\n"
        "Flags:\n"
        "      --config FILE  Configuration file (default: " USUAL_CONFIG
        ").\n"
        "      --dry-run      Show the node's data and the planned action. Change nothing.\n"
        "      --others LIST  Log positions of the other survivors, as printed by --dry-run.\n"
        "  -y, --yes          Do not ask for confirmation.\n"
        "  -o json            Print the result as JSON.\n\n"
        "Example:\n"
        "  nodelinkd recover --dry-run\n");
    return 0;
}

// ---- the command line ------------------------------------------------------

static bool parse_survivor(char *text, struct survivor *ret) {
    char *rest = text;
    const char *name = strsep(&rest, "=");
    const char *term = strsep(&rest, "."), *index = strsep(&rest, ".");
    if (!nl_text_id_ok(name) || strlen(name) >= sizeof ret->name || term == NULL || index == NULL ||
        nl_parse_u64(term, &ret->term) != NL_OK || nl_parse_u64(index, &ret->index) != NL_OK ||
        (rest != NULL && (!nl_text_id_ok(rest) || strlen(rest) >= sizeof ret->incarnation))) {
        return false;
    }
    snprintf(ret->name, sizeof ret->name, "%s", name);
    snprintf(ret->incarnation, sizeof ret->incarnation, "%s", rest != NULL ? rest : "");
    return true;
}

#define FLAG(name, kind, field) \
    .key = (name), .type = NL_CONFIG_##kind, .offset = offsetof(struct recover, field)

static const struct nl_config_key FLAGS[] = {
    {FLAG("dry-run", BOOL, dry)},
    {FLAG("yes", BOOL, yes), .short_flag = 'y'},
    {FLAG("output", STRING, output), .short_flag = 'o'},
    {FLAG("others", LIST, others), .min = 1},
    {.key = NULL},
};

static int load_flags_and_config(struct recover *r, int argc, char **argv) {
    const struct nl_config_command command = {FLAGS, r, NULL};
    struct nl_config_error error;
    int argi = 0;
    r->config = nl_config_file_arg(argc, argv, NL_SETTINGS_ENV_FILE);
    const char *file =
        r->config != NULL || access(USUAL_CONFIG, F_OK) != 0 ? r->config : USUAL_CONFIG;
    if (nl_config_load_command(&command, nl_settings_keys, &r->settings, file, argc, argv, &argi,
                               &r->settings.origins, &error) != NL_OK) {
        return fail(2, "%s", error.text);
    }
    if (argi < argc) {
        return fail(2, "unexpected argument '%s'; select the node with --config FILE", argv[argi]);
    }
    r->json = r->output != NULL;
    if (r->json && strcmp(r->output, "json") != 0) {
        return fail(2, "-o: the only supported format is json");
    }
    for (size_t i = 0; i < r->others.count; i++) {
        if (i >= SURVIVORS_MAX - 1 || !parse_survivor(r->others.items[i], &r->survivors[i])) {
            return fail(2,
                        "--others: expected the list that `nodelinkd recover --dry-run` printed on "
                        "the previous host");
        }
    }
    r->n_survivors = r->others.count;
    return nl_settings_check(&r->settings, &error) == NL_OK ? 0 : fail(2, "%s", error.text);
}

static int open_data_directory(struct recover *r) {
    const struct nl_settings *s = &r->settings;
    char text[800];
    const struct nl_recover_options options = {.data_dir = s->data_dir,
                                               .cluster_name = s->cluster_name,
                                               .id = s->node_id,
                                               .members = s->members,
                                               .n_members = s->n_members};
    int rv = nl_recover_open(&options, &r->directory, text, sizeof text);
    if (rv != NL_OK) {
        return fail(1, "%s%s", text,
                    rv == NL_EBUSY      ? ": stop the node first (systemctl stop nodelinkd)"
                    : rv == NL_ECORRUPT ? ". Recover another survivor, or restore a backup "
                                          "(nodelinkd restore)"
                                        : "");
    }
    r->found = nl_recover_found(r->directory);
    return 0;
}

// ---- choosing the node -------------------------------------------------------

static void add_self_to_survivors(struct recover *r) {
    const struct nl_recover_found *f = r->found;
    size_t n = 0;
    for (size_t i = 0; i < r->n_survivors; i++) {  // the list may already include this node
        if (strcmp(r->survivors[i].name, f->name) != 0) {
            r->survivors[n++] = r->survivors[i];
        }
    }
    struct survivor *self = &r->survivors[n];
    self->term = f->term;
    self->index = f->index;
    snprintf(self->name, sizeof self->name, "%s", f->name);
    snprintf(self->incarnation, sizeof self->incarnation, "%s", f->incarnation);
    r->n_survivors = n + 1;
}

static size_t count_voters(const struct nl_recover_found *f) {
    size_t n = 0;
    for (size_t i = 0; i < f->n_members; i++) {
        n += f->members[i].votes;
    }
    return n;
}

static size_t count_surviving_voters(const struct recover *r) {
    size_t n = 0;
    for (size_t i = 0; i < r->found->n_members; i++) {
        const struct nl_recover_member *m = &r->found->members[i];
        bool left = false;
        for (size_t j = 0; j < r->n_survivors; j++) {
            left = left || strcmp(r->survivors[j].name, m->name) == 0;
        }
        n += left && m->votes;
    }
    return n;
}

// Finds the survivor with the newest log, and sets r->problem if this node must not be recovered.
// Among equal logs the first one listed wins, so that all hosts choose the same node.
static void choose_node_to_recover(struct recover *r) {
    const struct survivor *self = &r->survivors[r->n_survivors - 1], *other = NULL;
    size_t all = count_voters(r->found), left = count_surviving_voters(r);
    r->newest = &r->survivors[0];
    for (size_t i = 0; i < r->n_survivors; i++) {
        const struct survivor *s = &r->survivors[i], *best = r->newest;
        bool newer = s->term > best->term || (s->term == best->term && s->index > best->index);
        r->newest = newer ? s : best;
        other = strcmp(s->incarnation, self->incarnation) != 0 ? s : other;
    }
    if (other != NULL) {
        snprintf(r->problem, sizeof r->problem,
                 "%s and %s no longer belong to the same cluster, because one of them was already "
                 "recovered or restored. Run `nodelinkd rejoin` on the other one",
                 self->name, other->name);
    } else if (all == 1 && left == 1) {
        snprintf(r->problem, sizeof r->problem,
                 "%s is the only voter, so no recovery is needed: start it, nothing is lost",
                 self->name);
    } else if (left > all / 2) {
        snprintf(r->problem, sizeof r->problem,
                 "%zu of %zu voters survive, which is a quorum: start them all, nothing is lost",
                 left, all);
    } else if (r->newest != self) {
        snprintf(r->problem, sizeof r->problem, "%s has the newer log: recover that node instead",
                 r->newest->name);
    }
}

// ---- output --------------------------------------------------------------------

static void print_survivor_list(const struct recover *r, FILE *out) {
    for (size_t i = 0; i < r->n_survivors; i++) {
        const struct survivor *s = &r->survivors[i];
        fprintf(out, "%s%s=%" PRIu64 ".%" PRIu64 "%s%s", i > 0 ? "," : "", s->name, s->term,
                s->index, s->incarnation[0] != '\0' ? "." : "", s->incarnation);
    }
}

static void print_recover_command(const struct recover *r, const char *flag, FILE *out) {
    fprintf(out, "  nodelinkd recover%s%s%s --others ", flag, r->config != NULL ? " --config " : "",
            r->config != NULL ? r->config : "");
    print_survivor_list(r, out);
    fputc('\n', out);
}

static void print_time(uint64_t ms, FILE *out) {
    static const struct {
        uint64_t seconds;
        const char *unit;
    } units[] = {{86400, "days"}, {3600, "hours"}, {60, "minutes"}, {1, "seconds"}};
    char text[40];
    time_t at = (time_t)(ms / 1000);
    struct tm utc;
    uint64_t now = nl_clock_wall_ms(), age = now > ms ? (now - ms) / 1000 : 0;
    size_t i = 0;
    while (i < 3 && age < 2 * units[i].seconds) {
        i++;
    }
    strftime(text, sizeof text, "%Y-%m-%d %H:%M:%S UTC", gmtime_r(&at, &utc));
    if (age < 2) {
        fprintf(out, "%s, just now", text);
    } else {
        fprintf(out, "%s, %" PRIu64 " %s ago", text, age / units[i].seconds, units[i].unit);
    }
}

static void print_findings(const struct recover *r, FILE *out) {
    const struct nl_recover_found *f = r->found;
    struct nl_state_counts counts;
    nl_state_counts(f->state, &counts);
    fprintf(out, "%s, a node of cluster %s, in %s\n", f->name, r->settings.cluster_name,
            r->settings.data_dir);
    fprintf(out, "  log      ends with entry %" PRIu64 " of term %" PRIu64 "\n", f->index, f->term);
    fprintf(out, "  newest   ");
    print_time(nl_state_clock_ms(f->state), out);
    fprintf(out,
            "\n  holds    %" PRIu64 " agents, %" PRIu64 " tasks, of which %" PRIu64
            " are unfinished\n  voters  ",
            counts.agents_total, counts.tasks_total, counts.tasks_total - counts.tasks_terminal);
    for (size_t i = 0; i < f->n_members; i++) {
        if (f->members[i].votes) {
            fprintf(out, " %s", f->members[i].name);
        }
    }
    fprintf(out, "\n");
}

static void print_data_loss_warning(const struct recover *r, FILE *out) {
    const struct nl_recover_found *f = r->found;
    fprintf(out,
            "Writes that the cluster acknowledged after that entry are lost, because only the lost "
            "nodes stored them.\n");
    if (f->index > f->committed) {
        fprintf(out,
                "Entries %" PRIu64 " to %" PRIu64
                " are kept too, although the last of them may never have been acknowledged.\n",
                f->committed + 1, f->index);
    }
}

static void print_next_steps(const struct recover *r) {
    if (r->n_survivors > 1 || r->problem[0] != '\0') {
        printf("\n%s.\n", r->problem[0] != '\0' ? r->problem : "The newest log so far is here");
    }
    if (count_surviving_voters(r) > count_voters(r->found) / 2) {
        return;
    }
    printf(
        "\n"
        "To find the newest log, run this on the next surviving host:\n");
    print_recover_command(r, " --dry-run", stdout);
    printf("When you have checked all survivors, run this on %s:\n", r->newest->name);
    print_recover_command(r, "", stdout);
}

static int print_json(const struct recover *r, const char *old) {
    const struct nl_recover_found *f = r->found;
    struct nl_state_counts counts;
    json_t *members = json_array(), *survivors = json_array();
    nl_state_counts(f->state, &counts);
    for (size_t i = 0; i < f->n_members; i++) {
        json_array_append_new(
            members, json_pack("{s:I, s:s, s:b}", "id", (json_int_t)f->members[i].id, "name",
                               f->members[i].name, "votes", (int)f->members[i].votes));
    }
    for (size_t i = 0; i < r->n_survivors; i++) {
        const struct survivor *s = &r->survivors[i];
        json_array_append_new(
            survivors,
            json_pack("{s:s, s:I, s:I, s:s}", "name", s->name, "term", (json_int_t)s->term, "index",
                      (json_int_t)s->index, "incarnation", s->incarnation));
    }
    json_t *all = json_pack(
        "{s:s, s:I, s:s, s:s, s:I, s:I, s:I, s:I, s:I, s:I, s:I, s:o, s:o, s:s, s:s, s:b, s:s?}",
        "node", f->name, "id", (json_int_t)f->id, "cluster", r->settings.cluster_name, "data_dir",
        r->settings.data_dir, "term", (json_int_t)f->term, "index", (json_int_t)f->index,
        "committed_index", (json_int_t)f->committed, "newest_ms",
        (json_int_t)nl_state_clock_ms(f->state), "agents", (json_int_t)counts.agents_total, "tasks",
        (json_int_t)counts.tasks_total, "tasks_open",
        (json_int_t)(counts.tasks_total - counts.tasks_terminal), "members", members, "survivors",
        survivors, "newest", r->newest->name, "problem", r->problem, "recovered",
        (int)(old != NULL), "old_data", old);
    int rc = all != NULL && json_dumpf(all, stdout, JSON_INDENT(2)) == 0 && putchar('\n') != EOF
                 ? 0
                 : fail(1, "can't write the result to standard output");
    json_decref(all);
    return rc;
}

// ---- recovery ------------------------------------------------------------------

static int confirm_recovery(const struct recover *r) {
    char answer[16] = "";
    if (r->yes) {
        return 0;
    }
    if (isatty(STDIN_FILENO) != 1) {
        return fail(2, "nothing was done: standard input is not a terminal; confirm with --yes");
    }
    fprintf(stderr, "Continue? [y/N] ");
    bool agreed =
        fgets(answer, sizeof answer, stdin) != NULL && (answer[0] == 'y' || answer[0] == 'Y');
    return agreed ? 0 : fail(1, "nothing was done");
}

static int run_recovery(struct recover *r) {
    const char *name = r->found->name, *old = NULL;
    FILE *out = r->json ? stderr : stdout;
    char text[800];
    if (r->problem[0] != '\0') {
        return fail(1, "nothing was done: %s", r->problem);
    }
    print_findings(r, out);
    print_data_loss_warning(r, out);
    fprintf(out,
            "\n"
            "%s becomes the only voter and keeps all of this data. The other nodes can no longer "
            "use their data.\n",
            name);
    fflush(out);
    int rc = confirm_recovery(r);
    if (rc != 0) {
        return rc;
    }
    if (nl_recover_do(r->directory, &old, text, sizeof text) != NL_OK) {
        return fail(1, "%s", text);
    }
    nl_setup_report_hold(r->found->state);
    if (r->json) {
        return print_json(r, old);
    }
    printf(
        "done. The old files are in %s; remove them once the cluster is healthy\n"
        "next: start the node (systemctl start nodelinkd)\n"
        "then: run `nodelinkd rejoin` on each other surviving host, and `nodelink node replace` or "
        "`nodelink node remove` for each lost node\n"
        "note: keep the lost nodes from starting again with their old data\n",
        old);
    return 0;
}

static int print_dry_run(const struct recover *r) {
    if (r->json) {
        return print_json(r, NULL);
    }
    print_findings(r, stdout);
    if (count_surviving_voters(r) <= count_voters(r->found) / 2) {
        print_data_loss_warning(r, stdout);
    }
    print_next_steps(r);
    return 0;
}

int nl_setup_recover(int argc, char **argv) {
    struct recover r = {0};
    if (nl_config_any_asks_for_help(argc, argv)) {
        return print_help();
    }
    int rc = load_flags_and_config(&r, argc, argv);
    rc = rc == 0 ? nl_setup_become_owner("recover", r.settings.data_dir) : rc;
    rc = rc == 0 ? open_data_directory(&r) : rc;
    if (rc == 0) {
        add_self_to_survivors(&r);
        choose_node_to_recover(&r);
        rc = r.dry ? print_dry_run(&r) : run_recovery(&r);
    }
    nl_recover_close(r.directory);
    nl_settings_close(&r.settings);
    nl_config_close(FLAGS, &r);
    return rc;
}
