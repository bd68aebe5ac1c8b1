#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/base/text.h"
#include "common/proto/clocks.h"
#include "common/tls/cross_sign.h"
#include "common/tls/renew.h"
#include "common/tls/retired.h"
#include "common/tls/sign.h"
#include "common/tls/verify.h"
#include "tools/cert/authority.h"
#include "tools/cert/nodes.h"
#include "tools/cluster/node_change.h"
#include "tools/cluster/node_secrets.h"
#include "tools/core/commands.h"

struct options {
    struct nl_node_options node;
    uint64_t overlap_ms;
    bool again;
};

#define ARG(f) offsetof(struct options, f)
#define COMMON_ARGS                                                                            \
    {"dir",                                                                                    \
     0,                                                                                        \
     NL_ARG_STRING,                                                                            \
     ARG(node.dir),                                                                            \
     "DIR",                                                                                    \
     NULL,                                                                                     \
     "Directory with ca.pem and ca.key (default: ./CLUSTER_NAME, or .)"},                      \
        {"yes", 'y', NL_ARG_BOOL, ARG(node.yes), NULL, NULL, "Do not ask for confirmation"}, { \
        "dry-run", 0, NL_ARG_BOOL, ARG(node.dry_run), NULL, NULL,                              \
            "Print the planned changes "                                                       \
            "without making them"                                                              \
    }

static const struct nl_arg RENEW_ARGS[] = {COMMON_ARGS, {0}};
static const struct nl_arg ROTATE_ARGS[] = {
    COMMON_ARGS,
    {"overlap", 0, NL_ARG_DURATION, ARG(overlap_ms), "DURATION", "1h",
     "Minimum time for which both CAs are trusted; agents check for a new CA every 20 minutes"},
    {"again", 0, NL_ARG_BOOL, ARG(again), NULL, NULL,
     "Replace the CA even if it is less than a month old, or a rotation is in progress"},
    {0},
};

struct job {
    struct nl_cli *cli;
    const struct options *options;
    struct nl_cert_nodes nodes;
    struct nl_authority authority;
    int64_t clock_offset_ms;  // this host's clock minus the cluster's time
    bool has_overlap;         // --overlap was given
    bool may_have_changed;    // the CA or a node's certificates
};

static int report_failure(const struct job *j, const char *next, const char *text) {
    const struct nl_failure failure = {
        .code = "FAILED", .outcome = j->may_have_changed ? "unknown" : "failed", .next = next};
    return nl_cli_fail(j->cli, &failure, "%s", text);
}

// ---- time --------------------------------------------------------------------------

// All dates and the overlap use the cluster's time, because the steps of a rotation can run on
// different machines.
static uint64_t cluster_now_s(const struct job *j) {
    return nl_cert_nodes_now_ms(&j->nodes) / 1000;
}

// The wrong clock may be the cluster's. Certificates that are dated by a slow clock can be expired
// for every host, so the cluster's time is then no basis for new dates.
static bool is_cluster_time_too_early(const struct job *j) {
    return j->clock_offset_ms > (int64_t)NL_TLS_CLOCKS_DIFFER_S * 1000;
}

static void compare_clocks(struct job *j) {
    char offset[NL_CLOCKS_TEXT_SIZE];
    j->clock_offset_ms = (int64_t)nl_clock_wall_ms() - (int64_t)nl_cert_nodes_now_ms(&j->nodes);
    if (j->nodes.time_ms == 0) {
        fputs(
            "nodelink: note: the cluster did not report its time, so the certificates' dates "
            "depend on this host's clock\n",
            stderr);
    } else if (nl_clocks_is_wrong(j->clock_offset_ms)) {
        fprintf(stderr,
                "nodelink: note: this host's clock is %s, compared with the cluster, whose "
                "time is used for certificates and --overlap\n",
                nl_clocks_offset_text(j->clock_offset_ms, offset));
    }
}

static int refuse_wrong_clock(const struct job *j) {
    return report_failure(j,
                          "correct the clock of this host or of the nodes (timedatectl set-ntp "
                          "true), then run the same command again",
                          "no certificates were issued, because this host's clock is more than an "
                          "hour ahead of the cluster's time");
}

// ---- a node's trusted CAs ----------------------------------------------------------

