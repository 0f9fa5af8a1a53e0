"""Decide which etcd members quorum depends on, and write the manifest for a joining member. Pure."""

from __future__ import annotations

import copy
import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

from orchestrator.cluster.facts.emulation import dump_as_kubeadm
from orchestrator.cluster.facts.manifest import Manifest
from orchestrator.errors import Refused
from orchestrator.kube.versions import parse
from orchestrator.maintenance.etcd.members import (
    NO_LEADER,
    EtcdFacts,
    Member,
    MemberStatus,
    quorum,
    serves_reads_despite,
)
from orchestrator.maintenance.preflight import CLUSTER, Check, Finding, Severity

MANIFEST_SETTINGS = Check(
    "ManifestSettings", Severity.FORBIDDEN, "with the flags in etcd's manifest, a new member would not join the cluster"
)

#: A flag that makes etcd start a new cluster with its data. Some people leave it in the manifest after a disaster.
FORCE_NEW_CLUSTER = "force-new-cluster"
#: Minor version -> its first release in which a quorum is enough to add a member. From 3.7 on, it always is.
_QUORUM_SUFFICES_SINCE_PATCH = {(3, 5): 30, (3, 6): 11}
_EXISTING = "existing"
_STATE_VARIABLE = "ETCD_INITIAL_CLUSTER_STATE"


def members_of_node(members: Iterable[Member], name: str, peers: Iterable[str]) -> tuple[Member, ...]:
    """Return the members that belong to a node, by name or by peer URL: a learner has no name before it starts."""
    urls = set(peers)
    return tuple(m for m in members if m.name == name or urls & set(m.peer_urls))


def obstacles_to_new_member(facts: EtcdFacts, removed: Iterable[str]) -> tuple[str, ...]:
    """Return why etcd would refuse a new member after those with the hex IDs in `removed` are gone."""
    removed_ids = set(removed)
    remaining = [m for m in facts.members if m.hex_id not in removed_ids]
    obstacles = [] if _has_sufficient_quorum_to_add(remaining, facts) else quorum_problems(remaining, facts)
    status_by_id = facts.status_by_id
    leaders = {status_by_id[m.id].leader for m in remaining if m.id in status_by_id}
    if NO_LEADER in leaders or len(leaders) > 1:
        obstacles.append("the other members do not agree on a leader")
    if all(m.learner for m in remaining):
        obstacles.append("there is no other voting member")
    return tuple(obstacles)


def _has_sufficient_quorum_to_add(members: Sequence[Member], facts: EtcdFacts) -> bool:
    """Whether etcd adds a member even if some of these are unhealthy. Otherwise, all have to be healthy voters."""
    # Source: etcd, `mayAddMember` with its strict check, which is the default. Up to 3.5.29 and 3.6.10 etcd adds a
    # member only while every voter has been connected for five seconds. Since 3.5.30, 3.6.11 and 3.7.0 a quorum is
    # enough, in which the new member counts as a voter that is down.
    version_needs_all_voters = any(_needs_all_voters(status) for status in facts.status_by_id.values())
    is_changing_members = any(m.learner for m in members)
    if version_needs_all_voters or is_changing_members:
        return False
    healthy = [m for m in members if not _why_not_in_quorum(m, facts)]
    return len(healthy) >= quorum(len(members) + 1)


def _needs_all_voters(status: MemberStatus) -> bool:
    """Whether this version of etcd only adds a member while every voter is connected. True if it is unknown."""
    version = parse(status.version)
    if version is not None and version.major_minor in _QUORUM_SUFFICES_SINCE_PATCH:
        return version.patch < _QUORUM_SUFFICES_SINCE_PATCH[version.major_minor]
    return version is None or version.major_minor < (3, 5)


