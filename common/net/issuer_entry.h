// Parses one entry of the node setting jwt-other-issuers: "URL audience=VALUE [OPTION=VALUE...]".
// Pure; any thread.
#ifndef NODELINK_COMMON_NET_ISSUER_ENTRY_H
#define NODELINK_COMMON_NET_ISSUER_ENTRY_H

enum { NL_OTHER_ISSUERS_MAX = 16, NL_ISSUER_URL_MAX = 200, NL_ISSUER_WHY = 200 };

// The strings point into `storage`, so an entry must not be copied.
struct nl_issuer_entry {
    const char *url, *audience;
    const char *groups_claim;          // NULL: the issuer's tokens have no groups
    const char *keys_url, *keys_file;  // both NULL: the discovery document names the keys
    const char *ca_file;               // or NULL
    char storage[2048];
};

// Returns false, with the reason in `why`, if the text is not a valid entry. The reason
// continues a sentence such as "entry 2 ...", and does not quote the text.
bool nl_issuer_entry_parse(const char *text, struct nl_issuer_entry *ret, char why[NL_ISSUER_WHY]);

#endif
