"""Check before a run changes anything that it has the binaries it calls, and that its health checks can pass.

After its restarts, a run waits for heartbeats: kubelets and leaders renewing their Leases. It reads them with kubectl
and admin.conf on one control plane node, the `source`, because the user's own credentials may not work.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from datetime import datetime

from orchestrator.cluster.facts.sections import sections
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.commands.certificates import hints, queries
from orchestrator.commands.certificates.cluster_steps import parse_pairs
from orchestrator.commands.certificates.facts import ADMIN_CONF, HostCertificates
from orchestrator.commands.certificates.steps import RestartComponents, api_server_responds
from orchestrator.engine.parallel import run_all
from orchestrator.engine.plan import Plan, Step
from orchestrator.errors import FactUnreadable, HostError
from orchestrator.kube.permissions import LEADERS
from orchestrator.maintenance.etcd.checks import ETCD_QUORUM
from orchestrator.maintenance.etcd.members import EtcdFacts
from orchestrator.maintenance.etcd.quorum import read_members, why_not_restart
from orchestrator.maintenance.kubeadm.shared_checks import MISSING_BINARY
from orchestrator.maintenance.preflight import CLUSTER, Check, Finding, Severity
from orchestrator.messages import suggest
from orchestrator.messages.text import names
from orchestrator.output.text import short_duration

UNVERIFIED = Check(
    "Unverified",
    Severity.ERROR,
    "kubectl or admin.conf does not work on the node with the CAs, so the run cannot verify that the nodes come back; "
    "only `certificates renew` can accept that, and then does not wait for them",
    also=(Severity.FORBIDDEN,),
)
LEADER_DOWN = Check(
    "LeaderDown", Severity.FORBIDDEN, "the controller manager or the scheduler has not renewed its lease for 5 minutes"
)
CANNOT_RESTART = Check(
    "CannotRestart",
    Severity.FORBIDDEN,
    "a host cannot restart with new certificates: a directory is read-only, or systemd cannot start the kubelet",
)
LAST_API_SERVER = Check(
    "LastApiServer",
    Severity.FORBIDDEN,
    "an API server has to restart, but no other one is ready; `--skip-node` leaves out the others",
)
#: A leader renews its lease every few seconds. This also allows for an election, and for clocks that differ.
MAX_LEASE_AGE_S = 300.0
#: What install_files.sh and restart.sh call. iptables is optional: it only redirects clients during a restart.
_BINARIES = ("awk", "base64", "chown", "flock", "readlink", "sync", "systemctl", "tail", "timeout")


def read_etcd(reader: ClusterReader, control_planes: Sequence[str]) -> EtcdFacts:
    """Return the members of etcd; none if they cannot be read."""
    try:
        return read_members(reader, control_planes)
    except FactUnreadable, HostError:
        return EtcdFacts()


def check_can_verify_nodes(
    reader: ClusterReader, source: HostCertificates, *, run_repairs_api_access: bool, severity: Severity
) -> Iterator[Finding]:
    """Report if the run could not verify that the nodes come back, with kubectl on the node `source`."""
    if not reader.layout(source.node).kubectl:
        yield UNVERIFIED.finding(
            source.node,
            "kubectl is not installed, but is needed to verify that the nodes come back",
            f"install kubectl on {source.node}: https://kubernetes.io/docs/tasks/tools/",
            severity=severity,
        )
        return
    if run_repairs_api_access:  # the API server or admin.conf cannot work yet
        return
    if api_error := sections(reader.ask(source.node, queries.HEARTBEATS)).text("broken"):
        admin = source.file(ADMIN_CONF)
        expired = admin is not None and not admin.first.is_valid(source.clock)
        remedy = f"make this work on {source.node}: kubectl --kubeconfig {ADMIN_CONF} get nodes,leases -A"
        yield UNVERIFIED.finding(
            source.node,
            f"cannot verify with admin.conf that the nodes come back: {api_error}",
            hints.renew(source.node) if expired else remedy,
            severity=severity,
        )


def check_leaders(reader: ClusterReader, source: HostCertificates) -> Iterator[Finding]:
    """Report if the controller manager or the scheduler is down. `renew` skips this: it may repair them."""
    leases = parse_pairs(sections(reader.ask(source.node, queries.HEARTBEATS)), "leaders")
    for component in LEADERS:
        renewed = leases.get(component, "")
        if not renewed[:1].isdigit():  # there is no lease, or kubectl has printed `<no value>`
            continue
        age_s = source.clock - datetime.fromisoformat(renewed).timestamp()
        if age_s > MAX_LEASE_AGE_S:
            describe = suggest.kubectl("describe pods -n kube-system -l", f"component={component}")
            yield LEADER_DOWN.finding(
                CLUSTER,
                f"{component} has not renewed its lease for {short_duration(age_s)}, "
                "and each phase needs it to be running",
                f"to find out why: {describe}\nif its certificate has expired: {hints.renew()}",
            )


def check_restarts(reader: ClusterReader, plan: Plan) -> Iterator[Finding]:
    """Report if a host lacks what its restart needs, or if the first API server must not restart."""
    restarts = list(plan.steps_of(RestartComponents.Params))
    if not restarts:
        return
    control_planes = restarts[0].params.control_planes
    nodes = dict.fromkeys(step.node for step in restarts)
    by_node = run_all(nodes, lambda node: list(_check_host(reader, node, control_planes)))
    findings = [finding for node in nodes for finding in by_node[node]]
    yield from findings
    # Without its binaries, a host cannot be asked about its API server and its etcd member.
    if not any(each.check == MISSING_BINARY.name and each.where in control_planes for each in findings):
        yield from _check_first_restart(reader, restarts[0])


def _check_host(reader: ClusterReader, node: str, control_planes: Collection[str]) -> Iterator[Finding]:
    binaries = list(_BINARIES)
    if node in control_planes and not reader.layout(node).kubectl:
        binaries.append("curl")  # queries /readyz instead of kubectl
    answer = sections(reader.ask(node, queries.HOST_CHECK, *binaries))
    for part in answer.get("missing", ()):
        binary = part.fields[0]
        alternatives = "kubectl or curl" if binary == "curl" else binary
        yield MISSING_BINARY.finding(node, f"{alternatives} is not installed", "install it")
    for part in answer.get("read-only", ()):
        yield CANNOT_RESTART.finding(node, f"{part.fields[0]} is read-only", "make it writable")
    if answer.text("kubelet") != "loaded":
        text = f"systemd cannot start kubelet.service ({answer.text('kubelet') or 'no response'})"
        yield CANNOT_RESTART.finding(node, text, "to find out why, run there: systemctl status kubelet")


def _check_first_restart(reader: ClusterReader, step: Step[RestartComponents.Params]) -> Iterator[Finding]:
    """Check now what the first restart will check. Later restarts may depend on what earlier ones repair."""
    params = step.params
    if not params.peers:  # no other API server is expected to take over
        return
    if not api_server_responds(reader, step.node):  # it is already down, so its restart affects no client
        return
    others = [node for node, _ in params.peers]
    if not any(api_server_responds(reader, node) for node in others):
        yield LAST_API_SERVER.finding(
            step.node,
            "its API server has to restart, but no other API server is ready",
            f"repair {names(others)}, or accept API downtime and continue without them",
            override_flags=tuple(f"--skip-node {node}" for node in others),
        )
        return  # without those nodes, the plan is a different one
    if params.keep_etcd_running:  # so the quorum is not at risk
        return
    if len(params.control_planes) < 3:  # etcd cannot keep its quorum anyway
        return
    if why := why_not_restart(reader, step.node, params.control_planes):
        status = suggest.orchestrator("etcd status")
        yield ETCD_QUORUM.finding(step.node, f"etcd has to restart, but {why}", status, severity=Severity.FORBIDDEN)
