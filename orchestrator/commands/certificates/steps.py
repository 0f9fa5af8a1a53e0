"""The steps that change files and restart components, on hosts and on this machine.

They serve a renewal, which has no phase, and a CA replacement, which goes through the phases in `_GOALS`. Until a
replacement ends, its CAs are "staged" in a directory on each control plane node.

`history.has_started` is False in the preview. Earlier steps have not changed anything then, so a step that depends on
them reports Needed.
"""

from __future__ import annotations

import base64
import re
from collections.abc import Iterable, Sequence
from functools import cache, partial
from typing import Any

import msgspec

from orchestrator.cluster.commands import run_command
from orchestrator.cluster.facts.sections import sections
from orchestrator.cluster.protocols import ClusterReader, ClusterWriter, JobId
from orchestrator.commands.certificates import issuing, queries
from orchestrator.commands.certificates.configuration import IssuingPolicy
from orchestrator.commands.certificates.contents import embedded_key, new_contents
from orchestrator.commands.certificates.facts import (
    ADMIN_CONF,
    STAGE_DIRECTORY,
    CaKind,
    CertificateFile,
    FileChange,
    FileEdit,
    HostCertificates,
    PemCertificate,
    Phase,
    StagedReplacement,
    parse_certificates,
    parse_host_certificates,
    parse_replacement,
    replacement_changes,
    trust_bundle_for,
)
from orchestrator.commands.certificates.own_kubeconfig import (
    ADMIN,
    Credential,
    OwnKubeconfig,
    read_context,
    replace_credentials,
)
from orchestrator.engine.actions import Converge, StepContext
from orchestrator.engine.clock import Clock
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
from orchestrator.errors import HostError, Refused
from orchestrator.maintenance.etcd.quorum import wait_until_member_may_restart
from orchestrator.maintenance.kubeadm.site.facts import certificate_readers, paths_in
from orchestrator.maintenance.kubeadm.site.survey import read_pods
from orchestrator.maintenance.poll import poll_until_resolved
from orchestrator.messages import suggest
from orchestrator.messages.text import names
from orchestrator.shell import invocation, script

#: The timeout for reading or writing files on a host.
FILES_S = 120.0
#: How long a restart waits for another API server to serve.
PEER_WAIT_S = 60.0
#: How long a restarted API server has to stay up, so that load balancers notice it.
API_SERVER_STEADY_S = 10
#: How long a restarted kubelet has to stay up.
KUBELET_STEADY_S = 2
_DEFAULT_RESTART_TIMEOUT_S = 600.0

_GOALS = {
    Phase.TRUST: "trust the old and the new CAs",
    Phase.SWITCH: "certificates and keys from the new CAs",
    Phase.PODS: "new tokens and CAs for pods",
    Phase.DROP: "trust only the new CAs",
}


def superseded() -> Blocked:
    """Return the decision for a step of a replacement that another run has taken over."""
    remedy = f"to see what is left: {suggest.orchestrator('certificates')}"
    return Blocked("another run has continued or finished this replacement", remedy)


class CertificateParams(StepParams, frozen=True, kw_only=True):
    """The parameters that all certificate steps share."""

    LOCK_LOCATION = "both"  # the run's lock is in the API and on a host's disk, because API servers restart

    source: str = ""  # the control plane node that has the CAs, and whose API server is queried
    phase: Phase | None = None  # None in a renewal
    policy: IssuingPolicy = IssuingPolicy()

    @property
    def is_renewal(self) -> bool:
        """Whether the step belongs to a renewal, and not to a CA replacement."""
        return self.phase is None

    @property
    def replacement_phase(self) -> Phase:
        """The phase of a step that belongs to a CA replacement; by default, the first."""
        return self.phase or Phase.TRUST


def read_host(reader: ClusterReader, node: str) -> HostCertificates:
    """Read the certificates of a host."""
    # The kubelet also reads files with other extensions, but those are mostly backup copies of manifests.
    static_pods = (pod for pod in read_pods(reader, node) if pod.path.endswith((".yaml", ".yml", ".json")))
    # With these `COMPONENT=PATH` arguments, the query reports which components use each certificate.
    component_paths = [f"{pod.name}={path}" for pod in static_pods for path in paths_in(pod)]
    return parse_host_certificates(node, reader.ask(node, queries.CERTIFICATES, *component_paths))