static char *prepend_certs(const char *list, const char *more) {
    char *rest = nl_tls_remove_certs(list, more), *text = NULL;
    if (rest == NULL || asprintf(&text, "%s%s", more, rest) < 0) {
        text = NULL;
    }
    free(rest);
    return text;
}

// Whether the node's certificate is from a successor of the directory's CA. The node would accept a
// certificate from the directory's CA until the rotation ends, and that would undo its first step.
static bool uses_successor(const struct job *j, const struct nl_cert_node *node) {
    const char *known = j->authority.ca.cert;
    if (node->has == NULL) {
        return false;
    }
    char *current = nl_tls_cross_sign_next(known, node->has->certificate);
    char *successors = current != NULL ? nl_tls_remove_certs(current, known) : NULL;
    bool uses = successors != NULL && successors[0] != '\0';
    free(successors);
    free(current);
    return uses;
}

static int refuse_outdated_dir(const struct job *j) {
    char text[600];
    nl_text_format(text, sizeof text,
                   "no certificates were issued, because the CA in %.400s is outdated: a rotation "
                   "has replaced it on the nodes",
                   j->authority.dir);
    return report_failure(
        j, "set --dir to the directory in which `nodelink cert rotate-ca` last ran", text);
}

// ---- progress ----------------------------------------------------------------------

static bool uses_new_ca(const struct job *j, const struct nl_cert_node *node) {
    const char *own = j->authority.own;
    return node->has != NULL && strstr(node->has->ca, own) != NULL &&
           nl_tls_is_issued_by(node->has->certificate, own) &&
           (node->has->issuer[0] == '\0' || nl_tls_is_issued_by(node->has->issuer, own));
}

static bool trusts_old_ca(const struct job *j, const struct nl_cert_node *node) {
    char *rest = node->has != NULL ? nl_tls_remove_certs(node->has->ca, j->authority.old) : NULL;
    bool does = rest == NULL || strlen(rest) != strlen(node->has->ca);
    free(rest);
    return does;
}

// Whether the second step has reached this node.
static bool has_retired_old_ca(const struct job *j, const struct nl_cert_node *node) {
    if (node->has == NULL || j->authority.old == NULL) {
        return false;
    }
    char *history = nl_tls_retired_history(node->has->certificate, false);
    char *rest = history != NULL ? nl_tls_retired_remove(j->authority.old, history) : NULL;
    bool has = rest != NULL && rest[0] == '\0';
    free(rest);
    free(history);
    return has;
}

static bool trusts_other_ca(const struct job *j, const struct nl_cert_node *node) {
    char *rest = node->has != NULL ? nl_tls_remove_certs(node->has->ca, j->authority.own) : NULL;
    bool trusts = rest == NULL || rest[0] != '\0';
    free(rest);
    return trusts;
}

static size_t count_nodes(const struct job *j,
                          bool (*is)(const struct job *, const struct nl_cert_node *)) {
    size_t n = 0;
    for (size_t i = 0; i < j->nodes.n; i++) {
        n += is(j, &j->nodes.list[i]);
    }
    return n;
}

// Returns the time at which the last node received its certificate, in Unix seconds.
static uint64_t last_cert_update_s(const struct job *j) {
    uint64_t last_s = 0, now_s = cluster_now_s(j);
    for (size_t i = 0; i < j->nodes.n; i++) {
        const struct nl_cert_node *node = &j->nodes.list[i];
        uint64_t from_s, until_s;
        if (node->has != NULL &&
            nl_tls_turn_times(node->has->certificate, now_s, &from_s, &until_s) &&
            from_s > last_s) {
            last_s = from_s;
        }
    }
    return last_s + NL_TLS_CLOCKS_DIFFER_S;
}

static void format_date(uint64_t at_s, char text[32]) {
    time_t at = (time_t)at_s;
    struct tm tm;
    strftime(text, 32, "%Y-%m-%d %H:%M UTC", gmtime_r(&at, &tm));
}

static uint64_t cert_expiry_s(const char *cert) {
    uint64_t from_s, until_s = 0;
    (void)nl_tls_turn_times(cert, nl_clock_wall_ms() / 1000, &from_s, &until_s);
    return until_s;
}

static uint64_t earliest_expiry_s(const char *certs) {
    static const char BEGIN[] = "-----BEGIN CERTIFICATE-----";
    uint64_t earliest_s = UINT64_MAX;
    for (const char *at = certs; (at = strstr(at, BEGIN)) != NULL; at++) {
        uint64_t until_s = cert_expiry_s(at);
        earliest_s = until_s < earliest_s ? until_s : earliest_s;
    }
    return earliest_s;
}

