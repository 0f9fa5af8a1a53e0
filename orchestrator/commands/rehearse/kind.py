"""Create and delete the cluster for a rehearsal, with kind and a container engine."""

from __future__ import annotations

import contextlib
import json
import os
import re
import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path
from urllib.parse import urlsplit

from orchestrator.errors import BadUsage, CommandFailed
from orchestrator.local import child_process
from orchestrator.local.paths import exists
from orchestrator.maintenance.kubeadm.packages.files.node_image import container_engine
from orchestrator.shell import command_line, script, with_whole_input

_INSTALL = script(__file__, "install_kubernetes.sh")
_MATCH_VERSION = script(__file__, "match_version.sh")
#: What registries respond for a tag that does not exist. Source: distribution's `manifest unknown`; docker's own texts.
_NO_IMAGE = re.compile(r"manifest (for .* )?(unknown|not found)|: not found|No such (image|manifest)", re.IGNORECASE)
_LAST_LINES = 12
_INOTIFY_LIMIT = Path("/proc/sys/fs/inotify/max_user_instances")
_MIN_INOTIFY_INSTANCES = 512
_CGROUPS = Path("/sys/fs/cgroup")
_ALL_INTERFACES = "0.0.0.0"  # noqa: S104  only the nodes of a copy, which has no secrets


