// A connection profile is everything that the agent needs to connect: the connection settings, and
// the contents of the files that they name. It never changes, and each stream holds a reference to
// the one that it was made with. One thread. Blocking calls of bounded size.
#ifndef NODELINK_AGENT_LINK_PROFILE_H
#define NODELINK_AGENT_LINK_PROFILE_H

#include <nodelink/v1/supervisor.pb-c.h>

#include "agent/link/settings.h"
#include "common/net/proxy.h"
#include "common/rpc/rpc.h"
#include "common/tls/tls_files.h"

// In the state directory: the proven profile, and the one that `renew-proven` works on.
#define NL_LINK_PROVEN_FILE "proven-connection"
#define NL_LINK_RENEWAL_FILE "proven-connection.renewal"

struct nl_link_profile {
    unsigned references;
    Nodelink__V1__ConnectionProfile
        *values;                     // owned; a file that can't be read leaves its own empty
    struct nl_config_error problem;  // why it can't be used; or ""
    bool lacks_token;                // the problem is the token file
    // These three point into `values`.
    struct nl_tls_pem pem;
    struct nl_rpc_tls tls;
    struct nl_proxy proxy;
};

// Reads the files that the settings name. `servers` is the result of nl_link_server_list, or NULL
// to read that list too. Returns a reference to `previous`, which may be NULL, if nothing has
// changed. Returns NULL if memory runs out.
struct nl_link_profile *nl_link_profile_read(const struct nl_link_settings *settings,
                                             const struct nl_config_list *servers,
                                             struct nl_link_profile *previous);
// Returns whether one of these files is a pipe, which should be read only in order to connect.
bool nl_link_profile_may_block(const struct nl_link_settings *settings);
// Copies `values`. Returns NULL if memory runs out.
struct nl_link_profile *nl_link_profile_new(const Nodelink__V1__ConnectionProfile *values);
struct nl_link_profile *nl_link_profile_ref(struct nl_link_profile *profile);  // NULL is allowed
void nl_link_profile_unref(struct nl_link_profile *profile);                   // NULL is allowed

bool nl_link_profile_is_usable(const struct nl_link_profile *profile);
bool nl_link_profile_equal(const struct nl_link_profile *a, const struct nl_link_profile *b);
bool nl_link_profile_equal_but_for_tls_files(const struct nl_link_profile *a,
                                             const struct nl_link_profile *b);
bool nl_link_profile_shares_ca(const struct nl_link_profile *a, const struct nl_link_profile *b);
// Returns what remains of `proven` without less security than `wanted` asks for: it loses the CAs
// that a valid new CA file has dropped. Returns NULL if none remains, or if only `wanted` has TLS.
struct nl_link_profile *nl_link_profile_fallback(struct nl_link_profile *proven,
                                                 const struct nl_link_profile *wanted);
// Returns `fallback` with the token of `wanted`, if that is another token and both profiles are
// sure to reach the same cluster. Otherwise returns NULL.
struct nl_link_profile *nl_link_profile_with_token(const struct nl_link_profile *fallback,
                                                   const struct nl_link_profile *wanted);
// Returns the directory of the credential files if `join` wrote them (owned), or NULL.
char *nl_link_profile_join_dir(const struct nl_link_profile *profile);

// Writes the file `name` atomically and with mode 0600, unless it already holds the profile.
int nl_link_profile_save(const struct nl_link_profile *profile, const char *state_dir,
                         const char *name);
// Returns NULL if the file is missing or damaged, or if another user could have written it.
struct nl_link_profile *nl_link_profile_load(const char *state_dir, const char *name);
// Returns the saved proven profile, unless it belongs to another agent or another machine. Call it
// before this process locks the state directory, because it would lose the lock.
struct nl_link_profile *nl_link_profile_load_proven(const struct nl_link_settings *settings);
void nl_link_profile_delete(const char *state_dir, const char *name);

#endif
