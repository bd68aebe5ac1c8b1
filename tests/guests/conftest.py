import os
import pathlib
import sys
import tarfile
from collections.abc import Iterator
from typing import Any

import pytest

sys.path.append(str(pathlib.Path(__file__).resolve().parent.parent / "integration/support"))
os.environ.setdefault("NL_SLOW", "3")

from guest import Guest, enter_private_network
from harness import BIN, ROOT
from image import cached_image, output
from lab import SNAPSHOT, Lab

HOST_SUITE = output("sh", "-c", '. /etc/os-release; printf %s "$VERSION_CODENAME"')
SUITE = os.environ.get("NL_GUEST_SUITE") or HOST_SUITE


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item: pytest.Function) -> Iterator[None]:
    outcome: Any = yield
    report = outcome.get_result()
    if report.failed and (lab := item.funcargs.get("lab")):
        report.sections.append((f"logs of {lab.dir}", lab.logs(40)))


@pytest.fixture(scope="session")
def packages(tmp_path_factory: pytest.TempPathFactory) -> dict[str, pathlib.Path]:
    """The Debian packages for the guests, by name."""
    if given := os.environ.get("NL_GUEST_PACKAGES"):
        directory = pathlib.Path(given)
    else:
        directory = tmp_path_factory.mktemp("packages")
        output("env", "COMPRESSION=gzip", ROOT / "scripts/package", "--format", "deb",
               "--build", BIN.parent, "--dir", directory)
    # The node's package depends on the library versions of the system that built it.
    names = ["nodelink-agent", "nodelinkd"] if SUITE == HOST_SUITE else ["nodelink-agent"]
    found = {name: list(directory.glob(f"{name}_*.deb")) for name in names}
    assert all(len(files) == 1 for files in found.values()), f"need one file of each: {found}"
    return {name: files[0] for name, files in found.items()}


@pytest.fixture(scope="session")
def template(packages: dict[str, pathlib.Path],
             tmp_path_factory: pytest.TempPathFactory) -> Iterator[Guest]:
    """A guest that is off. Its disk has a snapshot from just after the agent was installed."""
    image = cached_image(SUITE, packages.values())
    enter_private_network()
    directory = tmp_path_factory.mktemp("template")
    with tarfile.open(directory / "packages.tar", "w") as archive:
        for name, file in packages.items():
            archive.add(file.resolve(), f"{name}.deb")
    guest = Guest(image, directory / "packages.tar", directory / "guest", directory / "journal")
    try:
        guest.boot()
        guest.install("nodelink-agent")
        guest.monitor(f"savevm {SNAPSHOT}")
    finally:
        guest.cut_power()
    yield guest
    guest.disk.unlink()


@pytest.fixture
def lab(template: Guest, tmp_path: pathlib.Path) -> Iterator[Lab]:
    """The test starts the node, usually with `lab.up()`."""
    lab = Lab(template, tmp_path)
    yield lab
    lab.close()
    lab.journal.assert_nothing_ran_twice()
    assert not lab.sanitizer_reports()
