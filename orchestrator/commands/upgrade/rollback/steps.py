"""Steps that roll back a control plane node: static pods, etcd's data, packages.

Manifests are replaced by a job: a command on the host that outlives the connection. `facts.job_state` is its state, and
`facts.succeeded` means that it exited with code 0. In a trial, the new control plane emulates the old version.
"""

from __future__ import annotations

from pathlib import Path
from posixpath import dirname
from typing import ClassVar

import msgspec

from orchestrator.cluster.commands import run_command
from orchestrator.cluster.facts.emulation import configured_trial, with_emulation
from orchestrator.cluster.facts.kubeadm import BACKUPS, CONTROL_PLANE, with_version
from orchestrator.cluster.facts.manifest import Manifest
from orchestrator.cluster.protocols import ClusterReader, ClusterWriter, JobId
from orchestrator.commands.upgrade.rollback.settings import read_etcd_copy, read_manifests
from orchestrator.commands.upgrade.steps import (
    WITH_DETOUR,
    KubeletFacts,
    announce_api_downtime,
    describe_outdated,
    describe_switch,
    install_and_restart,
    kubelet_state,
    mismatched_manifests,
)
from orchestrator.engine.actions import Converge, StepContext
from orchestrator.engine.host import check_result
from orchestrator.engine.plan import (
    Blocked,
    Decision,
    Done,
    History,
    Needed,
    Step,
    StepFacts,
    StepParams,
)
from orchestrator.errors import ApiError, CommandFailed
from orchestrator.maintenance.etcd.quorum import wait_until_member_may_restart
from orchestrator.maintenance.kubeadm.components.kubeadm_config import configured_version, write_cluster_configuration
from orchestrator.maintenance.kubeadm.components.static_pods import (
    StaticPodVersions,
    describe_static_pods,
    recovery_commands,
    static_pod_versions,
)
from orchestrator.maintenance.kubeadm.packages import steps as packages
from orchestrator.messages import suggest
from orchestrator.messages.text import names
from orchestrator.shell import invocation, script
from orchestrator.transport.commands import with_environment

RESTORE_STATIC_PODS = script(__file__, "restore_static_pods.sh")
#: Runs after an installation: restarts the kubelet without its checkpoints.
DOWNGRADE_AND_RESTART = str(Path(__file__).with_name("downgrade_and_restart.sh"))
_FILE_TIMEOUT_S = 60.0


def rollback_directory(plan: str) -> str:
    """Return the directory on a host into which a plan moves the manifests that it replaces."""
    return f"{BACKUPS}/rollback-{plan}"


def generated_manifest_path(plan: str, component: str) -> str:
    """Return the path of a generated manifest, which has the older version but keeps the current settings."""
    return f"{rollback_directory(plan)}/kept/{component}.yaml"


