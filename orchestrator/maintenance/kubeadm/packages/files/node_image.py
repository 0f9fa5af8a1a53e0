"""Extract binaries and images from a kind node image, with the local container engine."""

from __future__ import annotations

import hashlib
import os
import shutil
import subprocess
from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path
from typing import BinaryIO

from orchestrator.errors import BadUsage, Refused
from orchestrator.local import child_process
from orchestrator.maintenance.kubeadm.packages.files.cache import cached, unpack
from orchestrator.maintenance.kubeadm.packages.files.directory import FoundFile, read_directory
from orchestrator.maintenance.kubeadm.packages.files.facts import qualified_image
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

    node_image = _NodeImage(engine=engine, name=image, foreign_architecture=architecture, say=say)
    image_id = node_image.find_or_pull()
    directory = cached(node_image.cache_key(image_id), lambda into: node_image.export(image_id, into))
    # Versions are parsed from paths, so `origin_path` keeps the cache directory's name out of them.
    files = list(read_directory(directory, trusted=True, origin_path="."))
    # Only binaries show their architecture. The image archives have the same one.
    binary_architecture = next((file.architecture for file in files if not file.is_image_archive), "")
    return [replace(file, architecture=binary_architecture) for file in files]


@dataclass(frozen=True, slots=True)
class _NodeImage:
    """The container engine's commands for one node image."""

    engine: str
    name: str
    foreign_architecture: str  # "" for this machine's own
    say: Callable[[str], None]

    def find_or_pull(self) -> str:
        """Return the image's ID. Pull the image if it is missing, or is needed for a foreign architecture."""
        inspection = self._try_engine(*_PRINT_IMAGE_ID, self.name)
        local_id = "" if inspection.returncode else _output(inspection)
        if local_id and not self.foreign_architecture:
            return local_id

        for_architecture = f" for {self.foreign_architecture}" if self.foreign_architecture else ""
        self.say(f"Pulling {self.name}{for_architecture}")
        qualified = qualified_image(self.name)  # podman has no default registry
        self._run_engine("pull", "--quiet", *self._platform_flags(), qualified, failure="cannot be pulled")
        pulled_id = self._run_engine(*_PRINT_IMAGE_ID, qualified, failure="cannot be read")
        if local_id and local_id != pulled_id:
            # The pull has moved the tag. Move it back, because kind needs this machine's architecture.
            self._try_engine("tag", local_id, qualified)
        return pulled_id

    def cache_key(self, image_id: str) -> str:
        if not self.foreign_architecture:
            return image_id
        # With containerd's image store, all architectures of an image have one ID.
        return hashlib.sha256(f"{image_id} {self.foreign_architecture}".encode()).hexdigest()

    def export(self, image_id: str, into: Path) -> None:
        """Run a container that prints its binaries and images as a tar archive, and unpack that."""
        self.say(f"Copying binaries and images from {self.name}")
        failure = "is not a kind node image"
        if self.foreign_architecture:
            failure = f"cannot run as {self.foreign_architecture} on this machine"
        # With a log driver, the engine would also write the archive to its log.
        flags = ("--rm", "--log-driver=none", "--network=none", "--entrypoint=sh", *self._platform_flags())
        archive = into.with_name("image.tar")
        with archive.open("wb") as output:
            self._run_engine("run", *flags, image_id, "-c", _EXPORT, failure=failure, stdout=output)
        unpack(archive, self.name, into)

    def _platform_flags(self) -> list[str]:
        return [f"--platform=linux/{self.foreign_architecture}"] if self.foreign_architecture else []

    def _run_engine(self, *args: str, failure: str, stdout: int | BinaryIO = subprocess.PIPE) -> str:
        """Return the output of a command, or raise Refused with `failure` after the image's name."""
        result = self._try_engine(*args, stdout=stdout)
        if result.returncode == 0:
            return _output(result)
        remedy = "kind's release notes list the available node images"
        if self.foreign_architecture:
            remedy = "use the release's binaries instead: --files https://dl.k8s.io/release"
        last_line = result.stderr.decode(errors="replace").strip().rpartition("\n")[2]
        raise Refused(f"{self.name} {failure}: {last_line}", remedy=remedy)

    def _try_engine(self, *args: str, stdout: int | BinaryIO = subprocess.PIPE) -> subprocess.CompletedProcess[bytes]:
        return child_process.run([self.engine, *args], stdout=stdout, stderr=subprocess.PIPE, stdin=subprocess.DEVNULL)


def _output(result: subprocess.CompletedProcess[bytes]) -> str:
    return (result.stdout or b"").decode().strip()
