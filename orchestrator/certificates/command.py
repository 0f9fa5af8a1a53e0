"""Refuse what is impossible, and build the plans of `certificates renew` and `certificates replace-ca`."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, replace

from orchestrator.certificates import plan as planner
from orchestrator.certificates import queries
from orchestrator.certificates.facts import (
    PKI,
    SIGNER,
    SIGNER_FLAG,
    Authority,
    CertificateFile,
    HostCertificates,
    PemCertificate,
    Phase,
    is_due,
    renewal_of,
)
from orchestrator.certificates.hosts import Survey
from orchestrator.certificates.issuing import BACKDATE_S, YEAR_S
from orchestrator.certificates.own_kubeconfig import ADMIN, SUPER_ADMIN, OwnKubeconfig, read_own
from orchestrator.certificates.pods import find_stale_pods, parse_tokens
from orchestrator.certificates.steps import Renewal, UpdateKubeconfigParams, serves, short_path
from orchestrator.cluster.connection import Connection
from orchestrator.cluster.facts import queries as host_queries
from orchestrator.cluster.facts.sections import sections
from orchestrator.engine import runs
from orchestrator.engine.parallel import run_all
from orchestrator.engine.plan import Plan
from orchestrator.errors import BadUsage, FactUnreadable, HostError, Refused
from orchestrator.etcd.quorum import leading_nodes, read_members
from orchestrator.kube.rancher import K3S, RKE2
from orchestrator.output.text import count, day
from orchestrator.text import names

_SIGN_ELSEWHERE = "have them signed there: kubeadm certs generate-csr; orchestrator help certificates"
#: The flags that have to name kubeadm's files, for each authority that is replaced.
_FLAGS = (
    (Authority.CLUSTER, "kube-apiserver", "client-ca-file", (Authority.CLUSTER.public,)),
    (Authority.CLUSTER, "kube-controller-manager", SIGNER_FLAG, (Authority.CLUSTER.public, SIGNER)),
    (Authority.CLUSTER, "kube-controller-manager", "root-ca-file", (Authority.CLUSTER.public,)),
    (Authority.ETCD, "etcd", "trusted-ca-file", (Authority.ETCD.public,)),
    (Authority.FRONT_PROXY, "kube-apiserver", "requestheader-client-ca-file", (Authority.FRONT_PROXY.public,)),
    (Authority.SERVICE_ACCOUNTS, "kube-apiserver", "service-account-key-file", (f"{PKI}/sa.pub",)),
    (Authority.SERVICE_ACCOUNTS, "kube-apiserver", "service-account-signing-key-file", (f"{PKI}/sa.key",)),
)
#: Source: kubeadm's and Kubernetes' own bindings.
_BUILT_IN = ("system:", "kubeadm:", "kube-apiserver")


@dataclass(frozen=True, slots=True)
class PreparedRun:
    """A plan, and what the operator reads before confirming it."""

    plan: Plan
    summary: tuple[str, ...]
    warnings: tuple[str, ...]


# ---- renew -----------------------------------------------------------------------------------------------------------


def prepare_renewal(
    app: Connection, found: Survey, only: Collection[str], *, detour: bool, kubeconfig: bool
) -> PreparedRun:
    """Plan the renewal on these nodes; without any, on all."""
    source = _source(found)
    needed = [name for name in found.unreached if name in only or (not only and found.nodes[name].control_plane)]
    _refuse_unreached(found, needed)
    now, warnings = app.clock.wall(), list(left_out(found))
    _refuse_ended_or_foreign_authority(source, now)
    renewals: dict[str, tuple[Renewal, ...]] = {}
    for host in (host for host in found.hosts.values() if not only or host.node in only):
        due = [(file, renewal_of(file, source.signers)) for file in host.leaves if is_due(file, now)]
        if host.is_control_plane or host.kubelet_name:
            renewals[host.node] = tuple(
                Renewal(f.path, f.first.fingerprint, change.value) for f, change in due if change
            )
        renewed = {renewal.path for renewal in renewals.get(host.node, ())}
        if left := [short_path(file.path) for file, _ in due if file.path not in renewed]:
            warnings.append(f"{host.node}: not renewed, for kubeadm's authorities did not issue them: {names(left)}")
    warnings += [
        f"{short_path(file.path)} ends {day(file.first.ends)}, and so do its certificates: "
        "orchestrator certificates replace-ca"
        for file in source.signers
        if file.first.ends < now + YEAR_S
    ]
    rollout, summary = _rollout(app, found, source, planner.RENEW, detour=detour)
    own, authority = _own_kubeconfig(app), _cluster_authority(source)
    if not any(renewals.get(node) for node in rollout.servers):
        summary = []
    elif kubeconfig and own.client and own.client.name in (ADMIN, SUPER_ADMIN) and own.client.is_issued_by(authority):
        if own.can_take_key:
            rollout = replace(rollout, kubeconfig=_kubeconfig_params(app, own.client))
            summary.append(f"{own.certificate.path} gets the new certificate of {own.client.name}; a copy is kept")
        else:
            warnings.append(f"your kubeconfig cannot be edited: fetch /etc/kubernetes/admin.conf of {source.node}")
    lines = [f"{node}: {count(len(files), 'certificate')}" for node, files in sorted(renewals.items()) if files]
    return PreparedRun(planner.renew(rollout, renewals), (*lines, *summary), tuple(warnings))


def _refuse_ended_or_foreign_authority(source: HostCertificates, now: float) -> None:
    for file in source.signers:
        if file.first.ends <= now:
            raise Refused(
                f"the authority {short_path(file.path)} ended {day(file.first.ends)}: it can sign nothing",
                remedy="orchestrator certificates replace-ca",
            )
    if Authority.CLUSTER.public not in (file.path for file in source.signers):
        raise Refused(
            f"no control plane has {Authority.CLUSTER.key}: an external authority issues the certificates",
            remedy=_SIGN_ELSEWHERE,
        )


# ---- replace-ca ------------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True, kw_only=True)
class ReplacementOptions:
    """The flags of `replace-ca`."""

    only: tuple[Authority, ...] = ()
    keep_old: bool = False
    restart_pods: bool = True
    detour: bool = True
    kubeconfig: bool = True


def prepare_replacement(app: Connection, found: Survey, options: ReplacementOptions) -> PreparedRun:
    """Plan a replacement, or the rest of the one that is in progress."""
    source = _source(found)
    _refuse_unreached(found, list(found.unreached))
    staged, warnings = source.replacement, list(left_out(found))
    authorities = staged.authorities or options.only or _replaceable(source)
    if options.only and set(options.only) != set(authorities):
        raise BadUsage(f"a replacement of {', '.join(authorities)} is in progress", remedy="leave --only out")
    if not staged.authorities:
        _refuse_unusual(found, source, authorities)
    rollout, summary = _rollout(app, found, source, planner.REPLACE, detour=options.detour)
    ended = any(file.first.ends <= app.clock.wall() for file in source.signers)
    if rollout.at_once and not ended and Phase.DROP not in staged.began:
        raise Refused("no API server is ready", remedy="if certificates have ended: orchestrator certificates renew")
    phases = planner.phases_left(staged.began, at_once=rollout.at_once, keep_old=options.keep_old)
    if options.keep_old and Phase.DROP in phases:
        raise Refused("the old authorities have ended, or are being removed", remedy="leave --keep-old out")
    if Authority.CLUSTER in authorities:
        rollout = _with_own_kubeconfig(app, rollout, source, summary, warnings, wanted=options.kubeconfig)
    if Phase.PODS in phases and not rollout.at_once:
        _look_at_clients(app, source, authorities, summary, warnings, restart_pods=options.restart_pods)
    if not found.listed and Phase.DROP in phases:
        if not rollout.at_once:
            raise Refused(f"{source.node}: admin.conf cannot list the nodes", remedy="orchestrator certificates renew")
        phases, rollout = (Phase.DROP,), replace(rollout, kubeconfig=None)
        summary.append("when the API is back, the other nodes and the pods follow")
    lines = [
        f"{'continue with the' if staged.authorities else 'create'} new authorities: {', '.join(authorities)}",
        f"hosts: {names([*rollout.servers, *rollout.workers])}",
        *(f"{number}. {_PHASES[phase]}" for number, phase in enumerate(phases, start=1)),
    ]
    plan = planner.replace_authorities(
        rollout, authorities, phases, restart_pods=options.restart_pods, create=not staged.authorities
    )
    return PreparedRun(plan, (*lines, *summary), tuple(warnings))


_PHASES = {
    Phase.TRUST: "trust old and new side by side; control planes and kubelets restart",
    Phase.SWITCH: "give each component its new certificate; they restart",
    Phase.PODS: "give pods their new tokens and authorities",
    Phase.DROP: "trust only the new authorities; control planes and kubelets restart",
}


def _replaceable(source: HostCertificates) -> tuple[Authority, ...]:
    """Return all authorities, but that of an etcd which kubeadm does not run."""
    return tuple(authority for authority in Authority if authority is not Authority.ETCD or "etcd" in source.flags)


def _refuse_unusual(found: Survey, source: HostCertificates, authorities: Sequence[Authority]) -> None:
    """Raise unless the authorities are kubeadm's own, in kubeadm's files, and sign nothing that is out of reach."""
    for authority in authorities:
        if why := next(_obstacles(found, source, authority), ""):
            usual = [each for each in _replaceable(source) if not any(_obstacles(found, source, each))]
            others = f"replace the others: --only {','.join(usual)}\n" if usual else ""
            raise Refused(
                f"the authority {authority} cannot be replaced: {why}",
                remedy=f"{others}by hand: https://kubernetes.io/docs/tasks/tls/manual-rotation-of-ca-certificates/",
            )


def _obstacles(found: Survey, source: HostCertificates, authority: Authority) -> Iterator[str]:
    for host in found.control_planes:
        for _, component, flag, usual in (row for row in _FLAGS if row[0] is authority):
            if component not in host.flags:
                yield f"{component} is no static pod on {host.node}"
            elif (value := host.flags[component].get(flag)) not in usual:
                yield f"--{flag} of {component} on {host.node} is {value or 'missing'}, not {usual[0]}"
    if authority.key not in source.keys:
        yield f"{source.node} has no {authority.key}: the authority is an external one"
    if authority is not Authority.SERVICE_ACCOUNTS:
        yield from _other_uses(found, source, authority)


def _other_uses(found: Survey, source: HostCertificates, authority: Authority) -> Iterator[str]:
    file = source.file(authority.public)
    if not file or len(file.chain) > 1 or not file.first.is_issued_by(file.first):
        yield f"{authority.public} on {source.node} is not one self-signed certificate"
        return
    for host in found.hosts.values():
        reached = (host.is_control_plane, bool(host.kubelet_name) and authority is Authority.CLUSTER)
        for leaf in (leaf for leaf in host.leaves if leaf.first.is_issued_by(file.first)):
            service = "etcd" in leaf.users and "etcd" not in host.flags
            if leaf.users and (service or not leaf.key or not any(reached)):
                yield f"it has also issued {leaf.path} on {host.node}, which kubeadm does not manage"
    etcd_trusts = source.file(source.flags["kube-apiserver"].get("etcd-cafile", ""))
    if "etcd" not in source.flags and etcd_trusts and file.first.is_among(etcd_trusts.chain):
        yield "an external etcd uses it, too"


def _with_own_kubeconfig(
    app: Connection,
    rollout: planner.Rollout,
    source: HostCertificates,
    summary: list[str],
    warnings: list[str],
    *,
    wanted: bool,
) -> planner.Rollout:
    """Add the steps for the operator's kubeconfig, or a warning if the operator will be locked out."""
    own, staged = _own_kubeconfig(app), source.replacement
    old = staged.certificate(Authority.CLUSTER, "old") if staged.authorities else _cluster_authority(source)
    client = own.client if own.client and own.client.is_issued_by(old) else None
    if not old.is_among(own.authority.certificates) and not client:
        return rollout
    if wanted and own.authority.is_writable and (not client or own.can_take_key):
        what = f"the new authority{f', and a new certificate of {client.name}' if client else ''}"
        summary.append(f"{own.authority.path} gets {what}; a copy is kept")
        return replace(rollout, kubeconfig=_kubeconfig_params(app, client))
    warnings.append(f"your kubeconfig stays as it is: afterwards, fetch /etc/kubernetes/admin.conf of {source.node}")
    return rollout


