"""`nodelink cert` creates a CA and certificates without the need for openssl commands."""

import json
import subprocess

import pytest
from harness import BIN, SLOW


@pytest.fixture
def cert(tmp_path):
    def run(*args):
        command = [BIN / "nodelink", "cert", *map(str, args)]
        return subprocess.run(
            command, capture_output=True, text=True, timeout=60 * SLOW, cwd=tmp_path
        )

    made = run("init")
    assert (made.returncode, made.stdout) == (0, "ca.pem\nca.key\n"), made.stderr
    return run


def test_what_is_made_is_what_is_shown(cert, tmp_path):
    issued = cert("issue", "n1", "10.0.0.1", "n1.example.org", "-o", "json")
    assert json.loads(issued.stdout) == {"certificate": "n1.pem", "key": "n1.key"}
    assert (tmp_path / "n1.key").stat().st_mode & 0o777 == 0o600
    ca, node, behind = json.loads(cert("show", "ca.pem", "n1.pem", "-o", "json").stdout)
    # The node's certificate file also contains the CA, because joining hosts learn the CA from it.
    assert {**behind, "file": "ca.pem"} == {**ca, "file": "ca.pem"}
    assert (ca["ca"], node["ca"]) == (True, False)
    assert node["hosts"] == ["10.0.0.1", "n1.example.org", "nodelink"]
    assert (node["name"], node["issuer"]) == ("CN = n1", ca["name"])
    assert node["valid_now"]
    text = cert("show", "n1.pem").stdout
    assert "10.0.0.1,n1.example.org,nodelink" in text and node["valid_until"] in text
    assert len(json.loads(cert("show", "n1.pem", "-o", "json").stdout)) == 2


def test_renewal_is_asked_for(cert, tmp_path):
    assert cert("issue", "web-1").returncode == 0
    before = (tmp_path / "web-1.pem").read_text()
    again = cert("issue", "web-1")
    assert again.returncode == 1 and "--replace" in again.stderr
    assert (tmp_path / "web-1.pem").read_text() == before
    assert cert("issue", "web-1", "--replace", "--days", "9").returncode == 0
    assert (tmp_path / "web-1.pem").read_text() != before


@pytest.mark.parametrize(
    "args,code,word",
    [
        (["init"], 1, "ca.pem already exists"),
        (["issue", "n1", "10.0.0.1:7000"], 1, "omit the port"),
        (["issue", "../n1"], 2, "not a valid node or agent name"),
        (["issue", "n1", "--ca", "none.pem"], 1, "none.pem does not exist"),
        (["issue", "n1", "--days", "0"], 2, "between 1 and 36500"),
        (["show", "ca.key"], 1, "private key"),
        (["show", "none.pem"], 1, "none.pem"),
        (["show", "/dev/null"], 1, "/dev/null"),
    ],
)
def test_refusals_name_the_cause(cert, tmp_path, args, code, word):
    got = cert(*args)
    assert got.returncode == code and word in got.stderr
    assert not (tmp_path / "n1.pem").exists()