// ---- the nodes -----------------------------------------------------------------------

static void print_node_result(const struct job *j, const struct nl_cert_node *node, bool ok) {
    char until[32];
    if (ok && nl_output_is_text(j->cli)) {
        format_date(cert_expiry_s(node->has->certificate), until);
        printf("%s has certificates until %s\n", node->name, until);
    } else if (!ok && node->may_have_installed) {
        fprintf(stderr, "%s may have installed the new certificates, but did not confirm it: %s\n",
                node->name, node->why);
    } else if (!ok) {
        fprintf(stderr, "%s has no new certificates: %s\n", node->name, node->why);
    }
}

// Removes the old CAs from `cas`, and every CA that would make their keys trusted again. Those
// signed the certificates in the key file.
static char *without_old_cas(const struct nl_authority *a, const char *cas) {
    char *rest = nl_tls_remove_certs(cas, a->old);
    char *trust = rest != NULL ? nl_tls_retired_remove(rest, a->ca.key) : NULL;
    free(rest);
    return trust;
}

// Sends new certificates to all nodes. With `drop`, the nodes also stop trusting the old CA.
// Returns the number of nodes that were not updated.
static size_t update_all_nodes(struct job *j, bool drop) {
    const struct nl_authority *a = &j->authority;
    const struct nl_tls_pair alone = {.cert = a->own, .key = a->ca.key};
    size_t missing = 0;
    // A wrong clock must not keep a leaked CA trusted. The nodes then keep their current dates.
    uint64_t now_s = is_cluster_time_too_early(j) ? last_cert_update_s(j) : cluster_now_s(j);
    for (size_t i = 0; i < j->nodes.n; i++) {
        struct nl_cert_node *node = &j->nodes.list[i];
        const char *has = node->has != NULL ? node->has->ca : "";
        char *trust = drop ? without_old_cas(a, has) : prepend_certs(has, a->own);
        const struct nl_tls_pair *ca = drop || has_retired_old_ca(j, node) ? &alone : &a->ca;
        bool ok = trust != NULL && nl_cert_node_give(j->cli, node, ca, now_s, a->ca.cert, trust);
        print_node_result(j, node, ok);
        j->may_have_changed |= ok || node->may_have_installed;
        missing += !ok;
        free(trust);
    }
    return missing;
}

static int report_missing_nodes(const struct job *j, size_t missing) {
    char text[200];
    snprintf(text, sizeof text, "%zu of %zu nodes have not confirmed new certificates", missing,
             j->nodes.n);
    return report_failure(j, "fix the problems listed above, then run the same command again",
                          text);
}

static int report_step_result(const struct job *j, size_t missing, const char *step,
                              const char *next) {
    if (missing > 0) {
        return report_missing_nodes(j, missing);
    }
    if (!nl_output_is_text(j->cli)) {
        nl_output_print(json_pack("{s:s, s:s}", "done", step, "next", next));
    } else if (next[0] != '\0') {
        puts(next);
    }
    return NL_EXIT_OK;
}

// ---- renew ---------------------------------------------------------------------------

static int renew_node_certs(struct job *j) {
    char plan[300];
    int rc = NL_EXIT_OK;
    if (is_cluster_time_too_early(j)) {
        return refuse_wrong_clock(j);
    }
    snprintf(plan, sizeof plan,
             "Each of the %zu nodes gets new certificates from the CA in %s for its existing keys. "
             "Open connections are not interrupted.",
             j->nodes.n, j->authority.dir);
    return nl_node_confirm(j->cli, &j->options->node, plan, 0, &rc)
               ? report_step_result(j, update_all_nodes(j, false), "renewed", "")
               : rc;
}

// ---- rotate-ca -------------------------------------------------------------------------

