// `nodelink notify`: notification targets and the messages that were sent to them.
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/base/fs.h"
#include "common/base/text.h"
#include "common/json/notify.h"
#include "common/proto/messages.h"
#include "tools/core/commands.h"
#include "tools/core/definitions.h"
#include "tools/core/remove.h"
#include "tools/core/view.h"
#include "tools/run/batches.h"

#define KIND(name) NODELINK__V1__NOTIFY_TARGET__KIND__##name
#define STATE(name) NODELINK__V1__NOTIFICATION__STATE__##name
#define VERB(name) NODELINK__V1__NOTIFY_TARGET_CHANGE__VERB__##name

typedef Nodelink__V1__Notification Notification;
typedef Nodelink__V1__NotifyTargetRecord Record;

enum { FILE_BYTES_MAX = 32768, POLL_MS = 200, HISTORY_MAX = 1000 };

struct options {
    const char *kind, *url_file, *key_file, *ca_file, *job, *selection, *state;
    struct nl_arg_list labels;
    uint64_t group_wait_ms, wait_ms, limit;
    bool watch_agents, watch_nodes, dry_run;
};
#define ARG(f) offsetof(struct options, f)

// ---- add ---------------------------------------------------------------------

// Reads a secret from a file. Errors omit the file name, because the user may have typed the secret
// itself by mistake.
static int read_secret_file(const struct nl_cli *cli, const char *flag, const char *path,
                            ProtobufCBinaryData *ret) {
    char *data = NULL;
    if (path == NULL) {
        return NL_EXIT_OK;
    }
    int rv =
        nl_fs_read(strcmp(path, "-") == 0 ? "/dev/stdin" : path, FILE_BYTES_MAX, &data, &ret->len);
    ret->data = (uint8_t *)data;
    if (rv != NL_OK) {
        return nl_cli_usage(cli, "--%s: cannot read the file (%s); give the name of a file, or -",
                            flag, nl_strerror(rv));
    }
    return ret->len > 0 ? NL_EXIT_OK : nl_cli_usage(cli, "--%s: the file is empty", flag);
}

static void wipe_and_free(ProtobufCBinaryData *secret) {
    if (secret->data != NULL) {
        explicit_bzero(secret->data, secret->len);
        free(secret->data);
    }
}

static int save_target(struct nl_cli *cli, const Nodelink__V1__SetNotifyTargetRequest *request) {
    const char *name = request->target->name;
    int rc = NL_EXIT_OK;
    ProtobufCMessage *message = nl_cli_change_idempotent(cli, "SetNotifyTarget", &request->base,
                                                         "save the notification target", &rc);
    const Nodelink__V1__SetNotifyTargetReply *reply = (const void *)message;
    if (reply == NULL || nl_output_value(cli, nl_json_notify_target_set(name, reply))) {
        nl_rpc_message_free(message);
        return rc;
    }
    nl_definition_confirm(cli, NL_KIND_TARGET, name, reply->report, request->dry_run);
    if (reply->changed && !request->dry_run) {
        nl_cli_confirm(cli, "Next: nodelink notify test %s", name);
    }
    nl_rpc_message_free(message);
    return rc;
}

