"""Steps that turn a fresh host into a node: install, join, label; and the step that undoes them.

A plan claims a host by writing a marker file there, so that a resume or an undo recognizes its own work. The
installation and `kubeadm join` run as jobs: commands on the host that continue if the run is interrupted.
"""

from __future__ import annotations

import hashlib
import json
import secrets
import string
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, NamedTuple
from urllib.parse import urlsplit

import msgspec

from orchestrator.cluster.commands import drop_cached_facts, run_command
from orchestrator.cluster.facts.packages import pattern
from orchestrator.cluster.nodes import find_node
from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.engine.actions import Converge, StepContext
from orchestrator.engine.host import Completed, check_result, plan_directory
from orchestrator.engine.plan import (
    Blocked,
    Decision,
    Done,
    History,
    Needed,
    Step,
    StepEffect,
    StepFacts,
    StepParams,
    recorded,
)
from orchestrator.errors import CommandTimedOut, CommandVanished, OrchestratorError, Refused
from orchestrator.formats.addresses import join_host_port
from orchestrator.kube.model import Pod
from orchestrator.kube.versions import minor
from orchestrator.maintenance.etcd.member_changes import ETCDCTL
from orchestrator.maintenance.etcd.membership import members_of_node, obstacles_to_new_member
from orchestrator.maintenance.etcd.quorum import read_members
from orchestrator.maintenance.kubeadm.api_port import api_port
from orchestrator.maintenance.kubeadm.packages.steps import host_facts, job_status, run_job, target_version
from orchestrator.maintenance.nodes.membership.add import inheritance
from orchestrator.maintenance.nodes.membership.add.facts import (
    CLUSTER,
    KUBELET_FLAGS,
    MACHINE,
    ClusterToJoin,
    HostState,
    NodeRequirements,
    dual_stack_addresses,
    machine_findings,
    parse_cluster,
    parse_flags,
    parse_machine,
)
from orchestrator.maintenance.nodes.membership.add.failures import (
    installation_hint,
    raise_if_apt_needs_password,
    raise_if_join_failed,
)
from orchestrator.maintenance.nodes.membership.add.join_config import (
    JoiningNode,
    hash_ca_public_keys,
    join_configuration,
)
from orchestrator.maintenance.nodes.membership.add.manual_edits import read_manual_edits
from orchestrator.messages import suggest
from orchestrator.output.text import count
from orchestrator.shell import invocation, script
from orchestrator.transport.locate import network_address

SHORT_S = 60.0
#: How many times a booting host is checked. One check waits up to 20 s.
MAX_BOOT_CHECKS = 15

CLAIM = script(__file__, "claim_machine.sh")
PREPARE = script(__file__, "prepare.sh")
JOIN = script(__file__, "join.sh")
UNDO = script(__file__, "undo.sh")
#: These run on a control plane node. Both token scripts can also delete a Node object.
SETTINGS = script(__file__, "collect_settings.sh")
CERTIFICATES = script(__file__, "collect_certificates.sh")
CREATE_TOKEN = script(__file__, "create_token.sh")
DELETE_TOKEN = script(__file__, "delete_token.sh")

_FRESH_HOST_HINT = "use a fresh host; to clean a former node, run `kubeadm reset` and remove /etc/kubernetes"
#: Controllers whose pods do not move. Source: the owner of a static pod's mirror is its node.
_NODE_BOUND_CONTROLLERS = ("DaemonSet", "Node")


class AddParams(StepParams, frozen=True, kw_only=True):
    """The host, and the cluster around it."""

    version: str  # of Kubernetes
    control_plane: bool = False  # the host becomes a control plane node

    @property
    def source_node(self) -> str:
        """The control plane node that provides settings, tokens and certificates."""
        return self.control_planes[0]


def token_id(step: Step[Any]) -> str:
    """Return the ID of the node's bootstrap token. It is deterministic, so resume and undo can delete the token."""
    return hashlib.sha256(f"{step.params.plan}/{step.node}".encode()).hexdigest()[:6]


