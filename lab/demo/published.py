"""A cluster of a published node image, for the demo. It needs Docker and kind, on any system, and no root."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
from dataclasses import dataclass
from typing import TYPE_CHECKING

from lab import cache, programs, progress
from lab.errors import LabError

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

#: Source: the release notes of kind 0.31. Later releases of kind start these images, too.
IMAGE, NEWER_IMAGE = "kindest/node:v1.33.7", "kindest/node:v1.34.3"
#: Fetching the image is most of it.
_CREATE_S = 900
#: kind's cluster-wide settings. From 1.35, the kubelet starts on cgroup v1 only if configured to.
_CONFIGURATION = {
    "kind": "Cluster",
    "apiVersion": "kind.x-k8s.io/v1alpha4",
    "nodes": [{"role": "control-plane"}, {"role": "worker"}, {"role": "worker"}],
    "kubeadmConfigPatches": [json.dumps({"kind": "KubeletConfiguration", "failCgroupV1": False})],
}


@dataclass(frozen=True, slots=True)
class Published:
    """A cluster that is up.

    Attributes:
        nodes: Names of its containers, the control plane's first.
        pause: An image that every node has, whose process waits until it is terminated.
    """

    name: str
    kubeconfig: Path
    nodes: tuple[str, ...]
    pause: str


class Unavailable(Exception):
    """Why there can be none here."""


def check_docker() -> None:
    """Raise Unavailable unless this user can use a Docker daemon."""
    if shutil.which("docker") is None:
        raise Unavailable("there is no docker command")
    if (answer := _attempt("docker", "ps", "--quiet")).returncode:
        raise Unavailable(f"no Docker daemon answers this user: {_last(answer.stderr)}")


def up(name: str, image: str) -> Published:
    """Start the cluster, or reuse an existing one.

    Args:
        name: The cluster's name.
        image: A node image.

    Raises:
        Unavailable: kind is not available, or the image cannot be pulled.
        LabError: kind failed.
    """
    kind = _kind()
    kubeconfig = cache.root() / "published" / name / "kubeconfig"
    kubeconfig.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
    if name in _attempt(kind, "get", "clusters").stdout.split():
        _run(kind, "export", "kubeconfig", f"--name={name}", f"--kubeconfig={kubeconfig}")
    else:
        with progress.step(f"kind creates {name}; the first time, it pulls a 400 MB node image"):
            _create(kind, name, image, kubeconfig)
    nodes = sorted(_run(kind, "get", "nodes", f"--name={name}").split())
    return Published(name, kubeconfig, tuple(nodes), _pause(nodes[0]))


def _kind() -> str:
    """Return the user's own kind, or a prebuilt one."""
    if own := shutil.which("kind"):
        return own
    try:
        return str(programs.kind(newest=False))
    except LabError as error:
        raise Unavailable(f"the kind command was not found, and {error}") from error


def _create(kind: str, name: str, image: str, kubeconfig: Path) -> None:
    argv = [kind, "create", "cluster", f"--name={name}", "--config=-", "--wait=3m", f"--kubeconfig={kubeconfig}"]
    argv += [f"--image={image}"]
    done = _attempt(*argv, stdin=json.dumps(_CONFIGURATION), timeout_s=_CREATE_S)
    # Source: kind 0.33, pkg/cluster/internal/providers/docker/images.go
    if "failed to pull image" in done.stderr:
        raise Unavailable(f"kind cannot pull its node image: {_last(done.stderr)}")
    _check(argv, done)


def _pause(node: str) -> str:
    """Return the image of pods' sandboxes, as a node has it."""
    names = _run("docker", "exec", node, "ctr", "--namespace=k8s.io", "images", "list", "--quiet").split()
    found = [name for name in names if "/pause:" in name]
    if not found:
        raise LabError(f"{node} has no pause image", remedy=f"docker exec {node} ctr --namespace=k8s.io images list")
    return min(found)


def _run(*argv: str, stdin: str = "", timeout_s: float = 60) -> str:
    done = _attempt(*argv, stdin=stdin, timeout_s=timeout_s)
    _check(argv, done)
    return done.stdout


def _check(argv: Sequence[str], done: subprocess.CompletedProcess[str]) -> None:
    if done.returncode:
        said = "\n".join(done.stderr.strip().splitlines()[-25:])
        raise LabError(f"`{os.path.basename(argv[0])} {argv[1]}` failed:\n{said}", remedy="see the output above")  # noqa: PTH119


def _attempt(*argv: str, stdin: str = "", timeout_s: float = 60) -> subprocess.CompletedProcess[str]:
    try:
        return subprocess.run(argv, input=stdin, capture_output=True, text=True, check=False, timeout=timeout_s)
    except subprocess.TimeoutExpired:
        return subprocess.CompletedProcess(argv, 124, "", f"timed out after {timeout_s:g} s")


def _last(text: str) -> str:
    return (text.strip().splitlines() or ["no output"])[-1]
