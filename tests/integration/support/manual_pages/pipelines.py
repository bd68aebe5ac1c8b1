"""For docs/guides/pipelines.md."""

from typing import Callable

from manual import Code
from manual_rules import Rule
from manual_site import Site

END_JOB = "unset NODELINK_TOKEN"


def start_job(path: str, project_id: str) -> Callable[[Site, Code], None]:
    """Returns a step that gives the next command the token of a GitLab job."""
    def step(site: Site, _: Code) -> None:
        token = site.provider.token(..., iss="https://gitlab.com", aud="nodelink-prod",
                                    sub=f"project_path:{path}:ref_type:branch:ref:main",
                                    project_id=project_id)
        site.sh("desk", f"export NODELINK_TOKEN={token}")

    return step


RULES = [
    Rule(r"^nodelink whoami", before=start_job("acme/site", "46573")),
    Rule(r"^nodelink user add", before=END_JOB),
    Rule(r"-- uptime", before=start_job("acme/docs", "51200")),
    Rule(r"role map .*#51200", before=END_JOB),
    # The step of the login needs the administrator's configuration.
    Rule(r"^export XDG_CONFIG_HOME", after="unset XDG_CONFIG_HOME"),
]
