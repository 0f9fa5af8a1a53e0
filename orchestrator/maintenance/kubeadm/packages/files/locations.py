"""The binaries and images that `--files` provides: directories, archives, mirrors and node images."""

from __future__ import annotations

import functools
import json
import tarfile
import threading
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path

from orchestrator.errors import BadUsage, Refused
from orchestrator.kube.versions import Version, parse
from orchestrator.local.paths import is_dir, is_file
from orchestrator.maintenance.kubeadm.packages.files import mirror
from orchestrator.maintenance.kubeadm.packages.files.directory import ARCHIVES, FoundFile, read_archive, read_directory
from orchestrator.maintenance.kubeadm.packages.files.facts import (
    ETCD_BINARIES,
    BinaryFile,
    ImageArchive,
    qualified_image,
)
from orchestrator.maintenance.kubeadm.packages.files.node_image import read_node_image

FORMS = "a directory, an archive, a URL, or image:NODE-IMAGE"
_UNKNOWN_ARCHITECTURE = ""
_MAX_MANIFEST_BYTES = 1 << 20


class ReleaseFiles:
    """The files in these locations. They are verified when they are used.

    A binary comes from the first location that has it, with mirrors last. Image archives come from all locations.
    """

    def __init__(self, locations: Sequence[str], say: Callable[[str], None]) -> None:
        self.locations = tuple(locations)
        self.shown = ", ".join(locations)
        self._files: list[FoundFile] = []
        self._mirrors: list[mirror.Mirror] = []
        self._node_images: dict[str, set[str]] = {}  # image -> the architectures that were read, or tried
        self._say = say
        self._mutex = threading.Lock()
        # Many hosts need the same files, so verify, download and inspect each one only once.
        self._verified_sha256 = functools.cache(FoundFile.verify)
        self._download = functools.cache(mirror.Mirror.file)
        self._image_names = functools.cache(_image_names)
        for location in locations:
            self._add(location)

    def _add(self, location: str) -> None:
        path = Path(location).expanduser().absolute()
        if location.startswith("image:"):
            image = location.removeprefix("image:")
            files = read_node_image(image, self._say)
            self._files += files
            self._node_images[image] = {file.architecture for file in files}
        elif location.lower().startswith(("http://", "https://")):
            server, _, name = location.rpartition("/")
            if name.endswith(ARCHIVES):
                self._files += mirror.Mirror(server, self._say).archive(name)
            else:
                self._mirrors.append(mirror.Mirror(location, self._say))
        elif location and is_dir(path):  # "" must not mean the current directory
            self._files += read_directory(path)
        elif is_file(path):
            self._files += read_archive(path, path.parent)
        else:
            raise BadUsage(f'invalid --files "{location}": no such file or directory', remedy=f"use {FORMS}")

    def versions(self, name: str, wanted: Iterable[str] = ()) -> frozenset[Version]:
        """Return the available versions of a binary.

        `wanted` has minor or exact versions, such as `1.36` or `1.36.2`, for the sources that cannot list their own:
        - A mirror is asked for each of them.
        - An unversioned file is assumed to be each exact one. The host verifies that before it uses the binary.
        """
        asked = list(wanted)
        versions = [file.version for file in self._files if file.binary_name == name]
        has_unversioned_file = None in versions
        if has_unversioned_file:
            versions += [parse(text) for text in asked if _has_patch_number(text)]
        if name not in ETCD_BINARIES:  # a mirror only lists Kubernetes versions
            for server in self._mirrors:
                versions += [server.version(text) for text in asked]
        return frozenset(filter(None, versions))

    def binary(self, name: str, version: Version, architecture: str) -> BinaryFile:
        """Return a verified binary."""
        self._add_node_image_files(architecture)
        binaries = [file for file in self._files if file.binary_name == name and file.architecture == architecture]
        exact = [file for file in binaries if file.version == version]
        unversioned = [file for file in binaries if file.version is None]
        candidates = exact or unversioned
        file = candidates[0] if candidates else self._download_from_mirrors(name, version, architecture)
        if file:
            return BinaryFile(name, str(version), str(file.path), self._verified_sha256(file))
        raise Refused(
            f"{self.shown} does not contain {name} {version} for linux/{architecture}; nothing was changed",
            remedy=f"add it with its checksum, as {version}/bin/linux/{architecture}/{name} and {name}.sha256",
        )

    def images(self, version: Version, architecture: str) -> tuple[ImageArchive, ...]:
        """Return the verified image archives of a Kubernetes version, and those without a version."""
        self._add_node_image_files(architecture)
        files = [file for file in self._files if file.is_image_archive and file.version in (version, None)]
        files = [file for file in files if file.architecture in (architecture, _UNKNOWN_ARCHITECTURE)]
        for name in mirror.IMAGES:
            if downloaded := self._download_from_mirrors(f"{name}.tar", version, architecture):
                files.append(downloaded)
        archives = [file for file in files if self._image_names(file.path)]
        return tuple(
            ImageArchive(self._image_names(file.path), str(file.path), self._verified_sha256(file)) for file in archives
        )

    def images_of_node(self, version: Version, architecture: str, *, control_plane: bool) -> tuple[ImageArchive, ...]:
        """Return the image archives that a control plane node or a worker needs."""
        return tuple(each for each in self.images(version, architecture) if control_plane or each.for_workers)

    def _add_node_image_files(self, architecture: str) -> None:
        """Add the files of node images, such as `kindest/node`, for an architecture that no location has yet.

        The constructor reads each image only for its default architecture.
        """
        with self._mutex:
            if any(file.binary_name == "kubelet" and file.architecture == architecture for file in self._files):
                return
            for image, architectures in self._node_images.items():
                if architecture not in architectures:
                    self._files += read_node_image(image, self._say, architecture)
                    architectures.add(architecture)

    def _download_from_mirrors(self, name: str, version: Version, architecture: str) -> FoundFile | None:
        for server in self._mirrors:
            if file := self._download(server, name, version, architecture):
                return file
        return None


def _has_patch_number(version: str) -> bool:
    return version.count(".") > 1


def _image_names(path: Path) -> tuple[str, ...]:
    """Return the names of the images in an archive, as containerd will have them; () without a manifest.json."""
    # Source: Docker image specification 1.3, `manifest.json`: `docker save` and `ctr images export` write it.
    try:
        with tarfile.open(path) as tar:
            member = next((m for m in tar if m.name.removeprefix("./") == "manifest.json"), None)
            manifest = tar.extractfile(member) if member else None
            entries = json.loads(manifest.read(_MAX_MANIFEST_BYTES)) if manifest else []
            names = [str(name) for entry in entries for name in entry["RepoTags"] or ()]
    except (OSError, tarfile.TarError, EOFError, ValueError, KeyError, TypeError) as err:
        raise BadUsage(f"{path} is not an image archive: {err}", remedy="create it again with `docker save`") from err
    return tuple(map(qualified_image, names))
