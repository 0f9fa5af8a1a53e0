"""Steps that upgrade Kubernetes on a node: kubeadm, then the kubelet.

Both run as a job: a command that continues on the host if the connection breaks. In the facts, `job_state` is `absent`
until the job starts and `ended` once it has exited, and `succeeded` means that its exit code was 0.
In a trial, the new control plane emulates the previous minor version.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import Path, PurePosixPath
from typing import Any

import msgspec

from orchestrator.cluster.facts.emulation import emulated_versions
from orchestrator.cluster.facts.kubeadm import CONTROL_PLANE, parse_progress
from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.commands.upgrade.kubeadm_failure import describe_failure, describe_node_state, is_health_job_timeout
from orchestrator.engine.actions import Converge, StepContext
from orchestrator.engine.host import Completed
from orchestrator.engine.plan import Blocked, Decision, Done, History, Needed, Step, StepParams
from orchestrator.errors import ApiError, CommandFailed, CommandTimedOut, CommandVanished, HostError, Refused
from orchestrator.kube.versions import Version, parse
from orchestrator.maintenance.drain.rules.classification import classify_pods
from orchestrator.maintenance.drain.rules.filters import PodAction
from orchestrator.maintenance.drain.rules.params import DrainParams
from orchestrator.maintenance.drain.rules.placement import ignores_cordon
from orchestrator.maintenance.etcd.quorum import wait_until_member_may_restart
from orchestrator.maintenance.health.gates.etcd import matches_image_tag
from orchestrator.maintenance.health.gates.leases import LeaseTracker, leader_problems
from orchestrator.maintenance.kubeadm.components import static_pods
from orchestrator.maintenance.kubeadm.components.crashes import NODE_COMPONENTS, CrashWatch
from orchestrator.maintenance.kubeadm.components.static_pods import StaticPodVersions
from orchestrator.maintenance.kubeadm.packages import steps as packages
from orchestrator.maintenance.kubeadm.packages.sources import INSTALL_AND_RESTART
from orchestrator.maintenance.kubeadm.packages.steps import PackageFacts
from orchestrator.maintenance.poll import poll_until_resolved
from orchestrator.messages.text import elapsed, names
from orchestrator.shell import invocation, script

#: How long to wait for mirror pods. Source: a kubelet syncs each pod at least that often.
MIRROR_PODS_S = 120.0
#: How long to wait for leaders. This covers a few restart backoffs and an election.
_LEADERS_S = 120.0
#: kubeadm gives its health check Job 15 s, but after API downtime, even a leader may not see it for a minute.
#: Source: client-go, `tools/cache/reflector.go`: a watch backs off for up to 30 s, plus as much jitter.
_HEALTH_JOB_RETRIES = 4
#: Runs kubeadm on a control plane node.
RUN_KUBEADM = script(__file__, "run_kubeadm.sh")
#: Runs a command while this node's API traffic is redirected to another API server.
WITH_DETOUR = script(__file__, "with_detour.sh")
#: Runs after an installation: restarts the kubelet, and closes stale connections.
INSTALL_RESTART_AND_CLOSE = str(Path(__file__).with_name("restart_kubelet.sh"))


class UpgradeWithKubeadm(Converge):
    """Upgrade the static pods of a control plane node, or the kubelet configuration of a worker."""

    name = "kubeadm.upgrade"
    label = "kubeadm upgrade"

    class Params(StepParams, frozen=True):
        """How kubeadm upgrades the node."""

        UPGRADES_COMPONENTS = True

        version: str
        mode: str  # `apply` on the first control plane node, `node` on the others and on workers
        accept: tuple[str, ...]  # names of kubeadm's preflight checks that may fail
        options: tuple[str, ...]  # extra kubeadm flags
        after: dict[str, str]  # control plane node -> the ID of the step that upgrades it
        install_step_id: str = msgspec.field(name="kubeadm")  # the ID of the step that installs kubeadm
        limit_s: float  # kubeadm is killed after this time
        close_connections: bool = True  # close connections to an API server or etcd that is shutting down
        #: The minor version that the static pods have to emulate afterwards; "" for none, None if it does not matter.
        emulated: str | None = None
        detour: bool = False  # redirect new connections while this API server restarts

    class Facts(StaticPodVersions, frozen=True, kw_only=True):
        control_plane: bool = False
        kubeadm: str = ""  # the installed version
        kubelet: dict[str, str] = {}  # the versions that are `installed` and `running`
        servers: dict[str, str] = {}  # control plane node -> the version of its API server
        emulated: dict[str, str] = {}  # in a trial: component -> the version that it emulates

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        host = packages.host_facts(reader, step.node)
        job = packages.job_status(reader, step)
        return self.Facts(
            **msgspec.structs.asdict(static_pods.static_pod_versions(host, job)),
            control_plane=host.control_plane,
            kubeadm=str(host.kubeadm or ""),
            kubelet={"installed": str(host.kubelet or ""), "running": str(host.running_kubelet_version or "")},
            servers=_server_versions(reader, step.params.control_planes),
            emulated={} if step.params.emulated is None else emulated_versions(host.manifests),
        )

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        """Blocked without the right kubeadm, or if the version skew policy does not allow the upgrade."""
        version = packages.target_version(step)
        progress = (
            _decide_control_plane(facts, step, version) if facts.control_plane else _decide_worker(facts, version)
        )
        if not isinstance(progress, Needed):
            return progress
        work = progress.why
        if facts.kubeadm != str(version) and facts.job_state != "running":
            return Blocked(
                f"{step.node}: cannot upgrade to {version} because kubeadm is {facts.kubeadm or 'not installed'}",
                f"resume the run to install kubeadm {version}, or install it on {step.node} yourself",
                unblocked_by=step.params.install_step_id,
                preview_reason=work,
            )
        return _check_version_skew(facts, step, version, work) or Needed(work + _earlier_attempt(facts))

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        done = _run_kubeadm(writer, step, facts, run)
        # Not `retry.call`: it also retries after a lost connection, and could rerun a kubeadm that has succeeded.
        for _ in range(_HEALTH_JOB_RETRIES):
            if not is_health_job_timeout(done):
                break
            run.raise_if_stopping()
            run.emit("retry.scheduled", level="warning", why="kubeadm's health check Job timed out", in_s=0.0)
            done = _run_kubeadm(writer, step, msgspec.structs.replace(facts, job_state="ended"), run)
        if done.rc:
            remedy = static_pods.recovery_commands(step, run.run_id, control_plane=facts.control_plane)
            message = describe_failure(writer, step.node, kubeadm_command(step), done)
            raise CommandFailed(message, remedy=remedy, rc=done.rc)


def _run_kubeadm(
    writer: ClusterWriter, step: Step[UpgradeWithKubeadm.Params], facts: UpgradeWithKubeadm.Facts, run: StepContext
) -> Completed:
    """Start kubeadm once that is safe, or reattach to it, and report its progress until it exits."""
    control_plane = facts.control_plane
    if control_plane and facts.job_state != "running":
        _wait_until_safe(writer, step, facts.job_state, run)
    run.guard()
    argv = _wrapped_kubeadm(writer, step, control_plane=control_plane)
    lines: list[str] = []
    api_down = is_only_control_plane(step)
    announce_api_downtime(step, run)

    def report(line: str) -> None:
        lines.append(line)
        for manifest in parse_progress(line).replaced:
            run.emit("step.progress", doing=f"replacing {PurePosixPath(manifest).stem}", api_down=api_down)
        if line.startswith("[upgrade"):
            run.emit("kubeadm.said", line=line[:300])

    # `limit_s` is --kubeadm-timeout. The step's own timeout is longer, and only a fallback.
    timeout_s = step.params.limit_s or step.timeout_s or 0.0
    has_ended = facts.job_state == "ended"
    try:
        return packages.run_job(writer, step, argv, run, timeout_s=timeout_s, restart=has_ended, on_line=report)
    except (CommandTimedOut, CommandVanished) as err:
        if isinstance(err, CommandTimedOut):
            err.add_note(f"kubeadm timed out after {elapsed(timeout_s)} (--kubeadm-timeout)")
        err.add_note(describe_node_state(writer, step.node, "\n".join(lines)))
        err.remedy = static_pods.recovery_commands(step, run.run_id, control_plane=control_plane)
        raise


def _wait_until_safe(
    writer: ClusterWriter, step: Step[UpgradeWithKubeadm.Params], job_state: str, run: StepContext
) -> None:
    """Wait until kubeadm can restart the static pods of a control plane node."""
    _check_data_directory(writer, step)
    # These two waits are best effort: after a timeout, kubeadm runs anyway.
    poll_until_resolved(run, lambda: _mirror_pod_problem(writer, step.node), MIRROR_PODS_S)
    _wait_for_leaders(writer, run)
    wait_until_member_may_restart(writer, step, job_state, run)  # last, so that the result is fresh


def _wait_for_leaders(reader: ClusterReader, run: StepContext) -> None:
    """Give the scheduler and the controller manager time to recover from recent API downtime."""
    # Source: kubeadm's preflight check `CreateJob` fails unless a Job completes within 15 s.
    leases = LeaseTracker(run.clock)
    with suppress(ApiError):  # kubeadm has its own credentials and its own route to the API
        poll_until_resolved(run, lambda: "; ".join(leader_problems(leases, reader)), _LEADERS_S)


def _decide_control_plane(
    facts: UpgradeWithKubeadm.Facts, step: Step[UpgradeWithKubeadm.Params], version: Version
) -> Decision:
    outdated = describe_outdated(facts, dict.fromkeys(CONTROL_PLANE, str(version)))
    wrongly_emulating = _components_with_wrong_emulation(facts, step.params.emulated)
    if facts.succeeded and wrongly_emulating:
        return _block_on_emulation(step, wrongly_emulating)
    if outdated:
        return Needed(f"{', '.join(outdated)} to {version}")
    if wrongly_emulating:
        return Needed(f"{', '.join(wrongly_emulating)} to {version}")
    # kubeadm changes more than the static pods, so it also has to exit successfully.
    if facts.succeeded or _was_upgraded_by_other_run(facts, step.params.mode, version):
        return Done(f"static pods run {version}")
    return Needed(f"kubeadm configuration to {version}")


def _was_upgraded_by_other_run(facts: UpgradeWithKubeadm.Facts, mode: str, version: Version) -> bool:
    """Infer that from the kubelet, which is only upgraded after kubeadm has succeeded."""
    if mode != "node":  # `apply` also updates the cluster's configuration and addons, which a kubelet does not prove
        return False
    return facts.job_state == "absent" and _has_kubelet(facts, version)


def _components_with_wrong_emulation(facts: UpgradeWithKubeadm.Facts, wanted_minor: str | None) -> list[str]:
    if wanted_minor is None:  # the step neither begins nor finishes a trial
        return []
    return [component for component, emulated_minor in facts.emulated.items() if emulated_minor != wanted_minor]


def _decide_worker(facts: UpgradeWithKubeadm.Facts, version: Version) -> Decision:
    if facts.succeeded or _has_kubelet(facts, version):
        return Done(f"kubelet configuration is at {version}")
    return Needed(f"kubelet configuration to {version}")


def _has_kubelet(facts: UpgradeWithKubeadm.Facts, version: Version) -> bool:
    """Return whether this version of the kubelet is both installed and running."""
    return facts.kubelet.get("installed") == str(version) and facts.kubelet.get("running") == str(version)


def _wrapped_kubeadm(reader: ClusterReader, step: Step[UpgradeWithKubeadm.Params], *, control_plane: bool) -> list[str]:
    """Return kubeadm's command line, within the scripts that close and redirect connections."""
    argv = kubeadm_command(step)
    if not control_plane:
        # A worker only needs the script if kubeadm is outside the default PATH, which the script extends.
        return invocation(RUN_KUBEADM, close="no", command=argv) if reader.layout(step.node).extra_path else argv
    argv = invocation(RUN_KUBEADM, close="yes" if step.params.close_connections else "no", command=argv)
    return invocation(WITH_DETOUR, command=argv) if step.params.detour else argv