class RollBackStaticPods(Converge):
    """Restore the static pods that an upgrade replaced."""

    name = "kubeadm.rollback"
    label = "roll back static pods"

    class Params(StepParams, frozen=True, kw_only=True):
        """The manifests to restore."""

        rollback: ClassVar[bool] = True  # marks the step as part of a rollback

        version: str
        manifests: tuple[str, ...] = ()
        #: The directory of the manifests, in plans of earlier releases, which lack `manifests`.
        legacy_backup_dir: str = msgspec.field(default="", name="backup")
        etcd_data_copy: str = msgspec.field(name="data")  # replaces the member's current data; "" to keep it
        etcd_version: str = msgspec.field(name="etcd")  # the version of etcd's manifest, if that is restored; else ""
        detour: bool = False  # redirect new connections while this API server restarts
        keep_settings: bool = False  # the older version keeps the settings of the current manifests
        #: The components whose old manifest is missing from kubeadm's backup.
        without_backup: tuple[str, ...] = msgspec.field(default=(), name="uncopied")

        @property
        def restores_etcd_data(self) -> bool:
            """Whether older data replaces the etcd member's current data."""
            return bool(self.etcd_data_copy)

        def data_loss(self) -> str:
            """Return what the step discards."""
            return "everything written to the cluster since the upgrade" if self.restores_etcd_data else ""

        @property
        def downgrades_etcd(self) -> bool:
            """Whether etcd gets its older manifest, too."""
            return bool(self.etcd_version)

    def probe(self, reader: ClusterReader, step: Step[Params]) -> StaticPodVersions:
        return static_pod_versions(packages.host_facts(reader, step.node), packages.job_status(reader, step))

    def decide(self, facts: StaticPodVersions, step: Step[Params], history: History) -> Decision:
        """Done when the old versions run, and any requested restore of etcd's data has succeeded."""
        version = packages.target_version(step)
        wanted = dict.fromkeys(CONTROL_PLANE, str(version))
        if step.params.downgrades_etcd:
            wanted["etcd"] = step.params.etcd_version
        if facts.succeeded and (mismatched := mismatched_manifests(facts, wanted)):
            return Blocked(
                f"{step.node}: restored kubeadm's backups, but {names(mismatched)} is still not at {version}",
                f"find these manifests in {BACKUPS} on {step.node}, copy them to /etc/kubernetes/manifests, and resume",
            )
        outdated = describe_outdated(facts, wanted)
        must_restore_data = step.params.restores_etcd_data and not facts.succeeded
        if not outdated and not must_restore_data:
            return Done(f"static pods run {version}")
        components = outdated or ["etcd"]  # if all versions match, only etcd's data is left
        work = f"{', '.join(components)} to {version}"
        return Needed(
            f"{work}, with the data from {step.params.etcd_data_copy}" if step.params.restores_etcd_data else work
        )

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: StaticPodVersions, run: StepContext) -> None:
        if step.params.downgrades_etcd and not facts.succeeded:
            wait_until_member_may_restart(writer, step, facts.job_state, run)
        run.guard()
        job_will_start = facts.job_state != "running" and not facts.succeeded
        if step.params.keep_settings and job_will_start:
            _write_generated_manifests(writer, step)
        argv = _restore_command(writer, step)
        announce_api_downtime(step, run)
        # If the job is running or has succeeded, this only gets its result.
        result = packages.run_job(writer, step, argv, run)
        try:
            check_result(writer.host(step.node), result, remedy=recovery_commands(step, run.run_id, control_plane=True))
        except CommandFailed as err:
            err.add_note(describe_static_pods(writer, step.node))
            raise


def _restore_command(reader: ClusterReader, step: Step[RollBackStaticPods.Params]) -> list[str]:
    params = step.params
    # Given a backup's path, the script looks for the generated manifest itself, and prefers it. So only components
    # without a backup need the generated path.
    generated = [generated_manifest_path(params.plan, name) for name in params.without_backup]
    manifests = [*params.manifests, *generated]
    if not manifests:  # a plan of an earlier release only has their directory
        manifests = [params.legacy_backup_dir]
    restore = invocation(RESTORE_STATIC_PODS, data=params.etcd_data_copy, plan=params.plan, manifests=manifests)
    if params.restores_etcd_data:
        variables = older_etcd_variables(_older_etcd(reader, step))
        restore = list(with_environment(restore, variables))
    return invocation(WITH_DETOUR, command=restore) if params.detour else restore


def _older_etcd(reader: ClusterReader, step: Step[RollBackStaticPods.Params]) -> Manifest:
    """Read the etcd.yaml that `restore_static_pods.sh` will install: the first of three candidates that exists."""
    params = step.params
    with_current_settings = generated_manifest_path(params.plan, "etcd")
    from_kubeadm = [path for path in params.manifests if path.endswith("/etcd.yaml")]
    if not from_kubeadm:  # a plan of an earlier release only has the directory
        from_kubeadm = [f"{params.legacy_backup_dir}/etcd.yaml"]
    # The script collects the manifests in `back/` before it installs them.
    from_earlier_attempt = f"{rollback_directory(params.plan)}/back/etcd.yaml"
    return read_etcd_copy(reader, step.node, with_current_settings, *from_kubeadm, from_earlier_attempt)


