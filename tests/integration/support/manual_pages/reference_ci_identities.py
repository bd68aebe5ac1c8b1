"""For docs/reference/ci-identities.md."""

NUMBERS = {
    "`jwt-other-issuers` takes": "NL_OTHER_ISSUERS_MAX",
    "A subject can run": "NL_COMMAND_TOKENS_MAX",
    "keeps trying for": "2 * GITHUB_PAUSE_MS_MAX - 1000",
}
