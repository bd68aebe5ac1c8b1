"""Reboots, shutdowns and power cuts: what is reported must be what the commands have noted."""

import hashlib
import os
import pathlib

import pytest

from guest import BOOT_SECONDS, NODE_ADDRESS
from harness import wait_for
from lab import BOOT_EVENT, LONG_GRACE, NAME, SHORT_GRACE, Client, Lab

SHUTDOWN = "the host shut down"
CRASH = "the host rebooted without an orderly shutdown"
FOREVER = "sleep 1d"
# The boot of a real host can be shorter or longer than the time after which its agent is lost.
EITHER_GRACE = pytest.mark.parametrize("grace", [LONG_GRACE, SHORT_GRACE],
                                       ids=["back-in-time", "lost-first"])


def wait_for_cause(lab: Lab, client: Client, cause: str) -> None:
    run = lab.run_of(client)
    wait_for(f"failures reports '{cause}'", lambda: cause in lab.failures_of(run), BOOT_SECONDS)
    assert cause in lab.task(f"{run}-1")["reason"]


def test_reboots_are_verified_and_each_boot_runs_the_schedule(lab: Lab) -> None:
    lab.up()
    guest = lab.new_host()
    boots = [guest.boot_id()]
    for key in "abcd":
        client = lab.begin(key, "reboot", "--reboot", "--verify", f"note {key}-verified")
        lab.assert_outcome(client, "succeeded")
        boots += lab.journal.boots(f"{key}-verified")
        lab.wait_for_boot_schedule(len(boots))
    assert len(set(boots)) == 5 and lab.journal.boots(BOOT_EVENT) == boots


@pytest.mark.parametrize("command", [
    pytest.param("reboot", id="exits"),
    pytest.param(f"reboot; {FOREVER}", id="is-terminated"),
    pytest.param("systemd-run --on-active=3 --timer-property=AccuracySec=1 reboot -f", id="forced"),
])
def test_a_slow_reboot_succeeds(lab: Lab, command: str) -> None:
    lab.up(SHORT_GRACE)
    guest = lab.new_host()
    guest.restarts = False
    client = lab.begin("reboot", command, "--reboot", "--verify", "note verified")
    guest.wait_until_off()
    lab.wait_for_host("lost")
    guest.boot()
    lab.assert_outcome(client, "succeeded")
    assert lab.journal.boots("verified") == [guest.boot_id()] != lab.journal.boots("reboot-start")


@EITHER_GRACE
def test_a_power_cut_is_not_a_successful_reboot(lab: Lab, grace: str) -> None:
    lab.up(grace)
    guest = lab.new_host()
    plain = lab.begin("plain", FOREVER)
    upgrade = lab.begin("upgrade", f"{FOREVER} && reboot", "--reboot", "--verify", "note verified")
    guest.cut_power()
    if grace == SHORT_GRACE:
        lab.wait_for_host("lost")
    guest.boot()
    lab.wait_for_boot_schedule(2)
    for client in plain, upgrade:
        lab.assert_outcome(client, "unknown")
        wait_for_cause(lab, client, CRASH)
        assert CRASH in client.output() or grace == SHORT_GRACE, client.output()
        assert not lab.journal.boots(f"{client.key}-end")
    assert not lab.journal.boots("verified")


def test_a_forced_reboot_inside_the_command_is_unknown(lab: Lab) -> None:
    lab.up()
    lab.new_host()
    client = lab.begin("forced", "reboot -f", "--reboot", "--no-warn", "forced-reboot")
    lab.assert_outcome(client, "unknown")
    wait_for_cause(lab, client, CRASH)
    assert not lab.journal.boots("forced-end")


def test_copies_survive_a_power_cut(lab: Lab, tmp_path: pathlib.Path) -> None:
    lab.up()
    guest = lab.new_host()
    guest.sh("echo old >/root/replaced; sync")
    data = os.urandom(300_000)
    (tmp_path / "data").write_bytes(data)
    lab.do("cp", tmp_path / "data", f"{NAME}:/root/new")
    lab.do("cp", tmp_path / "data", f"{NAME}:/root/replaced")
    guest.cut_power()
    guest.boot()
    sums = guest.sh("sha256sum /root/new /root/replaced").split()[::2]
    assert sums == 2 * [hashlib.sha256(data).hexdigest()]
    lab.wait_for_boot_schedule(2)
    assert lab.json("failures") == []


def test_someone_elses_reboot_is_reported_at_once(lab: Lab) -> None:
    """The guest stays off and its agent is never lost, so only the shutdown can end the clients."""
    lab.up()
    guest = lab.new_host()
    guest.restarts = False
    # After the delay, a shutdown that does not wait for the command has removed both.
    clean_up = ("sleep 3; mountpoint -q /srv && note mounted; "
                f"busybox ping -c 1 {NODE_ADDRESS} && note online; exit 3")
    careful = lab.begin("careful", f"trap '{clean_up}' TERM; note trapped; {FOREVER} & wait")
    lab.journal.wait("trapped")
    tidy = lab.begin("tidy", f"trap 'exit 0' TERM; note tidy-trapped; {FOREVER} & wait",
                     "--attempts", "2")
    lab.journal.wait("tidy-trapped")
    single = lab.begin("single", FOREVER, "--as", "nobody", on=NAME)
    session = lab.begin("session", FOREVER, "--login")
    guest.shut_down("reboot")
    guest.wait_until_off()

    assert lab.journal.boots("mounted") and lab.journal.boots("online"), lab.journal.entries()
    assert single.wait() == 128 + 15 and SHUTDOWN in single.output(), single.output()
    for client in careful, session:
        lab.assert_outcome(client, "failed")
        assert SHUTDOWN in client.output(), client.output()
        wait_for_cause(lab, client, SHUTDOWN)

    guest.boot()
    lab.assert_runs_on(guest, "afterwards")
    lab.assert_outcome(tidy, "succeeded")
    assert f"{SHUTDOWN}; the command exited with code 0" in tidy.output(), tidy.output()
    for client in careful, session:
        lab.assert_outcome(client, "failed")
        wait_for_cause(lab, client, SHUTDOWN)


def test_a_restart_of_the_agent_is_not_a_shutdown(lab: Lab) -> None:
    lab.up()
    guest = lab.new_host()
    client = lab.begin("work", "until [ -e /run/finish ]; do sleep 1; done")
    guest.sh("systemctl restart nodelink-agent; systemctl stop nodelink-agent")
    guest.sh("systemctl start nodelink-agent; touch /run/finish")
    lab.assert_outcome(client, "succeeded")
    assert lab.journal.boots("work-end")