def _look_at_clients(
    app: Connection,
    source: HostCertificates,
    authorities: Sequence[Authority],
    summary: list[str],
    warnings: list[str],
    *,
    restart_pods: bool,
) -> None:
    """Say which pods restart, and who is locked out when the old authorities go."""
    if {Authority.CLUSTER, Authority.SERVICE_ACCOUNTS}.isdisjoint(authorities):
        return
    asked = (queries.TOKENS, queries.PODS, queries.PEOPLE)
    secrets, pods, people = (sections(app.reader.ask(source.node, query)) for query in asked)
    if broken := secrets.text("broken") or pods.text("broken") or people.text("broken"):
        raise Refused(
            f"{source.node}: admin.conf cannot read the cluster: {broken}", remedy="orchestrator certificates renew"
        )
    tokens = parse_tokens(secrets)
    stale = find_stale_pods(pods, source.replacement.began.get(Phase.PODS, ""), tokens)
    if stale.controllers and restart_pods:
        summary.append(f"rollouts, one after another: {names(stale.controllers, 10)}")
    if staying := [*(() if restart_pods else stale.controllers), *stale.others]:
        warnings.append(f"not restarted, and cut off from the API if they read ca.crt only once: {names(staying, 10)}")
    if tokens and Authority.SERVICE_ACCOUNTS in authorities:
        warnings.append(f"copies of the tokens in these Secrets stop working: {names(list(tokens), 10)}")
    if Authority.CLUSTER in authorities:
        subjects = {line for line in people.text("people").splitlines() if line}
        bound = sorted(subject for subject in subjects if not subject.partition(" ")[2].startswith(_BUILT_IN))
        who = f"; roles are bound to {names(bound, 10)}" if bound else ""
        warnings.append(f"all other kubeconfigs of this cluster stop working{who}")
    if Phase.SWITCH not in source.replacement.began:
        warnings.append("--keep-old stops while both are trusted, so that you can hand out new credentials first")


