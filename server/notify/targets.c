#include "server/notify/targets.h"

#include <ctype.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/proto/labels.h"
#include "common/proto/messages.h"
#include "common/tls/load.h"
#include "server/base/download.h"
#include "server/notify/job.h"

#define KIND(name) NODELINK__V1__NOTIFY_TARGET__KIND__##name

typedef Nodelink__V1__NotifyTarget Target;

enum { TARGETS_PER_RUN_MAX = 8, AFTER_MAX = 1000000, CA_BYTES_MAX = 32768 };

__attribute__((format(printf, 2, 3))) static int refuse(char why[NL_NOTIFY_WHY], const char *fmt,
                                                        ...) {
    va_list args;
    va_start(args, fmt);
    nl_text_vformat(why, NL_NOTIFY_WHY, fmt, args);
    va_end(args);
    nl_text_utf8_mend(why);
    return NL_EINVAL;
}

// ---- runs and schedules ------------------------------------------------------

static int validate_notify_settings(const struct nl_state *state,
                                    const Nodelink__V1__Notify *notify, char why[NL_NOTIFY_WHY]) {
    if (notify->n_targets == 0 || notify->n_targets > TARGETS_PER_RUN_MAX) {
        return refuse(why, "notify: name 1 to %d targets", TARGETS_PER_RUN_MAX);
    }
    if (notify->after > AFTER_MAX) {
        return refuse(why, "notify: after must be at most %d", AFTER_MAX);
    }
    for (size_t i = 0; i < notify->n_targets; i++) {
        const char *name = notify->targets[i];
        if (nl_state_target(state, name) == NULL) {
            return refuse(why,
                          "notify: no notification target is called '%.64s'; see nodelink notify "
                          "list",
                          name);
        }
        for (size_t k = 0; k < i; k++) {
            if (strcmp(notify->targets[k], name) == 0) {
                return refuse(why, "notify: target %s is named twice", name);
            }
        }
    }
    return NL_OK;
}

bool nl_notify_settings_ok(const struct nl_state *state, const Nodelink__V1__Notify *notify,
                           char why[NL_NOTIFY_WHY]) {
    return notify == NULL || validate_notify_settings(state, notify, why) == NL_OK;
}

// ---- targets -----------------------------------------------------------------

static bool is_valid_ca_pem(const char *pem) {
    X509 *certificate = strlen(pem) <= CA_BYTES_MAX ? nl_tls_parse_cert(pem) : NULL;
    bool ok = certificate != NULL && strstr(pem, "PRIVATE KEY") == NULL;
    X509_free(certificate);
    return ok;
}

static const char *validate_target_kind(const Nodelink__V1__SetNotifyTargetRequest *request) {
    const Target *t = request->target;
    if (t->kind == KIND(JOB)) {
        return request->url.len > 0 || request->key.len > 0 || t->ca[0] != '\0'
                   ? "a job target cannot have a URL, a key or a CA"
               : t->job[0] == '\0' || t->selection[0] == '\0'
                   ? "a job target needs a saved job, and a selector for the agents that run it"
                   : NULL;
    }
    return t->kind != KIND(WEBHOOK) && t->kind != KIND(SLACK) ? "kind must be webhook, slack or job"
           : t->job[0] != '\0' || t->selection[0] != '\0'
               ? "only a job target can have a job or a selector"
           : t->kind == KIND(SLACK) && request->key.len > 0 ? "a Slack target cannot have a key"
           : t->ca[0] != '\0' && !is_valid_ca_pem(t->ca)
               ? "the CA must be at most 32 KiB of PEM certificates, without a private key"
               : NULL;
}

static const char *validate_watch_settings(const Target *t) {
    return !nl_labels_ok(t->agent_labels, t->n_agent_labels, NL_STATE_LABELS_MAX)
               ? "the agent labels are not valid"
           : t->n_agent_labels > 0 && !t->watch_agents
               ? "agent labels have no effect unless the target watches agents"
           : t->group_wait_ms > NL_NOTIFY_WAIT_MAX_MS ? "the group wait must be at most one hour"
                                                      : NULL;
}

// Copies `value` into `text`, unless `value` is empty. Returns false if the value is too long or is
// not text.
static bool update_secret(ProtobufCBinaryData value, char *text, size_t size, bool *ret_changed) {
    if (value.len == 0) {
        return true;
    }
    for (; value.len > 0 && isspace(value.data[0]); value.len--) {
        value.data++;
    }
    while (value.len > 0 && isspace(value.data[value.len - 1])) {
        value.len--;
    }
    if (value.len == 0 || value.len >= size || memchr(value.data, 0, value.len) != NULL) {
        return false;
    }
    *ret_changed = strlen(text) != value.len || !nl_equal_const_time(text, value.data, value.len);
    memcpy(text, value.data, value.len);
    text[value.len] = '\0';
    return true;
}

