"""Builds the Dockerfile on a real engine, and follows the Compose guide with its images."""

import io
import json
import os
import shutil
import subprocess
import tarfile
from collections.abc import Iterator
from pathlib import Path

import pytest

import compose_guide
from compose_project import COMPOSE, IsolatedEngine, Project
from docker_engine import missing
from harness import ROOT
from static_programs import output

IMAGES = ("nodelink", "nodelinkd", "nodelink-agent")
SETTINGS = ("User", "Env", "Entrypoint", "Cmd", "WorkingDir", "Volumes", "ExposedPorts",
            "StopSignal", "Healthcheck")
DEBOOTSTRAP = shutil.which("debootstrap", path=os.environ["PATH"] + ":/usr/sbin")
PROBLEM = missing() or (
    "" if COMPOSE and DEBOOTSTRAP else "a program is missing; run scripts/bootstrap test image")
pytestmark = [pytest.mark.skipif(bool(PROBLEM), reason=PROBLEM), pytest.mark.timeout(3400)]


def check_out_as_on_windows(directory: Path, work: Path) -> None:
    """Git for Windows converts line endings by default, and Docker there makes every file of a
    build executable."""
    git = ["git", "-C", ROOT, f"--git-dir={work}/git", f"--work-tree={ROOT}"]
    output(*git, "init", "--quiet")
    output(*git, "add", "--all")
    output(*git, "-c", "core.autocrlf=true", "checkout-index", "--all", f"--prefix={directory}/")
    output("chmod", "-R", "755", directory)


def import_base_image(project: Project, work: Path) -> None:
    """Makes debian:13 without a registry. It uses the same package mirrors as this machine."""
    root = work / "debian"
    mirror = output("apt-get", "indextargets", "--format", "$(REPO_URI)", "Created-By: Packages",
                    "Origin: Debian", "Label: Debian").split()[0]
    output(DEBOOTSTRAP, "--variant=minbase", "trixie", root, mirror)
    (root / "etc/apt/apt.conf.d/mirror").write_text(output(
        "apt-config", "dump", "Acquire::http", "Acquire::Check-Date", "Acquire::Check-Valid-Until"))
    shutil.copy("/etc/ssl/certs/ca-certificates.crt", root / "etc/mirror-ca.crt")
    registry = output("npm", "config", "get", "registry").strip()
    # Like the official image, it has no package lists.
    output("tar", "-C", root, "-cf", work / "debian.tar", "--exclude=./var/lib/apt/lists/*",
           "--exclude=./var/cache/apt/archives/*.deb", ".")
    project.run("docker", "import", "--change", "ENV NODE_EXTRA_CA_CERTS=/etc/mirror-ca.crt "
                f"NPM_CONFIG_REGISTRY={registry}", work / "debian.tar", "debian:13")
    shutil.rmtree(root)


@pytest.fixture(scope="module")
def project(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Project]:
    """Only the stage `build` needs a network. Compose later finds it in the engine's cache."""
    home, work = tmp_path_factory.mktemp("checkout"), tmp_path_factory.mktemp("work")
    check_out_as_on_windows(home, work)
    (home / "prod").mkdir()
    (home / "prod/admin.token").write_text("secret")
    with IsolatedEngine() as engine:
        project = Project(engine, home)
        import_base_image(project, work)
        with engine.online():
            project.run("docker", "build", "--network=host", "--target=build", "--tag=build", home,
                        timeout=1000)
        yield project
        print(project.logs())


def describe(project: Project, image: str) -> tuple[dict, dict]:
    """The settings of an image, and the type, owner, mode and size of each of its files."""
    (found,) = json.loads(project.run("docker", "image", "inspect", image).stdout)
    container = project.run("docker", "create", "--network=none", image).stdout.strip()
    exported = subprocess.check_output(["docker", "export", container], env=project.env)
    project.engine.remove(container)
    with tarfile.open(fileobj=io.BytesIO(exported)) as tar:
        files = {f.name: (f.type, f.uid, f.gid, f.mode, f.size, f.linkname) for f in tar}
    return {name: found["Config"].get(name) or None for name in SETTINGS}, files


def test_guide(project: Project) -> None:
    compose_guide.follow(project, start="docker compose up --build")


def test_the_images_equal_those_of_the_archive(project: Project) -> None:
    project.compose("build")
    built = {image: describe(project, image) for image in IMAGES}
    container = project.run("docker", "create", "--network=none", "build", "true").stdout.strip()
    archive = project.home / "images.tar"
    project.run("docker", "cp", f"{container}:/source/build/packages/nodelink-images.tar", archive)
    project.engine.remove(container)
    project.run("docker", "image", "rm", *IMAGES)
    project.run("docker", "load", "-i", archive)
    for image in IMAGES:
        assert built[image] == describe(project, image), image


def test_other_files_of_the_checkout_stay_out_of_the_build(project: Project) -> None:
    files = project.run("docker", "run", "--rm", "--network=none", "build", "ls").stdout.split()
    assert "server" in files and "prod" not in files