def _check_data_directory(reader: ClusterReader, step: Step[UpgradeWithKubeadm.Params]) -> None:
    """Raise Refused if kubeadm would start etcd on stale data. Somebody may have restored etcd since the preflight."""
    hosts = {name: packages.host_facts(reader, name) for name in step.params.control_planes}
    misplaced = static_pods.data_dir_mismatches(reader, hosts, reader.kubeadm_configuration())
    if step.node in misplaced:
        text, remedy = misplaced[step.node]
        raise Refused(f"{step.node}: {text}", remedy=f"{remedy}\nthen resume")


def is_only_control_plane(step: Step[Any]) -> bool:
    """Return whether the API goes down when the step restarts its node's API server or etcd."""
    return tuple(step.params.control_planes) == (step.node,)


def announce_api_downtime(step: Step[Any], run: StepContext) -> None:
    """Have the progress display show API errors as expected until the step ends."""
    if is_only_control_plane(step):
        run.emit("step.progress", api_down=True)


def _block_on_emulation(step: Step[UpgradeWithKubeadm.Params], components: Iterable[str]) -> Blocked:
    wanted = f"--emulated-version={step.params.emulated}" if step.params.emulated else "no --emulated-version"
    return Blocked(
        f"{step.node}: kubeadm has finished, but {', '.join(components)} should have {wanted}",
        f"fix --patches and the manifests in /etc/kubernetes/manifests on {step.node}, then resume",
    )