// Signs a trial certificate for the node with the next CA, and verifies it as a host that still
// trusts only the current CA would.
static int rehearse_node(const struct job *j, const struct nl_cert_node *node,
                         const struct nl_tls_pair *next) {
    const struct nl_tls_peer host = {
        .ca = node->has->ca, .ca_name = "its tls-ca-file", .usages = NL_TLS_AS_NODE};
    char text[800], why[400], *trial = NULL;
    if (!nl_tls_is_issued_by(node->has->certificate, j->authority.ca.cert)) {
        nl_text_format(text, sizeof text,
                       "the CA was not replaced: %s has no certificate from the CA in %s",
                       node->name, j->authority.dir);
        return report_failure(j, "set --dir to the directory with that node's CA", text);
    }
    bool ok = nl_tls_renew(node->has->certificate, next, cluster_now_s(j), NL_TLS_DAYS_MAX, &trial,
                           why, sizeof why) == NL_OK &&
              nl_tls_verify(trial, &host, why, sizeof why) == NL_TLS_ACCEPTED;
    free(trial);
    if (ok) {
        return NL_EXIT_OK;
    }
    nl_text_format(text, sizeof text,
                   "the CA was not replaced, because hosts would be locked out: the new "
                   "certificate of %s %s",
                   node->name, why);
    return report_failure(j,
                          "if the CA is an intermediate, get a new one from the same root, save it "
                          "as ca.pem and ca.key, and run `nodelink cert renew`",
                          text);
}

static int rehearse_rotation(const struct job *j, const struct nl_tls_pair *next) {
    char text[900] = "the CA was not replaced: the cluster has no nodes";
    bool rehearsed = false;
    for (size_t i = 0; i < j->nodes.n; i++) {
        const struct nl_cert_node *node = &j->nodes.list[i];
        if (node->has == NULL) {
            nl_text_format(text, sizeof text, "the CA was not replaced: %s: %s", node->name,
                           node->why);
            continue;
        }
        int rc = rehearse_node(j, node, next);
        if (rc != NL_EXIT_OK) {
            return rc;
        }
        rehearsed = true;
    }
    return rehearsed ? NL_EXIT_OK : report_failure(j, "check `nodelink status`", text);
}

// Unless a function below returns true, the command ends with the exit code *ret_exit.

static bool create_new_ca(struct job *j, int *ret_exit) {
    static const char PLAN[] =
        "This creates a new CA, cross-signed by the old one, so that agents and clients that know "
        "only the old CA can still connect. Each node gets certificates from the new CA and trusts "
        "both. Agents switch automatically, and open connections stay open. Existing join tokens "
        "work until the second step drops the old CA.";
    char text[600];
    struct nl_tls_pair next = {0};
    *ret_exit =
        nl_authority_prepare(&j->authority, cluster_now_s(j), &next, text, sizeof text) == NL_OK
            ? rehearse_rotation(j, &next)
            : report_failure(j, "the nodes are unchanged", text);
    bool ok =
        *ret_exit == NL_EXIT_OK && nl_node_confirm(j->cli, &j->options->node, PLAN, 0, ret_exit);
    if (ok && nl_authority_replace(&j->authority, &next, text, sizeof text) != NL_OK) {
        *ret_exit = report_failure(j, "the nodes are unchanged", text);
        ok = false;
    }
    j->may_have_changed |= ok;
    nl_tls_pair_free(&next);
    return ok;
}

static bool switch_nodes_to_new_ca(struct job *j, int *ret_exit) {
    char text[600];
    size_t missing = update_all_nodes(j, false);
    if (missing > 0) {
        *ret_exit = report_missing_nodes(j, missing);
        return false;
    }
    if (nl_authority_mark_moved(&j->authority, text, sizeof text) != NL_OK) {
        *ret_exit = report_failure(j, "correct that, then run the same command again", text);
        return false;
    }
    return true;
}

static bool resume_first_step(struct job *j, int *ret_exit) {
    if (is_cluster_time_too_early(j)) {
        *ret_exit = refuse_wrong_clock(j);
        return false;
    }
    return nl_node_confirm(j->cli, &j->options->node, "The remaining nodes get theirs now.", 0,
                           ret_exit) &&
           switch_nodes_to_new_ca(j, ret_exit);
}