static int run_add(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    const struct options *o = options;
    Nodelink__V1__SetNotifyTargetRequest request = NODELINK__V1__SET_NOTIFY_TARGET_REQUEST__INIT;
    Nodelink__V1__NotifyTarget target = NODELINK__V1__NOTIFY_TARGET__INIT;
    ProtobufCBinaryData ca = {0};
    struct nl_labels labels;
    const char *bad = "";
    if (o->kind == NULL && o->job == NULL) {
        return nl_cli_usage(cli, "give --kind webhook, --kind slack, or --job JOB");
    }
    int rc = nl_labels_parse_lists(o->labels.items, o->labels.count, &labels, &bad) == NL_OK
                 ? read_secret_file(cli, "url-file", o->url_file, &request.url)
                 : nl_cli_usage(cli, "--label %s is not KEY=VALUE", bad);
    rc = rc == NL_EXIT_OK ? read_secret_file(cli, "key-file", o->key_file, &request.key) : rc;
    rc = rc == NL_EXIT_OK ? read_secret_file(cli, "ca-file", o->ca_file, &ca) : rc;
    if (rc == NL_EXIT_OK && ca.len > 0 && !nl_text_utf8_ok((const char *)ca.data, ca.len)) {
        rc = nl_cli_usage(cli, "--ca-file: the file is not in PEM format");
    }
    target.name = operands->items[0];
    target.kind = o->kind == NULL || strcmp(o->kind, "job") == 0 ? KIND(JOB)
                  : strcmp(o->kind, "slack") == 0                ? KIND(SLACK)
                                                                 : KIND(WEBHOOK);
    target.job = nl_message_text(o->job);
    target.selection = nl_message_text(o->selection);
    target.ca = nl_message_text((const char *)ca.data);
    target.watch_agents = o->watch_agents;
    target.watch_nodes = o->watch_nodes;
    target.agent_labels = labels.pointers;
    target.n_agent_labels = labels.count;
    target.group_wait_ms = nl_arg_given(o->group_wait_ms);
    request.target = &target;
    request.dry_run = o->dry_run;
    rc = rc == NL_EXIT_OK ? save_target(cli, &request) : rc;
    wipe_and_free(&request.url);
    wipe_and_free(&request.key);
    free(ca.data);
    nl_labels_close(&labels);
    return rc;
}

// ---- list, show --------------------------------------------------------------

static Nodelink__V1__ListNotifyTargetsReply *call_list_targets(struct nl_cli *cli, const char *name,
                                                               int *ret_exit) {
    Nodelink__V1__ListNotifyTargetsRequest request =
        NODELINK__V1__LIST_NOTIFY_TARGETS_REQUEST__INIT;
    request.name = nl_message_text(name);
    return nl_cli_read(cli, "ListNotifyTargets", &request.base, "list the notification targets",
                       ret_exit);
}

static const char *describe_watched_events(const Nodelink__V1__NotifyTarget *t) {
    return t->watch_agents ? (t->watch_nodes ? "agents,nodes" : "agents")
                           : (t->watch_nodes ? "nodes" : "-");
}

static int run_list(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    static const char *const titles[] = {"NAME",    "KIND",   "WATCHES", "STATE",
                                         "PENDING", "FAILED", "ERROR",   NULL};
    struct nl_table table;
    uint64_t n = 0;
    int rc = NL_EXIT_OK;
    (void)operands;
    (void)options;
    Nodelink__V1__ListNotifyTargetsReply *reply = call_list_targets(cli, NULL, &rc);
    if (reply == NULL) {
        return rc;
    }
    nl_table_init(&table, titles);
    for (size_t i = 0; i < reply->n_targets; i++) {
        const Record *r = reply->targets[i];
        if (!nl_output_is_text(cli)) {
            nl_output_print_item(nl_json_notify_target(r), &n);
            continue;
        }
        nl_table_add(&table, "%s", r->name);
        nl_table_add(&table, "%s", nl_target_kind_name(r->target->kind));
        nl_table_add(&table, "%s", describe_watched_events(r->target));
        nl_table_add(&table, "%s", nl_target_state_name(r));
        nl_table_add(&table, "%" PRIu32, r->pending);
        nl_table_add(&table, "%" PRIu32, r->failed);
        nl_table_add(&table, "%s", r->error);
    }
    nl_output_end_list(cli, n, &table);
    nl_table_close(&table);
    nl_rpc_message_free(&reply->base);
    return rc;
}

static void print_time(const char *name, uint64_t ms) {
    char text[32];
    nl_run_print_field(stdout, name, ms != 0 ? nl_format_time(text, ms) : "");
}