def read_replacement(reader: ClusterReader, node: str) -> StagedReplacement:
    """Read the replacement that is in progress on a control plane node."""
    return parse_replacement(sections(reader.ask(node, queries.STAGE)))


def api_server_responds(reader: ClusterReader, node: str) -> bool:
    """Return whether a control plane node's API server responds. False if the host is unreachable."""
    try:
        return "serves" in sections(reader.ask(node, queries.SERVES))
    except HostError:
        return False


def is_restart_pending(reader: ClusterReader, node: str) -> bool:
    """Return whether a host's files have changed since its last completed restart."""
    return "pending" in sections(reader.ask(node, queries.PENDING))


def run_script(writer: ClusterWriter, node: str, file: str, /, *, lines: Iterable[str] = (), **arguments: str) -> None:
    """Run one of this directory's scripts. Keys go through `lines`, its standard input."""
    argv = invocation(script(__file__, file), **arguments)
    stdin = "".join(f"{line}\n" for line in lines).encode()
    run_command(writer, node, argv, timeout_s=FILES_S, stdin=stdin, remedy=f"fix the problem on {node}, then resume")


def _read_file(writer: ClusterWriter, node: str, path: str) -> bytes:
    return writer.host(node).read(path, timeout_s=FILES_S)


def _is_current_phase(replacement: StagedReplacement, phase: Phase) -> bool:
    """Return whether the phase is the latest that has begun. Steps of an earlier one would revert the hosts."""
    begun = [each for each in Phase if each in replacement.phase_starts]
    return bool(begun) and begun[-1] == phase


def _read_current_ca(writer: ClusterWriter, source: str, path: str) -> issuing.Issuer:
    certificates = parse_certificates(_read_file(writer, source, path).decode(errors="replace"))
    if not certificates:
        raise Refused(f"{source}: {path} contains no certificate", remedy="restore the file, then resume")
    key_path = re.sub(r"\.crt$", ".key", path)
    return issuing.load_issuer(certificates[0], _read_file(writer, source, key_path), f"{key_path} on {source}")


def _read_staged_ca(writer: ClusterWriter, source: str, ca: CaKind) -> issuing.Issuer:
    certificate = read_replacement(writer, source).certificate(ca, "new")
    key_path = f"{STAGE_DIRECTORY}/{ca.staged_key_file}"
    return issuing.load_issuer(certificate, _read_file(writer, source, key_path), f"{key_path} on {source}")


def _read_staged_files(writer: ClusterWriter, source: str) -> dict[str, bytes]:
    """Return name -> content of the staged files. The query only reports hashes of private keys, so read those."""
    staged = read_replacement(writer, source)
    public_files = {name: text.encode() for name, text in staged.pems.items()}
    private_keys = {name: _read_file(writer, source, f"{STAGE_DIRECTORY}/{name}") for name in staged.key_hashes}
    return public_files | private_keys


