"""Check before a run changes anything that it has the binaries it calls, and that its health checks can pass.

After its restarts, a run waits for heartbeats: kubelets and leaders renewing their Leases. It reads them with kubectl
and admin.conf on one control plane node, the `source`, because the user's own credentials may not work.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from datetime import datetime

from orchestrator.accepting import accept_flag
from orchestrator.cluster.facts.sections import sections
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.commands.certificates import hints, queries
from orchestrator.commands.certificates.cluster_steps import parse_pairs
from orchestrator.commands.certificates.facts import ADMIN_CONF, HostCertificates
from orchestrator.commands.certificates.steps import RestartComponents, api_server_responds
from orchestrator.engine.parallel import run_all
from orchestrator.engine.plan import Plan, Step
from orchestrator.errors import FactUnreadable, HostError, Refused
from orchestrator.kube.permissions import LEADERS
from orchestrator.maintenance.etcd.members import NOSPACE, EtcdFacts
from orchestrator.maintenance.etcd.quorum import read_members, why_not_restart
from orchestrator.messages import suggest
from orchestrator.messages.text import names
from orchestrator.output.text import short_duration

#: The values of `--accept`.
ETCD_ALARM = "etcd-alarm"
UNVERIFIED = "unverified"
STALE_PODS = "stale-pods"
NO_CROSS_SIGNING = "no-cross-signing"
#: A leader renews its lease every few seconds. This also allows for an election, and for clocks that differ.
MAX_LEASE_AGE_S = 300.0
#: What install_files.sh and restart.sh call. iptables is optional: it only redirects clients during a restart.
_BINARIES = ("awk", "base64", "chown", "flock", "readlink", "sync", "systemctl", "tail", "timeout")


def read_etcd(reader: ClusterReader, control_planes: Sequence[str]) -> EtcdFacts:
    """Return the members of etcd; none if they cannot be read."""
    try:
        return read_members(reader, control_planes)
    except (FactUnreadable, HostError):
        return EtcdFacts()


def check_alarms(etcd: EtcdFacts, *, accepted: bool) -> list[str]:
    """Refuse while etcd is out of space. If that is `accepted`, return a warning instead."""
    # Source: etcd, "Maintenance", "Space quota": the cluster then only accepts reads and deletes. Leases are writes.
    if not any(alarm.startswith(NOSPACE) for alarm in etcd.alarms):
        return []
    problem = f"etcd has the {NOSPACE} alarm, so it rejects the heartbeats that the run waits for"
    remedy = f"to clear the alarm: {suggest.orchestrator('etcd disarm')}"
    if accepted:
        return [f"{problem}\n{remedy}"]
    raise Refused(problem, remedy=remedy, with_flags=[accept_flag(ETCD_ALARM)])


def check_can_verify_nodes(
    reader: ClusterReader, source: HostCertificates, *, run_repairs_api_access: bool, offers_accept: bool
) -> None:
    """Refuse if the run could not verify that the nodes come back, with kubectl on the node `source`.

    With `offers_accept`, the error suggests `--accept Unverified`, which only `renew` has.
    """
    flags = [accept_flag(UNVERIFIED)] if offers_accept else []
    if not reader.layout(source.node).kubectl:
        raise Refused(
            f"{source.node} has no kubectl, which is needed to verify that the nodes come back",
            remedy=f"install kubectl on {source.node}: https://kubernetes.io/docs/tasks/tools/",
            with_flags=flags,
        )
    if run_repairs_api_access:  # the API server or admin.conf cannot work yet
        return
    if api_error := sections(reader.ask(source.node, queries.HEARTBEATS)).text("broken"):
        admin = source.file(ADMIN_CONF)
        expired = admin is not None and not admin.first.is_valid(source.clock)
        remedy = f"make this work on {source.node}: kubectl --kubeconfig {ADMIN_CONF} get nodes,leases -A"
        raise Refused(
            f"{source.node}: cannot verify with admin.conf that the nodes come back: {api_error}",
            remedy=hints.renew(source.node) if expired else remedy,
            with_flags=flags,
        )


def check_leaders(reader: ClusterReader, source: HostCertificates) -> None:
    """Refuse if the controller manager or the scheduler is down. `renew` skips this: it may repair them."""
    leases = parse_pairs(sections(reader.ask(source.node, queries.HEARTBEATS)), "leaders")
    for component in LEADERS:
        renewed = leases.get(component, "")
        if not renewed[:1].isdigit():  # there is no lease, or kubectl has printed `<no value>`
            continue
        age_s = source.clock - datetime.fromisoformat(renewed).timestamp()
        if age_s > MAX_LEASE_AGE_S:
            describe = suggest.kubectl("describe pods -n kube-system -l", f"component={component}")
            raise Refused(
                f"{component} has not renewed its lease for {short_duration(age_s)}, "
                "and each phase needs it to be running",
                remedy=f"to find out why: {describe}\nif its certificate has expired: {hints.renew()}",
            )


def check_restarts(reader: ClusterReader, plan: Plan) -> None:
    """Refuse if a host lacks what its restart needs, or if the first API server must not restart."""
    restarts = list(plan.steps_of(RestartComponents.Params))
    if not restarts:
        return
    control_planes = restarts[0].params.control_planes
    nodes = dict.fromkeys(step.node for step in restarts)
    problems = run_all(nodes, lambda node: _host_problems(reader, node, control_planes))
    if faulty := [node for node in nodes if problems[node]]:
        raise Refused(
            "\n".join(f"{node}: {', '.join(problems[node])}" for node in faulty),
            remedy=f"fix that on {names(faulty)}, and repeat the command",
        )
    _check_first_restart(reader, restarts[0])


def _host_problems(reader: ClusterReader, node: str, control_planes: Collection[str]) -> list[str]:
    binaries = list(_BINARIES)
    if node in control_planes and not reader.layout(node).kubectl:
        binaries.append("curl")  # queries /readyz instead of kubectl
    answer = sections(reader.ask(node, queries.HOST_CHECK, *binaries))
    problems = []
    for part in answer.get("missing", ()):
        binary = part.fields[0]
        alternatives = "kubectl or curl" if binary == "curl" else binary
        problems.append(f"{alternatives} is not installed")
    problems += [f"{part.fields[0]} is read-only" for part in answer.get("read-only", ())]
    if answer.text("kubelet") != "loaded":
        problems.append(f"systemd cannot start kubelet.service ({answer.text('kubelet') or 'no response'})")
    return problems


def _check_first_restart(reader: ClusterReader, step: Step[RestartComponents.Params]) -> None:
    """Check now what the first restart will check. Later restarts may depend on what earlier ones repair."""
    params = step.params
    if not params.peers:  # no other API server is expected to take over
        return
    if not api_server_responds(reader, step.node):  # it is already down, so its restart affects no client
        return
    others = [node for node, _ in params.peers]
    if not any(api_server_responds(reader, node) for node in others):
        raise Refused(
            f"the API server on {step.node} has to restart, but no other API server is ready",
            remedy=f"repair {names(others)}, or accept API downtime and continue without them",
            with_flags=[f"--skip-node {node}" for node in others],
        )
    if params.keep_etcd_running:  # so the quorum is not at risk
        return
    if len(params.control_planes) < 3:  # etcd cannot keep its quorum anyway
        return
    if why := why_not_restart(reader, step.node, params.control_planes):
        raise Refused(f"etcd on {step.node} has to restart, but {why}", remedy=suggest.orchestrator("etcd status"))
