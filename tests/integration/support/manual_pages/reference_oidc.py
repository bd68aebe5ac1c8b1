"""For docs/reference/oidc.md. See manual_numbers.py."""

NUMBERS = {
    "the nodes may differ by": "NL_JWT_LEEWAY_S * 1000",
    "the cluster closes it": "NL_JWT_LEEWAY_S * 1000",
    "an unknown key, but at most every": "jwks.c:UNKNOWN_KEY_MS",
    "The response must arrive within": ("base/download.c:TIMEOUT_MS", "jwks.c:KEYS_BYTES_MAX"),
    "RSA keys must have": ("jwt.c:RSA_BITS_MIN", "8 * jwt.c:PART_MAX"),
}
