#include "agent/link/profiles.h"

#include <assert.h>
#include <stdio.h>
#include <string.h>

#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/base/safe_text.h"
#include "common/base/text.h"

#define MODULE "settings"

enum { LOG_LINES = 3, LOG_PERIOD_MS = 60000 };

static void replace(struct nl_link_profile **slot, struct nl_link_profile *take) {
    nl_link_profile_unref(*slot);
    *slot = take;
}

bool nl_link_profiles_differ(const struct nl_link_profiles *p) {
    return p->proven != NULL && p->proven != p->wanted;
}

static struct nl_link_profile *get_in_use(const struct nl_link_profiles *p) {
    return p->proven != NULL ? p->fallback : p->wanted;
}

// ---- changes ---------------------------------------------------------------

// A cause is not replaced by an equally certain one, because each change costs a registration.
static void record_cause(struct nl_link_profiles *p, enum nl_link_certainty certainty,
                         const char *cause) {
    if (!nl_link_profiles_differ(p)) {
        return;
    }
    if (certainty > p->certainty) {
        p->certainty = certainty;
        nl_text_format(p->cause, sizeof p->cause, "%s", cause);
    }
    nl_log_limited(&p->log_limit, nl_clock_mono_ms(), LOG_LINES, LOG_PERIOD_MS, NL_LOG_ERROR,
                   MODULE, NL_FACT_SETTINGS_FAIL, "reason", cause, "previous_settings",
                   p->fallback != NULL ? "in use" : "less secure, so not used to reconnect", NULL);
}

static void save(struct nl_link_profiles *p) {
    int rv = nl_link_profile_save(p->proven, p->state_dir, NL_LINK_PROVEN_FILE);
    if (rv != NL_OK && !p->is_unsaved) {
        nl_log(NL_LOG_WARN, MODULE, "can't save the proven connection settings; will retry",
               "state-dir", p->state_dir, "reason", nl_strerror(rv), NULL);
    }
    p->is_unsaved = rv != NL_OK;
}

// Sets both profiles, and takes the references.
static void update(struct nl_link_profiles *p, struct nl_link_profile *wanted,
                   struct nl_link_profile *proven) {
    struct nl_link_profile *before = nl_link_profile_ref(get_in_use(p));
    if (nl_link_profile_equal(wanted, proven)) {
        replace(&proven, nl_link_profile_ref(wanted));  // its files may have moved
    }
    bool must_save = proven != NULL && proven != p->proven;
    p->trial_changed |= nl_link_profiles_differ(p) || (proven != NULL && proven != wanted);
    replace(&p->rotated, NULL);
    replace(&p->wanted, wanted);
    replace(&p->proven, proven);
    replace(&p->fallback, proven != NULL ? nl_link_profile_fallback(proven, wanted) : NULL);
    p->route_changed |= !nl_link_profile_equal(before, get_in_use(p));
    nl_link_profile_unref(before);
    if (must_save) {
        save(p);
    }
    p->certainty = NL_LINK_CAUSE_OUTDATED;
    if (!nl_link_profiles_differ(p)) {
        p->cause[0] = '\0';
    } else if (!nl_link_profile_is_usable(wanted)) {
        record_cause(p, NL_LINK_CAUSE_FOUND, wanted->problem.text);
    }
}

// Returns 0 while one of the files is so new that it may still be being written.
static uint64_t get_files_version(const struct nl_link_settings *s) {
    const uint64_t versions[] = {
        nl_tls_files_version(s->tls_cert_file, s->tls_key_file),
        nl_tls_files_version(s->tls_ca_file, s->token_file),
        nl_tls_files_version(s->servers_file, s->proxy_password_file),
    };
    uint64_t version = 0;
    for (size_t i = 0; i < sizeof versions / sizeof versions[0]; i++) {
        if (versions[i] == 0) {
            return 0;
        }
        version = version * 31 + versions[i];
    }
    return version | 1;
}

