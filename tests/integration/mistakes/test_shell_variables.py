"""Warnings about variables that do not have the value that a command expects."""

import pytest

from harness import Cluster


@pytest.fixture(scope="module")
def c():
    with Cluster(nodes=1, agents=1) as cluster:
        yield cluster


def test_job_set_names_the_line_of_an_unquoted_parameter(c):
    job = ["job", "set", "show", "--on", "a1", "--param", "text"]
    script = "# Prints $NODELINK_PARAM_TEXT.\ncat <<EOF\nIt's $NODELINK_PARAM_TEXT\nEOF\n"
    assert c.nl(*job, "--strict", "--", "-", input=script).returncode == 0
    assert c.nl("job", "run", "show", "text=a b").stdout == "It's a b\n"

    script += "echo $NODELINK_PARAM_TEXT\n"
    assert c.nl(*job, "--strict", "--", "-", input=script).returncode == 2
    saved = c.nl(*job, "--", "-", input=script)
    assert saved.returncode == 0 and "line 5 uses $NODELINK_PARAM_TEXT without" in saved.stderr
    assert c.nl("job", "run", "show", "--strict", "text=a").returncode == 0
    assert "without double quotes" in c.nl("job", "run", "show", "text=a b").stderr
    assert c.nl(*job, "--choice", "text=a", "--strict", "--", "-", input=script).returncode == 0


@pytest.mark.parametrize("command", [["run", "a1"], ["job", "set", "login", "--on", "a1"]])
@pytest.mark.parametrize("line, refused", [
    ('echo "$DB_PASS"', True),
    ('echo "$DB_PASSWORD" \'$DB_PASS\'', False),
    ('DB_PASS=$(cat "$NODELINK_SECRETS/DB_PASS"); echo "$DB_PASS"', False),
])
def test_a_secret_is_not_a_variable(c, command, line, refused):
    result = c.nl(*command, "--secret", "DB_PASS=-", "--", line, input="pw")
    assert ("[secret-variable]" in result.stderr) == refused, result.stderr
    assert result.returncode == (2 if refused else 0)


def test_an_empty_variable_gets_a_warning_only_in_a_flag(c, tmp_path):
    (tmp_path / "env").write_text("OPTIONS=\n")
    for command in (["run", "a1"], ["job", "set", "env"], ["job", "edit", "env"]):
        done = c.nl(*command, "--strict", "--env-file", tmp_path / "env", "--", "true")
        assert done.returncode == 0 and "warning" not in done.stderr, done.stderr
        done = c.nl(*command, "--env", "OPTIONS=", "--", "true")
        assert done.returncode == 0 and "[empty-value]" in done.stderr, done.stderr


@pytest.mark.parametrize("line", ['v=$NODELINK_PARAM_V; [[ "$v" -gt 1 ]]',
                                  'v="$NODELINK_PARAM_V"; echo $((v + 1))',
                                  '[[ "$NODELINK_PARAM_V" -gt 1 ]]'])
def test_a_value_does_not_run_in_arithmetic(c, tmp_path, line):
    job = ["job", "set", "count", "--on", "a1", "--param", "v", "--shell", "bash"]
    assert c.nl(*job, "--", line).returncode == 0
    assert c.nl("job", "run", "count", "v=2").returncode == 0
    for form in ("z[$(%s)]", "1+z[`%s`]", "y[0]+z[$(%s)]", "z[y[0]+$(%s)]", 'z["]"$(%s)]',
                 "z[']'$(%s)]", r"z[\]$(%s)]", "z[y[$v]]+$(%s)"):
        value = form % f"touch {tmp_path}/ran"
        assert c.nl("job", "run", "count", f"v={value}").returncode == 125
    assert not (tmp_path / "ran").exists()


def test_an_uploaded_script_gets_only_single_words(c):
    script = 'printf "[%s]" $NODELINK_PARAM_V\n' + ": one line of a long script\n" * 5000
    saved = c.nl("job", "set", "long", "--on", "a1", "--param", "v", "--", "-", input=script)
    assert saved.returncode == 0, saved.stderr
    assert c.nl("job", "run", "long", "v=a").stdout == "[a]"
    assert "too long to be checked" in c.nl("job", "run", "long", "v=a b").stderr


@pytest.mark.parametrize("command, refused", [
    ("python3 -c print({v})", True),
    ("sudo -u app /usr/bin/python3 -u -c print({v})", True),
    ("perl -e 1; -ne print({v})", True),
    ("su app -c deploy-{v}", True),
    ("ssh -p 22 db deploy --version={v}", True),
    ("ssh -p22 db {v}", True),
    ("ssh -l app {v} uptime", False),
    ("ssh db -p {v} uptime", False),
    ("python3 -c print(1) {v}", False),
    ("python3 deploy.py -c {v}", False),
    ("grep -e {v} log", False),
])
def test_a_parameter_in_code_is_refused(c: Cluster, command: str, refused: bool) -> None:
    job = ["job", "set", "code", "--on", "a1", "--param", "v"]
    saved = c.nl(*job, "--all-values", "--", *command.split())
    assert (saved.returncode, "[parameter-as-code]" in saved.stderr) == (2 * refused, refused)
    assert c.nl(*job, "--choice", "v=1", "--strict", "--", *command.split()).returncode == 0


@pytest.mark.parametrize("title", ["fix[ci]: call `make` once", "chore[deps]: pin ${VERSION}",
                                   "a[b[0]] and argv[1], then $(MAKE)", "[ci] $(MAKE)", "a[$i]"])
def test_a_command_after_a_closed_subscript_is_only_text(c, title):
    line = 'printf %s "$NODELINK_PARAM_TITLE"'
    assert c.nl("job", "set", "announce", "--on", "a1", "-p", "title", "--", line).returncode == 0
    assert c.nl("job", "run", "announce", f"title={title}").stdout == title