def older_etcd_variables(manifest: Manifest) -> dict[str, str]:
    """Return what `restore_static_pods.sh` needs to know to restore data for the etcd of this manifest."""
    return {
        "OLDER_DATA_DIR": manifest.data_dir,
        "OLDER_IMAGE": manifest.image,
        "OLDER_NAME": manifest.flag("name"),
        "OLDER_PEER_URLS": manifest.flag("initial-advertise-peer-urls"),
    }


def _write_generated_manifests(writer: ClusterWriter, step: Step[RollBackStaticPods.Params]) -> None:
    """Prepare the older manifests with the current settings. They are not in the plan: they may contain passwords."""
    params = step.params
    manifests = read_manifests(
        writer, step.node, packages.target_version(step), params.manifests, params.without_backup
    )
    host = writer.host(step.node)
    for name, manifest in manifests.manifests_to_generate().items():
        path = generated_manifest_path(params.plan, name)
        run_command(writer, step.node, ["mkdir", "-p", "-m", "700", dirname(path)], timeout_s=_FILE_TIMEOUT_S)
        host.write(path, manifest.text.encode(), mode=0o600, owner="", timeout_s=_FILE_TIMEOUT_S)


class ReinstateStaticPods(Converge):
    """Undo a rollback: put back the newer manifests that it replaced. This works without the API."""

    name = "kubeadm.reinstate"
    label = "restore newer static pods"

    class Params(StepParams, frozen=True, kw_only=True):
        """The rollback step to undo, and the manifests that it replaced."""

        ASKS_ON_A_TERMINAL = True  # it upgrades the node again

        rollback_plan: str = msgspec.field(name="rollback")  # the plan's name
        rollback_step_id: str = msgspec.field(name="step")
        version: str  # the version that it rolled back to
        versions_before: dict[str, str] = msgspec.field(name="before")  # of each manifest, before the rollback

        @property
        def rollback_job(self) -> JobId:
            """The job with which the rollback replaced the manifests."""
            return JobId(self.rollback_plan, self.rollback_step_id)

    class Facts(StaticPodVersions, frozen=True, kw_only=True):
        rollback_job_state: str = msgspec.field(default="", name="rollback")

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        versions = static_pod_versions(packages.host_facts(reader, step.node), packages.job_status(reader, step))
        job = reader.job_status(step.node, step.params.rollback_job)
        return self.Facts(**msgspec.structs.asdict(versions), rollback_job_state=job.state)

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        """Done when the manifests are back. The pods need not run, because they may have been broken before."""
        versions_before = step.params.versions_before
        rollback_run = step.params.undone_run
        if facts.rollback_job_state == "running":
            remedy = f"wait a moment, then try again: {suggest.orchestrator('undo', rollback_run)}"
            return Blocked(f"{step.node}: the rollback is still replacing manifests", remedy)
        mismatched = [name for name, version in versions_before.items() if facts.manifest_versions.get(name) != version]
        if not mismatched and facts.job_state != "running":
            return Done("the manifests are restored")
        for name in CONTROL_PLANE:
            current = facts.manifest_versions.get(name)  # None if the rollback has moved the manifest aside
            before_rollback = versions_before.get(name)
            after_rollback = step.params.version
            if current not in (None, before_rollback, after_rollback):
                why = f"{step.node}: {name} has been changed to {current} since the rollback"
                return Blocked(why, str(suggest.orchestrator("upgrade plan")))
        work = ", ".join(f"{name} to {versions_before[name]}" for name in mismatched)
        return Needed(work or "the manifests are being replaced")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        if facts.manifest_versions.get("etcd") != step.params.versions_before.get("etcd"):
            wait_until_member_may_restart(writer, step, facts.job_state, run)
        run.guard()
        replaced = rollback_directory(plan=step.params.rollback_plan)
        argv = invocation(RESTORE_STATIC_PODS, data="", plan=step.params.plan, manifests=[replaced])
        announce_api_downtime(step, run)
        result = packages.run_job(writer, step, argv, run, restart=facts.job_state == "ended")
        check_result(
            writer.host(step.node),
            result,
            remedy=f"run on {step.node}: `cp {replaced}/*.yaml /etc/kubernetes/manifests`",
        )