static struct nl_link_profile *read_wanted(struct nl_link_profiles *p, bool keeps_servers) {
    struct nl_config_list servers = {0};
    if (keeps_servers) {
        servers = (struct nl_config_list){p->wanted->values->servers, p->wanted->values->n_servers};
    }
    p->files_version = get_files_version(p->settings);
    return nl_link_profile_read(p->settings, servers.count > 0 ? &servers : NULL, p->wanted);
}

int nl_link_profiles_open(struct nl_link_profiles *p, struct nl_link_profile *proven) {
    if (proven == NULL) {
        nl_link_profile_delete(p->state_dir, NL_LINK_PROVEN_FILE);  // of another agent or machine
    }
    nl_link_profile_delete(p->state_dir, NL_LINK_RENEWAL_FILE);
    struct nl_link_profile *wanted = read_wanted(p, false);
    if (wanted == NULL) {
        nl_link_profile_unref(proven);
        return NL_ENOMEM;
    }
    update(p, wanted, proven);
    p->route_changed = false;
    return NL_OK;
}

void nl_link_profiles_close(struct nl_link_profiles *p) {
    replace(&p->wanted, NULL);
    replace(&p->proven, NULL);
    replace(&p->fallback, NULL);
    replace(&p->rotated, NULL);
}

void nl_link_profiles_reload(struct nl_link_profiles *p) {
    struct nl_link_profile *wanted = read_wanted(p, false);
    if (wanted != NULL) {
        update(p, wanted, nl_link_profile_ref(p->proven));
    }
    p->route_changed = true;  // the cause of a refusal may have been fixed in the cluster
}

void nl_link_profiles_reread(struct nl_link_profiles *p) {
    struct nl_link_profile *wanted = read_wanted(p, true);
    if (wanted == NULL || wanted == p->wanted ||
        (nl_link_profile_equal(wanted, p->wanted) &&
         strcmp(wanted->problem.text, p->wanted->problem.text) == 0)) {
        nl_link_profile_unref(wanted);
        return;
    }
    update(p, wanted, nl_link_profile_ref(p->proven));
}

void nl_link_profiles_poll(struct nl_link_profiles *p) {
    uint64_t version = get_files_version(p->settings);
    if (version != 0 && (version != p->files_version || !nl_link_profile_is_usable(p->wanted)) &&
        !nl_link_profile_may_block(p->settings)) {
        nl_link_profiles_reread(p);
    }
    if (p->is_unsaved) {
        save(p);
    }
}

void nl_link_profiles_adopt(struct nl_link_profiles *p, struct nl_link_profile *profile) {
    assert(nl_link_profile_is_usable(profile));
    if (nl_link_profiles_differ(p) && nl_link_profile_equal(profile, p->wanted)) {
        nl_log(NL_LOG_INFO, MODULE, "the new connection settings work and are now in use", NULL);
    }
    update(p, nl_link_profile_ref(p->wanted), nl_link_profile_ref(profile));
}

// A token may be rotated while another setting is wrong. The two tokens take turns, because either
// refusal may be temporary.
void nl_link_profiles_refused(struct nl_link_profiles *p, const struct nl_link_profile *profile) {
    if (p->fallback == NULL) {
        return;
    }
    bool was_proven_token = strcmp(profile->values->token, p->fallback->values->token) == 0;
    replace(&p->rotated,
            was_proven_token ? nl_link_profile_with_token(p->fallback, p->wanted) : NULL);
}

void nl_link_profiles_forget(struct nl_link_profiles *p) {
    if (p->proven != NULL) {
        nl_link_profile_delete(p->state_dir, NL_LINK_PROVEN_FILE);
        p->is_unsaved = false;
        update(p, nl_link_profile_ref(p->wanted), NULL);
    }
}

// ---- for the core ----------------------------------------------------------

struct nl_link_profile *nl_link_profiles_choose(struct nl_link_profiles *p, bool trial) {
    nl_link_profiles_reread(p);
    if (trial) {
        return p->wanted;
    }
    return p->rotated != NULL ? p->rotated : get_in_use(p);
}

