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

    def run(*words: str, what: str = "", **how: Any) -> str:
        how.setdefault("stdout", subprocess.PIPE)
        done = child_process.run([engine, *words], stderr=subprocess.PIPE, stdin=subprocess.DEVNULL, **how)
        if done.returncode and what:
            said = done.stderr.decode(errors="replace").strip().rpartition("\n")[2]
            remedy = "kind's release notes list the available node images"
            if architecture:
                remedy = "use the release's binaries instead: --files https://dl.k8s.io/release"
            raise Refused(f"{image} {what}: {said}", remedy=remedy)
        return "" if done.returncode else str((done.stdout or b"").decode().strip())

    inspect = ("image", "inspect", "--format={{.Id}}")
    platform = [f"--platform=linux/{architecture}"] if architecture else []
    identity = present = run(*inspect, image)
    if platform or not present:
        say(f"Pulling {image} for {architecture}" if architecture else f"Pulling {image}")
        name = qualified_image(image)  # podman has no default registry
        run("pull", "--quiet", *platform, name, what="cannot be pulled")
        identity = run(*inspect, name, what="cannot be read")
        if present and present != identity:
            run("tag", present, name)  # the pull has moved the tag, and kind needs this machine's architecture

    def fill(into: Path) -> None:
        say(f"Copying binaries and images from {image}")
        archive = into.with_name("image.tar")
        with archive.open("wb") as output:
            # The engine would also write the archive to its log.
            flags = ("--rm", "--log-driver=none", "--network=none", "--entrypoint=sh", *platform)
            what = f"cannot run as {architecture} on this machine" if architecture else "is not a kind node image"
            run("run", *flags, identity, "-c", _EXPORT, what=what, stdout=output)
        unpack(archive, image, into)

    # With containerd's image store, all architectures of an image have one ID.
    key = hashlib.sha256(f"{identity} {architecture}".encode()).hexdigest() if architecture else identity
    found = list(read_directory(cached(key, fill), trusted=True, label="."))
    actual = next((file.architecture for file in found if file.name), "")
    return [replace(file, architecture=actual) for file in found]  # the image archives do not show theirs