# ---- both ------------------------------------------------------------------------------------------------------------


def _source(found: Survey) -> HostCertificates:
    """Return the control plane that is furthest in a replacement, or else has the most keys of authorities."""
    for distribution in (K3S, RKE2):
        if any(host.rancher == distribution.program for host in found.hosts.values()):
            raise Refused(
                f"{distribution.name} manages its certificates itself",
                remedy=f"{distribution.renewal}\nnew authorities: {distribution.program} certificate rotate-ca",
            )
    if not found.control_planes:
        _refuse_unreached(found, [name for name in found.unreached if found.nodes[name].control_plane])
        if not found.listed and not any("kube-apiserver" in f.users for h in found.hosts.values() for f in h.files):
            raise Refused(f"no API server on {names(list(found.hosts))}", remedy="name a control plane: --node HOST")
        raise Refused(
            "no host has a control plane of kubeadm, so it is not known who issues the certificates",
            remedy="use the tool that issued them; `orchestrator certificates` lists the files and who uses them",
        )
    return max(found.control_planes, key=lambda host: (len(host.replacement.began), len(host.signers)))


def _cluster_authority(source: HostCertificates) -> PemCertificate:
    file: CertificateFile | None = source.file(Authority.CLUSTER.public)
    if file is None:
        raise Refused(f"{source.node} has no {Authority.CLUSTER.public}", remedy="copy it from another node")
    return file.first