def _mirror_pod_problem(reader: ClusterReader, node: str) -> str:
    """Return the static pods whose mirror pods are outdated; "" if there are none, or the host is unreachable."""
    # kubeadm reads the hash of a mirror pod, replaces the manifest, and waits until the hash is another one. After a
    # rollback, an outdated mirror pod may already have the hash of the new manifest: kubeadm would wait five
    # minutes and fail. Source: kubeadm 1.36, `apiclient.WaitForStaticPodHashChange`; also observed on a real cluster.
    try:
        outdated = static_pods.outdated_static_pods(reader, node)
    except HostError:
        return ""
    return f"static pods or their mirror pods are out of date: {', '.join(outdated)}" if outdated else ""


def kubeadm_command(step: Step[UpgradeWithKubeadm.Params]) -> list[str]:
    """Return the command line of kubeadm."""
    accept = [f"--ignore-preflight-errors={','.join(step.params.accept)}"] if step.params.accept else []
    version = packages.target_version(step)
    options = step.params.options
    if version.major_minor < (1, 22):  # Source: kubeadm 1.21, `cmd/options/constant.go`
        options = tuple(re.sub("^--patches=", "--experimental-patches=", option) for option in options)
    if step.params.mode == "node":
        return ["kubeadm", "upgrade", "node", *accept, *options]
    prerelease = [] if version.released else ["--allow-experimental-upgrades"]
    return ["kubeadm", "upgrade", "apply", "--yes", *prerelease, *accept, *options, str(version)]