class RestoreKubeadmSettings(Converge):
    """Set the cluster's version in kubeadm's ClusterConfiguration, and end a trial that emulated that version."""

    name = "kubeadm.settings"
    label = "update kubeadm-config"

    class Params(StepParams, frozen=True):
        """The cluster's version in kubeadm's ClusterConfiguration."""

        version: str

    class Facts(StepFacts, frozen=True, kw_only=True):
        version: str  # in kubeadm's ClusterConfiguration
        must_end_trial: bool = msgspec.field(name="trial")

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        """Read the version; "" while the API server is down, until an earlier step starts it."""
        try:
            if step.params.without_api:
                reader.ping_api()  # fails immediately, without retries
            configuration = reader.kubeadm_configuration()
        except ApiError as err:
            is_expected_downtime = step.params.without_api and err.retryable
            if not is_expected_downtime:
                raise
            configuration = ""
        version = configured_version(configuration)
        return self.Facts(version=version, must_end_trial=_ends_trial(configuration, step))

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        """Done when the version is set."""
        wanted = str(packages.target_version(step))
        if facts.version == wanted:
            return Needed("end the trial") if facts.must_end_trial else Done(f"{wanted} is set")
        return Needed(f"{facts.version} to {wanted}" if facts.version else f"to {wanted}, if it differs")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        """Write the version to kubeadm-config, where `kubeadm upgrade node` reads its target."""
        run.guard()
        changed = with_version(writer.kubeadm_configuration(), str(packages.target_version(step)))
        if _ends_trial(changed, step):
            changed = with_emulation(changed, emulated="", since=None)
        write_cluster_configuration(writer, step.node, changed)


def _ends_trial(configuration: str, step: Step[RestoreKubeadmSettings.Params]) -> bool:
    """Return whether the rollback goes to the emulated version or an older one, which leaves nothing to emulate."""
    trial = configured_trial(configuration)
    return trial is not None and trial.emulated.major_minor >= packages.target_version(step).major_minor


class DowngradePackages(Converge):
    """Install packages of an earlier version. A kubelet among them is restarted; held packages are held again."""

    name = "packages.downgrade"
    label = "change package versions"

    class Params(packages.PackagesParams, frozen=True):
        """Packages, and the earlier version that they get."""

        NEEDS_CONFIRMATION = True  # the user must confirm the plan, even if it changes only one node

    def probe(self, reader: ClusterReader, step: Step[Params]) -> KubeletFacts:
        return kubelet_state(reader, step)

    def decide(self, facts: KubeletFacts, step: Step[Params], history: History) -> Decision:
        """Done when the packages are installed, and a kubelet among them runs."""
        version = packages.target_version(step)
        held = packages.held_before(facts, step, history)
        problem = packages.package_problem(facts, tuple(step.params.packages), version, held)
        running_version = facts.running
        binary_changed_since_start = facts.replaced
        kubelet_is_current = running_version == str(version) and not binary_changed_since_start
        needs_restart = "kubelet" in step.params.packages and not kubelet_is_current
        if not problem and not needs_restart:
            return Done(f"{version} is installed")
        return Needed(problem or describe_switch("kubelet", running_version, version))

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: KubeletFacts, run: StepContext) -> None:
        source = packages.source_of(facts)
        remedy = f"check the available versions with `{source.list_versions_command}` on {step.node}, then resume"
        install_and_restart(
            writer,
            step,
            facts,
            run,
            command=source.install_script(DOWNGRADE_AND_RESTART),
            remedy=remedy,
        )
