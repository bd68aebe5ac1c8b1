"""For docs/guides/local-cluster.md."""

from manual_rules import Rule

RULES = [
    Rule(r"echo still working", before="nodelink run --all --wait-for-agent 5m -- true"),
]
