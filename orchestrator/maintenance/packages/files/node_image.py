"""Extract binaries and images from a kind node image, with the local container engine."""

from __future__ import annotations

import hashlib
import os
import shutil
import subprocess
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import BinaryIO

from orchestrator import child_process
from orchestrator.errors import BadUsage, Refused
from orchestrator.maintenance.packages.files.cache import cached, unpack
from orchestrator.maintenance.packages.files.directory import FoundFile, read_directory
from orchestrator.maintenance.packages.files.facts import qualified_image
from orchestrator.shell import script

_EXPORT = script(__file__, "export_node_image.sh")
_PRINT_IMAGE_ID = ("image", "inspect", "--format={{.Id}}")


def container_engine() -> str:
    """Return the engine that kind uses."""
    # Source: kind 0.33 `pkg/internal/runtime/runtime.go`.
    provider = os.environ.get("KIND_EXPERIMENTAL_PROVIDER", "docker")
    return provider if provider in ("podman", "nerdctl", "finch", "nerdctl.lima") else "docker"


def read_node_image(image: str, say: Callable[[str], None], architecture: str = "") -> list[FoundFile]:
    """Find the binaries and images of a node image, by default for this machine's architecture.

    The engine verifies the image by its digests.
    """
    engine = container_engine()
    if not image or image.startswith("-"):
        raise BadUsage(
            f'invalid --files "image:{image}"', remedy="use a node image, such as image:kindest/node:v1.37.2"
        )
    if shutil.which(engine) is None:
        raise BadUsage(f"--files image:… needs {engine} on this machine", remedy="install it, or pass a directory")

    remedy = "kind's release notes list the available node images"
    if architecture:
        remedy = "use the release's binaries instead: --files https://dl.k8s.io/release"

    def try_run(*args: str, stdout: int | BinaryIO = subprocess.PIPE) -> subprocess.CompletedProcess[bytes]:
        return child_process.run([engine, *args], stdout=stdout, stderr=subprocess.PIPE, stdin=subprocess.DEVNULL)

    def run(*args: str, failure: str, stdout: int | BinaryIO = subprocess.PIPE) -> str:
        result = try_run(*args, stdout=stdout)
        if result.returncode:
            last_line = result.stderr.decode(errors="replace").strip().rpartition("\n")[2]
            raise Refused(f"{image} {failure}: {last_line}", remedy=remedy)
        return _output(result)

    platform = [f"--platform=linux/{architecture}"] if architecture else []
    inspection = try_run(*_PRINT_IMAGE_ID, image)
    local_id = "" if inspection.returncode else _output(inspection)
    if local_id and not architecture:
        image_id = local_id
    else:
        say(f"Pulling {image} for {architecture}" if architecture else f"Pulling {image}")
        name = qualified_image(image)  # podman has no default registry
        run("pull", "--quiet", *platform, name, failure="cannot be pulled")
        image_id = run(*_PRINT_IMAGE_ID, name, failure="cannot be read")
        if local_id and local_id != image_id:
            try_run("tag", local_id, name)  # the pull has moved the tag, and kind needs this machine's architecture

    def fill(into: Path) -> None:
        say(f"Copying binaries and images from {image}")
        archive = into.with_name("image.tar")
        with archive.open("wb") as output:
            # The engine would also write the archive to its log.
            flags = ("--rm", "--log-driver=none", "--network=none", "--entrypoint=sh", *platform)
            failure = f"cannot run as {architecture} on this machine" if architecture else "is not a kind node image"
            run("run", *flags, image_id, "-c", _EXPORT, failure=failure, stdout=output)
        unpack(archive, image, into)

    # With containerd's image store, all architectures of an image have one ID.
    key = hashlib.sha256(f"{image_id} {architecture}".encode()).hexdigest() if architecture else image_id
    files = list(read_directory(cached(key, fill), trusted=True, label="."))
    # Only binaries show their architecture. The image archives have the same one.
    binary_architecture = next((file.architecture for file in files if not file.is_image_archive), "")
    return [replace(file, architecture=binary_architecture) for file in files]


def _output(result: subprocess.CompletedProcess[bytes]) -> str:
    return (result.stdout or b"").decode().strip()
