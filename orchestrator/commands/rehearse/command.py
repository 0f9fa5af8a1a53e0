"""Create a copy of a cluster, run a playbook on it, and report the result."""

from __future__ import annotations

import contextlib
import fcntl
import json
import os
import re
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import msgspec

from orchestrator.commands.rehearse import copy_plan
from orchestrator.commands.rehearse.copy import READY_S, ClusterCopy
from orchestrator.commands.rehearse.copy_plan import CopyPlan
from orchestrator.commands.rehearse.kind import KindCluster
from orchestrator.commands.rehearse.production import Production
from orchestrator.engine import event_log, runs
from orchestrator.engine.clock import Clock
from orchestrator.engine.event_log import EventLog
from orchestrator.engine.events import NullSink
from orchestrator.engine.stopping import stopping
from orchestrator.errors import CommandFailed, Refused
from orchestrator.formats.decoding import convert
from orchestrator.kube import session
from orchestrator.kube.managed import check_kubeadm_upgrades
from orchestrator.kube.model import Node
from orchestrator.kube.objects import ApiObjects
from orchestrator.kube.session import Session
from orchestrator.local import child_process
from orchestrator.local.child_process import ChildProcess, own_command
from orchestrator.local.paths import user_directory
from orchestrator.maintenance.automation.playbooks.file import Task
from orchestrator.maintenance.health.custom import settings as check_settings
from orchestrator.maintenance.runs.reports.availability import api_downtime, availability, unwatched_s, with_moves_of
from orchestrator.maintenance.runs.reports.recorder import AvailabilityRecorder
from orchestrator.maintenance.runs.reports.report import printable_run
from orchestrator.maintenance.runs.reports.schema import RunDetails
from orchestrator.messages.text import elapsed
from orchestrator.output.bodies import utc
from orchestrator.output.text import count

#: The name of the copy. Only one rehearsal runs at a time, because two would distort each other's timings.
NAME = "rehearsal"
_VERSION = re.compile(r"\d+\.\d+\.\d+", re.ASCII)
#: Suggestions that need the run's journal or the copy, which are both gone after a rehearsal.
#: Matches `To continue: orchestrator resume RUN`, but no line that starts with `error:`.
_SUGGESTION_NEEDING_COPY = re.compile(
    r"(?!error:).*: +(kubectl )?orchestrator (resume|undo|runs show|upgrade rollback)\b"
)
#: Environment variables that point to the real cluster, its backups and its CI reports.
_REAL_CLUSTER_VARIABLES = ("ORCHESTRATOR_", "KUBECONFIG", "GITHUB_STEP_SUMMARY")
REPOSITORY = "https://pkgs.k8s.io/core:/stable:/v{minor}/deb/"


@dataclass(frozen=True, slots=True)
class Settings:
    """How to create the copy."""

    max_nodes: int
    image: str  # kind's node image; "" for the one that matches the cluster's version
    repository: str  # the URL of the Kubernetes packages, containing `{minor}`; "" to keep the image's binaries
    keep: bool  # do not delete the copy afterwards


def check_upgrades(original: Production, tasks: Iterable[Task]) -> None:
    """Raise Refused if a step would upgrade a cluster that kubeadm does not manage, before a copy is created."""
    if any(task.command.startswith("upgrade ") for task in tasks):
        # A saved cluster has no full Node objects, so the check only gets names and labels.
        nodes = [replace(Node.at(node.name, address=""), labels=node.labels) for node in original.nodes]
        check_kubeadm_upgrades(nodes)