static void print_target(const Record *r) {
    const Nodelink__V1__NotifyTarget *t = r->target;
    char text[400];
    nl_run_print_field(stdout, "name", t->name);
    nl_run_print_field(stdout, "kind", nl_target_kind_name(t->kind));
    nl_run_print_field(stdout, "job", t->job);
    nl_run_print_field(stdout, "runs on", t->selection);
    nl_run_print_field(stdout, "CA", t->ca[0] != '\0' ? "its own" : "");
    nl_run_print_field(stdout, "watches",
                       t->watch_agents || t->watch_nodes ? describe_watched_events(t) : "");
    for (size_t i = 0; i < t->n_agent_labels; i++) {
        snprintf(text, sizeof text, "%s=%s", t->agent_labels[i]->key, t->agent_labels[i]->value);
        nl_run_print_field(stdout, i == 0 ? "agent labels" : "", text);
    }
    nl_text_duration(text, t->group_wait_ms);
    nl_run_print_field(stdout, "group wait", t->group_wait_ms != 0 ? text : "");
    nl_run_print_field(stdout, "set by", t->set_by);
    nl_run_print_field(stdout, "state", nl_target_state_name(r));
    nl_run_print_field(stdout, "error", r->error);
    snprintf(text, sizeof text, "%" PRIu32 " pending, %" PRIu32 " failed, %" PRIu64 " delivered",
             r->pending, r->failed, r->delivered_total);
    nl_run_print_field(stdout, "messages", text);
    print_time("last attempt", r->last_attempt_ms);
    print_time("last success", r->last_success_ms);
    print_time("next attempt", r->pending > 0 && !r->held ? r->retry_ms : 0);
}

static int run_show(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    int rc = NL_EXIT_OK;
    if (*(const bool *)options) {
        return nl_definition_show(cli, NL_KIND_TARGET, operands->items[0]);
    }
    if (operands->items[0][0] == '\0') {
        return nl_cli_usage(cli, "the name is empty; see nodelink notify list");
    }
    Nodelink__V1__ListNotifyTargetsReply *reply = call_list_targets(cli, operands->items[0], &rc);
    if (reply != NULL && reply->n_targets > 0 &&
        !nl_output_value(cli, nl_json_notify_target(reply->targets[0]))) {
        print_target(reply->targets[0]);
    }
    nl_rpc_message_free((ProtobufCMessage *)reply);
    return rc;
}

// ---- history -----------------------------------------------------------------

static Nodelink__V1__ListNotificationsReply *call_list_notifications(
    struct nl_cli *cli, Nodelink__V1__ListNotificationsRequest request, int *ret_exit) {
    return nl_cli_read(cli, "ListNotifications", &request.base, "list the notifications", ret_exit);
}

static void add_row(struct nl_table *table, const Notification *n) {
    char time[32], *text = nl_notification_text(n);
    nl_table_add(table, "%s", nl_format_time(time, n->created_ms));
    nl_table_add(table, "%s", n->target);
    nl_table_add(table, "%s", nl_notification_state_name(n->state));
    nl_table_add(table, "%" PRIu32, n->attempts);
    nl_table_add(table, "%s%s%s%s", text != NULL ? text : n->type, n->error[0] != '\0' ? " [" : "",
                 n->error, n->error[0] != '\0' ? "]" : "");
    free(text);
}

static int run_history(struct nl_cli *cli, const struct nl_operands *operands,
                       const void *options) {
    static const char *const titles[] = {"CREATED", "TARGET", "STATE", "ATTEMPTS", "MESSAGE", NULL};
    const struct options *o = options;
    Nodelink__V1__ListNotificationsRequest request = NODELINK__V1__LIST_NOTIFICATIONS_REQUEST__INIT;
    struct nl_table table;
    uint64_t n = 0;
    int rc = NL_EXIT_OK;
    if (o->limit == 0 || o->limit > HISTORY_MAX) {
        return nl_cli_usage(cli, "--limit must be between 1 and %d", HISTORY_MAX);
    }
    request.target = nl_message_text(operands->count > 0 ? operands->items[0] : NULL);
    request.state = nl_parse_notification_state(nl_message_text(o->state));
    request.limit = (uint32_t)o->limit;
    Nodelink__V1__ListNotificationsReply *reply = call_list_notifications(cli, request, &rc);
    if (reply == NULL) {
        return rc;
    }
    nl_table_init(&table, titles);
    for (size_t i = 0; i < reply->n_notifications; i++) {
        if (nl_output_is_text(cli)) {
            add_row(&table, reply->notifications[i]);
        } else {
            nl_output_print_item(nl_json_notification(reply->notifications[i]), &n);
        }
    }
    nl_output_end_list(cli, n, &table);
    if (reply->total > reply->n_notifications) {
        nl_output_notice(cli,
                         "showing the newest %zu of %" PRIu32
                         " notifications; raise --limit (at "
                         "most %d), or filter by target or --state",
                         reply->n_notifications, reply->total, HISTORY_MAX);
    }
    nl_table_close(&table);
    nl_rpc_message_free(&reply->base);
    return rc;
}

