"""For docs/guides/ssh-and-ports.md."""

import manual_steps as steps
from manual_rules import Rule

RULES = [
    Rule(r"--stdio lb-1:80", alone=True),
    Rule(r"forward-targets", language="ini",
         after=["cat /run/block >>/etc/nodelink/agent.conf", steps.restart_agent]),
]