class KindCluster:
    """A kind cluster. Its kubeconfig is in `directory`."""

    def __init__(self, name: str, directory: Path) -> None:
        self.name = name
        self.kubeconfig = directory / "kubeconfig"
        self._settings = directory / "kind.json"
        self._engine = container_engine()
        # The host of a remote Docker daemon, as in CI; empty if it is local.
        self._remote_engine_host = urlsplit(os.environ.get("DOCKER_HOST", "")).hostname or ""

    def check(self) -> None:
        """Raise BadUsage unless kind and a container engine are installed."""
        for binary in ("kind", self._engine):
            if shutil.which(binary) is None:
                raise BadUsage(
                    f"a rehearsal needs {binary}, which is not installed",
                    remedy=f"install {binary}: https://kind.sigs.k8s.io/docs/user/quick-start",
                )

    def image(self, version: str) -> str:
        """Return kind's node image of a version, or of the next older patch version that was published."""
        minor, _, patch = version.rpartition(".")
        for older in range(int(patch), -1, -1):
            # Fully qualified, because podman has no default registry.
            image = f"docker.io/kindest/node:v{minor}.{older}"
            if _run([self._engine, "image", "inspect", image]).returncode == 0:
                return image
            pulled = _run([self._engine, "pull", "--quiet", image])
            if pulled.returncode == 0:
                return image
            if not _NO_IMAGE.search(pulled.stderr):
                raise _failed(
                    pulled, f"cannot pull {image}", "fix the error above, or use a mirror with --node-image IMAGE"
                )
        raise CommandFailed(
            f"kind has no node image for Kubernetes {version}", remedy="pass one with --node-image IMAGE"
        )

    def create(self, roles: Sequence[str], image: str) -> None:
        """Create the cluster, replacing any that an earlier rehearsal left behind."""
        self.delete()
        settings = {
            "kind": "Cluster",
            "apiVersion": "kind.x-k8s.io/v1alpha4",
            "networking": {"apiServerAddress": _ALL_INTERFACES} if self._remote_engine_host else {},
            "nodes": [{"role": role} for role in roles],
        }
        self._settings.write_text(json.dumps(settings), encoding="utf-8")
        argv = ["kind", "create", "cluster", f"--name={self.name}", f"--config={self._settings}", f"--image={image}"]
        created = _run([*argv, f"--kubeconfig={self.kubeconfig}", "--wait=3m"])
        if created.returncode:
            upgrade_hint = "see the error above. Recent node images need a recent kind; to check yours: kind version"
            raise _failed(
                created, "kind could not create the copy", "\n".join(self.host_problems(len(roles))) or upgrade_hint
            )
        if self._remote_engine_host:
            self._point_kubeconfig_at_remote_engine()

    def _point_kubeconfig_at_remote_engine(self) -> None:
        """Connect to the engine's host, but verify the certificate as localhost's."""
        # Source: kind 0.33 `kubeadm/config.go`: the API server's certificate is for localhost.
        indent = "    "  # of a cluster's fields in the kubeconfig that kind writes
        local_server = f"server: https://{_ALL_INTERFACES}:"
        remote_server = f"server: https://{self._remote_engine_host}:"
        text = self.kubeconfig.read_text(encoding="utf-8")
        text = text.replace(local_server, f"tls-server-name: localhost\n{indent}{remote_server}")
        self.kubeconfig.write_text(text, encoding="utf-8")

    def host_problems(self, nodes: int, inotify_limit: Path = _INOTIFY_LIMIT, cgroups: Path = _CGROUPS) -> list[str]:
        """Return the reasons why this number of nodes may not start on this machine, each with its fix."""
        # Source: kind, "Known Issues": each node needs inotify instances, and the default of 128 is too few for
        # several. Kubernetes 1.35, release notes: kubelets do not start on cgroup v1.
        problems: list[str] = []
        if self._remote_engine_host:  # the nodes are on another machine
            return problems
        with contextlib.suppress(OSError, ValueError):  # not Linux: the nodes are in a virtual machine
            if nodes > 1 and int(inotify_limit.read_text()) < _MIN_INOTIFY_INSTANCES:
                fix = f"sudo sysctl fs.inotify.max_user_instances={_MIN_INOTIFY_INSTANCES}"
                problems.append(f"this machine allows too few inotify instances for several nodes: {fix}")
        if exists(cgroups) and not exists(cgroups / "cgroup.controllers"):
            problems.append(
                "this machine uses cgroup v1, on which kubelet 1.35 and later does not start; use cgroup v2"
            )
        return problems

    def delete(self) -> None:
        """Delete the cluster, if there is one."""
        deleted = _run(["kind", "delete", "cluster", f"--name={self.name}", f"--kubeconfig={self.kubeconfig}"])
        if deleted.returncode:
            raise _failed(deleted, "kind could not delete the copy")

    def install(self, node: str, repository: str, version: str) -> None:
        """Install the Kubernetes packages on a node, replacing kind's unpackaged binaries."""
        self._execute(node, _INSTALL, repository, version, what=f"install Kubernetes {version}")

    def upgrade(self, node: str, version: str, *, first: bool) -> None:
        """Upgrade a control plane node. With `first`, run `kubeadm upgrade apply`; otherwise `kubeadm upgrade node`."""
        mode = "apply" if first else "node"
        self._execute(node, _MATCH_VERSION, mode, f"v{version}", what=f"upgrade the control plane to {version}")

    def read(self, node: str, path: str) -> str:
        """Return a text file of a node."""
        return self._execute(node, 'cat -- "$1"', path, what=f"read {path}")

    def write(self, node: str, path: str, text: str) -> None:
        """Replace a text file of a node. The kubelet must not see half a manifest, or a second file next to it."""
        new = f"/etc/kubernetes/{path.rpartition('/')[2]}.new"
        self._execute(
            node, 'cat > "$1" && chmod 600 "$1" && mv -- "$1" "$2"', new, path, what=f"write {path}", stdin=text
        )

    def _execute(self, node: str, code: str, *args: str, what: str, stdin: str = "") -> str:
        argv = with_whole_input(command_line(code, args), len(stdin.encode(errors="replace")))
        result = _run([self._engine, "exec", "-i", node, *argv], stdin)
        if result.returncode:
            raise _failed(result, f"{node}: cannot {what}")
        return result.stdout


def _run(argv: Sequence[str], stdin: str = "") -> subprocess.CompletedProcess[str]:
    """Run a program in a session of its own: Ctrl-C is for this process, which cleans up after the program."""
    return child_process.run(
        argv, capture_output=True, input=stdin, encoding="utf-8", errors="replace", start_new_session=True
    )


def _failed(result: subprocess.CompletedProcess[str], what: str, remedy: str = "") -> CommandFailed:
    err = CommandFailed(what, remedy=remedy or "see the error above", rc=result.returncode)
    for line in (result.stderr or result.stdout).strip().splitlines()[-_LAST_LINES:]:
        err.add_note(line)
    return err