def describe_outdated(facts: StaticPodVersions, wanted: Mapping[str, str]) -> list[str]:
    """Return a label such as `etcd v3.5.21` for each component whose manifest or process has the wrong version."""
    running_versions = facts.running_versions
    wrong_manifests = mismatched_manifests(facts, wanted)
    return [
        f"{name} {running_versions.get(name, 'not running')}"
        for name, tag in wanted.items()
        if name in wrong_manifests or not _runs_image(facts, name, tag)
    ]


def mismatched_manifests(facts: StaticPodVersions, wanted: Mapping[str, str]) -> list[str]:
    """Return the components whose manifest has the wrong version."""
    return [name for name in wanted if not _is_same_version(name, facts.manifest_versions.get(name, ""), wanted[name])]


def _runs_image(facts: StaticPodVersions, component: str, tag: str) -> bool:
    running = facts.running_versions.get(component, "")
    # etcd's version may differ from its tag. Until the job has restarted it, a difference means that it is outdated.
    if component == "etcd" and running and facts.succeeded:
        return matches_image_tag(parse(tag), parse(running))
    return _is_same_version(component, running, tag)


def _is_same_version(component: str, version: str, tag: str) -> bool:
    if component == "etcd":  # its tag includes a build number: `3.6.8-0`
        return version.partition("-")[0] == tag.partition("-")[0]
    return version == tag