// ---- test, retry, clear, remove ----------------------------------------------

static Nodelink__V1__ChangeNotifyTargetRequest make_change_request(
    const struct nl_operands *operands, Nodelink__V1__NotifyTargetChange__Verb verb) {
    Nodelink__V1__ChangeNotifyTargetRequest request =
        NODELINK__V1__CHANGE_NOTIFY_TARGET_REQUEST__INIT;
    request.name = operands->items[0];
    request.verb = verb;
    return request;
}

// The call is marked as safe to retry. At worst, a retry sends a second test message, which is
// harmless.
static Nodelink__V1__ChangeNotifyTargetReply *call_change_target(
    struct nl_cli *cli, Nodelink__V1__ChangeNotifyTargetRequest request, const char *what,
    int *ret_exit) {
    return nl_cli_change_idempotent(cli, "ChangeNotifyTarget", &request.base, what, ret_exit);
}

static int report_test(const struct nl_cli *cli, const char *target, const Notification *n) {
    char next[160];
    if (n != NULL && n->state == STATE(DELIVERED)) {
        nl_output_result(cli, nl_json_notification(n), "Delivered test message %s to %s.\n", n->id,
                         target);
        return NL_EXIT_OK;
    }
    bool failed = n != NULL && n->state == STATE(FAILED);
    snprintf(next, sizeof next, "nodelink notify history %s", target);
    return nl_cli_fail(cli,
                       &(struct nl_failure){.code = failed ? "UNAVAILABLE" : "DEADLINE_EXCEEDED",
                                            .outcome = failed ? "failed" : "unknown",
                                            .next = failed ? NULL : next},
                       "the test message to %s was not delivered: %s", target,
                       failed ? n->error : "there is no result yet");
}

static int run_test(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    const struct options *o = options;
    Nodelink__V1__ListNotificationsRequest request = NODELINK__V1__LIST_NOTIFICATIONS_REQUEST__INIT;
    int rc = NL_EXIT_OK;
    Nodelink__V1__ChangeNotifyTargetReply *queued = call_change_target(
        cli, make_change_request(operands, VERB(TEST)), "send a test message", &rc);
    uint64_t started_ms = nl_clock_mono_ms();
    for (bool over = queued == NULL; !over;) {
        nl_cli_pause_ms(POLL_MS);
        request.target = operands->items[0];
        request.id = queued->id;
        Nodelink__V1__ListNotificationsReply *reply = call_list_notifications(cli, request, &rc);
        const Notification *n =
            reply != NULL && reply->n_notifications > 0 ? reply->notifications[0] : NULL;
        over = n == NULL || n->state != STATE(PENDING) ||
               nl_clock_mono_ms() - started_ms >= o->wait_ms;
        rc = over && reply != NULL ? report_test(cli, request.target, n) : rc;
        nl_rpc_message_free((ProtobufCMessage *)reply);
    }
    nl_rpc_message_free((ProtobufCMessage *)queued);
    return rc;
}

