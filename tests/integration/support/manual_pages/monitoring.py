"""For docs/guides/monitoring.md."""

import manual_steps as steps
from manual import Code
from manual_rules import Rule
from manual_site import Site


def stop_n3_before_the_failure(site: Site, code: Code) -> None:
    if "exits with 1" not in code.text:
        return
    site.sh("n3", "systemctl stop nodelinkd")
    site.wait_for_hosts()


RULES = [
    Rule(r"^nodelink status$", before=stop_n3_before_the_failure),
    Rule(r"^nodelink unfinished list", before=[
        steps.wait_healthy,
        steps.program("/root/deploy", "exit 1", "web-1"),
        "nodelink run role=web --batch 1 --stop-after 1 --before true --after true"
        " --hooks-on lb-1 -- ./deploy || test $? = 1"]),
    Rule(r"^sed .*nodelink\.rules\.yml", after=[
        "promtool check rules nodelink.rules.yml",
        "grep -q example.org/nodelink/guides/troubleshooting.html nodelink.rules.yml",
        "! grep 'runbook_url.*file:' nodelink.rules.yml"]),
]
NUMBERS = {
    "| `NodelinkAgentsLost` |":
        (r"deploy/prometheus/nodelink.rules.yml: on \(job\) 0\.0(\d) \* max",
         r"deploy/prometheus/nodelink.rules.yml: unreachable..\[(\d+)m\] [min]"),
    "| `NodelinkScheduleSkipsHosts` |":
        r"deploy/prometheus/nodelink.rules.yml: skipping_seconds\) > (.*) [s]",
    "none has succeeded for":
        r"deploy/prometheus/nodelink.rules.yml: (?s)TargetFailing\n.*?for: (\d+)m [min]",
    "has released them for":
        r"deploy/prometheus/nodelink.rules.yml: (?s)WorkOnHold\n.*?for: (\d+)m [min]",
    "backups have failed for":
        r"deploy/prometheus/nodelink.rules.yml: (?s)BackupFailing\n.*?for: (\d+)m [min]",
    "Raft log writes take over":
        r"deploy/prometheus/nodelink.rules.yml: fsync_seconds_bucket.* > ([\d.]+) [s]",
    "label, is more than":
        r"deploy/prometheus/nodelink.rules.yml: queue_limit > 0\) > ([\d.]+) [%]",
    "A certificate expires within":
        r"deploy/prometheus/nodelink.rules.yml: expiry_timestamp_seconds - time\(\) < (.*) [s]",
}