static struct nl_link_route get_route(const struct nl_link_profile *profile) {
    const Nodelink__V1__ConnectionProfile *v = profile->values;
    return (struct nl_link_route){.servers = {v->servers, v->n_servers},
                                  .servers_only = v->servers_only,
                                  .connect_ms = v->connect_timeout_ms,
                                  .welcome_ms = v->welcome_timeout_ms};
}

struct nl_link_route nl_link_profiles_route(const struct nl_link_profiles *p) {
    return get_route(p->proven != NULL ? p->proven : p->wanted);
}

bool nl_link_profiles_propose(const struct nl_link_profiles *p, struct nl_link_proposal *ret) {
    if (!nl_link_profiles_differ(p) || !nl_link_profile_is_usable(p->wanted)) {
        return false;
    }
    *ret = (struct nl_link_proposal){
        .route = get_route(p->wanted),
        .same_ca = nl_link_profile_shares_ca(p->proven, p->wanted),
        .only_certificates = nl_link_profile_equal_but_for_tls_files(p->proven, p->wanted),
    };
    return true;
}

// ---- the report ------------------------------------------------------------

static void on_diagnosis(void *user, const struct nl_tls_diagnosis *diagnosis) {
    struct nl_link_profiles *p = user;
    char cause[sizeof p->cause] = "servers: no node can be reached at these addresses";
    if (diagnosis != NULL && diagnosis->is_proxy) {
        nl_text_format(cause, sizeof cause, "proxy: %s", diagnosis->why);
    } else if (diagnosis != NULL) {
        nl_text_format(cause, sizeof cause, "%s: %s", p->inquiry.address, diagnosis->why);
    }
    if (p->inquiry.profile == p->wanted) {
        // A diagnosis also finds nothing if the server is slow, so the next trial repeats it.
        record_cause(p, diagnosis != NULL ? p->inquiry_certainty : NL_LINK_CAUSE_LIKELY, cause);
    }
    p->on_diagnosis(p->user, diagnosis);
}

// gRPC's own message says little, and repeats settings that may hold a pasted secret.
void nl_link_profiles_trial_failed(struct nl_link_profiles *p, const struct nl_link_action *action,
                                   enum nl_link_state state) {
    char cause[sizeof p->cause];
    bool is_connected = state == NL_LINK_UP || state == NL_LINK_STOCK;
    enum nl_link_certainty certainty = is_connected ? NL_LINK_CAUSE_FOUND : NL_LINK_CAUSE_LIKELY;
    if (p->trial_changed) {
        return;  // the verdict is on an earlier profile
    }
    if (action->failure.answer != NULL) {
        nl_text_format(cause, sizeof cause, "%s: %s", nl_safe_host(action->failure.server),
                       action->failure.answer);
        record_cause(p, NL_LINK_CAUSE_ANSWERED, cause);
    } else if (certainty > p->certainty && p->inquiry.profile == NULL) {
        p->inquiry_certainty = certainty;
        p->inquiry.on_done = on_diagnosis;
        p->inquiry.user = p;
        nl_link_tls_inquire(&p->inquiry, p->loop, p->wanted, action->failure.server, 0);
    }
}

void nl_link_profiles_describe(const struct nl_link_profiles *p, const char *other,
                               char ret[NL_FACT_CONFIG_ERROR_MAX + 1]) {
    enum { SIZE = NL_FACT_CONFIG_ERROR_MAX + 1 };
    const char *risk = "";
    if (p->fallback == NULL) {
        risk = ", and the agent can't reconnect, because the previous ones are less secure";
    }
    if (p->cause[0] == '\0') {
        nl_text_format(ret, SIZE, "%s", other);
    } else {
        nl_text_format(ret, SIZE, NL_FACT_SETTINGS_FAIL "%s: %s%s%s", risk, p->cause,
                       other[0] != '\0' ? "; also " : "", other);
    }
    nl_text_utf8_mend(ret);
}
