"""The checks of `upgrade plan` that only need the API.

They are used if another tool upgrades the cluster, or if there is no SSH access. Any upgrade drains the nodes, so the
usual checks of nodes and workloads run on a plan that only has drains. The result lists what could not be checked.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

from orchestrator.cluster.connection import Connection
from orchestrator.commands.upgrade import schema
from orchestrator.commands.upgrade.facts import UpgradeFacts
from orchestrator.commands.upgrade.method import maintenance_options
from orchestrator.commands.upgrade.options import UpgradeOptions, parse_target
from orchestrator.commands.upgrade.preflight import applications, cluster, settings
from orchestrator.commands.upgrade.preflight.version_skew import SKEW, SKEW_ON_THE_WAY
from orchestrator.commands.upgrade.survey import read_api_and_workloads
from orchestrator.errors import ApiError
from orchestrator.kube import versions
from orchestrator.kube.managed import managed_cluster
from orchestrator.kube.model import Node
from orchestrator.kube.versions import Component, Stage, Version
from orchestrator.maintenance.drain.forecast.findings import APPLICATIONS_DOWN
from orchestrator.maintenance.preflight import Check, Finding, Severity, finding_list, findings_text, worst_first
from orchestrator.maintenance.rolling.command import read_safeguards
from orchestrator.maintenance.rolling.plan import drains_only
from orchestrator.output.bodies import build
from orchestrator.output.text import bullets

_CHECKS = (cluster.nodes, cluster.pods, settings.apis, *applications.CHECKS)
_UNCHECKED_WITHOUT_HOSTS = (
    "whether the new version is available",
    "the control plane: etcd, certificates, flags and feature gates",
    "the hosts: disk space, packages, the container runtime and the kubelet's configuration",
)


@dataclass(frozen=True, slots=True)
class ApiOnlyPlan:
    """What the API shows about an upgrade."""

    managed_by: str  # the tool or provider that upgrades the cluster; "" if none was detected
    current: str
    target: Version | None  # None if the current version is unknown, or `--to` is an older minor version
    findings: tuple[Finding, ...]
    unchecked: tuple[str, ...]

    def text(self, *, verbose: bool) -> str:
        """Return the screen."""
        target = f" for {versions.minor(self.target)}" if self.target else ""
        findings = [_with_all_names(finding) for finding in self.findings]
        findings_block = findings_text(findings, (), verbose=verbose, can_accept=False) or "No problems were found."
        heading = f"Checked through the API{target}; the cluster runs {self.current or 'an unknown version'}."
        return "\n".join([heading, "", findings_block, "", "Not checked:", *bullets(self.unchecked), ""])

    def document(self) -> schema.UpgradePlan:
        """Return the JSON document."""
        hops = [schema.HopShape(f"v{versions.minor(self.target)}", workers=True)] if self.target else []
        findings = finding_list(self.findings, ())
        # The schema requires these fields, although no upgrade was planned.
        placeholders = {"strategy": "rolling", "strategy_why": "", "behind": [], "steps": []}
        return build(schema.UpgradePlan, self, hops=hops, findings=findings, **placeholders)


def _with_all_names(finding: Finding) -> Finding:
    """Name every workload that goes down, because this screen has no overview that does."""
    if finding.check != APPLICATIONS_DOWN.name:
        return finding
    return replace(finding, text=f"workloads that will have downtime: {', '.join(finding.workloads)}")


def check_through_api(app: Connection, options: UpgradeOptions) -> ApiOnlyPlan:
    """Check the version skew, removed APIs, and what draining the selected nodes would do."""
    nodes = app.reader.nodes()
    managed = managed_cluster(nodes)
    managed_by = managed.name if managed else ""
    server_version_text = app.server_info().version()
    current = versions.parse(server_version_text)
    if current is None:
        return ApiOnlyPlan(
            managed_by,
            server_version_text,
            target=None,
            findings=(),
            unchecked=("anything: the API server's version is unknown",),
        )
    wanted = parse_target(options.to, current)
    is_downgrade = wanted.major_minor < current.major_minor
    target = None if is_downgrade else wanted
    findings = list(_skew(nodes, current, target))
    unchecked = list(_UNCHECKED_WITHOUT_HOSTS)
    if managed:
        unchecked.append("extra nodes that a provider adds during its upgrade")
    requested = [node.name for node in nodes if not options.nodes or node.name in options.nodes]
    selected = tuple(name for name in requested if name not in options.skipped)
    path = (Stage(target, workers=True),) if target else ()
    try:
        facts = UpgradeFacts(nodes=nodes, upgrading=selected, current=current, hops=path)
        facts = read_api_and_workloads(app, facts, drains_only(maintenance_options(options, facts), selected))
        findings += (finding for check in _CHECKS for finding in check(facts))
        findings += read_safeguards(app.reader, options.settings, nodes, max_unavailable=1).findings
    except ApiError as err:
        unchecked.insert(0, f"removed APIs, and what the drains would do: {err}")
    return ApiOnlyPlan(managed_by, server_version_text, target, worst_first(findings), tuple(unchecked))


def _skew(nodes: Sequence[Node], current: Version, target: Version | None) -> Iterator[Finding]:
    """Find kubelets that the API server does not support now, or would not support after its next minor version."""
    parsed = ((node.name, versions.parse(node.kubelet_version)) for node in nodes)
    kubelets = [Component("kubelet", name, version) for name, version in parsed if version]
    unsupported_now = list(_unsupported_kubelets(SKEW, current, kubelets))
    yield from unsupported_now
    if target and target.major_minor > current.major_minor:
        reported_nodes = {finding.where for finding in unsupported_now}
        unreported = [kubelet for kubelet in kubelets if kubelet.node not in reported_nodes]
        next_minor = Version(current.major, current.minor + 1, 0)
        yield from _unsupported_kubelets(SKEW_ON_THE_WAY, next_minor, unreported)


def _unsupported_kubelets(check: Check, server: Version, kubelets: Sequence[Component]) -> Iterator[Finding]:
    for violation in versions.violations([Component("kube-apiserver", "", server), *kubelets]):
        kubelet = violation.part
        text = f"an API server at {versions.minor(server)} does not support kubelet {kubelet.version}"
        remedy = f"first bring the node to {violation.allowed}; see {versions.POLICY}"
        # Always an error: this plan never runs, so nothing is forbidden.
        yield replace(check.finding(kubelet.node, text, remedy), severity=Severity.ERROR)
