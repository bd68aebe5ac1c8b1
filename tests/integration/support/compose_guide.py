"""Runs the commands of the Compose guide, and checks the output that it shows."""

import contextlib
import json
import re

import manual
import manual_output
from compose_project import NODES, Project
from harness import ROOT, Timeout, wait_for
from manual_run import STALE, UPDATE

GUIDE = "docs/guides/compose.md"
VARIES = [r"localhost:70[012]2"]


def run_guide_block(project: Project, block: manual.Code, shown: manual.Code | None) -> str:
    """The blocks share the current directory and the variable `run`."""
    script = f'. ~/state\n{block.text}\nprintf "cd %q; run=%q" "$PWD" "$run" >~/state'
    outputs = []

    def agrees() -> bool:
        outputs.append(project.shell(script))
        return shown is None or manual_output.matches(shown.text, outputs[-1], VARIES)

    if "nodelink status" in block.text and shown:  # the agents connect after `up` has returned
        project.wait_until_ready()
        with contextlib.suppress(Timeout):
            wait_for("the status that the guide shows", agrees, 1 if UPDATE else 30)
    else:
        agrees()
    return outputs[-1]


def check_web_ui(project: Project, printed: str) -> None:
    """Uses the link and the CA certificate from the guide, from outside the containers."""
    curl = ["curl", "-fsS", "--retry", "5", "--cacert", project.home / "nodelink-ca.pem"]
    origin, code = re.findall(r"(https://\S+)/#/login\?code=(\w+)", printed)[0]
    answer = project.run(*curl, "--json", json.dumps({"code": code}), f"{origin}/v1/login/code")
    header = project.home / "header"
    header.write_text(f"Authorization: Bearer {json.loads(answer.stdout)['token']}")
    for kind, sample in ("jobs", "deploy"), ("schedules", "disk-space"):
        assert f'"{sample}"' in project.run(*curl, "-H", f"@{header}", f"{origin}/v1/{kind}").stdout
    for port in NODES.values():
        node = f"https://localhost:{port}"
        assert "<title>" in project.run(*curl, node).stdout
        answer = project.run(*curl, "-i", "-H", f"@{header}", "-H", f"Origin: {origin}",
                             f"{node}/v1/agents")
        assert '"a1"' in answer.stdout
        assert node == origin or f"access-control-allow-origin: {origin}" in answer.stdout.lower()


def chosen_blocks(start: str) -> list[manual.Code]:
    """The guide has two ways to start the cluster. `start` is how the chosen block begins."""
    build, *steps, package, load = manual.code_blocks(GUIDE)
    assert package.text == "scripts/package --format image\n"  # the tests have done this
    (first,) = (block for block in (build, load) if block.text.startswith(start))
    return [first, *steps]


def follow(project: Project, start: str) -> None:
    blocks = chosen_blocks(start)
    (project.home / "state").write_text("cd ~")
    printed, fresh = "", {}
    for block, after in zip(blocks, [*blocks[1:], None]):
        shown = after if after and after.language == manual.OUTPUT else None
        if block.language == manual.OUTPUT:
            assert not shown, f"{shown}: no command prints this"
            continue
        printed += (real := run_guide_block(project, block, shown))
        if shown and (UPDATE == "all" or not manual_output.matches(shown.text, real, VARIES)):
            difference = manual_output.difference(shown.text, real, VARIES)
            assert UPDATE, STALE.format(block=shown, difference=difference, output=real)
            fresh[shown.line] = manual_output.updated(shown.text, real, VARIES)
        if "ca.pem" in block.text:
            check_web_ui(project, printed)
    if fresh:
        (ROOT / GUIDE).write_text(manual.replace_blocks((ROOT / GUIDE).read_text(), fresh))
    assert (project.home / "header").exists(), "the guide no longer opens the web UI"
    assert project.containers() == {} and project.volumes() == {}
