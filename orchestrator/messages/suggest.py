"""Commands that messages suggest. They are values, so that they can be shown with the flags that the user typed.

    remedy=suggest.orchestrator("hosts trust", node)
    remedy=f"to see why, run `{suggest.kubectl('describe pod', pod.name, '-n', pod.namespace)}`"

With `--context prod` on the command line, the first one reads `orchestrator hosts trust node-1 --context prod`.
A suggestion is rendered when it is converted to text, so never do that at import time.
"""

from __future__ import annotations

import shlex
from collections.abc import Callable
from dataclasses import dataclass, replace

from orchestrator.messages.text import without_secrets

ORCHESTRATOR = "orchestrator"
KUBECTL = "kubectl"


@dataclass(frozen=True, slots=True)
class Suggestion:
    """A command for the user to paste."""

    program: str
    args: tuple[str, ...]
    keeps_options: bool = False
    dropped_options: tuple[str, ...] = ()

    def keeping_options(self, *, without: tuple[str, ...] = ()) -> Suggestion:
        """Return the suggestion with the user's other options too, if the user ran this command on these arguments.

        For example, after `drain n1 --pod-selector app=web` has failed, the suggestion `drain n1 --force` keeps the
        selector. Without it, the suggestion would evict more pods than the user asked for.
        """
        return replace(self, keeps_options=True, dropped_options=without)

    def plain(self) -> str:
        """Return the command without any of the user's flags."""
        return shlex.join([self.program, *without_secrets(self.args)])

    def __str__(self) -> str:
        return rendering.render(self)


@dataclass(slots=True)
class Rendering:
    """How this process shows suggestions. The command line sets it at the start."""

    render: Callable[[Suggestion], str] = Suggestion.plain


rendering = Rendering()


def orchestrator(command: str, *arguments: object) -> Suggestion:
    """Suggest one of our commands. `command` is split at spaces; each of `arguments` is one word, quoted if needed."""
    return Suggestion(ORCHESTRATOR, (*command.split(), *map(str, arguments)))


def kubectl(command: str, *arguments: object) -> Suggestion:
    """Suggest a kubectl command for the user's machine. The parameters are those of `orchestrator`."""
    return Suggestion(KUBECTL, (*command.split(), *map(str, arguments)))
