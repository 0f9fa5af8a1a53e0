"""An image with this checkout, for tests in which orchestrator runs in a pod.

It has the user and the entry point of the Dockerfile, but the nodes' file system as its base, so it needs no registry.
"""

from __future__ import annotations

import shutil
from pathlib import Path

from lab import rootfs
from lab.installation import build_wheel, prebuilt_python, supported_pythons, uv
from lab.layers import Image, Layer, pack
from orchestrator.maintenance.automation.in_cluster.pod import USER

TAG = "localhost/orchestrator:test"
#: The Python of the nodes is too old.
_PYTHON = "opt/python/bin/python"


def build(directory: Path) -> Path:
    """Write the image's archive into an empty directory, and return its path."""
    root, base = directory / "root", rootfs.root()
    shutil.copytree(prebuilt_python(supported_pythons()[-1]), (root / _PYTHON).parents[1], symlinks=True)
    uv("pip", "install", f"--python={root / _PYTHON}", str(build_wheel(directory)))
    (root / "etc").mkdir()
    (root / "home/orchestrator").mkdir(parents=True)
    user = f"orchestrator:x:{USER}:{USER}::/home/orchestrator:/bin/sh\n"
    (root / "etc/passwd").write_text((base / "root/etc/passwd").read_text() + user)
    config = {"User": str(USER), "Entrypoint": [f"/{_PYTHON}", "-m", "orchestrator"]}
    archive = directory / "image.tar"
    with archive.open("wb") as stream:
        Image(TAG, (Layer.of(base), pack(root, directory)), config).write(stream)
    return archive
