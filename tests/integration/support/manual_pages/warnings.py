"""For docs/guides/warnings.md."""

STRICT = False  # the page shows warnings
