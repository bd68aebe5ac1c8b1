"""For docs/guides/docker.md."""

from manual_rules import Rule

RULES = [
    Rule(r"--name web -d$", after=lambda site, _: site.wait_until(
        "desk", "nodelink docker logs web-1 web | grep ready")),
    Rule(r"docker ps web-1$", varies=r"Up .*"),
]
NUMBERS = {
    "which keeps up to":
        r'agent/docker/json_body.c: "max-size", json_string\("(\d+)m"\)\);\n.*"max-file".*"(\d+)"',
}
