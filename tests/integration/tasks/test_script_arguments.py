"""Arguments for a script on standard input."""

import pathlib
from collections.abc import Iterator

import pytest
from harness import Cluster, wait_for

ARGUMENTS = ["two words", "", "-x", "$(id) *", "/dev/fd/3"]
SHELL = 'printf "[%s]" "$@"\n'
PYTHON = "import sys; print(*(f'[{a}]' for a in sys.argv[1:]), sep='', end='')\n"
PADDING = "# padding\n" * 13000
SCRIPTS = {
    "no interpreter": SHELL,
    "sh": "#!/bin/sh\n" + SHELL,
    "bash": "#!/bin/bash\n" + SHELL,
    "interpreter with an option": "#!/usr/bin/python3 -u\n" + PYTHON,
    "large": SHELL + PADDING,
    "large with an option": "#!/usr/bin/python3 -u\n" + PYTHON + PADDING,
}


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(nodes=1, agents=1) as c:
        yield c


@pytest.mark.parametrize("name", SCRIPTS)
def test_the_arguments_arrive_unchanged(cluster: Cluster, name: str) -> None:
    done = cluster.nl("run", "a1", "--", "-", *ARGUMENTS, input=SCRIPTS[name])
    assert (done.returncode, done.stdout) == (0, "".join(f"[{a}]" for a in ARGUMENTS)), done
    shown = cluster.json("task", "list", "-n", "1")[0]["cmd"]
    assert "'two words'" in shown and "mktemp" not in shown and "nl_n" not in shown


def test_the_dash_may_precede_the_separator(cluster: Cluster) -> None:
    assert cluster.nl("run", "a1", "-", "--", "one", input=SHELL).stdout == "[one]"


@pytest.mark.parametrize("name", ["sh", "bash"])
def test_a_job_passes_a_parameter_as_an_argument_but_not_as_code(
        cluster: Cluster, name: str) -> None:
    save = ["job", "set", name, "--param", "p", "--", "-", "{p}"]
    refused = cluster.nl(*save, input=SCRIPTS[name] + "echo {p}\n")
    assert refused.returncode == 1 and "parameter" in refused.stderr, refused
    assert cluster.nl(*save, input=SCRIPTS[name]).returncode == 0
    assert cluster.nl("job", "run", name, "a1", "p=a; b").stdout == "[a; b]"
    edit = ["job", "edit", name, "--", "-", "new", "{p}"]
    for script in (SCRIPTS["large"], SCRIPTS[name]):
        assert cluster.nl(*edit, input=script).returncode == 0
        assert cluster.nl("job", "run", name, "a1", "p=x").stdout == "[new][x]"


@pytest.mark.parametrize("form", ["argument", "verified input", "input of a released client"])
def test_a_killed_task_leaves_no_script_text(
        cluster: Cluster, form: str, tmp_path: pathlib.Path) -> None:
    """The task is killed at the last moment at which the script's file has a name."""
    file = tmp_path / "script"
    for name, line in (("mktemp", f": >{file}; echo {file}"), ("rm", "kill -KILL $PPID")):
        (tmp_path / name).write_text(f"#!/bin/sh\n{line}\n")
        (tmp_path / name).chmod(0o755)
    command = ["-"]
    if form == "input of a released client":
        line = ('f=$(mktemp) && cat >"$f" && exec 3<"$f" && rm -f "$f" || exit 126; '
                'exec "$@" /dev/fd/3 </dev/null')
        command = ["-i", "--", "/bin/sh", "-c", line, "script", "/bin/bash"]
    script = SCRIPTS["bash"] + (PADDING if form == "verified input" else "")
    assert cluster.nl("run", "a1", *command, input=script).stdout == "[]"
    done = cluster.nl("run", "a1", "-e", f"PATH={tmp_path}:/usr/bin:/bin", *command, input=script)
    assert done.returncode == 137, done
    assert file.read_text() == ""


@pytest.mark.parametrize("name", ["bash", "large"])
def test_a_stopped_task_leaves_no_file(cluster: Cluster, name: str, tmp_path: pathlib.Path) -> None:
    """Two tasks hang before they delete their files. One is cancelled, and the other killed."""
    (tmp_path / "rm").write_text(
        '#!/bin/sh\ntrap "$ON_TERM" TERM; ln -s "$2" "$LINK"; sleep 900\n')
    (tmp_path / "rm").chmod(0o755)
    tasks = {}
    for link, on_term in ((tmp_path / "cancelled", "-"), (tmp_path / "killed", "")):
        tasks[link] = cluster.nl(
            "run", "a1", "--detach", "--kill-grace", "100ms", "-e", f"ON_TERM={on_term}",
            "-e", f"PATH={tmp_path}:/usr/bin:/bin", "-e", f"LINK={link}", "-",
            input=SCRIPTS[name]).stdout.strip()
        wait_for("the script's file", link.exists)
    for link, task in tasks.items():
        assert link.exists()
        assert cluster.nl("task", "cancel", task).returncode == 0
        cluster.wait_task(task)
        assert not link.exists(), link.readlink()
