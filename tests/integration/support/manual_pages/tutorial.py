"""For docs/getting-started/tutorial.md."""

import json

import manual_steps as steps
from manual import Code
from manual_rules import Rule
from manual_site import NODES, Site


def check_tutorial(site: Site, _: Code) -> None:
    for name in (*NODES, "web-1", "web-2"):
        unit = site.machines[name].unit("nodelinkd" if name in NODES else "nodelink-agent")
        assert (unit["UnitFileState"], unit["ActiveState"]) == ("enabled", "active")
    runs = json.loads(site.value("nodelink run list --schedule nightly -o json"))
    assert "completed" in [run["state"] for run in runs]
    site.sh("desk", "test -s prod.backup")
    assert "<html" in site.value("curl -fsS --cacert prod/ca.pem https://10.0.0.1:7002/")


RULES = [
    Rule(r"schedule add nightly", before=steps.let_due_time_pass),
    Rule(r"run follow", varies=r"(?<=\| )\S+ .*% /$"),  # the disk usage
    Rule(r"^nodelink backup", after=check_tutorial),
]
