"""`--dry-run=server`: ask the API server whether it would accept a plan's changes."""

from __future__ import annotations

from collections.abc import Sequence

from orchestrator.cli.output import write_stderr
from orchestrator.engine.runner import Preview
from orchestrator.errors import Refused
from orchestrator.kube.protocols import Denied, EvictionAnswer
from orchestrator.operations import App
from orchestrator.output import previews as preview_output
from orchestrator.output.text import count


def check_server_dry_run(app: App, previews: tuple[Preview, ...]) -> None:
    """Let the API server check the changes, and show its answers. Raise Refused if it denies an eviction."""
    if answers := app.server_dry_run(previews):
        write_stderr(preview_output.answers_text(answers))
        _refuse_denied(answers)


def _refuse_denied(answers: Sequence[tuple[str, EvictionAnswer]]) -> None:
    """Raise Refused if the API server would never evict some of the pods."""
    denied = [(key, answer) for key, answer in answers if isinstance(answer, Denied)]
    if denied:
        lines = [f"  {key}: {answer.why}" for key, answer in denied]
        raise Refused(
            "\n".join([f"the API server would refuse to evict {count(len(denied), 'pod')}", *lines]),
            remedy="\n".join(dict.fromkeys(answer.remedy for _, answer in denied)),
        )
