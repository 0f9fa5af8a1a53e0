"""The effect of a CA replacement on the cluster's clients: which workloads restart, and who loses access.

`source` is the control plane node that has the CAs. The cluster is read through its API server.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from orchestrator.cluster.connection import Connection
from orchestrator.cluster.facts.sections import Query, Sections, sections
from orchestrator.commands.certificates import hints, queries
from orchestrator.commands.certificates.copies import find_copies
from orchestrator.commands.certificates.facts import CaKind, HostCertificates, PemCertificate, Phase
from orchestrator.commands.certificates.host_api import read_through
from orchestrator.commands.certificates.pods import StalePods, find_stale_pods, parse_tokens, trusts_new_cas_since
from orchestrator.errors import Refused
from orchestrator.kube.cluster import ApiReader
from orchestrator.kube.infrastructure import find_infrastructure, find_webhook_services
from orchestrator.kube.model import Pod
from orchestrator.kube.workloads import ApplicationKey
from orchestrator.maintenance.drain.forecast.replacements import RiskKind
from orchestrator.maintenance.drain.forecast.survey import survey_replacements
from orchestrator.maintenance.drain.rules.moved_pods import workload_key_of
from orchestrator.messages.text import names

#: Source: kubeadm's and Kubernetes' own bindings.
_BUILT_IN_SUBJECT_PREFIXES = ("system:", "kubeadm:", "kube-apiserver")
_NO_ROLLOUT = "no rollout replaces this pod"
_RESTARTS_DISABLED = "--no-restart-pods"


@dataclass(frozen=True, slots=True)
class PodRestarts:
    """The workloads and pods that have service account credentials."""

    rollouts: tuple[str, ...] = ()  # `NAMESPACE/KIND/NAME`, in rollout order
    #: Those that are not restarted and have not loaded the new CAs, each with the reason.
    not_restarted: Mapping[str, str] = field(default_factory=dict)
    #: Those in `not_restarted` that other pods depend on, such as the network plugin.
    infrastructure: tuple[str, ...] = ()
    with_empty_dir: tuple[str, ...] = ()  # those in `not_restarted` that `--delete-emptydir-data` would roll out
    warnings: tuple[str, ...] = ()


def plan_pod_restarts(
    app: Connection,
    source: HostCertificates,
    cas: Collection[CaKind],
    *,
    restart: bool,
    delete_emptydir_data: bool,
) -> PodRestarts:
    """Decide which workloads are rolled out: only those whose pods come back with their data."""
    if {CaKind.CLUSTER, CaKind.SERVICE_ACCOUNTS}.isdisjoint(cas):  # pods only mount the cluster's CA and a token
        return PodRestarts()
    phase_starts = source.replacement.phase_starts
    tokens = parse_tokens(_query_api(app, source, queries.TOKENS))
    pods_answer = _query_api(app, source, queries.PODS)

    def pods_started_before(phase_start: str) -> StalePods:
        """Return all pods with credentials if the time is "", which means that the phase has not begun."""
        return find_stale_pods(pods_answer, since=phase_start, token_secrets=tokens)

    # Pods get the new CAs before the phase that restarts them. So a pod can be due for a restart, and yet have the new
    # CAs. If such a pod is left running, it needs no warning.
    without_new_cas = pods_started_before(trusts_new_cas_since(phase_starts))
    due_for_restart = pods_started_before(phase_starts.get(Phase.PODS, ""))

    if restart:
        restarts = _plan_safe_restarts(
            app, source, due_for_restart.workloads, without_new_cas, delete_emptydir_data=delete_emptydir_data
        )
    else:
        reasons = dict.fromkeys(without_new_cas.workloads, _RESTARTS_DISABLED)
        restarts = PodRestarts(not_restarted=reasons | _pods_without_rollout(without_new_cas))
    if tokens and CaKind.SERVICE_ACCOUNTS in cas:
        warning = f"copies of the tokens in these Secrets will stop working: {names(list(tokens), 10)}"
        restarts = replace(restarts, warnings=(warning, *restarts.warnings))
    return restarts


def _plan_safe_restarts(
    app: Connection,
    source: HostCertificates,
    workloads_to_restart: Sequence[str],
    without_new_cas: StalePods,
    *,
    delete_emptydir_data: bool,
) -> PodRestarts:
    """Roll out the workloads for which the forecast finds no risk, and give the reason for the others."""
    api = read_through(app, source.node)
    all_pods = api.pods()
    forecast = survey_replacements(api, _pods_of(set(workloads_to_restart), all_pods), app.clock.wall(), rollout=True)
    if delete_emptydir_data:
        forecast = forecast.accepting(RiskKind.EMPTY_DIR)
    risks = {_name_of(workload): risk for workload, risk in forecast.by_application().items()}

    at_risk = [name for name in without_new_cas.workloads if name in risks]
    not_restarted = {name: risks[name].why for name in at_risk} | _pods_without_rollout(without_new_cas)
    infrastructure = _find_infrastructure(api, all_pods) if not_restarted else set()
    return PodRestarts(
        rollouts=tuple(name for name in workloads_to_restart if name not in risks),
        not_restarted=not_restarted,
        infrastructure=tuple(name for name in not_restarted if name in infrastructure),
        with_empty_dir=tuple(name for name in at_risk if risks[name].kind is RiskKind.EMPTY_DIR),
        warnings=tuple(forecast.notes),
    )


def _pods_of(workloads: Collection[str], pods: Collection[Pod]) -> list[Pod]:
    return [pod for pod in pods if _name_of(workload_key_of(pod)) in workloads]


def _pods_without_rollout(stale: StalePods) -> dict[str, str]:
    return dict.fromkeys(stale.without_rollout, _NO_ROLLOUT)


def _find_infrastructure(api: ApiReader, pods: Collection[Pod]) -> set[str]:
    """Return the names of the pods that others depend on, and of their workloads. Jobs finish by themselves."""
    webhooks = find_webhook_services(api)
    long_running = [pod for pod in find_infrastructure(pods, webhooks) if workload_key_of(pod).kind != "Job"]
    return {name for pod in long_running for name in (pod.key, _name_of(workload_key_of(pod)))}


def _name_of(workload: ApplicationKey) -> str:
    return f"{workload.namespace}/{workload.kind}/{workload.name}"


def describe_not_restarted(not_restarted: Mapping[str, str], *, old_is_trusted: bool) -> str:
    """List what is not restarted, what that means, and what the user can do."""
    by_reason: dict[str, list[str]] = {}
    for name, reason in not_restarted.items():
        by_reason.setdefault(reason, []).append(name)
    lines = ["these workloads and pods are not restarted:"]
    for reason, listed in by_reason.items():
        lines += [f"  {reason}:", *(f"    {name}" for name in listed)]
    when = "once the old CAs are removed" if old_is_trusted else "on their next connection"
    return "\n".join(
        [
            *lines,
            f"They keep running, but if they read ca.crt or their token only at startup, they lose API access {when}.",
            "To restart one with its data, run this on its node: crictl stop CONTAINER",
            f"Or fix the cause first, then: {hints.delete_pod()}",
        ]
    )


def describe_copies(app: Connection, source: HostCertificates, cas: Sequence[CaKind]) -> Iterator[str]:
    """Warn about Secrets and ConfigMaps that contain an old CA, or a certificate that it has issued."""
    with_certificate = [ca for ca in cas if ca is not CaKind.SERVICE_ACCOUNTS]
    if not with_certificate:
        return
    answer = sections(app.reader.ask(source.node, queries.COPIES))
    for part in answer.get("unread", ()):
        object_kind = part.fields[0]
        yield f"{object_kind}s could not be searched for copies of the old CAs and their certificates"
    is_in_progress = bool(source.replacement.cas)
    for ca in with_certificate:
        new_ca = source.replacement.certificate(ca, "new") if is_in_progress else None
        if copies := find_copies(answer, old_ca(source, ca), new_ca):
            listed = "".join(f"\n  {name}" for name in copies)
            yield (
                f"these contain the old {ca} CA or a certificate from it, and will stop working:{listed}\n"
                f"Update them from {source.pki} on {source.node} after switching to the new CAs."
            )


def describe_users(app: Connection, source: HostCertificates) -> str:
    """Return the warning about other kubeconfigs, with the users and groups that have roles."""
    subjects_with_roles = set()
    for subject in _query_api(app, source, queries.SUBJECTS).text("people").splitlines():
        _kind, _, name = subject.partition(" ")  # such as `User alice`
        if subject and not name.startswith(_BUILT_IN_SUBJECT_PREFIXES):
            subjects_with_roles.add(subject)
    who = f" (roles are bound to {names(sorted(subjects_with_roles), 10)})" if subjects_with_roles else ""
    return f"all other kubeconfigs for this cluster will stop working, including those in CI{who}"


def old_ca(source: HostCertificates, ca: CaKind) -> PemCertificate:
    """Return the CA that is being replaced, or else the one in use."""
    if ca in source.replacement.cas:
        return source.replacement.certificate(ca, "old")
    return source.ca(ca)


def _query_api(app: Connection, source: HostCertificates, query: Query) -> Sections:
    answer = sections(app.reader.ask(source.node, query))
    if error := answer.text("broken"):
        raise Refused(f"{source.node}: admin.conf cannot read the cluster: {error}", remedy=hints.renew())
    return answer