static bool retire_old_ca(struct job *j, int *ret_exit) {
    static const char PLAN[] =
        "All nodes have certificates from the new CA. They will now reject certificates signed by "
        "the old CA. First replace the certificates that you issued to agents and clients "
        "(nodelink cert issue --replace). Agents that joined with a token, and clients without a "
        "certificate, need no change. Join tokens created before the first step stop working.";
    char text[600];
    if (!nl_node_confirm(j->cli, &j->options->node, PLAN, 0, ret_exit)) {
        return false;
    }
    size_t missing = update_all_nodes(j, true);
    // Nodes send only the newest cross-certificates, so this client must not fall behind.
    nl_member_cache_expire(&j->cli->target.learned);
    if (missing > 0) {
        *ret_exit = report_missing_nodes(j, missing);
        return false;
    }
    if (nl_authority_forget(&j->authority, text, sizeof text) != NL_OK) {
        *ret_exit = report_failure(j, "run the same command again", text);
        return false;
    }
    return true;
}

static int report_first_step(const struct job *j) {
    char next[500], until[32], from[32];
    format_date(cluster_now_s(j) + j->options->overlap_ms / 1000, from);
    format_date(earliest_expiry_s(j->authority.old), until);
    snprintf(next, sizeof next,
             "Both CAs are trusted. After %s, run the command again without --again to drop the "
             "old CA. Join tokens created before this first step then stop working. Agents that "
             "are offline until then can reconnect until %s. If a proxy ends TLS, give it the new "
             "ca.pem and a new certificate now.",
             from, until);
    return report_step_result(j, 0, "moved", next);
}

static int run_first_step(struct job *j) {
    char text[600];
    uint64_t from_s = 0, until_s = 0, now_s = cluster_now_s(j);
    int rc = NL_EXIT_OK;
    if (is_cluster_time_too_early(j)) {
        return refuse_wrong_clock(j);
    }
    (void)nl_tls_turn_times(j->authority.own, now_s, &from_s, &until_s);
    if (now_s < from_s + 30 * 86400 && !j->options->again) {
        nl_text_format(
            text, sizeof text,
            "the CA in %.400s was not replaced: it is less than a month old, and no rotation "
            "is in progress",
            j->authority.dir);
        return report_failure(
            j, "to replace it anyway, for example because its key has leaked, add --again", text);
    }
    return create_new_ca(j, &rc) && switch_nodes_to_new_ca(j, &rc) ? report_first_step(j) : rc;
}

static uint64_t overlap_end_s(const struct job *j) {
    return last_cert_update_s(j) + j->options->overlap_ms / 1000;
}

static bool is_second_step_early(const struct job *j) {
    return j->options->overlap_ms > 0 && cluster_now_s(j) < overlap_end_s(j) &&
           count_nodes(j, trusts_old_ca) == j->nodes.n;
}

static int report_early_step(const struct job *j) {
    char text[200], until[32];
    format_date(overlap_end_s(j), until);
    snprintf(text, sizeof text, "the old CA was not removed, because the overlap lasts until %s",
             until);
    return report_failure(
        j, "run the same command again after that, or skip the wait with --overlap 0s", text);
}

static int run_second_step(struct job *j) {
    char text[600];
    int rc = NL_EXIT_OK;
    if (is_second_step_early(j)) {
        return report_early_step(j);
    }
    if (!retire_old_ca(j, &rc)) {
        return rc;
    }
    const char *trust = "Only the new CA is trusted.";
    if (count_nodes(j, trusts_other_ca) > 0) {
        trust =
            "The old CA is removed, but at least one node also trusts other CAs from its "
            "tls-ca-file; `nodelink cert show` lists them.";
    }
    snprintf(text, sizeof text,
             "%s Join tokens created before the first step no longer work; create new ones with "
             "`nodelink agent join-token`.",
             trust);
    if (j->options->again) {
        fputs(
            "nodelink: note: with --overlap, --again only finished the rotation in progress, "
            "and ca.key was not replaced. If that key has leaked, run the command again with "
            "--again and without --overlap\n",
            stderr);
    }
    return report_step_result(j, 0, "dropped", text);
}

// The key of the new CA may be the one that leaked, so --again replaces it too. The old CA stays
// trusted until its overlap ends, because the command may also be the retry of a first step.
static int replace_new_ca(struct job *j, bool is_second_step_due) {
    int rc = NL_EXIT_OK;
    nl_output_note(j->cli, "Because of --again, the new CA is replaced too.\n");
    if (is_second_step_due && !retire_old_ca(j, &rc)) {
        return rc;
    }
    if (!nl_authority_can_replace(&j->authority)) {
        return report_failure(
            j,
            "finish the rotation with --overlap 0s and without --again, then run this command "
            "again",
            "the CA was not replaced, because the rotation in progress has too many old CAs");
    }
    return run_first_step(j);
}

