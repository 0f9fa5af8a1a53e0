"""`--on`: carry out the runs of a rollout as Jobs in a management cluster.

Each Job runs `play` against one cluster of the fleet, whose kube-system UID is its `identity`. The playbook is in a
ConfigMap, this machine's settings are in a Secret, and the run's journal is on a PVC.
"""

from __future__ import annotations

import shlex
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Any

from orchestrator.cli.output import warn
from orchestrator.cli.pod_settings import LocalSettings
from orchestrator.cluster.connection import Connection
from orchestrator.commands.play.rollout.member import identity_of, member_environment
from orchestrator.commands.play.rollout.model import (
    ClusterRun,
    FleetRollout,
    RolloutCluster,
    RunState,
    Show,
    state_after,
)
from orchestrator.engine import window
from orchestrator.engine.stopping import Stop
from orchestrator.errors import ApiForbidden, BadUsage, Interrupted, Refused
from orchestrator.formats.yaml_file import read_text
from orchestrator.maintenance.automation.fleet.model import JobSettings
from orchestrator.maintenance.automation.in_cluster.jobs import (
    CONNECTION_ANNOTATION,
    JobResult,
    Jobs,
    job_result,
    job_spec,
)
from orchestrator.maintenance.automation.in_cluster.pod import (
    FILES_DIRECTORY,
    KUBECONFIG,
    PlaybookPod,
    PodSettings,
    claim_spec,
    pod_spec,
)
from orchestrator.messages import suggest

ROLLOUT_LABEL = "kube-orchestrator.io/rollout"
CLUSTER_LABEL = "kube-orchestrator.io/cluster"
#: A dry run fails after this long, for example because its image cannot be pulled. A real run has no limit.
_DRY_RUN_S = 1800