class PrepareMachine(Converge):
    """Install the container runtime and Kubernetes on a fresh host, with the settings of the cluster's other nodes."""

    name = "machine.prepare"
    label = "prepare the host"

    class Params(AddParams, frozen=True, kw_only=True):
        """The host."""

        files: bool = False  # a later step copies binaries, so no Kubernetes package is installed

    class Facts(StepFacts, frozen=True, kw_only=True):
        claimed: bool = msgspec.field(name="own")  # this plan has claimed the host
        prepared: bool
        occupied: list[str]  # what shows that the host is in use
        enforcing: bool  # SELinux is enforcing
        family: str  # its package manager
        job_state: str = msgspec.field(name="trace")  # the `JobStatus.state` of the installation

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        state = parse_machine(step.node, reader.ask(step.node, MACHINE, step.params.plan))
        return self.Facts(
            claimed=state.claimed,
            prepared=state.prepared,
            occupied=list(state.occupied),
            enforcing=state.enforcing,
            family=state.package_manager,
            job_state=job_status(reader, step).state,
        )

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        """Blocked on a host that is in use."""
        if facts.prepared:
            return Done("installed")
        if not facts.claimed and facts.occupied:
            return Blocked(f"{step.node} is in use: found {', '.join(facts.occupied)}", _FRESH_HOST_HINT)
        software = "the kubelet's unit" if step.params.files else f"Kubernetes {step.params.version}"
        selinux = "; SELinux gets the same mode as on the control plane" if facts.enforcing else ""
        return Needed(f"install containerd and {software}{selinux}", again=True)

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        command = _installation_command(step)
        if facts.job_state != "running":  # a running job already has its files
            if not facts.claimed:
                _check_machine(writer, step)
            run.guard()
            _claim(writer, step)
            _copy_cluster_settings(writer, step)
        done = _rerun_or_await_job(writer, step, command, run)
        raise_if_apt_needs_password(step.node, done, source_node=step.params.source_node)
        check_result(writer.host(step.node), done, remedy=installation_hint(step.node, facts.family, done))


def _installation_command(step: Step[PrepareMachine.Params]) -> Sequence[str]:
    version = target_version(step)
    if step.params.files:
        # `version` is a pattern for packages, and none are installed. `release` is the version of the binaries.
        return invocation(PREPARE, plan=step.params.plan, version="", release=str(version))
    return invocation(PREPARE, plan=step.params.plan, version=pattern(version))


def _copy_cluster_settings(writer: ClusterWriter, step: Step[PrepareMachine.Params]) -> None:
    """Pack the source node's settings, and put the archive where the installation script expects it."""
    params = step.params
    cluster = _read_cluster(writer, step)
    traits = []
    if params.files:
        traits.append("files")  # the host gets binaries instead of packages
    if cluster.cgroupfs:
        traits.append("cgroupfs")  # the kubelets use this cgroup driver
    if cluster.allows_swap:
        traits.append("swap")  # the kubelets tolerate swap
    collect = invocation(SETTINGS, minor=minor(target_version(step)), traits=traits)
    archive = run_command(writer, params.source_node, collect, timeout_s=SHORT_S, private=True).stdout
    _write_private_file(writer, step, f"{plan_directory(params.plan)}/added/cluster.tar", archive)


def _read_cluster(reader: ClusterReader, step: Step[Any]) -> ClusterToJoin:
    """Read the cluster's settings, and whether the step's token and node exist, on the source node."""
    source_node = step.params.source_node
    return parse_cluster(source_node, reader.ask(source_node, CLUSTER, token_id(step), step.node))


def read_machine(reader: ClusterReader, host: str, plan: str, needs: NodeRequirements) -> HostState:
    """Read a host's state, and wait until it has finished booting."""
    # The API's port must be free, unless the user passes `--accept Port-N`: a load balancer may use it on another IP.
    is_accepted = f"port-{needs.api_port}" in map(str.lower, needs.accept)
    extra_ports_to_check = [str(needs.api_port)] if needs.control_plane and not is_accepted else []
    for _ in range(MAX_BOOT_CHECKS):
        state = parse_machine(host, reader.ask(host, MACHINE, plan, *extra_ports_to_check))
        if not state.booting:
            break
    return state