class BeginPhase(Converge):
    """Record on a control plane node that a phase begins. The first phase also stages the new CAs there."""

    name = "certificates.begin"
    label = "begin the next phase"

    class Params(CertificateParams, frozen=True, kw_only=True):
        """The phase that begins."""

        NEEDS_CONFIRMATION = True  # ask the user, even if only one node changes

        create: tuple[CaKind, ...] = ()  # the CAs that this step creates

    class Facts(StepFacts, frozen=True, kw_only=True):
        begun_phases: list[str] = msgspec.field(name="began")  # on the step's node
        source_has_new_cas: bool = msgspec.field(name="staged")
        matches_source: bool = msgspec.field(name="same")  # the step's node has the same new CAs, or none

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        on_node = read_replacement(reader, step.node)
        on_source = read_replacement(reader, step.params.source)
        matches_source = not on_node.key_hashes or on_node.key_hashes == on_source.key_hashes
        return self.Facts(
            begun_phases=sorted(on_node.phase_starts),
            source_has_new_cas=bool(on_source.cas),
            matches_source=matches_source,
        )

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        """Done when the host has recorded the phase."""
        phase = step.params.replacement_phase
        create = step.params.create
        if not facts.matches_source:
            return Blocked(
                f"the new CAs on {step.node} differ from those on {step.params.source}",
                f"if no run has used them, on {step.node}: rm -r {STAGE_DIRECTORY}",
            )
        if phase in facts.begun_phases:
            return Done(_GOALS[phase])
        new_cas_are_available = facts.source_has_new_cas or bool(create)
        if history.has_started and not new_cas_are_available:
            return superseded()
        return Needed(f"create {', '.join(create)}" if create else _GOALS[phase])

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        run.guard()
        files = {}
        if not facts.source_has_new_cas:
            if not step.params.create:
                blocked = superseded()
                raise Refused(blocked.why, remedy=blocked.remedy)
            files = self._create_cas(writer, step.params, run.clock.wall())
        elif not facts.begun_phases:  # this node's first phase: copy the CAs from the source
            files = _read_staged_files(writer, step.params.source)
        lines = (f"{name} {base64.b64encode(content).decode()}" for name, content in files.items())
        run_script(writer, step.node, "create_stage.sh", phase=str(step.params.phase), lines=lines)

    def _create_cas(self, writer: ClusterWriter, params: BeginPhase.Params, now: float) -> dict[str, bytes]:
        source = read_host(writer, params.source)
        files: dict[str, bytes] = {}
        for ca in params.create:
            if ca is CaKind.SERVICE_ACCOUNTS:
                files |= issuing.next_token_key(source.token_keys, params.policy)
            else:
                old = _read_current_ca(writer, source.node, source.in_pki(ca.public_file))
                files |= issuing.next_ca(ca, old, now, params.policy)
        return files


class Renewal(msgspec.Struct, frozen=True):
    """A certificate that is renewed."""

    path: str
    fingerprint: str  # of the old certificate
    #: The path of the CA on the source node; "" if the kubelet creates the new certificate itself.
    ca_path: str = msgspec.field(name="authority")


class WriteFiles(Converge):
    """Replace certificates, keys and kubeconfigs on a host."""

    name = "certificates.write"
    label = "write certificates"

    class Params(CertificateParams, frozen=True, kw_only=True):
        """The certificates to renew, or the phase of a replacement."""

        NEEDS_CONFIRMATION = True  # ask the user, even if only one node changes

        renewals: tuple[Renewal, ...] = ()
        #: Paths, each with the names that its certificate gains.
        added_names: tuple[tuple[str, tuple[str, ...]], ...] = ()

    class Facts(StepFacts, frozen=True, kw_only=True):
        files: list[str] | None  # those that have to change, or None if the replacement is in another phase

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        host = read_host(reader, step.node)
        changes = self._remaining_changes(reader, step, host)
        if changes is None:
            return self.Facts(files=None)
        return self.Facts(files=list(dict.fromkeys(host.short_path(change.path) for change in changes)))

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        """Done when no file is left to change."""
        is_in_other_phase = facts.files is None
        if is_in_other_phase:
            return superseded() if history.has_started else Needed(_GOALS[step.params.replacement_phase])
        if facts.files:
            return Needed(names(facts.files, 20), again=True)
        return Done(_GOALS[step.params.phase] if step.params.phase else f"{len(step.params.renewals)} renewed")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        host = read_host(writer, step.node)
        reissuer = _Reissuer(writer, step.params, run.clock)
        files = new_contents(
            host,
            self._remaining_changes(writer, step, host) or (),
            issue=reissuer.renew if step.params.is_renewal else reissuer.issue_from_new_ca,
            read=partial(_read_file, writer, step.node),
            read_key=partial(_read_file, writer, step.params.source),
        )
        lines = [_install_line(path, content) for path, content in files.items()]
        run.guard()
        run_script(writer, step.node, "install_files.sh", plan=step.params.plan, lines=lines)

    def _remaining_changes(
        self, reader: ClusterReader, step: Step[Params], host: HostCertificates
    ) -> Sequence[FileChange] | None:
        """Return what is left to change; None if the replacement is not in the step's phase."""
        if phase := step.params.phase:
            replacement = read_replacement(reader, step.params.source)
            return replacement_changes(host, replacement, phase) if _is_current_phase(replacement, phase) else None
        changes = []
        for renewal in step.params.renewals:
            file = host.file(renewal.path)
            if file and file.first.fingerprint == renewal.fingerprint:
                edit = FileEdit.ISSUE if renewal.ca_path else FileEdit.REMOVE  # the kubelet recreates it
                changes.append(FileChange(file.path, edit, renewal.ca_path))
        return changes


