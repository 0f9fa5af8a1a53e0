"""A narrated drain and upgrade. Each command is printed as a user would type it, then run."""

from __future__ import annotations

import json
import os
import re
import shlex
import signal
import subprocess
import sys
import textwrap
from pathlib import Path
from typing import TYPE_CHECKING

from lab.demo import applications
from lab.demo.applications import NAMESPACE, SEARCH, SHELL
from lab.errors import LabError
from lab.processes import wait_for

if TYPE_CHECKING:
    from collections.abc import Sequence

    from lab.demo.places import NewerImage, Place

REFUSED, WORK_NEEDED = 20, 3
_COLUMNS = 80
_NOT_READY = "node.kubernetes.io/not-ready"
_OFFER = (
    "To see a Kubernetes upgrade, run `make demo-upgrade`. It needs Docker, or root on Debian. Before it starts, it"
    " says what it will install and how long that takes."
)


class Story:
    """The demo on one cluster."""

    def __init__(self, place: Place) -> None:
        self._place = place
        self._environ = {
            **os.environ,
            "KUBECONFIG": place.kubeconfig,
            "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}",
            **({"DOCKER_HOST": place.docker} if place.docker else {}),
        }
        if place.scratch:
            self._environ["XDG_STATE_HOME"] = f"{place.scratch}/state"
            self._environ["KUBECACHEDIR"] = f"{place.scratch}/kubectl-cache"

    def tell(self) -> None:
        """From the deployment to the upgraded cluster."""
        self._clear()
        node, *others = self._workers()
        self._say("Two applications with PodDisruptionBudgets (PDBs), and a pod without a controller:")
        self._deploy(node)
        self._orchestrator("status", codes=(0,))
        self._say(f"What would a drain of {node} do to each application?")
        self._orchestrator("forecast", node, codes=(REFUSED,))
        self._say("The drain is refused before anything changes:")
        self._orchestrator("drain", node, "--ignore-daemonsets", codes=(REFUSED,))
        self._say(f"To unblock the drain, let the PDB of {SEARCH} allow one disruption:")
        self._open_budget()
        self._say(f"--force deletes {SHELL} permanently. First, a dry run:")
        drain = ("drain", node, "--ignore-daemonsets", "--force", "--timeout", "2m")
        self._orchestrator(*drain, "--dry-run", codes=(WORK_NEEDED,))
        self._say("Now the real drain. Halfway through, it is killed with kill -9:")
        self._killed(node, *drain)
        self._say("The run continues where it stopped, and still respects the PDBs:")
        self._orchestrator("resume", "last", codes=(0,))
        self._orchestrator("status", codes=(0,))
        self._say("Undo the run, which uncordons the node:")
        self._orchestrator("undo", "last", codes=(0,))
        if self._place.upgrade:
            self._upgrade(self._place.upgrade)
        self._end(node, others[0])
        if not self._place.upgrade:
            self._say(_OFFER)

    def _upgrade(self, image: NewerImage) -> None:
        nodes = json.loads(self._kubectl("get", "nodes", "-o", "json"))["items"]
        oldest = min(_numbers(node["status"]["nodeInfo"]["kubeletVersion"]) for node in nodes)
        if oldest >= _numbers(image.version):
            self._say(f"The cluster has {image.version} or later. To see the upgrade, first run `{self._place.stop}`.")
            return
        self._say(
            f"Now an upgrade to {image.version}, which takes a few minutes. These nodes have no packages: binaries and"
            " images come from a newer node image."
        )
        source = ("--to", image.version, "--files", f"image:{image.name}")
        self._orchestrator("upgrade", "apply", *source, "--yes", codes=(0,))
        self._show("kubectl", "get", "nodes")
        print(self._kubectl("get", "nodes"), end="", flush=True)

    def _end(self, node: str, other: str) -> None:
        self._say("The cluster is still running. To try next, in a new shell in this directory:")
        print(f"  export KUBECONFIG={self._place.kubeconfig} PATH=$PWD/.venv/bin:$PATH")
        if self._place.scratch:
            print(f"  export XDG_STATE_HOME={self._environ['XDG_STATE_HOME']}")
        if self._place.docker:
            print(f"  export DOCKER_HOST={self._place.docker}")
        for command in self._place.next:
            of = "" if self._place.stop else f" --context {self._place.context}"
            print(f"  {command.replace('NODE', node).replace('OTHER', other)}{of}")
        if self._place.stop:
            print(f"`{self._place.stop}` removes it.")

    def _clear(self) -> None:
        """Remove what an earlier demo left, also one that was stopped."""
        if self._place.stop:
            self._kubectl("uncordon", "-l", "!node-role.kubernetes.io/control-plane")
        words = ("deployments,pods", "--all", "--cascade=foreground", "--ignore-not-found")
        self._kubectl("-n", NAMESPACE, "delete", *words)

    def _workers(self) -> list[str]:
        """Return the schedulable nodes, once all nodes have started.

        Source: kind 0.33, waitforready.go: `kind create cluster --wait` only waits for the control plane.
        """
        taints: dict[str, list[str]] = {}

        def started() -> bool:
            nonlocal taints
            nodes = json.loads(self._kubectl("get", "nodes", "-o", "json"))["items"]
            taints = {n["metadata"]["name"]: [taint["key"] for taint in n["spec"].get("taints", ())] for n in nodes}
            return not any(_NOT_READY in keys for keys in taints.values())

        describe = f"KUBECONFIG={self._place.kubeconfig} {shlex.join(self._place.kubectl)} describe nodes"
        wait_for("all nodes to be Ready", started, timeout_s=180, remedy=describe)
        workers = [name for name, keys in taints.items() if not keys]
        if len(workers) < 2:
            raise LabError(
                f"the demo needs 2 schedulable nodes, but {self._place.context} has {len(workers)}",
                remedy="minikube start --nodes 3, or a kind configuration with two workers",
            )
        return sorted(workers)

    def _deploy(self, node: str) -> None:
        objects = applications.all_of_them(node, self._place)
        self._kubectl("apply", "-f", "-", stdin=json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}))
        for name in ("shop", SEARCH):
            self._kubectl("-n", NAMESPACE, "rollout", "status", f"deployment/{name}", "--timeout=120s")
        self._kubectl("-n", NAMESPACE, "wait", f"pod/{SHELL}", "--for=condition=Ready", "--timeout=60s")

    def _open_budget(self) -> None:
        """Print and run the command that relaxes the PDB, then wait for the disruption controller to observe it."""
        words = ("-n", NAMESPACE, "patch", "pdb", SEARCH, "-p", '{"spec":{"minAvailable":2}}')
        self._show("kubectl", *words)
        print(self._kubectl(*words), end="", flush=True)
        self._kubectl("-n", NAMESPACE, "wait", f"pdb/{SEARCH}", "--for=condition=DisruptionAllowed", "--timeout=60s")

    def _say(self, text: str) -> None:
        print(flush=True)
        for line in textwrap.wrap(text, _COLUMNS - len("# "), break_on_hyphens=False):
            print(f"# {line}", flush=True)

    def _show(self, *words: str) -> None:
        """Print a command; a long one continues on the next line before an option."""
        first, *options = re.split(r" (?=--)", shlex.join(words))
        lines = [f"$ {first}"]
        for option in options:
            if len(f"{lines[-1]} {option} \\") > _COLUMNS:
                lines.append("   ")
            lines[-1] += f" {option}"
        print(" \\\n".join(lines), flush=True)

    def _orchestrator(self, *words: str, codes: Sequence[int]) -> None:
        """Print and run the command, and check its exit code so that the narration stays true."""
        _insist(words, self._start(*words).wait(), codes)

    def _killed(self, node: str, *words: str) -> None:
        """Print the command, run it, and kill it while pods are on their way, but no eviction is.

        Source: Kubernetes, pkg/registry/core/pod/storage/eviction.go: an eviction that is cut short keeps its place in
        the PDB for two minutes.
        """
        running = self._start(*words)
        seen: list[set[str]] = [set()]

        def half_way() -> bool:
            seen.append(self._terminating(node))
            return running.poll() is not None or (bool(seen[-1]) and seen[-1] == seen[-2])

        try:
            wait_for(f"pods to leave {node}", half_way, timeout_s=120, remedy="see the output above")
        finally:
            running.kill()
        print("\nKilled", flush=True)
        _insist(words, running.wait(), (-signal.SIGKILL,))

    def _start(self, *words: str) -> subprocess.Popen[bytes]:
        self._show("orchestrator", *words)
        argv = ["orchestrator", *words, "--context", self._place.context]
        return subprocess.Popen(argv, env=self._environ, stdin=subprocess.DEVNULL)

    def _terminating(self, node: str) -> set[str]:
        """Return the names of the demo's pods that are leaving a node."""
        words = ("get", "pods", "-n", NAMESPACE, f"--field-selector=spec.nodeName={node}", "-o", "json")
        pods = [pod["metadata"] for pod in json.loads(self._kubectl(*words))["items"]]
        return {pod["name"] for pod in pods if "deletionTimestamp" in pod}

    def _kubectl(self, *words: str, stdin: str | None = None) -> str:
        argv = [*self._place.kubectl, *words]
        done = subprocess.run(argv, env=self._environ, input=stdin, capture_output=True, text=True, check=False)
        if done.returncode:
            raise LabError(f"kubectl {words[0]}: {done.stderr.strip()}", remedy="is the cluster healthy?")
        return done.stdout


def _numbers(version: str) -> list[int]:
    return [int(number) for number in re.findall(r"\d+", version)[:3]]


def _insist(words: Sequence[str], code: int, codes: Sequence[int]) -> None:
    if code not in codes:
        raise LabError(
            f"`orchestrator {' '.join(words)}` exited with code {code}, expected {codes[0]}",
            remedy="this is a bug: see the output above",
        )