class JobExecutor:
    """A `RunExecutor`. A cluster's PVC outlives its Jobs, so that a new Job resumes the run of an earlier one."""

    def __init__(
        self, rollout: FleetRollout, management: Connection, job_settings: JobSettings, *, quiet: bool
    ) -> None:
        if not job_settings.image:
            remedy = f"add `image:` below `jobs:` in the fleet file; see {suggest.orchestrator('help fleet-jobs')}"
            raise BadUsage("--on needs the image for the Jobs", remedy=remedy)
        for cluster in rollout.clusters.values():
            if cluster.window and window.parse(cluster.window).zone is None:
                raise BadUsage(
                    f"the window of {cluster.name} has no time zone, and that of a pod may differ from yours",
                    remedy=f'add one, as in "{window.EXAMPLE}"',
                )
        self._rollout = rollout
        self._job_settings = job_settings
        self._quiet = quiet
        self._jobs = Jobs(management, job_settings.namespace)
        self._management_identity = identity_of(management)
        self._rollout_digest = rollout.key.rpartition("-")[2]  # the key is `PLAYBOOK-DIGEST`
        self._warnings: set[str] = set()

    def states(self) -> Mapping[str, ClusterRun]:
        """Read the Jobs."""
        listed = self._jobs.objects.list_objects(self._jobs.jobs_path, f"{ROLLOUT_LABEL}={self._rollout_digest}")
        jobs = {job["metadata"]["name"]: job for job in listed}
        return {
            name.removesuffix(f"-{self._rollout_digest}"): _state_of(name, job_result(job))
            for name, job in jobs.items()
        }

    def dry_run(self, cluster: RolloutCluster, identity: str, show: Show, stop: Stop) -> int:
        """Plan in a Job, which also tests the image, the Secret, the PVC and the network. Delete it afterwards."""
        name = f"{self._job_name(cluster.name)}-plan"
        if old_job := self._jobs.read(name):
            self._jobs.remove(old_job)
        local_settings = LocalSettings.read(cluster.entry.config)
        if not self._quiet:
            for warning in local_settings.warnings():
                self._warn_once(warning)
        self._create(name, cluster, identity, local_settings, dry_run=True)
        result = self._jobs.follow(name, show, lambda: stop.soft)
        if job := self._jobs.read(name):
            self._jobs.remove(job)
        self._remove_config_map_and_secret(name)
        if result and result.why:
            show(f"error: {result.why}")
        return result.exit_code if result else Interrupted.exit_code

    def run(self, cluster: RolloutCluster, identity: str, show: Show, stop: Stop) -> ClusterRun:
        """Attach to the cluster's Job. Create it if there is none, or if it has exited with a nonzero code."""
        name = self._job_name(cluster.run_name)
        job = self._jobs.read(name)
        if job and (ended := job_result(job)) and ended.exit_code != 0:
            self._jobs.remove(job)
            job = None
        if job is None:
            local_settings = LocalSettings.read(cluster.entry.config)
            self._create(name, cluster, identity, local_settings, dry_run=False)
            if local_settings.sources:
                show(f"settings: {', '.join(local_settings.sources)}")
        show(f"runs as Job {self._job_settings.namespace}/{name}")
        return _state_of(name, self._jobs.follow(name, show, lambda: stop.soft))

    def _job_name(self, cluster: str) -> str:
        return f"{cluster}-{self._rollout_digest}"

    def _warn_once(self, text: str) -> None:
        if text not in self._warnings:
            self._warnings.add(text)
            warn(f"warning: {text}")

    def _remove(self, resource: str, name: str) -> None:
        path = f"{self._jobs.core_api_path}/{resource}/{name}"
        if manifest := self._jobs.objects.get_or_none(path):
            self._jobs.objects.remove(path, manifest["metadata"]["uid"])

    def _remove_config_map_and_secret(self, name: str) -> None:
        self._remove("configmaps", name)
        with suppress(ApiForbidden):
            self._remove("secrets", name)

    def _create(
        self, name: str, cluster: RolloutCluster, identity: str, local_settings: LocalSettings, *, dry_run: bool
    ) -> None:
        if identity == self._management_identity:
            raise Refused(
                f"{cluster.name} is the management cluster, so its run would drain its own pod",
                remedy="use another management cluster for it, or run it without --on",
            )
        metadata = {"name": name, "labels": {CLUSTER_LABEL: cluster.name, ROLLOUT_LABEL: self._rollout_digest}}
        self._create_pvc_if_missing(cluster)
        pod_settings = self._store_settings(metadata, local_settings)
        self._replace_config_map(metadata, pod_settings)

        spec = job_spec(self._pod(name, cluster, identity, pod_settings, "--dry-run" if dry_run else "--yes"))
        if dry_run:
            spec["activeDeadlineSeconds"] = _DRY_RUN_S
        annotations = {CONNECTION_ANNOTATION: _connection_flags(cluster)}
        self._jobs.objects.create_if_missing(
            self._jobs.jobs_path, {"metadata": {**metadata, "annotations": annotations}, "spec": spec}
        )

    def _create_pvc_if_missing(self, cluster: RolloutCluster) -> None:
        pvc = {
            "metadata": {"name": _pvc_name(cluster), "labels": {CLUSTER_LABEL: cluster.name}},
            "spec": claim_spec(self._job_settings.storage_class),
        }
        self._jobs.objects.create_if_missing(f"{self._jobs.core_api_path}/persistentvolumeclaims", pvc)

    def _replace_config_map(self, metadata: Mapping[str, Any], pod_settings: PodSettings) -> None:
        files = {"playbook.yaml": read_text(self._rollout.playbook, kind="playbook", remedy="check its path")}
        if not pod_settings.secret:
            files.update(pod_settings.files)
        self._remove("configmaps", metadata["name"])
        self._jobs.objects.create_if_missing(
            f"{self._jobs.core_api_path}/configmaps", {"metadata": metadata, "data": files}
        )

    def _store_settings(self, metadata: Mapping[str, Any], local_settings: LocalSettings) -> PodSettings:
        """Put the settings into a Secret. Without permission for that, return those that need no Secret."""
        pod_settings = local_settings.for_secret()
        data = {**pod_settings.files, **pod_settings.variables}
        if not data:
            return pod_settings
        try:
            self._remove("secrets", metadata["name"])
            self._jobs.objects.create_if_missing(
                f"{self._jobs.core_api_path}/secrets", {"metadata": metadata, "stringData": data}
            )
        except ApiForbidden:
            if local_settings.omitted_variables:  # even with --quiet: the run goes ahead without the user's hooks
                self._warn_once(
                    f"Jobs do not get {', '.join(local_settings.omitted_variables)}: "
                    "you cannot get, create and delete Secrets in "
                    f"namespace {self._job_settings.namespace}; see {suggest.orchestrator('help fleet-jobs')}"
                )
            return local_settings.for_config_map()
        return replace(pod_settings, secret=metadata["name"])

    def _pod(
        self, name: str, cluster: RolloutCluster, identity: str, pod_settings: PodSettings, mode: str
    ) -> dict[str, Any]:
        pvc_name = _pvc_name(cluster)
        flags = [f"--kubeconfig={KUBECONFIG}", *cluster.play_flags, mode]
        if cluster.window:
            flags.append(f"--window={window.parse(cluster.window)}")
        environment = {
            **member_environment(self._rollout.key, cluster.run_name, identity),
            "ORCHESTRATOR_OWNER": f"{self._job_settings.namespace}/{pvc_name}",  # each pod has a new host name
        }
        pod = PlaybookPod(
            image=self._job_settings.image,
            arguments=["play", f"{FILES_DIRECTORY}/playbook.yaml", *flags],
            config_map=name,
            claim=pvc_name,
            environment=environment,
            ssh_secret=cluster.entry.secret,
            env_secrets=(*self._job_settings.env_secrets, *cluster.entry.env_secrets),
            waits_for_secrets=True,  # the command shows which one is missing
            settings=pod_settings,
        )
        return {"automountServiceAccountToken": False, "enableServiceLinks": False, **pod_spec(pod)}


def _connection_flags(cluster: RolloutCluster) -> str:
    """Return the flags that reach the cluster from this machine, for the commands that the Job's log suggests."""
    entry = cluster.entry
    kubeconfig = ["--kubeconfig", str(entry.kubeconfig.absolute())] if entry.kubeconfig else []
    return shlex.join([*kubeconfig, "--context", entry.context])


def _pvc_name(cluster: RolloutCluster) -> str:
    return f"orchestrator-{cluster.name}"


def _state_of(name: str, result: JobResult | None) -> ClusterRun:
    if result is None:  # the Job has not ended
        return ClusterRun(RunState.RUNNING, f"job/{name}")
    return ClusterRun(state_after(result.exit_code), f"job/{name}", result.why)