class _Reissuer:
    """Issues the new certificates of one host. Each CA is read from the source node once."""

    def __init__(self, writer: ClusterWriter, params: WriteFiles.Params, clock: Clock) -> None:
        self._params = params
        self._clock = clock
        self._current_ca = cache(partial(_read_current_ca, writer, params.source))
        self._staged_ca = cache(partial(_read_staged_ca, writer, params.source))
        self._cross_signed_pem = ""  # the new cluster CA, signed by the old one; only in the phase SWITCH
        if params.phase is Phase.SWITCH:
            self._cross_signed_pem = read_replacement(writer, params.source).pems.get("cluster.cross", "")

    def renew(self, file: CertificateFile, ca_path: str) -> tuple[bytes, bytes]:
        """Return a certificate from the same CA, followed by the same chain, and its key."""
        certificate, key = self._reissue(file, self._current_ca(ca_path))
        chain = "".join(link.pem for link in file.chain[1:])
        return certificate + chain.encode(), key

    def issue_from_new_ca(self, file: CertificateFile, ca_kind: str) -> tuple[bytes, bytes]:
        """Return a certificate from a staged CA, and its key."""
        certificate, key = self._reissue(file, self._staged_ca(CaKind(ca_kind)))
        if ca_kind == CaKind.CLUSTER and file.first.is_serving:
            certificate += self._cross_signed_pem.encode()  # for clients that only trust the old CA
        return certificate, key

    def _reissue(self, file: CertificateFile, issuer: issuing.Issuer) -> tuple[bytes, bytes]:
        # kubeadm's settings do not apply to the certificates that the controller manager signs for kubelets.
        policy = IssuingPolicy() if file.rotates else self._params.policy
        added_sans = dict(self._params.added_names).get(file.path, ())
        return issuer.reissue(file.first, self._clock.wall(), policy, added_sans=added_sans)


def _install_line(path: str, content: bytes | None) -> str:
    """Return the input line of install_files.sh that writes or removes a file."""
    if not content:
        return f"remove {path}"
    mode = "644" if path.endswith(".crt") else "600"
    return f"{mode} {path} {base64.b64encode(content).decode()}"


