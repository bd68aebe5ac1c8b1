"""For docs/getting-started/concepts.md."""

from manual_rules import Rule

RULES = [
    Rule(r"<---->", language="text", reason="a diagram"),
]