def why_restart_loses_quorum(facts: EtcdFacts, member_ids: Iterable[int]) -> str:
    """Return why a node's member must not restart, or "" if the other members keep quorum.

    Also return "" for fewer than three members, which can never keep quorum without one, and if the member does not
    respond, because a restart then makes nothing worse. `member_ids` is empty if the node's member is unknown.
    """
    voters = [m for m in facts.members if not m.learner]
    ids = set(member_ids)
    is_already_down = bool(ids) and ids.isdisjoint(facts.status_by_id)
    if len(voters) < 3 or is_already_down:
        return ""

    others = [m for m in voters if m.id not in ids]
    problems = quorum_problems(others, facts)
    remaining = len(others) - len(problems)
    if not ids:
        remaining -= 1  # the node's member is unknown, so assume that it is one of the healthy ones
    needed = quorum(len(voters))
    if remaining >= needed:
        return ""
    why = "; ".join(problems) or "there are too few other members"
    return f"{why}: {remaining} of {len(voters)} etcd members would be left, but quorum needs {needed}"


def why_removal_loses_quorum(facts: EtcdFacts, removed: Iterable[str]) -> str:
    """Return why members must not be removed: the rest would have no healthy majority. Otherwise ""."""
    remaining = [m for m in facts.members if m.hex_id not in set(removed) and not m.learner]
    problems = quorum_problems(remaining, facts)
    healthy = len(remaining) - len(problems)
    needed = quorum(len(remaining))
    if remaining and healthy >= needed:
        return ""
    why = "; ".join(problems) or "there is no other voting member"
    return (
        f"{why}: {healthy} of the {len(remaining)} remaining etcd members would be healthy, but quorum needs {needed}"
    )


def quorum_problems(members: Iterable[Member], facts: EtcdFacts) -> list[str]:
    """Return one message for each of these members that does not count toward a quorum."""
    problems = (_why_not_in_quorum(member, facts) for member in members)
    return [problem for problem in problems if problem]


def _why_not_in_quorum(member: Member, facts: EtcdFacts) -> str:
    name = member.name or f"{member.id:x} ({', '.join(member.peer_urls)})"
    if not member.started:
        return f"member {name} has never started"
    if member.learner:
        return f"member {name} is a learner: another membership change is in progress"
    responds_as_other_cluster = member in facts.strays  # it has no status then; `problem_of` reports it below
    if member.id not in facts.status_by_id and not responds_as_other_cluster:
        return f"member {name} does not respond"
    why = facts.problem_of(member)
    return "" if serves_reads_despite(why) else f"member {name} is not healthy: {why}"


def tolerates_new_member(voters: int) -> bool:
    """Whether these voters keep their quorum if a new voter is added and fails."""
    return voters >= quorum(voters + 1)


def initial_cluster(members: Iterable[Member], name: str, peers: Sequence[str]) -> str:
    """Return `--initial-cluster` for a member that joins: all members in the list, itself under its name."""
    # Source: etcd, `ValidateClusterAndAssignIDs`: a joining member compares this with the list of the others. It
    # refuses to start unless the number and the peer URLs are the same. The names of the others do not matter.
    entries = set()
    for member in members:
        for url in member.peer_urls:
            member_name = name if name and url in peers else member.label
            entries.add((member_name, url))
    return ",".join(f"{member_name}={url}" for member_name, url in sorted(entries))


def manifest_joins_cluster(manifest: str, initial_cluster_value: str) -> bool:
    """Whether a manifest makes its member join the cluster with this `--initial-cluster`."""
    return manifest_for_join(manifest, initial_cluster_value) == manifest


def join_findings(where: str, manifest: str) -> Iterator[Finding]:
    """Check that `manifest_for_join` can change this manifest."""
    parsed = Manifest("etcd", manifest)
    # etcd ignores its flags if it has a configuration file. Source: etcd's documentation, "Configuration options".
    can_be_rewritten = parsed.flag("initial-cluster") and not parsed.flag("config-file")
    if not can_be_rewritten and _edited_in_place(manifest, "any-member-list") is None:
        text = "etcd.yaml has no --initial-cluster flag in effect"
        yield MANIFEST_SETTINGS.finding(where, text, "pass etcd's settings as flags, as kubeadm does")