def _earlier_attempt(facts: StaticPodVersions) -> str:
    ended = f"the last attempt failed with exit code {facts.rc}" if facts.rc else "the last attempt succeeded"
    attempts = {
        "running": "kubeadm is already running",
        "vanished": "the last attempt was interrupted",
        "late": "the last attempt timed out",
        "ended": ended,
    }
    return f" ({attempts[facts.job_state]})" if facts.job_state in attempts else ""


def _server_versions(reader: ClusterReader, control_planes: Iterable[str]) -> dict[str, str]:
    """Return each node's API server version: the older of manifest and process, or "" if it has neither."""
    return {name: str(packages.host_facts(reader, name).api_server_version or "") for name in control_planes}


def _check_version_skew(
    facts: UpgradeWithKubeadm.Facts, step: Step[UpgradeWithKubeadm.Params], version: Version, work: str
) -> Blocked | None:
    """Return why the version skew policy blocks the upgrade, if it does."""
    # API servers are within one minor version of each other. Workers follow all API servers: `kubeadm upgrade node`
    # takes its settings from the upgraded cluster. Source: Kubernetes "Version Skew Policy".
    for name, text in facts.servers.items():
        server = parse(text)
        if server is None:
            return Blocked(f"{name}: cannot determine the API server's version", f"find out why it is down on {name}")
        if facts.control_plane and abs(server.minor - version.minor) > 1:
            return Blocked(
                f"{step.node}: cannot upgrade to {version} while the API server on {name} is {server}: API servers "
                "must be within one minor version of each other",
                f"first upgrade {name} to within one minor version of {version}",
            )
        if not facts.control_plane and server.major_minor < version.major_minor:
            return Blocked(
                f"{step.node}: cannot upgrade a worker to {version} while the API server on {name} is {server}",
                f"upgrade {name} first",
                unblocked_by=step.params.after.get(name, ""),
                preview_reason=work,
            )
    return None


class KubeletFacts(PackageFacts, frozen=True, kw_only=True):
    """The packages of a host, and its running kubelet."""

    running: str = ""  # its version; "" if it is not running
    replaced: bool = False  # its binary has been replaced since it started


