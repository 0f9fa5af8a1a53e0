"""Read what every upgrade's preflight checks need, whether the components are static pods or services."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial

from orchestrator.cli.node_selection import known_nodes
from orchestrator.cluster.connection import Connection
from orchestrator.cluster.facts import queries
from orchestrator.cluster.facts.host import HostFacts, parse_api, parse_clock, parse_host
from orchestrator.cluster.facts.sections import sections
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.commands.upgrade.preflight import removed_apis
from orchestrator.commands.upgrade.preflight.facts import Situation
from orchestrator.engine.parallel import attempt_all, run_all
from orchestrator.engine.plan import Plan
from orchestrator.errors import BadUsage, OrchestratorError
from orchestrator.kube.metrics import requested_deprecated_apis
from orchestrator.kube.model import FieldManagerUse, Node
from orchestrator.kube.versions import UpgradePath, Version, is_version, parse
from orchestrator.maintenance.drain.forecast.survey import survey_plan
from orchestrator.maintenance.drain.rules.classification import classify_pods
from orchestrator.maintenance.drain.rules.filters import PodAction
from orchestrator.maintenance.drain.rules.params import DrainParams
from orchestrator.maintenance.etcd.members import EtcdFacts


@dataclass(frozen=True, slots=True)
class HostSurvey:
    """The facts collected from a cluster's hosts."""

    nodes: tuple[Node, ...]
    hosts: Mapping[str, HostFacts]  # reachable hosts
    clocks: Mapping[str, float]  # host -> seconds that its clock is ahead of this machine's
    unreachable: Mapping[str, OrchestratorError]  # node -> why its host is unreachable


def survey_hosts(app: Connection, nodes: tuple[Node, ...]) -> HostSurvey:
    """Collect facts from the hosts of all nodes."""

    def read(node: Node) -> tuple[HostFacts, float]:
        host = parse_host(node.name, app.reader.ask(node.name, queries.EXAMINE))
        return replace(host, layout=app.reader.layout(node.name)), read_clock(app, node.name)

    hosts: dict[str, HostFacts] = {}
    clocks: dict[str, float] = {}
    unreachable = {}
    for outcome in attempt_all(nodes, read):
        name = outcome.item.name
        if outcome.value:
            hosts[name], clocks[name] = outcome.value
        if outcome.error:
            unreachable[name] = outcome.error
    return HostSurvey(nodes, hosts, clocks, unreachable)


def read_clock(app: Connection, host: str) -> float:
    """Return how far a host's clock is ahead. The connection must already be open, to keep latency low."""
    before = app.clock.wall()
    answer = app.reader.ask(host, queries.CLOCK)
    return parse_clock(host, answer, (before, app.clock.wall()))


def select_hosts(known: tuple[str, ...], names: Sequence[str]) -> tuple[str, ...]:
    """Return the named hosts in the order of `known`; all hosts if there are no names."""
    chosen = known_nodes(names, known)  # raises BadUsage for an unknown name
    return tuple(name for name in known if name in chosen) if names else known


def parse_target(to: str, current: Version) -> Version:
    """Parse `--to`. Without one, the target is the next minor version."""
    if not to:
        return Version(current.major, current.minor + 1, 0)
    wanted = parse(to)
    if wanted is None or not is_version(to):
        raise BadUsage(f'invalid --to "{to}"', remedy="use a minor or patch version, such as 1.37 or 1.37.2")
    return wanted


def read_situation(
    app: Connection, survey: HostSurvey, plan: Plan, control_planes: Sequence[str], current: Version, path: UpgradePath
) -> Situation:
    """Read the health of the API servers, what the plan's drains would do, and who uses removed APIs.

    The other fields depend on how the cluster is installed, so the caller fills them in.
    """
    reader = app.reader
    now = app.clock.wall()
    target = path[-1].to if path else None
    refused_pods = {}
    for step in plan.steps_of(DrainParams):
        pods = classify_pods(reader, step.node, step.params, now)
        refused = pods.having(PodAction.REFUSE)
        # With `--wait-for-jobs`, the pods in `pods.jobs` finish before the drain, so they do not block it.
        refused_pods[step.node] = {each.pod.key: each.reasons for each in refused if each.pod.key not in pods.jobs}
    drain_survey = survey_plan(reader, plan, now)
    facts = drain_survey.facts
    return Situation(
        nodes=survey.nodes,
        hosts=survey.hosts,
        clocks=survey.clocks,
        unreachable={name: (str(err), err.remedy) for name, err in survey.unreachable.items()},
        api_problems=run_all(control_planes, partial(_api_problem, reader)),
        pods=facts.pods,
        budgets=facts.budgets,
        # The forecast can do without workloads, but health checks cannot: read them again to raise the error.
        workloads=reader.workloads() if "workloads" in facts.unread else facts.workloads,
        forecast=drain_survey.forecast,
        refused_pods=refused_pods,
        deprecated_requests=_deprecated_apis(reader, control_planes),
        removed_api_uses=_removed_api_uses(reader, current, target) if target else (),
        unreadable_objects=_unreadable_objects(reader, current, target) if target else (),
        hops=path,
        now=now,
        # Left to the caller:
        upgrading=(),
        etcd=EtcdFacts(),
        available_packages={},
        kubeadm_checks={},
        configuration="",
    )


def _removed_api_uses(reader: ClusterReader, current: Version, to: Version) -> tuple[FieldManagerUse, ...] | None:
    """Find who wrote objects in API versions that the upgrade removes; None if this user may not list them."""
    return reader.field_manager_uses(removed_apis.apis_removed_between(current, to))


def _unreadable_objects(
    reader: ClusterReader, current: Version, to: Version
) -> tuple[tuple[removed_apis.RemovedFeature, int], ...] | None:
    """Count objects that the new version cannot read; None if this user may not see the counts."""
    kinds = removed_apis.unreadable_kinds(current, to)
    counts = reader.object_counts() if kinds else {}
    if counts is None:
        return None
    return tuple((kind, counts[kind.name]) for kind in kinds if counts.get(kind.name))


def _deprecated_apis(reader: ClusterReader, control_planes: Sequence[str]) -> tuple[str, ...] | None:
    """Return the deprecated APIs that clients requested from any API server; None if no API server reports them."""

    def ask(name: str) -> tuple[str, ...]:
        answer = sections(reader.ask(name, queries.DEPRECATED_API_REQUESTS))["requested"]
        return requested_deprecated_apis("\n".join(section.text for section in answer))

    answers = [outcome.value for outcome in attempt_all(control_planes, ask) if outcome.value is not None]
    through_kubeconfig = reader.deprecated_apis_in_use()
    if through_kubeconfig is not None:
        answers.append(through_kubeconfig)
    return tuple(sorted(set().union(*answers))) if answers else None


def _api_problem(reader: ClusterReader, name: str) -> str:
    try:
        problem, _version = parse_api(reader.ask(name, queries.API, queries.CHECK_ONCE))
    except OrchestratorError as err:
        return str(err)
    return problem