def _refuse_unreached(found: Survey, needed: Sequence[str]) -> None:
    if needed:
        err = found.unreached[needed[0]]
        err.remedy += f"\nor go on without: {' '.join(f'--skip {name}' for name in needed)}"
        for other in needed[1:]:
            err.add_note(str(found.unreached[other]))
        raise err


def left_out(found: Survey) -> Iterator[str]:
    """Yield the hosts and files that a run does not change."""
    for name, err in found.unreached.items():
        yield f"left out, until orchestrator certificates renew {name}: {err}"
    if found.skipped:
        yield f"left out, as asked: {names(sorted(found.skipped))}"
    for host in found.hosts.values():
        if host.damaged:
            yield f"{host.node}: no certificate can be read in {names(host.damaged)}"


def _rollout(
    app: Connection, found: Survey, source: HostCertificates, kind: str, *, detour: bool
) -> tuple[planner.Rollout, list[str]]:
    """Return how the hosts take turns, and what that means for the API."""
    _refuse_wrong_clocks(app, found)
    planes = {host.node: host for host in found.control_planes}
    serving = run_all(planes, lambda node: not planes[node].has_ended() and serves(app.reader, node))
    at_once, now = not any(serving.values()), app.clock.wall()
    locked_out = {n for n, host in found.hosts.items() if any(f.first.ends <= now for f in host.leaves if f.users)}
    leader = "" if at_once or len(planes) < 2 else _etcd_leader(app, [node for node in planes if serving[node]])
    rollout = planner.Rollout(
        runs.plan_name(kind, now),
        source.node,
        {node: planes[node].api_server for node in sorted(planes, key=lambda node: (serving[node], node == leader))},
        tuple(sorted(node for node, host in found.hosts.items() if node not in planes and host.kubelet_name)),
        min(planes),
        leader=leader,
        at_once=at_once,
        detour=detour,
        service=source.service_address,
        unready=frozenset(n for n, node in found.nodes.items() if found.listed and not node.ready) - locked_out,
    )
    if at_once:
        return rollout, ["no API server works, so all control planes restart at once"]
    if len(planes) < 3 and (len(planes) == 1 or "etcd" in source.flags):
        return rollout, [f"with {count(len(planes), 'control plane')}, the API is away during each restart"]
    way = "; iptables sends new connections to another one meanwhile" if detour else ""
    return rollout, [f"control planes restart one after another{way}"]


