"""Reads the archive that `nodelink debug` writes."""

import subprocess
import tarfile

FOLDER = "nodelink-debug/"


def unpack(path):
    """Checks that tar accepts the archive, and returns {file name: text}."""
    assert path.stat().st_mode & 0o777 == 0o600
    subprocess.run(["tar", "-tzf", path], check=True, capture_output=True)
    with tarfile.open(path) as tar:
        return {m.name.removeprefix(FOLDER): tar.extractfile(m).read().decode() for m in tar}