static int rotate_ca(struct job *j) {
    int rc = NL_EXIT_OK;
    if (j->authority.old == NULL) {
        return run_first_step(j);
    }
    size_t moved = count_nodes(j, uses_new_ca);
    nl_output_note(
        j->cli,
        "A CA rotation is in progress: %zu of %zu nodes have certificates from the new CA.\n",
        moved, j->nodes.n);
    // A node can fall behind after a complete first step, for example if its files are restored.
    bool was_complete = moved == j->nodes.n || nl_authority_has_moved(&j->authority);
    if (moved < j->nodes.n && !resume_first_step(j, &rc)) {
        return rc;
    }
    bool is_due = was_complete && !is_second_step_early(j);
    // Scripts pass --again to both steps, and --overlap shows that they mean the second one.
    if (j->options->again && !(is_due && j->has_overlap)) {
        return replace_new_ca(j, is_due);
    }
    return was_complete ? run_second_step(j) : report_first_step(j);
}

// ---- commands --------------------------------------------------------------------------

static int run_job(struct nl_cli *cli, const struct nl_operands *operands, const struct options *o,
                   int (*work)(struct job *j)) {
    char text[600];
    struct job j = {
        .cli = cli, .options = o, .has_overlap = nl_args_was_typed(operands, "overlap")};
    int rc = nl_cert_nodes_open(cli, &j.nodes);
    if (rc == NL_EXIT_OK) {
        char *dir = nl_node_secrets_dir(o->node.dir, j.nodes.cluster);
        if (nl_authority_open(dir, &j.authority, text, sizeof text) == NL_OK) {
            compare_clocks(&j);
            rc = count_nodes(&j, uses_successor) > 0 ? refuse_outdated_dir(&j) : work(&j);
        } else {
            rc = report_failure(&j,
                                "set --dir to the directory that `nodelinkd init` created. If you "
                                "gave it your own CA, copy that CA's key there as ca.key",
                                text);
        }
    }
    nl_cert_nodes_close(&j.nodes);
    nl_authority_close(&j.authority);
    return rc;
}

static int run_renew(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    return run_job(cli, operands, options, renew_node_certs);
}

static int run_rotate(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    return run_job(cli, operands, options, rotate_ca);
}

const struct nl_command NL_CMD_CERT_RENEW = {
    .name = "cert renew",
    .operands = "",
    .summary = "Issue new certificates to all nodes",
    .details =
        "The nodes keep their keys and receive the certificates over the network. Each node gets a "
        "series of certificates that together last until the CA expires. The node switches to the "
        "next certificate automatically. Use this command if the nodes have single certificates, "
        "such as those from 'nodelink cert issue', and those are about to expire. 'nodelink cert "
        "show' prints the expiry dates. You need the CA's private key (ca.key), which no node "
        "stores.\n",
    .examples = "nodelink cert renew --dir prod\n",
    .args = RENEW_ARGS,
    .options_size = sizeof(struct options),
    .run = run_renew,
};

const struct nl_command NL_CMD_CERT_ROTATE_CA = {
    .name = "cert rotate-ca",
    .operands = "",
    .summary = "Replace the cluster's CA in two steps",
    .details =
        "Run this command twice, once for each step. The first step creates a new CA and issues "
        "certificates from it to all nodes, which then trust both CAs. The second step removes the "
        "old CA. The second step takes effect only when the time in --overlap has passed since the "
        "first step. If you run it earlier, the command exits with 1. Open connections stay open. "
        "After a failure, run the command again.\n"
        "\n"
        "Join tokens created before the first step stop working after the second step.\n"
        "\n"
        "Replacing a CA less than a month old requires --again. If the CA's key has leaked, run "
        "the second step right after the first, with '--overlap 0s'. The nodes trust the leaked "
        "key until the second step. During a rotation, --again also replaces the new CA, and the "
        "second step then removes all earlier CAs.\n",
    .examples =
        "nodelink cert rotate-ca --dir prod\n"
        "# After a key leak\n"
        "nodelink cert rotate-ca --dir prod --again\n"
        "nodelink cert rotate-ca --dir prod --overlap 0s\n",
    .args = ROTATE_ARGS,
    .options_size = sizeof(struct options),
    .run = run_rotate,
};