class RestartComponents(Converge):
    """Restart the components that read the changed files. The restart continues even if this process dies."""

    name = "certificates.restart"
    label = "restart components"

    class Params(CertificateParams, frozen=True, kw_only=True):
        """How a control plane node restarts. On a worker, only the kubelet restarts."""

        #: The other control plane nodes, each with `ADDRESS:PORT`. Empty if no peer has to take over.
        peers: tuple[tuple[str, str], ...] = ()
        detour: bool = False  # redirect new connections to one of them during the restart
        service: str = ""  # the address of the `kubernetes` Service
        #: Keep etcd running. A change of its leader fails the reads in flight, and only new CAs need a restart.
        #: Source: etcd, "Transport security model": certificates are read again for each connection.
        keep_etcd_running: bool = msgspec.field(name="spare_etcd", default=False)

    class Facts(StepFacts, frozen=True, kw_only=True):
        pending: bool  # files have changed since the last restart
        job_state: str = msgspec.field(name="trace")  # the `JobStatus.state` of the restart

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        pending = is_restart_pending(reader, step.node)
        return self.Facts(pending=pending, job_state=reader.job_status(step.node, _job(step)).state if pending else "")

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        """Done when the components have restarted since the last change."""
        what = "the static pods and the kubelet" if step.node in step.params.control_planes else "the kubelet"
        return Needed(what) if facts.pending or not history.has_started else Done(what)

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        params = step.params
        job_is_running = facts.job_state == "running"  # an interrupted run has started it
        peer_address = ""
        if params.peers and not job_is_running:
            peer_address = self._wait_until_safe_to_restart(writer, step, facts, run)
        run.guard()
        if _restarts_control_plane(step):
            run.emit("step.progress", doing="restarting the control plane", api_down=True)
        if not job_is_running:
            self._write_job_input(writer, step.node, redirect_to=peer_address if params.detour else "")
        self._run_restart_job(writer, step, run)

    def _wait_until_safe_to_restart(
        self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext
    ) -> str:
        """Wait until other nodes can take over. Return the address of another API server that is up, or ""."""
        if not api_server_responds(writer, step.node):  # no client is affected, and the restart may be the repair
            return _serving_peer(writer, step.params)
        if not step.params.keep_etcd_running:
            wait_until_member_may_restart(writer, step, facts.job_state, run)
        return self._wait_for_peer(writer, step, run)

    def _write_job_input(self, writer: ClusterWriter, node: str, *, redirect_to: str) -> None:
        """Save on the host where to redirect clients, and which static pods to restart in addition to kubeadm's.

        Both may change, so they cannot be arguments of the job: a resumed run must pass the same arguments.
        """
        pods = certificate_readers(read_pods(writer, node), writer.layout(node).pki)
        pod_names = " ".join(f"{pod.namespace}_{pod.pod_name}" for pod in pods)
        run_script(writer, node, "note_peer.sh", peer=redirect_to, site_pods=pod_names)

    def _run_restart_job(self, writer: ClusterWriter, step: Step[Params], run: StepContext) -> None:
        """Start the job, or wait for the one that is already running."""
        params = step.params
        spare_etcd = ["spare"] if params.keep_etcd_running else []
        restart_script = script(__file__, "restart.sh")
        argv = invocation(restart_script, service=params.service, steady_s=str(_steady_s(step)), spare_etcd=spare_etcd)
        timeout_s = step.timeout_s or _DEFAULT_RESTART_TIMEOUT_S
        # `restart=True` runs the job again even if it has succeeded before.
        done = writer.run_to_completion(step.node, argv, _job(step), timeout_s=timeout_s, restart=True)
        if "no detour" in done.text:
            why = "cannot redirect clients with iptables; requests may have failed until the load balancer noticed"
            run.emit("step.waiting", level="warning", why=why)
        check_result(writer.host(step.node), done, remedy=f"fix the problem on {step.node}, then resume")

    def _wait_for_peer(self, writer: ClusterWriter, step: Step[Params], run: StepContext) -> str:
        peer = ""

        def check() -> str:
            nonlocal peer
            peer = _serving_peer(writer, step.params)
            return "" if peer else "no other API server is ready"

        if why := poll_until_resolved(run, check, PEER_WAIT_S):
            raise Refused(
                f"{step.node}: its API server has to restart, but {why}",
                remedy="repair another control plane node, then resume",
            )
        return peer


def _restarts_control_plane(step: Step[RestartComponents.Params]) -> bool:
    return step.node in step.params.control_planes or bool(step.params.peers)  # workers have no peers


def _steady_s(step: Step[RestartComponents.Params]) -> int:
    """Return how long the restarted components have to stay up before the next host may follow."""
    if not _restarts_control_plane(step):
        return KUBELET_STEADY_S
    return API_SERVER_STEADY_S if step.params.peers else 0  # only a rolling restart waits for load balancers


def _serving_peer(reader: ClusterReader, params: RestartComponents.Params) -> str:
    return next((address for node, address in params.peers if api_server_responds(reader, node)), "")


def _job(step: Step[Any]) -> JobId:
    return JobId(step.params.plan, step.id)


