"""For docs/guides/secrets.md."""

from manual import Code
from manual_rules import Rule
from manual_site import Site


def declare_a_label(site: Site, _: Code) -> None:
    site.sh("web-1", "echo 'label = env=prod' >>/etc/nodelink/agent.conf;"
                     "systemctl reload nodelink-agent")
    site.wait_until("desk", "nodelink run env=prod -- true")


RULES = [
    Rule(r"^pass show db", after=declare_a_label),
]