class Rehearsal:
    """The rehearsal on a copy of the cluster `original`."""

    def __init__(self, original: Production, settings: Settings, clock: Clock, say: Callable[[str], None]) -> None:
        if not any(node.control_plane for node in original.nodes):
            raise Refused(
                f"{original.name} has no control plane nodes", remedy="only kubeadm clusters can be rehearsed"
            )
        if vendor_versions := [node.version for node in original.nodes if not _VERSION.fullmatch(node.version)]:
            raise Refused(
                f"{original.name} runs Kubernetes {vendor_versions[0]}, which is not an upstream release",
                remedy="only kubeadm clusters can be rehearsed",
            )
        self.directory = user_directory("XDG_STATE_HOME", ".local", "state") / NAME
        self.backups = self.directory / "backups"
        self.plan: CopyPlan = copy_plan.plan(original, NAME, settings.max_nodes)
        self.left_out: list[str] = []  # how the copy differs from the plan
        self._original = original
        self._settings = settings
        self._clock = clock
        self._say = say
        self._cluster = KindCluster(NAME, self.directory)

    @contextlib.contextmanager
    def temporary_cluster(self) -> Iterator[Session]:
        """Create the copy, yield a connection to it, and delete it afterwards."""
        self._cluster.check()
        self.directory.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        with (self.directory.parent / f"{NAME}.lock").open("w") as lock:
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError as err:
                raise Refused("another rehearsal is running on this machine", remedy="wait for it to finish") from err
            shutil.rmtree(self.directory, ignore_errors=True)
            self.directory.mkdir(mode=0o700)
            try:
                yield self._create()
            finally:
                self._clean_up()

    def _clean_up(self) -> None:
        """Delete the copy, unless it is to be kept. If it remains, say how to delete it."""
        if self._settings.keep:
            self._say(f"Keeping the copy. To use it: export KUBECONFIG={self._cluster.kubeconfig}")
            was_deleted = False
        else:
            was_deleted = self._try_delete()
        if not was_deleted:
            self._say(f"To delete it: kind delete cluster --name {NAME}")

    def _try_delete(self) -> bool:
        """Only warn about a failure, which must not hide the result of the rehearsal."""
        self._say("Deleting the copy")
        try:
            with stopping(lambda _: None):  # ignore signals: CI systems send several to a job that is cancelled
                self._cluster.delete()
        except CommandFailed as err:
            self._say(f"warning: {err}")
            return False
        return True

    def _create(self) -> Session:
        version = self.plan.version
        roles = ["control-plane" if node.control_plane else "worker" for node in self.plan.nodes.values()]
        image = self._settings.image or self._cluster.image(version)
        self._say(f"Creating {count(len(roles), 'node')} from {image}")
        for why in self._cluster.host_problems(len(roles)):
            self._say(f"warning: {why}")
        self._cluster.create(roles, image)
        connected = session.connect(str(self._cluster.kubeconfig), None)
        copy = ClusterCopy(
            self._cluster, ApiObjects(connected, self._clock, NullSink()), self._original, self.plan, self._clock
        )
        if self._settings.repository:
            self._say(f"Installing the Kubernetes {version} packages")
            copy.install(self._settings.repository)
        self._match_versions(copy)
        copy.set_flags()
        self._say(f"Starting {count(len(self.plan.applications), 'workload')} (up to {elapsed(READY_S)})")
        copy.copy_objects()
        unready_workloads = copy.wait_for_workloads()
        for name in unready_workloads:
            self._say(f"warning: {name} is not ready on the copy after {elapsed(READY_S)}")
        return connected

    def _match_versions(self, copy: ClusterCopy) -> None:
        """Give the control plane production's patch version, because kind publishes node images for only a few."""
        mismatched = copy.mismatched_versions()
        if not mismatched:
            return
        version = self.plan.version
        image_version = next(iter(mismatched.values()))
        if self._settings.repository:
            self._say(f"Upgrading the copy's control plane from {image_version} to {version}")
            copy.match_versions(mismatched)
        else:
            self.left_out.append(
                f"version {version}: with --files, the copy starts at the node image's {image_version}"
            )

    def run(self, api: Session, steps: Sequence[dict[str, Any]], title: str) -> RunDetails:
        """Run the steps on the copy with `play`, and return the result."""
        self._write_config_file()
        began = self._clock.wall()
        with AvailabilityRecorder(api, EventLog(self.directory, NullSink(), self._clock)):
            code, error = self._play(steps, title)
        ended = self._clock.wall()
        events = with_moves_of(self._events_of_runs(), event_log.read(self.directory))
        # The run is deleted with the copy, so the fields that would identify it stay empty.
        details = RunDetails(
            id="",
            title=title,
            state="failed" if code else "finished",
            exit_code=code,
            error=error,
            remedy="",
            owner="",
            machine="",
            server="",
            context="",
            started=utc(began),
            ended=utc(ended),
            took_s=round(ended - began, 3),
            interruptions=[],
            nodes=[],
            availability=list(availability(events, began)),
            unwatched_s=unwatched_s(events),
            commands=[],
            runs=self._runs(),
            api_downtime=api_downtime(events, began),
        )
        return printable_run(details)

    def _play(self, steps: Sequence[dict[str, Any]], title: str) -> tuple[int, str]:
        """Return the exit code, and the output from the first error onwards."""
        playbook = self.directory / "playbook.yaml"
        playbook.write_text(json.dumps({"name": title, "steps": steps}, indent=1), encoding="utf-8")  # JSON is YAML
        argv = own_command("play", str(playbook), "--yes", f"--kubeconfig={self._cluster.kubeconfig}")
        error_output: list[str] = []
        process: ChildProcess[str]
        with ChildProcess(
            argv, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, env=self._environment(), encoding="utf-8"
        ) as process:
            try:
                for line in process.stdout or ():
                    if not self._settings.keep and _SUGGESTION_NEEDING_COPY.match(line):
                        continue
                    if error_output or line.startswith("error:"):
                        error_output.append(line)
                    with contextlib.suppress(OSError, ValueError):  # stderr is closed
                        sys.stderr.write(line)
                code = process.wait()
            except BaseException:
                for number in (signal.SIGINT, signal.SIGTERM):  # a second signal makes `play` stop at once
                    process.send_signal(number)
                raise
        return code, "".join(error_output).strip()

    def _events_of_runs(self) -> list[tuple[dict[str, Any], ...]]:
        """Return the events of each run on the copy."""
        return [event_log.read(directory) for directory in runs.root(self._environment()).glob("*")]

    def _runs(self) -> list[RunDetails]:
        """Return the runs of the playbook's commands, without IDs, because they cannot be resumed."""
        # Their journals are in the copy's own state directory, which only a child process uses.
        # The ID prefix `play-` selects the copy's only playbook run. `last` would select its newest command.
        argv = own_command("runs", "show", "play-", "--output=json")
        shown = child_process.run(argv, capture_output=True, env=self._environment())
        if shown.returncode:
            return []
        playbook_run = convert(msgspec.json.decode(shown.stdout)["run"], RunDetails)
        for step_run in playbook_run.runs:
            step_run.id = ""
        return playbook_run.runs

    @property
    def _config_file(self) -> Path:
        return self.directory / "settings.yaml"

    def _write_config_file(self) -> None:
        """Write a settings file for the copy, because the user's own refers to real hosts."""
        # The copy has neither real storage nor load balancers.
        checks = [{"name": check.name, "enabled": False} for check in check_settings.defaults().checks]
        self._config_file.write_bytes(msgspec.json.encode({check_settings.CHECKS: checks, "load-balancer-delay": "0"}))

    def _environment(self) -> dict[str, str]:
        """Return the environment of commands on the copy, with its own settings file and state directory."""
        inherited = {name: value for name, value in os.environ.items() if not name.startswith(_REAL_CLUSTER_VARIABLES)}
        return {**inherited, "ORCHESTRATOR_CONFIG": str(self._config_file), "XDG_STATE_HOME": str(self.directory)}
