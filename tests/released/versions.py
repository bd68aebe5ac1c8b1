"""The commits of the numbered releases, newest first."""

COMMITS = {"0.4.0": "7b52d3c", "0.3.0": "9907cef", "0.2.0": "acedf23"}
LAST = next(iter(COMMITS))
