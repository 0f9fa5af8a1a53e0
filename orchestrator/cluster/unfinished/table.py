"""Which command may run in which unfinished state. Pure.

Such a state is work that has begun and not ended, like a restore or a CA replacement. A cluster can be in several,
which must be resolved in the order of `UnfinishedState`. `docs/reference/states.md` has the same table.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from orchestrator.cluster.unfinished.facts import UnfinishedState, UnfinishedWork

_COMPONENTS_DOWN = frozenset({UnfinishedState.STOPPED, UnfinishedState.RESTORING})
_ANY = frozenset(UnfinishedState)

#: Command -> the states in which it is refused. Other commands never call `blocking`, and run in every state.
REFUSED_IN: Mapping[str, frozenset[UnfinishedState]] = {
    "upgrade apply": _ANY,
    "upgrade apply --trial": _ANY - {UnfinishedState.TRIAL},
    "upgrade finish": _ANY - {UnfinishedState.TRIAL},
    # Allowed in PARTLY_STOPPED, because `cluster start` cannot finish if the new version is broken.
    "upgrade rollback": _ANY - {UnfinishedState.TRIAL, UnfinishedState.PARTLY_STOPPED},
    "node add": _ANY - {UnfinishedState.STRAY_MANIFEST},
    "os-upgrade": _COMPONENTS_DOWN | {UnfinishedState.PARTLY_STOPPED},
    "node run": _COMPONENTS_DOWN | {UnfinishedState.PARTLY_STOPPED},
    "reboot": _COMPONENTS_DOWN | {UnfinishedState.PARTLY_STOPPED},
    "certificates replace-ca": _ANY - {UnfinishedState.REPLACING_CA},
    # Allowed in PARTLY_STOPPED and RESTORING, because neither can finish with expired certificates.
    "certificates renew": frozenset({UnfinishedState.STOPPED}),
    "etcd restore": _COMPONENTS_DOWN | {UnfinishedState.STRAY_MANIFEST},
    "etcd replace-member": _COMPONENTS_DOWN | {UnfinishedState.STRAY_MANIFEST},
    "cluster start": frozenset({UnfinishedState.RESTORING}),
}

#: Command -> the states that it resolves.
RESOLVES: Mapping[str, frozenset[UnfinishedState]] = {
    "cluster start": frozenset({UnfinishedState.STOPPED, UnfinishedState.PARTLY_STOPPED}),
    "certificates replace-ca": frozenset({UnfinishedState.REPLACING_CA}),
    "upgrade finish": frozenset({UnfinishedState.TRIAL}),
    "upgrade rollback": frozenset({UnfinishedState.TRIAL}),
}


def blocking(command: str, states: Sequence[UnfinishedWork]) -> tuple[UnfinishedWork, ...]:
    """Return the states that keep a command from running. `states` is in the order of resolution.

    A command that resolves one of the states is only blocked by earlier ones. So the first state can always be
    resolved, and no two commands block each other.
    """
    blockers = []
    for each in states:
        if each.state in RESOLVES.get(command, ()):
            break
        if each.state in REFUSED_IN[command]:
            blockers.append(each)
    return tuple(blockers)


def to_resolve_first(blocker: UnfinishedWork, states: Sequence[UnfinishedWork]) -> UnfinishedWork:
    """Return `blocker`, or the earlier state that keeps it from being resolved.

    For example, `upgrade finish` resolves a trial, but cannot run in a stopped cluster. So the stop comes first.
    """
    resolving_commands = [command for command, resolved in RESOLVES.items() if blocker.state in resolved]
    for command in resolving_commands:
        if earlier := blocking(command, states):
            return to_resolve_first(earlier[0], states)  # that one may be blocked too
    return blocker