static int retry_or_clear_failed(struct nl_cli *cli, const struct nl_operands *operands,
                                 bool retry) {
    int rc = NL_EXIT_OK;
    Nodelink__V1__ChangeNotifyTargetReply *reply = call_change_target(
        cli, make_change_request(operands, retry ? VERB(RETRY) : VERB(CLEAR)),
        retry ? "retry the failed notifications" : "clear the failed notifications", &rc);
    if (reply != NULL) {
        nl_output_result(
            cli,
            json_pack("{s:s, s:I}", "name", operands->items[0], "count", (json_int_t)reply->count),
            "%s %" PRIu32 " failed notification%s of %s.\n", retry ? "Queued" : "Deleted",
            reply->count, reply->count == 1 ? "" : "s", operands->items[0]);
    }
    nl_rpc_message_free((ProtobufCMessage *)reply);
    return rc;
}

static int run_retry(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    (void)options;
    return retry_or_clear_failed(cli, operands, true);
}

static int run_clear(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    (void)options;
    return retry_or_clear_failed(cli, operands, false);
}

static int run_remove(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    const Nodelink__V1__ChangeNotifyTargetRequest request =
        make_change_request(operands, VERB(REMOVE));
    (void)options;
    return nl_remove(cli, &(struct nl_removal){.method = "ChangeNotifyTarget",
                                               .request = &request.base,
                                               .verb = "remove",
                                               .kind = "target",
                                               .name = request.name,
                                               .key = "name"});
}

// ---- the commands ------------------------------------------------------------

static const struct nl_arg ADD_ARGS[] = {
    {"kind", 0, NL_ARG_STRING, ARG(kind), "webhook|slack|job", NULL,
     "Kind of target: a signed webhook, a Slack incoming webhook, or a saved job. With --job, you "
     "can omit this flag"},
    {"url-file", 0, NL_ARG_STRING, ARG(url_file), "FILE", NULL,
     "File that contains the webhook's URL; '-' reads standard input (default: keep the stored "
     "URL)"},
    {"key-file", 0, NL_ARG_STRING, ARG(key_file), "FILE", NULL,
     "File that contains the webhook's signing key, which starts with whsec_ (default: keep the "
     "stored key)"},
    {"ca-file", 0, NL_ARG_STRING, ARG(ca_file), "FILE", NULL,
     "File with the CA certificates that verify the webhook's server (default: the system CAs of "
     "the node)"},
    {"job", 'j', NL_ARG_STRING, ARG(job), "JOB", NULL, "Run this saved job for each message"},
    {"on", 0, NL_ARG_STRING, ARG(selection), "AGENTS", NULL,
     "Agents that may run --job; the cluster picks one that is connected"},
    {"watch-agents", 0, NL_ARG_BOOL, ARG(watch_agents), NULL, NULL,
     "Report when agents are lost or reconnect"},
    {"label", 'l', NL_ARG_LIST, ARG(labels), "KEY=VALUE", NULL,
     "With --watch-agents, report only agents with this label"},
    {"watch-nodes", 0, NL_ARG_BOOL, ARG(watch_nodes), NULL, NULL,
     "Report nodes that are down, failing backups and certificates that expire soon"},
    {"group-wait", 0, NL_ARG_DURATION, ARG(group_wait_ms), "DURATION", "",
     "After an agent is lost, wait this long, and report all agents that were lost in that time in "
     "one message. A node is reported only after it has been down for this long (default: 10s)"},
    {"dry-run", 0, NL_ARG_BOOL, ARG(dry_run), NULL, NULL,
     "Validate the target and report whether this command would change it, but save nothing"},
    {0},
};

static const struct nl_arg ADD_REFUSED[] = {
    {"url", 0, NL_ARG_REFUSED, 0, "URL", NULL,
     "the URL is a secret, and other users can see arguments; use --url-file"},
    {"key", 0, NL_ARG_REFUSED, 0, "KEY", NULL,
     "the key is a secret, and other users can see arguments; use --key-file"},
    {0},
};

