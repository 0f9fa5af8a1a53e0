"""Find unfinished work for `status`, with or without SSH: an interrupted restore, a CA replacement or a trial.

A trial is an upgrade whose new control plane still emulates the old version, until `upgrade finish`.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Sequence
from dataclasses import replace

from orchestrator.cluster.connection import Connection
from orchestrator.cluster.facts.emulation import Trial
from orchestrator.cluster.inventory import is_of_cluster
from orchestrator.cluster.unfinished import facts
from orchestrator.cluster.unfinished.check import read_unfinished_work
from orchestrator.cluster.unfinished.facts import UnfinishedState, UnfinishedWork
from orchestrator.engine import journal, runs
from orchestrator.errors import BadUsage, FactUnreadable
from orchestrator.kube.model import Node, Pod
from orchestrator.kube.server_info import ServerInfo
from orchestrator.messages import suggest

#: The kinds of runs that stop components -> the step that stops them.
_STOP_ACTION_BY_KIND = {"restore": "restore.stop", "replace-member": "member.stop"}


def without_hosts(
    app: Connection, info: ServerInfo, nodes: Sequence[Node], pods: Sequence[Pod], trial: Trial | None
) -> tuple[UnfinishedWork, ...]:
    """Return the states that the API and this user's journals show."""
    states = [*facts.states_of_nodes(nodes), *_interrupted_restores(app)]
    # The flags of the controller managers show whether a CA replacement is in progress.
    if any(pod.mirror and pod.key.startswith("kube-system/kube-controller-manager-") for pod in pods):
        states += facts.states_of_controller_managers(info.server_settings("kube-controller-manager"))
    if trial:
        states.append(facts.on_trial(trial))
    return facts.merge(states)


def with_hosts(
    app: Connection, known: Sequence[UnfinishedWork], reachable: Sequence[str]
) -> tuple[UnfinishedWork, ...]:
    """Add what the `reachable` hosts show to the states that `without_hosts` has found (`known`).

    The journals only suggest that a restore is unfinished, so that guess is dropped if any host can be asked.
    """
    still_valid = known
    if reachable:
        still_valid = [each for each in known if each.state is not UnfinishedState.RESTORING]
    return facts.merge([*still_valid, *read_unfinished_work(app.read_client, reachable)])


def _interrupted_restores(app: Connection) -> Iterator[UnfinishedWork]:
    """Yield the unfinished runs that stopped components after the last successful restore.

    Someone may have repaired the hosts by hand, and `resume` would then restore an old snapshot. So the hint is to
    check the hosts first.
    """
    etcd_repairs = [contents for kind in _STOP_ACTION_BY_KIND for contents in _runs_of_cluster(app, kind)]
    last_restored_at = max(
        (contents.started for contents in etcd_repairs if _is_successful_restore(contents)), default=0.0
    )
    later_repairs = [contents for contents in etcd_repairs if contents.started > last_restored_at]
    for contents in later_repairs:
        if _has_stopped_components(contents) and _is_interrupted(contents):
            check = f"{suggest.orchestrator('status --hosts')}    # shows whether they are still stopped"
            yield replace(facts.restoring(contents.run), remedies=(check,))


def _is_successful_restore(contents: journal.Contents) -> bool:
    succeeded = contents.last == "ended"  # the last record; that of an undone run is `released`
    return contents.plan.kind == "restore" and succeeded


def _has_stopped_components(contents: journal.Contents) -> bool:
    stop_action = _STOP_ACTION_BY_KIND[contents.plan.kind]
    return any(step.action == stop_action and step.id in contents.history for step in contents.plan.steps())


def _is_interrupted(contents: journal.Contents) -> bool:
    """Return whether the run has work left, and no process is doing it."""
    return not contents.ended and not journal.locked(runs.directory(contents.run))


def _runs_of_cluster(app: Connection, kind: str) -> Iterator[journal.Contents]:
    for directory in runs.root().glob(f"{kind}-*"):
        with contextlib.suppress(BadUsage, FactUnreadable):  # `doctor` reports damaged journals
            contents = journal.read(directory)
            if is_of_cluster(contents, app.session):
                yield contents
