"""For docs/guides/proxies.md."""

from manual_rules import Rule

RULES = [
    Rule(r"^nodelink login .*--invite", after="rm -r ~/.config; cp -a /run/saved/.config ~"),
    # The term is printed only if the proxy has passed the request to the leader.
    Rule(r"^nodelink status .*:443", varies=r"(?<=leader )n\d(?: \(term \d+, for [\w.]+\))?$"),
]