const struct nl_command NL_CMD_NOTIFY_ADD = {
    .name = "notify add",
    .operands = "NAME",
    .summary = "Create or replace a notification target",
    .details =
        "A target is a destination for notifications. To use it, pass '--notify NAME' to a run, "
        "job or schedule. Only administrators can change targets. The cluster stores the URL and "
        "the key encrypted, and never shows them again.\n"
        "\n"
        "A new target needs these flags:\n"
        "  webhook  --kind webhook, --url-file and --key-file\n"
        "  slack    --kind slack and --url-file\n"
        "  job      --job and --on\n",
    .examples =
        "nodelink notify add ops --kind slack --url-file slack.url --watch-nodes\n"
        "nodelink notify add ci --kind webhook --url-file ci.url --key-file ci.key\n"
        "nodelink notify add mail --job send-mail --on 'mail-*'\n",
    .args = ADD_ARGS,
    .refused = ADD_REFUSED,
    .options_size = sizeof(struct options),
    .min = 1,
    .max = 1,
    .run = run_add,
};

const struct nl_command NL_CMD_NOTIFY_LIST = {
    .name = "notify list",
    .operands = "",
    .summary = "List notification targets and their delivery status",
    .examples = "nodelink notify list\n",
    .args = NL_NO_ARGS,
    .run = run_list,
};

const struct nl_command NL_CMD_NOTIFY_SHOW = {
    .name = "notify show",
    .operands = "NAME",
    .summary = "Show a notification target, without its secrets",
    .examples = "nodelink notify show ops\n",
    .args = NL_DEFINITION_ARGS,
    .options_size = sizeof(bool),
    .min = 1,
    .max = 1,
    .run = run_show,
};

static const struct nl_arg TEST_ARGS[] = {
    {"wait", 0, NL_ARG_DURATION, ARG(wait_ms), "DURATION", "1m", "How long to wait for the result"},
    {0},
};

const struct nl_command NL_CMD_NOTIFY_TEST = {
    .name = "notify test",
    .operands = "NAME",
    .summary = "Send a test message and wait for the result",
    .details =
        "The leader node sends the test message ahead of any queued messages, and does not retry "
        "it. The exit code is 0 if the message was delivered, and 1 otherwise.\n",
    .examples = "nodelink notify test ops\n",
    .args = TEST_ARGS,
    .options_size = sizeof(struct options),
    .min = 1,
    .max = 1,
    .run = run_test,
};

static const struct nl_arg HISTORY_ARGS[] = {
    {"state", 's', NL_ARG_STRING, ARG(state), "pending|delivered|failed", NULL,
     "List only notifications in this state"},
    {"limit", 'n', NL_ARG_U64, ARG(limit), "N", "50", "Maximum number of notifications to list"},
    {0},
};

const struct nl_command NL_CMD_NOTIFY_HISTORY = {
    .name = "notify history",
    .operands = "[NAME]",
    .summary = "List pending, failed and recently delivered notifications",
    .examples = "nodelink notify history ops --state failed\n",
    .args = HISTORY_ARGS,
    .options_size = sizeof(struct options),
    .max = 1,
    .run = run_history,
};

const struct nl_command NL_CMD_NOTIFY_RETRY = {
    .name = "notify retry",
    .operands = "NAME",
    .summary = "Send a target's failed and pending notifications now",
    .examples = "nodelink notify retry ops\n",
    .args = NL_NO_ARGS,
    .min = 1,
    .max = 1,
    .run = run_retry,
};

const struct nl_command NL_CMD_NOTIFY_CLEAR = {
    .name = "notify clear",
    .operands = "NAME",
    .summary = "Delete a target's failed notifications",
    .examples = "nodelink notify clear ops\n",
    .args = NL_NO_ARGS,
    .min = 1,
    .max = 1,
    .run = run_clear,
};

const struct nl_command NL_CMD_NOTIFY_REMOVE = {
    .name = "notify remove",
    .operands = "NAME",
    .summary = "Remove a notification target and its messages",
    .details = "A target cannot be removed while a schedule uses it.\n",
    .examples = "nodelink notify remove ops\n",
    .args = NL_NO_ARGS,
    .min = 1,
    .max = 1,
    .run = run_remove,
};
