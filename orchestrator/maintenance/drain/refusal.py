"""The message that lists the pods that block a drain."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from orchestrator.engine.plan import Blocked
from orchestrator.maintenance.drain.rules.filters import DAEMON_SET, EMPTY_DIR, NO_CONTROLLER
from orchestrator.messages import suggest
from orchestrator.messages.text import names
from orchestrator.output.text import count

#: What each of kubectl's flags does to the pods that block a drain, the harmless one first.
_EFFECTS = {
    DAEMON_SET.flag: "leaves DaemonSet pods running, which is safe",
    EMPTY_DIR.flag: "permanently deletes the emptyDir data",
    NO_CONTROLLER.flag: "permanently deletes the pods that have no controller",
}
#: Reasons that are common on any node. If more than `_MAX_ALIKE` pods share one, they are summarized in one line.
_COMMON_REFUSALS = {DAEMON_SET: "are managed by DaemonSets", EMPTY_DIR: "have emptyDir volumes, which would be deleted"}
_MAX_ALIKE = 4


def refusal(
    node: str, refused: Mapping[str, list[str]], *, flags: Sequence[str] = (), remedies: Sequence[str] = ()
) -> Blocked:
    """List the pods that block the drain of `node`, with all reasons, and what each of `flags` would do to them.

    `refused` maps each pod's key to its reasons. `flags` are those that the user could add, such as `--force`.
    """
    summarized = {}
    listed_individually = set(refused)
    for reason in _COMMON_REFUSALS:
        keys = sorted(key for key in refused if refused[key] == [reason.text])
        if len(keys) > _MAX_ALIKE:
            summarized[reason] = keys
            listed_individually.difference_update(keys)

    verb = "blocks" if len(refused) == 1 else "block"
    lines = [f"cannot drain {node}: {count(len(refused), 'pod')} {verb} it"]
    lines += [f"  {key}: {'; '.join(refused[key])}" for key in sorted(listed_individually)]
    for reason, keys in summarized.items():
        lines.append(f"  {len(keys)} pods {_COMMON_REFUSALS[reason]}: {names(keys, 2)}")

    flags_harmless_first = tuple(flag for flag in _EFFECTS if flag in flags)
    hints = list(remedies)
    if EMPTY_DIR in summarized:
        hints.append(f"to list each emptyDir: {suggest.orchestrator('forecast', node, '-v')}")
    destructive_flags = set(flags_harmless_first) - {DAEMON_SET.flag}
    if destructive_flags:
        hints.append(f"to keep the pods and only stop new ones: {suggest.orchestrator('cordon', node)}")
    hints += [f"{flag} {_EFFECTS[flag]}" for flag in flags_harmless_first]
    return Blocked("\n".join(lines), "\n".join(hints), with_flags=flags_harmless_first)
