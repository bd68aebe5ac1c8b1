// Requests OIDC tokens from the runner of a GitHub Actions job.
#ifndef NODELINK_TOOLS_CLIENT_GITHUB_TOKEN_H
#define NODELINK_TOOLS_CLIENT_GITHUB_TOKEN_H

#define NL_GITHUB_AUDIENCE "NODELINK_GITHUB_AUDIENCE"
enum { NL_GITHUB_WHY = 512 };

// Whether this process belongs to a job with the permission `id-token: write`.
bool nl_github_has_tokens(void);
// Returns a new JWT, which the caller frees, or NULL with the reason in `why`. Blocking.
char *nl_github_token(const char *audience, char why[NL_GITHUB_WHY]);

#endif