// Merges the request's URL and key into `secrets`, which holds the stored values on entry.
static int merge_secrets(const Nodelink__V1__SetNotifyTargetRequest *request, bool unreadable,
                         struct nl_target_secrets *secrets, struct nl_target_change *ret,
                         char why[NL_NOTIFY_WHY]) {
    const char *name = request->target->name;
    const char *hint =
        unreadable ? ", because the stored one was encrypted with another cluster secret" : "";
    char signature[NL_NOTIFY_SIGNATURE_SIZE];
    if (!update_secret(request->url, secrets->url, sizeof secrets->url, &ret->url_changed)) {
        return refuse(why, "target %s: the URL must be text of 1 to %d bytes", name,
                      NL_NOTIFY_URL_MAX);
    }
    if (secrets->url[0] == '\0') {
        return refuse(why, "target %s needs a URL%s", name, hint);
    }
    const char *problem = nl_download_post_url_problem(secrets->url);
    if (problem != NULL) {
        return refuse(why, "target %s: the URL %s", name, problem);
    }
    if (request->target->kind == KIND(SLACK)) {
        explicit_bzero(secrets->keys, sizeof secrets->keys);
        return NL_OK;
    }
    bool fits = update_secret(request->key, secrets->keys, sizeof secrets->keys, &ret->key_changed);
    if (fits && secrets->keys[0] == '\0') {
        return refuse(why, "target %s needs a signing key%s", name, hint);
    }
    int rv = fits ? nl_webhook_sign(secrets->keys, "", signature) : NL_EINVAL;
    return rv != NL_EINVAL ? rv
                           : refuse(why,
                                    "target %s: the signing key must be whsec_ followed by 24 to "
                                    "64 bytes in base64, or two such keys; create one with: echo "
                                    "\"whsec_$(openssl rand -base64 32)\"",
                                    name);
}

static int seal_secrets(const struct nl_notify_key *key,
                        const Nodelink__V1__NotifyTargetRecord *old,
                        const Nodelink__V1__SetNotifyTargetRequest *request,
                        struct nl_target_change *ret, char why[NL_NOTIFY_WHY]) {
    struct nl_target_secrets secrets = {0};
    bool unreadable =
        old != NULL && old->sealed.len > 0 && !nl_target_secrets_open(key, old, &secrets);
    int rv = merge_secrets(request, unreadable, &secrets, ret, why);
    if (rv == NL_OK) {
        rv = nl_target_secrets_seal(key, ret->target.name, &secrets, &ret->set.sealed);
    }
    explicit_bzero(&secrets, sizeof secrets);
    return rv;
}

static bool targets_equal(const Target *a, const Target *b) {
    return a->kind == b->kind && strcmp(a->job, b->job) == 0 &&
           strcmp(a->selection, b->selection) == 0 && strcmp(a->ca, b->ca) == 0 &&
           a->watch_agents == b->watch_agents && a->watch_nodes == b->watch_nodes &&
           a->group_wait_ms == b->group_wait_ms && a->n_agent_labels == b->n_agent_labels &&
           nl_labels_match(a->agent_labels, a->n_agent_labels, b->agent_labels, b->n_agent_labels);
}

int nl_notify_prepare(const struct nl_state *state, const struct nl_notify_key *key,
                      const Nodelink__V1__SetNotifyTargetRequest *request,
                      struct nl_target_change *ret, char why[NL_NOTIFY_WHY]) {
    const Target *t = request->target;
    *ret = (struct nl_target_change){.set = NODELINK__V1__NOTIFY_TARGET_SET__INIT};
    if (t == NULL || !nl_text_id_ok(t->name) || strlen(t->name) > NL_STATE_ACCESS_NAME_MAX) {
        return refuse(why, "a target's name must have 1 to 64 characters from A-Z a-z 0-9 . _ : -");
    }
    const char *problem = validate_target_kind(request);
    problem = problem != NULL ? problem : validate_watch_settings(t);
    if (problem != NULL) {
        return refuse(why, "target %s: %s", t->name, problem);
    }
    const Nodelink__V1__NotifyTargetRecord *old = nl_state_target(state, t->name);
    char job_why[NL_NOTIFY_JOB_WHY];
    ret->target = *t;
    ret->target.set_by = nl_message_text(NULL);
    ret->set.target = &ret->target;
    nl_random_bytes(&ret->set.salt, sizeof ret->set.salt);
    int rv = t->kind == KIND(JOB) ? nl_notify_job_check(state, t, job_why)
                                  : seal_secrets(key, old, request, ret, why);
    if (rv == NL_EINVAL && t->kind == KIND(JOB)) {
        refuse(why, "target %s: %s", t->name, job_why);
    }
    ret->existed = old != NULL;
    ret->changed =
        old == NULL || ret->url_changed || ret->key_changed || !targets_equal(old->target, t);
    return rv;
}

void nl_target_change_close(struct nl_target_change *change) {
    free(change->set.sealed.data);
    change->set.sealed = (ProtobufCBinaryData){0};
}