def _etcd_leader(app: Connection, control_planes: Sequence[str]) -> str:
    """Return the control plane whose member leads; "" if that is not known."""
    try:
        members = read_members(app.reader, control_planes)
    except (FactUnreadable, HostError):
        return ""
    return min(leading_nodes(members) & set(control_planes), default="")


def _refuse_wrong_clocks(app: Connection, found: Survey) -> None:
    """Certificates get the time of this machine. To a host whose clock is behind, they would not be valid yet."""

    def is_off(node: str) -> bool:
        before = app.clock.wall()
        there = float(app.reader.ask(node, host_queries.CLOCK).split()[-1])
        return not before - BACKDATE_S / 2 < there < app.clock.wall() + BACKDATE_S / 2

    suspects = [node for node, host in found.hosts.items() if abs(host.clock - app.clock.wall()) > BACKDATE_S / 2]
    if wrong := [node for node, off in run_all(suspects, is_off).items() if off]:
        raise Refused(
            f"the clocks of {names(wrong)} and of this machine differ by more than {BACKDATE_S / 2:g} s",
            remedy="set the wrong clock (timedatectl); it may be the only reason why certificates seem to have ended",
        )


def _own_kubeconfig(app: Connection) -> OwnKubeconfig:
    choice = app.session.choice
    return read_own([str(path) for path in choice.files], choice.context)


def _kubeconfig_params(app: Connection, client: PemCertificate | None) -> UpdateKubeconfigParams:
    choice = app.session.choice
    files = tuple(str(path.absolute()) for path in choice.files)
    return UpdateKubeconfigParams(files=files, context=choice.context, fingerprint=client.fingerprint if client else "")