def _check_machine(reader: ClusterReader, step: Step[PrepareMachine.Params]) -> None:
    """Refuse an unsuitable machine. Those from --create-machine could not be checked at planning time."""
    params = step.params
    cluster = _read_cluster(reader, step)
    port = read_api_port(reader, params.source_node)
    # Skip the cgroup and port checks: --accept is not known in this step, and `kubeadm join` repeats both.
    needs = NodeRequirements(
        target_version(step),
        params.control_plane,
        accept=("SystemVerification", f"Port-{port}"),
        installs_binaries=params.files,
        api_port=port,
    )
    nodes = [node.name for node in reader.nodes()]
    machine = read_machine(reader, step.node, params.plan, needs)
    if problem := next(machine_findings(machine, nodes, cluster, needs), None):
        raise Refused(f"{step.node}: {problem.text}", remedy=problem.remedy)


class JoinCluster(Converge):
    """Join the host with kubeadm, using a token that is deleted afterwards.

    A new control plane node gets the shared certificates over this program's connections to both hosts. kubeadm's
    `--upload-certs` would store them in the cluster, and need a second secret.
    """

    name = "machine.join"
    label = "join the cluster"

    class Params(AddParams, frozen=True, kw_only=True):
        """What the new node gets."""

        CHANGES = StepEffect.NODE_CREATED

        RESULT_VERB = "added"  # what the run reports for this node

        taints: tuple[str, ...] = ()  # as `KEY=VALUE:EFFECT` or `KEY:EFFECT`
        accept: tuple[str, ...] = ()  # names of kubeadm's checks that may fail

    class Facts(StepFacts, frozen=True, kw_only=True):
        joining: bool  # kubeadm has been started on the host
        joined: bool
        token_exists: bool = msgspec.field(name="token")
        node_exists: bool = msgspec.field(name="node")
        etcd_problems: list[str] = msgspec.field(name="lacking")  # the etcd members that are not healthy
        job_state: str = msgspec.field(name="trace")  # the `JobStatus.state` of `kubeadm join`

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        params = step.params
        machine = parse_machine(step.node, reader.ask(step.node, MACHINE, params.plan))
        cluster = _read_cluster(reader, step)
        etcd_problems = _read_etcd_membership(reader, step).problems if params.control_plane else ()
        return self.Facts(
            joining=machine.joining,
            joined=machine.joined,
            token_exists=cluster.token_exists,
            node_exists=cluster.node_exists,
            etcd_problems=list(etcd_problems),
            job_state=job_status(reader, step).state,
        )

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        """Blocked while etcd would reject a new member. Done when the node is registered and the token is gone."""
        if facts.joined and facts.node_exists:
            return Needed("delete its token", again=True) if facts.token_exists else Done("joined")
        if facts.joined:
            return Needed("its kubelet has not registered yet")
        name_is_taken = facts.node_exists and not facts.joining
        if name_is_taken:
            return Blocked(f"a node named {step.node} already exists", _FRESH_HOST_HINT)
        if facts.etcd_problems and facts.job_state != "running":
            why = f"etcd cannot accept a new member: {'; '.join(facts.etcd_problems)}"
            return Blocked(why, f"check `{suggest.orchestrator('etcd status')}` and fix etcd, then resume")
        return Needed(f"as a {'control plane node' if step.params.control_plane else 'worker'}", again=True)

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        run.guard()
        try:
            if not facts.joined:
                if facts.job_state != "running":  # a running job already has its files
                    self._prepare_join(writer, step, facts, run)
                    run.guard()
                done = _rerun_or_await_job(writer, step, invocation(JOIN, plan=step.params.plan), run)
                raise_if_join_failed(writer, step.node, done)
        except BaseException:
            with suppress(OrchestratorError):  # the token expires in minutes; `resume` and `undo` also delete it
                _delete_token(writer, step)
            raise
        _delete_token(writer, step)

    def _prepare_join(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        """Create the token, and write kubeadm's configuration to the host's tmpfs."""
        params = step.params
        is_retry = facts.joining
        _claim(writer, step)
        if is_retry:  # kubeadm starts over, and the member's data is gone
            _remove_etcd_members(writer, step, run)
        drop_cached_facts(writer, params.source_node)
        cluster = _read_cluster(writer, step)
        run.guard()
        token = _create_token(writer, step, delete_leftover_node=is_retry)

        flags = read_kubelet_flags(writer, step.node, params.source_node, cluster)
        ca_cert_hashes = hash_ca_public_keys(cluster.ca_pem)
        port = read_api_port(writer, params.source_node)
        node = JoiningNode(
            name=step.node,
            version=target_version(step),
            taints=params.taints,
            ignored_checks=params.accept,
            kubelet_flags=flags,
            control_plane=params.control_plane,
            address=params.address,
            api_port=port,
        )
        join_config = join_configuration(node, token, cluster.endpoint, ca_cert_hashes)
        if params.control_plane:
            _write_control_plane_files(writer, step, join_config)
        else:
            _write_private_file(writer, step, f"{_join_directory(step)}/join.yaml", json.dumps(join_config).encode())


def _join_directory(step: Step[JoinCluster.Params]) -> str:
    return f"/run/orchestrator-{step.params.plan}"


def _create_token(writer: ClusterWriter, step: Step[JoinCluster.Params], *, delete_leftover_node: bool) -> str:
    """Create and return the bootstrap token. The same script can delete the Node object of a failed attempt."""
    secret = "".join(secrets.choice(string.ascii_lowercase + string.digits) for _ in range(16))
    argv = invocation(CREATE_TOKEN, token_id=token_id(step), delete_node=step.node if delete_leftover_node else "")
    run_command(writer, step.params.source_node, argv, stdin=f"{secret}\n".encode(), timeout_s=SHORT_S)
    return f"{token_id(step)}.{secret}"


def _write_control_plane_files(
    writer: ClusterWriter, step: Step[JoinCluster.Params], join_config: dict[str, Any]
) -> None:
    """Complete `join_config` for a control plane node, and write it with static pods, patches and certificates."""
    params = step.params
    ignored_checks = _etcd_directory_checks_to_ignore(writer, step.node)
    inherited = inheritance.read_inheritance(writer, params.control_planes, step.node, params.address)
    edits = read_manual_edits(writer, params.source_node, params.version)
    if problem := edits.lost_encryption:
        raise Refused(problem.text, remedy=problem.remedy)
    patches = edits.patches(network_address(writer.node(params.source_node)), params.address)
    certificates = _pack_certificates(writer, params.source_node, inherited)

    directory = _join_directory(step)
    join_config["nodeRegistration"]["ignorePreflightErrors"] += ignored_checks
    if patches:
        join_config["patches"] = {"directory": f"{directory}/patches"}

    _write_private_file(writer, step, f"{directory}/join.yaml", json.dumps(join_config).encode())
    for name, manifest in inherited.pods.items():
        _write_private_file(writer, step, f"{directory}/pods/{name}", manifest.encode())
    for name, patch in patches.items():
        _write_private_file(writer, step, f"{directory}/patches/{name}", patch.encode())
    # The cluster's keys come last, so that they do not stay on a host because something else has failed.
    _write_private_file(writer, step, f"{directory}/certificates.tar", certificates)


def _etcd_directory_checks_to_ignore(reader: ClusterReader, node: str) -> list[str]:
    # kubeadm requires an empty directory, but a mount point with only lost+found is fine.
    directory, entries = inheritance.read_etcd_directory(reader, node)
    if entries and not inheritance.etcd_directory_problem(node, directory, entries):
        return [inheritance.directory_check(directory)]
    return []


def _pack_certificates(writer: ClusterWriter, source_node: str, inherited: inheritance.Inheritance) -> bytes:
    """Return a tar archive with the shared certificates and keys, and the inherited files."""
    lines = [f"copy {path}\n" for path in inherited.files]
    lines += [f"create {path}\n" for path in inherited.directories]
    stdin = "".join(lines).encode()
    done = run_command(writer, source_node, invocation(CERTIFICATES), stdin=stdin, timeout_s=SHORT_S, private=True)
    return done.stdout


def read_api_port(reader: ClusterReader, source_node: str) -> int:
    """Return the port of a node's API server, which may differ from that of the cluster's load balancer."""
    manifest = host_facts(reader, source_node).manifests.get("kube-apiserver")
    return api_port(manifest.flags if manifest else ())


def read_kubelet_flags(reader: ClusterReader, host: str, source_node: str, cluster: ClusterToJoin) -> dict[str, str]:
    """Return the flags, without dashes, that a new host's kubelet needs to match the one on `source_node`."""
    server = urlsplit(f"//{cluster.endpoint}").hostname or ""
    addresses = dual_stack_addresses(reader.node(source_node))
    flags = parse_flags(reader.ask(host, KUBELET_FLAGS, server, cluster.resolver, *addresses))
    # Source: "Cloud Controller Manager Administration": each kubelet needs it, and the provider gives addresses.
    if "--cloud-provider=external" in host_facts(reader, source_node).kubelet_args:
        return {name: value for name, value in flags.items() if name != "node-ip"} | {"cloud-provider": "external"}
    return flags


class LabelNode(Converge):
    """Set labels. A kubelet may not give itself all of them. Source: Kubernetes, admission plugin NodeRestriction."""

    name = "machine.label"
    label = "set labels"

    class Params(AddParams, frozen=True, kw_only=True):
        """`labels` as `KEY=VALUE`."""

        labels: tuple[str, ...]

    class Facts(StepFacts, frozen=True, kw_only=True):
        labels: list[str]  # as `KEY=VALUE`

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        node = find_node(reader, step.node)
        return self.Facts(labels=[f"{key}={value}" for key, value in node.labels.items()] if node else [])

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        missing = [label for label in step.params.labels if label not in facts.labels]
        return Needed(f"set {', '.join(missing)}") if missing else Done("set")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        run.guard()
        args = ["label", "--overwrite", "node", step.node, *step.params.labels]
        argv = invocation(script(__file__, "run_kubectl.sh"), arguments=args)
        run_command(writer, step.params.source_node, argv, timeout_s=SHORT_S)


class UndoMachine(Converge):
    """Delete the token and the node, and return the host to its previous state."""

    name = "machine.undo"
    label = "clean the host"

    class Params(AddParams, frozen=True):
        """The host."""

        CHANGES = StepEffect.NODE_DELETED

        def data_loss(self) -> str:
            """Return what the step discards."""
            return "what Kubernetes has stored on the host, if it has joined"

    class Facts(StepFacts, frozen=True, kw_only=True):
        claimed: bool = msgspec.field(name="own", default=False)  # the plan has claimed the host
        joining: bool = False  # kubeadm has been started there
        node_exists: bool = msgspec.field(name="node", default=False)
        node_uid: str = ""
        pods: list[str] = msgspec.field(default_factory=list)  # the workloads' pods on the node
        token_exists: bool = msgspec.field(name="token", default=False)

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        params = step.params
        node = find_node(reader, step.node)
        machine = parse_machine(step.node, reader.ask(step.node, MACHINE, params.plan))
        pods = reader.pods_on(step.node).pods if node else ()
        return self.Facts(
            claimed=machine.claimed,
            joining=machine.joining,
            node_exists=node is not None,
            node_uid=node.uid if node else "",
            pods=[pod.key for pod in pods if _needs_eviction(pod)],
            token_exists=_read_cluster(reader, step).token_exists,
        )

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        """Blocked while the node runs workloads."""
        facts_before_undo = recorded(history, step.id, self.Facts) or facts
        owns_node = _owns_node(facts, facts_before_undo)
        own_node_exists = owns_node and facts.node_exists
        has_leftovers = facts.claimed or facts.token_exists or own_node_exists
        if not has_leftovers:
            return Done("the host is clean")
        if owns_node and facts.pods:
            return Blocked(
                f"{step.node} runs {count(len(facts.pods), 'pod')}, such as {facts.pods[0]}",
                f"drain it with `{suggest.orchestrator('drain', step.node, '--ignore-daemonsets')}`, then undo the run "
                "again",
            )
        return Needed("remove what was installed, and the node" if owns_node else "remove what was installed")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        owns_node = _owns_node(facts, run.first_facts(facts))
        run.guard()
        _delete_token(writer, step)
        if owns_node:  # otherwise, a member with this name belongs to another machine
            _remove_etcd_members(writer, step, run)
        timeout_s = step.timeout_s or 0.0  # never None in practice: the undo plan sets one
        argv = invocation(UNDO, plan=step.params.plan)
        remedy = f"fix that on {step.node}, then try again"
        run.guard()
        run_command(writer, step.node, argv, timeout_s=timeout_s, remedy=remedy)
        if owns_node:
            # The Node object goes last, when no kubelet is left that could register it again.
            run.guard()
            _delete_token_and_node(writer, step)


def _owns_node(facts: UndoMachine.Facts, facts_before_undo: UndoMachine.Facts) -> bool:
    """Return whether the Node object and the etcd member, if either exists, are from this join."""
    if facts.joining:
        return True
    # An interrupted undo may have cleaned the host, including its `joining` marker, but not yet deleted the Node.
    is_same_node = facts.node_exists and facts.node_uid == facts_before_undo.node_uid
    return facts_before_undo.joining and is_same_node


def _needs_eviction(pod: Pod) -> bool:
    is_node_bound = pod.mirror or (pod.controller and pod.controller.kind in _NODE_BOUND_CONTROLLERS)
    return not pod.finished and not is_node_bound


class _EtcdMembership(NamedTuple):
    """The etcd cluster, as it concerns a joining node."""

    member_ids: tuple[int, ...]  # of the node's members, such as those from an earlier attempt
    problems: tuple[str, ...]  # why etcd would reject a new member
    is_unknown: bool = False  # etcd runs on the control plane nodes, but none of them could list its members


def _read_etcd_membership(reader: ClusterReader, step: Step[Any]) -> _EtcdMembership:
    facts = read_members(reader, step.params.control_planes)
    if not facts.members and facts.stacked:
        return _EtcdMembership(member_ids=(), problems=("no member responds",), is_unknown=True)
    if not facts.members:  # etcd is external
        return _EtcdMembership(member_ids=(), problems=())
    peer = f"https://{join_host_port(step.params.address, 2380)}"
    member_ids = tuple(member.id for member in members_of_node(facts.members, step.node, [peer]))
    ignored_ids = [f"{member_id:x}" for member_id in member_ids]
    return _EtcdMembership(member_ids, obstacles_to_new_member(facts, ignored_ids))


def _remove_etcd_members(writer: ClusterWriter, step: Step[Any], run: StepContext) -> None:
    """Remove what an attempt to join left in the list of etcd's members."""
    if not step.params.control_plane:
        return
    remedy = f"check `{suggest.orchestrator('etcd status')}`, then try again"
    membership = _read_etcd_membership(writer, step)
    if membership.is_unknown:  # the host is cleaned next, which can cost the quorum if its member still votes
        raise Refused(f"cannot list the etcd members, and {step.node} may be one of them", remedy=remedy)
    for member in membership.member_ids:
        run.guard()
        argv = invocation(ETCDCTL, timeout="20s", arguments=["member", "remove", f"{member:x}"])
        run_command(writer, step.params.source_node, argv, timeout_s=SHORT_S, remedy=remedy, repeatable=False)


def _claim(writer: ClusterWriter, step: Step[Any]) -> None:
    remedy = f"fix that on {step.node}, then try again"
    run_command(writer, step.node, invocation(CLAIM, plan=step.params.plan), timeout_s=SHORT_S, remedy=remedy)


def _rerun_or_await_job(writer: ClusterWriter, step: Step[Any], argv: Sequence[str], run: StepContext) -> Completed:
    """Run the step's command, which survives a broken connection. If it has already exited, start it again."""
    try:
        return run_job(writer, step, argv, run, restart=True)
    except (CommandTimedOut, CommandVanished) as err:
        err.remedy = f"check that {step.node} is up, then resume"
        raise


def _write_private_file(writer: ClusterWriter, step: Step[Any], path: str, content: bytes) -> None:
    writer.host(step.node).write(path, content, mode=0o600, owner="root:root", timeout_s=SHORT_S)


def _delete_token(writer: ClusterWriter, step: Step[Any]) -> None:
    argv = invocation(DELETE_TOKEN, token_id=token_id(step), delete_node="")
    run_command(writer, step.params.source_node, argv, timeout_s=SHORT_S)


def _delete_token_and_node(writer: ClusterWriter, step: Step[Any]) -> None:
    argv = invocation(DELETE_TOKEN, token_id=token_id(step), delete_node=step.node)
    run_command(writer, step.params.source_node, argv, timeout_s=SHORT_S)