def manifest_for_join(manifest: str, initial_cluster_value: str) -> str:
    """Change etcd's manifest so that its member joins an existing cluster. No other setting changes."""
    if edited := _edited_in_place(manifest, initial_cluster_value):
        return edited
    for finding in join_findings(CLUSTER, manifest):
        raise Refused(finding.text, remedy=finding.remedy)
    return _with_rewritten_yaml(manifest, _join_flags(initial_cluster_value))


def _join_flags(initial_cluster_value: str) -> dict[str, str]:
    return {"initial-cluster": initial_cluster_value, "initial-cluster-state": _EXISTING}


def _edited_in_place(manifest: str, initial_cluster_value: str) -> str | None:
    """Return the manifest with the flags to join, and with the operator's comments; None if it has to be rewritten."""

    def has_wanted_flags(text: str) -> bool:
        wanted = _join_flags(initial_cluster_value)
        return all(Manifest("etcd", text).flag(name) == value for name, value in wanted.items())

    if has_wanted_flags(manifest):
        return manifest
    # The variable has to be removed: etcd exits if a flag is also set as a variable.
    # Source: etcd's documentation, "Configuration options".
    if _STATE_VARIABLE in Manifest("etcd", manifest).variables:
        return None
    edited = _with_edited_lines(manifest, initial_cluster_value)  # only works with one flag on each line
    return edited if has_wanted_flags(edited) else None


def _with_edited_lines(manifest: str, initial_cluster_value: str) -> str:
    """Set both flags in the manifest's text. If the state flag is missing, add it after `--initial-cluster`."""
    # These match lines such as `    - "--initial-cluster=cp1=https://10.0.0.1:2380"`, with or without quotes.
    item_start = r"""^(?P<dash>[ \t]*- )(?P<quote>["']?)"""
    cluster_line = re.compile(item_start + "--initial-cluster=.*$", re.MULTILINE)
    state_line = re.compile(item_start + "--initial-cluster-state=.*$", re.MULTILINE)
    carriage_return = "\r" if "\r\n" in manifest else ""

    def in_matched_style(flag: str) -> str:
        """Return a template for `re.sub` that keeps the line's indentation, quotes and line ending."""
        return rf"\g<dash>\g<quote>{flag}\g<quote>{carriage_return}"

    new_cluster_line = in_matched_style(f"--initial-cluster={initial_cluster_value}")
    new_state_line = in_matched_style(f"--initial-cluster-state={_EXISTING}")
    new_lines = new_cluster_line if state_line.search(manifest) else f"{new_cluster_line}\n{new_state_line}"
    text = cluster_line.sub(new_lines, manifest, count=1)
    return state_line.sub(new_state_line, text, count=1)


def _with_rewritten_yaml(manifest: str, flags: Mapping[str, str]) -> str:
    """Set the flags in the parsed manifest, and serialize it again. Comments are lost."""
    parsed = Manifest("etcd", manifest)
    pod = copy.deepcopy(parsed.document)
    etcd_index = parsed.spec["containers"].index(parsed.container)  # the pod may have sidecars
    container = pod["spec"]["containers"][etcd_index]
    command = container.pop("command", None) or ()
    args = container.pop("args", None) or ()
    other_args = _without_flags([*command, *args], flags)
    key = "command" if command else "args"
    container[key] = [*other_args, *(f"--{name}={value}" for name, value in flags.items())]
    if _STATE_VARIABLE in parsed.variables:
        container["env"] = [each for each in container["env"] if each["name"] != _STATE_VARIABLE]
    return dump_as_kubeadm(pod)


def _without_flags(args: Iterable[object], names: Collection[str]) -> list[object]:
    """Return the arguments without these flags, whether they have the form `--name=value` or `--name value`."""
    kept = []
    unread = iter(args)
    for arg in unread:
        name, equals, _ = str(arg).partition("=")
        is_removed = name.startswith("-") and name.lstrip("-") in names
        if not is_removed:
            kept.append(arg)
        elif not equals:
            next(unread, None)  # skip its value
    return kept
