"""Extract binaries and images from a kind node image, with the local container engine."""

from __future__ import annotations

import hashlib
import os
import shutil
import subprocess
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

from orchestrator import child_process
from orchestrator.errors import BadUsage, Refused
from orchestrator.maintenance.packages.files.cache import cached, unpack
from orchestrator.maintenance.packages.files.directory import FoundFile, read_directory
from orchestrator.maintenance.packages.files.facts import qualified_image
from orchestrator.shell import script

_EXPORT = script(__file__, "export_node_image.sh")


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

    def run(*args: str, failure: str = "", **options: Any) -> str:
        """Return the engine's output. If it fails, raise with the text `failure`; without one, return ""."""
        options.setdefault("stdout", subprocess.PIPE)
        result = child_process.run([engine, *args], stderr=subprocess.PIPE, stdin=subprocess.DEVNULL, **options)
        if result.returncode and failure:
            reason = result.stderr.decode(errors="replace").strip().rpartition("\n")[2]
            remedy = "kind's release notes list the available node images"
            if architecture:
                remedy = "use the release's binaries instead: --files https://dl.k8s.io/release"
            raise Refused(f"{image} {failure}: {reason}", remedy=remedy)
        return "" if result.returncode else str((result.stdout or b"").decode().strip())

    inspect = ("image", "inspect", "--format={{.Id}}")
    platform = [f"--platform=linux/{architecture}"] if architecture else []
    local_id = run(*inspect, image)
    image_id = local_id
    if platform or not local_id:
        say(f"Pulling {image} for {architecture}" if architecture else f"Pulling {image}")
        name = qualified_image(image)  # podman has no default registry
        run("pull", "--quiet", *platform, name, failure="cannot be pulled")
        image_id = run(*inspect, name, failure="cannot be read")
        if local_id and local_id != image_id:
            run("tag", local_id, name)  # the pull has moved the tag, and kind needs this machine's architecture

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
    binaries = (file for file in files if file.name)  # image archives have no name
    actual = next((binary.architecture for binary in binaries), "")
    return [replace(file, architecture=actual) for file in files]  # the image archives do not show theirs