class UpdateKubeconfig(Converge):
    """Update the CAs and the client certificate in the user's kubeconfig."""

    name = "certificates.kubeconfig"
    label = "update your kubeconfig"

    class Params(CertificateParams, frozen=True, kw_only=True):
        """The user's kubeconfig context, and what changes in it."""

        files: tuple[str, ...]
        context: str
        fingerprint: str = ""  # of the certificate that is replaced; "" if the user keeps the credentials

    class Facts(StepFacts, frozen=True, kw_only=True):
        new_cas: str = msgspec.field(name="trust")  # the CAs that the kubeconfig should have, or "" if it has them
        has_old_certificate: bool = msgspec.field(name="login")
        paths: list[str]  # the files that change

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        user_config = read_context(step.params.files, step.params.context)
        new_cas = self._new_cas(reader, step.params, user_config)
        has_old_certificate = bool(user_config.client and user_config.client.fingerprint == step.params.fingerprint)
        paths = []
        if not step.params.is_renewal:
            paths.append(user_config.ca.path)
        if has_old_certificate:
            paths.append(user_config.certificate.path)
        return self.Facts(
            new_cas=new_cas, has_old_certificate=has_old_certificate, paths=[str(path) for path in dict.fromkeys(paths)]
        )

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        """Done when the context has the CAs of the phase, and no longer the old certificate."""
        previews_replacement = not step.params.is_renewal and not history.has_started
        if facts.new_cas or facts.has_old_certificate or previews_replacement:
            return Needed(f"{', '.join(facts.paths)} on this machine; a backup is kept next to it")
        return Done(f"context {step.params.context}")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        params = step.params
        user_config = read_context(params.files, params.context)
        new: dict[Credential, bytes] = {user_config.ca: facts.new_cas.encode()} if facts.new_cas else {}
        if facts.has_old_certificate and user_config.client:
            certificate, key = self._new_certificate_and_key(writer, step, user_config.client, run)
            if user_config.key == user_config.certificate:  # one file contains both
                new[user_config.certificate] = certificate + key
            else:
                new[user_config.key] = key
                new[user_config.certificate] = certificate
        run.guard()
        replace_credentials(new, params.plan)

    def _new_certificate_and_key(
        self, writer: ClusterWriter, step: Step[Params], old: PemCertificate, run: StepContext
    ) -> tuple[bytes, bytes]:
        """Copy them from the new admin.conf for kubeadm's admin. Reissue them for any other user."""
        params = step.params
        admin_conf = read_host(writer, step.node).file(ADMIN_CONF)
        if admin_conf and _can_copy_admin_credentials(admin_conf, old):
            return admin_conf.first.pem.encode(), embedded_key(_read_file(writer, step.node, ADMIN_CONF))
        source = read_host(writer, params.source)
        if params.is_renewal:
            issuer = _read_current_ca(writer, params.source, source.in_pki(CaKind.CLUSTER.public_file))
            return issuer.reissue(old, run.clock.wall(), params.policy)
        # A CA replacement keeps the user's expiry date, unless it has passed.
        issuer = _read_staged_ca(writer, params.source, CaKind.CLUSTER)
        expires = old.expires if old.expires > run.clock.wall() else None
        return issuer.reissue(old, run.clock.wall(), params.policy, expires=expires)

    def _new_cas(self, reader: ClusterReader, params: UpdateKubeconfig.Params, user_config: OwnKubeconfig) -> str:
        """Return the CAs that the context has to trust; "" if it already trusts them."""
        if params.phase is None:
            return ""
        trusted = user_config.ca.certificates
        wanted = trust_bundle_for(trusted, read_replacement(reader, params.source), params.phase)
        return "" if wanted == "".join(certificate.pem for certificate in trusted) else wanted


def _can_copy_admin_credentials(admin_conf: CertificateFile, user_certificate: PemCertificate) -> bool:
    embeds_admin_certificate = bool(admin_conf.embedded) and admin_conf.first.name == ADMIN
    return user_certificate.name == ADMIN and embeds_admin_certificate


class FinishReplacement(Converge):
    """Remove the staged CAs from a control plane node."""

    name = "certificates.finish"
    label = "finish the replacement"

    class Params(CertificateParams, frozen=True, kw_only=True):
        """The end of a replacement."""

    class Facts(StepFacts, frozen=True, kw_only=True):
        begun_phases: list[str] = msgspec.field(name="began")  # on the step's node

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        return self.Facts(begun_phases=sorted(read_replacement(reader, step.node).phase_starts))

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        """Done when the staging directory is gone."""
        is_in_earlier_phase = bool(facts.begun_phases) and Phase.DROP not in facts.begun_phases
        if history.has_started and is_in_earlier_phase:
            return superseded()
        if facts.begun_phases or not history.has_started:
            return Needed(f"remove {STAGE_DIRECTORY}")
        return Done("no copy of a new key is left")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        run.guard()
        run_script(writer, step.node, "remove_stage.sh")
