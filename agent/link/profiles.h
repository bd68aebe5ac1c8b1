// Chooses the connection profile (profile.h) of each stream. The *wanted* profile comes from the
// configuration and its files. The *proven* profile is the last one that a node accepted. While
// they differ, the agent uses the proven one and keeps trying the wanted one. design.md has the
// reasons. Loop thread only.
#ifndef NODELINK_AGENT_LINK_PROFILES_H
#define NODELINK_AGENT_LINK_PROFILES_H

#include "agent/link/core/core.h"
#include "agent/link/profile.h"
#include "agent/link/tls.h"
#include "common/proto/facts.h"

// How much is known about why the wanted profile does not work.
enum nl_link_certainty {
    NL_LINK_CAUSE_OUTDATED,
    NL_LINK_CAUSE_LIKELY,  // the proven profile had no stream either, or the server was silent
    NL_LINK_CAUSE_FOUND,
    NL_LINK_CAUSE_ANSWERED,
};

struct nl_link_profiles {
    // The caller sets these five before nl_link_profiles_open. They are borrowed.
    const struct nl_link_settings *settings;
    const char *state_dir;
    uv_loop_t *loop;
    // Called from the loop when the cause may have changed. The diagnosis may be NULL.
    void (*on_diagnosis)(void *user, const struct nl_tls_diagnosis *diagnosis);
    void *user;

    struct nl_link_profile *wanted;
    struct nl_link_profile *proven;    // NULL: no node has accepted any
    struct nl_link_profile *fallback;  // what may be used of `proven`; NULL: nothing
    // `fallback` with the wanted token, while its own token is refused; otherwise NULL.
    struct nl_link_profile *rotated;
    uint64_t files_version;  // of the files that `wanted` was read from
    // The core has yet to hear of a change.
    bool route_changed, trial_changed;
    bool is_unsaved;
    // Why `wanted`, or its predecessor while there is no verdict yet, does not work; or "".
    char cause[NL_FACT_CONFIG_ERROR_MAX + 1];
    enum nl_link_certainty certainty;
    struct nl_link_tls_inquiry inquiry;
    enum nl_link_certainty inquiry_certainty;  // of its result
    struct nl_log_limit log_limit;
};

// Takes the reference to `proven`, which may be NULL. NL_ENOMEM.
int nl_link_profiles_open(struct nl_link_profiles *p, struct nl_link_profile *proven);
void nl_link_profiles_close(struct nl_link_profiles *p);  // also of a zeroed one

void nl_link_profiles_reload(struct nl_link_profiles *p);  // `settings` has changed
void nl_link_profiles_reread(struct nl_link_profiles *p);  // the credential files may have changed
// Call it every few seconds. Notices replaced files, and repeats a failed save.
void nl_link_profiles_poll(struct nl_link_profiles *p);

// Returns whether the wanted profile differs from a proven one.
bool nl_link_profiles_differ(const struct nl_link_profiles *p);
// Returns the profile for a new attempt (borrowed), which may be unusable. Returns NULL if the
// proven one is less secure than the wanted one.
struct nl_link_profile *nl_link_profiles_choose(struct nl_link_profiles *p, bool trial);
// Returns the route of the settings in use. It borrows from the profiles.
struct nl_link_route nl_link_profiles_route(const struct nl_link_profiles *p);
// Returns whether there is a wanted profile to try. *ret then borrows from it.
bool nl_link_profiles_propose(const struct nl_link_profiles *p, struct nl_link_proposal *ret);

// A node has accepted a connection with this profile, or a renewal has proven it.
void nl_link_profiles_adopt(struct nl_link_profiles *p, struct nl_link_profile *profile);
// A node has refused the token of a stream that was no trial.
void nl_link_profiles_refused(struct nl_link_profiles *p, const struct nl_link_profile *profile);
// Deletes the proven profile, because the cluster has refused this machine as a copy.
void nl_link_profiles_forget(struct nl_link_profiles *p);
// Finds and records the cause of an NL_LINK_TRIAL_FAILED action. `state` is that of the core.
void nl_link_profiles_trial_failed(struct nl_link_profiles *p, const struct nl_link_action *action,
                                   enum nl_link_state state);
// Writes the error to report to the cluster, followed by `other` if that is not "".
void nl_link_profiles_describe(const struct nl_link_profiles *p, const char *other,
                               char ret[NL_FACT_CONFIG_ERROR_MAX + 1]);

#endif
