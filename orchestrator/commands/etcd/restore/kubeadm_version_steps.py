"""Keep the running version in kubeadm's ClusterConfiguration, if the snapshot predates an upgrade or a trial.

A restore does not change the binaries that run. With the snapshot's version in the ConfigMap `kubeadm-config`,
`kubeadm upgrade node` and `kubeadm join --control-plane` would install that one.
Source: kubeadm, `FetchInitConfigurationFromCluster`.

In a trial, the new binaries emulate the previous minor version.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from orchestrator.cluster.facts.emulation import configured_trial, with_emulation
from orchestrator.cluster.facts.kubeadm import with_version
from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.commands.etcd.restore.kubeadm_config import read_configuration, require_configuration
from orchestrator.engine.actions import Converge, StepContext
from orchestrator.engine.plan import Decision, Done, History, Needed, Step, StepFacts
from orchestrator.kube.versions import minor, parse
from orchestrator.maintenance.etcd.hosts import EtcdHost
from orchestrator.maintenance.kubeadm.components.kubeadm_config import configured_version, write_cluster_configuration
from orchestrator.maintenance.kubeadm.components.static_pod_steps import HostParams
from orchestrator.messages import suggest


def plan_version(
    reader: ClusterReader, hosts: Mapping[str, EtcdHost], configuration: str
) -> tuple[KeepKubeadmVersion.Params | None, list[str]]:
    """Return the step that a snapshot with this ClusterConfiguration needs, if any, and warnings."""
    api_server_hosts = [host for host in hosts.values() if host.api_server_etcd_urls]
    # An API server with a systemd unit is not managed by kubeadm.
    static_pod_hosts = [host for host in api_server_hosts if "kube-apiserver" not in host.units]
    step_params = _params_for_running_version(static_pod_hosts)
    if step_params is None or not step_params.differs_from(configuration):
        return None, []
    running = str(step_params)  # the version, and what it emulates
    warning = f"the control plane stays at {running}, but kube-proxy and CoreDNS revert to the snapshot's versions"
    if reader.layout(static_pod_hosts[0].node).kubectl:  # the step needs kubectl on the host
        return step_params, [warning]
    edit = suggest.kubectl("-n kube-system edit configmap kubeadm-config")
    return None, [f"{warning}; afterwards, set the running version with `{edit}`"]


def _params_for_running_version(servers: Sequence[EtcdHost]) -> KeepKubeadmVersion.Params | None:
    """Return what the API servers run, if they all agree."""
    binary_versions = {host.api_server_version for host in servers}
    emulated_versions = {host.trial.emulated if host.trial else None for host in servers}
    if len(binary_versions) != 1 or len(emulated_versions) != 1:
        return None  # an upgrade is in progress, and sets the version when it continues
    version = servers[0].api_server_version
    trial = servers[0].trial
    if version is None:
        return None
    if trial is None:
        return KeepKubeadmVersion.Params(version=str(version))
    return KeepKubeadmVersion.Params(version=str(version), emulated=minor(trial.emulated), since=trial.since)


def _emulated_minor(configuration: str) -> str:
    trial = configured_trial(configuration)
    return minor(trial.emulated) if trial else ""


class KeepKubeadmVersion(Converge):
    """Write the running version and trial into the restored ClusterConfiguration."""

    name = "restore.version"
    label = "keep the running version in kubeadm-config"

    class Params(HostParams, frozen=True, kw_only=True):
        """What the control plane runs."""

        version: str
        emulated: str = ""  # the minor version that a trial emulates; "" without a trial
        since: float | None = None  # the start of that trial, in seconds since the epoch

        def __str__(self) -> str:
            return f"{self.version}, emulating {self.emulated}" if self.emulated else self.version

        def differs_from(self, configuration: str) -> bool:
            """Return whether a ClusterConfiguration has a different version or trial. False if it has no version."""
            version = parse(configured_version(configuration))
            if version is None:
                return False
            return version != parse(self.version) or _emulated_minor(configuration) != self.emulated

    class Facts(StepFacts, frozen=True, kw_only=True):
        stale: bool  # kubeadm-config has another version, or cannot be read

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        configuration = read_configuration(reader, step.node)
        return self.Facts(stale=configuration is None or step.params.differs_from(configuration))

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        is_preview = not history.has_started  # a preview reads the current data, not the restored data
        if facts.stale or is_preview:
            return Needed(f"set the version in kubeadm-config to {step.params}")
        return Done(f"kubeadm-config has {step.params}")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        run.guard()
        wanted = step.params
        configuration = with_version(require_configuration(writer, step.node), wanted.version)
        trial_differs = wanted.differs_from(configuration)  # the versions are equal now, so only the trial can differ
        if trial_differs:
            configuration = with_emulation(configuration, wanted.emulated, wanted.since)
        write_cluster_configuration(writer, step.node, configuration)