class UpgradeKubelet(Converge):
    """Install kubelet and kubectl, and restart the kubelet."""

    name = "kubelet.upgrade"
    label = "upgrade kubelet"

    class Params(packages.PackagesParams, frozen=True):
        """The kubelet's packages, and the drain that precedes their upgrade."""

        UPGRADES_COMPONENTS = True

        after: dict[str, str]  # control plane node -> the ID of the step that upgrades it
        drain: DrainParams  # the parameters of the node's drain
        drain_step_id: str = msgspec.field(name="drained")  # the ID of the drain step
        close_connections: bool = True  # close connections to an API server or etcd that is shutting down

    class Facts(KubeletFacts, frozen=True, kw_only=True):
        servers: dict[str, str] = {}  # control plane node -> the version of an API server that the kubelet may use
        unschedulable: bool = False
        left: list[str] = []  # the pods that a drain would evict
        crash: str = ""  # why the kubelet that the step has started is not running

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        host = packages.host_facts(reader, step.node)
        pods = classify_pods(reader, step.node, step.params.drain, self.clock.wall()).having(PodAction.EVICT)
        servers = (step.node,) if host.uses_own_api_server else step.params.control_planes
        state = kubelet_state(reader, step)
        crashes = self.tools.shared(CrashWatch, self.clock)
        crash = crashes.observe(reader, step, NODE_COMPONENTS) if state.job_succeeded and not state.running else None
        if crash and crash.is_permanent:
            raise crash.error(step.node)
        return self.Facts(
            **msgspec.structs.asdict(state),
            crash=crash.problem if crash else "",
            servers=_server_versions(reader, servers),
            unschedulable=reader.node(step.node).unschedulable,
            left=[verdict.pod.key for verdict in pods if not ignores_cordon(verdict.pod)],
        )

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        """Blocked if the kubelet would be newer than an API server, or the node is not drained."""
        version = packages.target_version(step)
        held_packages = packages.held_before(facts, step, history)
        problem = packages.package_problem(facts, tuple(step.params.packages), version, held_packages)
        if not problem and facts.running == str(version) and not facts.replaced:
            return Done(f"{version} is running")
        work = facts.crash or describe_switch("kubelet", facts.running, version)
        return _check_kubelet_skew(facts, step, version, work) or _check_drained(facts, step, work) or Needed(work)

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        # Both scripts restart the kubelet after the installation. Only the first also closes stale connections.
        restart_script = INSTALL_RESTART_AND_CLOSE if step.params.close_connections else INSTALL_AND_RESTART
        install_and_restart(writer, step, facts, run, command=packages.source_of(facts).install_script(restart_script))


def _check_kubelet_skew(
    facts: UpgradeKubelet.Facts, step: Step[UpgradeKubelet.Params], version: Version, work: str
) -> Blocked | None:
    for name, text in facts.servers.items():
        server = parse(text)
        if server is None or server.major_minor < version.major_minor:
            return Blocked(
                f"{step.node}: kubelet {version} would be newer than {name}'s API server ({text or 'unknown'})",
                f"upgrade {name} first",
                unblocked_by=step.params.after.get(name, ""),
                preview_reason=work,
            )
    return None


def _check_drained(facts: UpgradeKubelet.Facts, step: Step[UpgradeKubelet.Params], work: str) -> Blocked | None:
    if not facts.unschedulable:
        reason = f"{step.node} is no longer cordoned"
    elif facts.left:
        reason = f"{step.node} is not drained; still running: {names(facts.left)}"
    else:
        return None
    return Blocked(
        reason,
        "resume the run to cordon and drain the node again",
        unblocked_by=step.params.drain_step_id,
        preview_reason=work,
    )


def kubelet_state(reader: ClusterReader, step: Step[Any]) -> KubeletFacts:
    """Read the step's packages, the status of its command, and which kubelet runs."""
    host = packages.host_facts(reader, step.node)
    state = msgspec.structs.asdict(packages.package_state(reader, step))
    return KubeletFacts(**state, running=str(host.running_kubelet_version or ""), replaced=host.kubelet_binary_replaced)


def install_and_restart(
    writer: ClusterWriter, step: Step[Any], facts: KubeletFacts, run: StepContext, *, command: str, remedy: str = ""
) -> None:
    """Install the step's packages. If that restarts an etcd member, first wait until quorum does not depend on it."""
    # The first start of a kubelet with another minor version restarts static pods.
    running = parse(facts.running)
    if running is None or running.major_minor != packages.target_version(step).major_minor:
        wait_until_member_may_restart(writer, step, facts.job_state, run)
        announce_api_downtime(step, run)
    run.guard()
    packages.install(writer, step, facts, run, install_script=command, remedy=remedy)


def describe_switch(component: str, running: str, target: object) -> str:
    """Describe a component's pending change of version. `running` is "" while it is down."""
    return f"{component} {running} to {target}" if running else f"{component} {target} is not running yet"
