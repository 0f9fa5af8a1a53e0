"""Adapt the commands that a pod suggests to the machine that shows its log.

A fleet rollout can run each cluster's playbook in a Job. The hints in its log only work inside its pod, which has its
own kubeconfig and the run's journal. Without that journal, the user cannot `resume`, and repeats the rollout instead.

    logged                                       shown
    orchestrator status --kubeconfig POD_PATH    orchestrator status --context staging
    orchestrator resume play-1                   call the rollout again
    orchestrator undo play-1                     orchestrator undo play-1 (needs the Job's volumes)
"""

from __future__ import annotations

import re

from orchestrator.maintenance.automation.in_cluster.pod import FILES_DIRECTORY, KUBECONFIG
from orchestrator.messages.suggest import ORCHESTRATOR

#: The pod's `--kubeconfig`, and a `--context` after it, without any punctuation that follows.
_CONNECTION = re.compile(rf"--kubeconfig {re.escape(KUBECONFIG)}(?: --context (?:'[^']*'|[^\s`]*[^\s`.,;)]))?")
#: The arguments of a command in a sentence, up to a backtick or punctuation. Only a final dot is punctuation.
_ARGUMENTS = r"(?: (?:'[^']*'|[^\s`;,)]*[^\s`.;,)]))*"
_RESUME = re.compile(rf"{ORCHESTRATOR} resume{_ARGUMENTS}")
#: Commands that read a journal or the playbook, which only the pod has.
_NEEDS_POD = re.compile(rf"{ORCHESTRATOR} (?:undo |runs (?:show|follow) |play {re.escape(FILES_DIRECTORY)}/)")


def for_operator(line: str, connection: str) -> str:
    """Replace the pod's kubeconfig by the flags in `connection`, and mark the commands that need the pod's files."""
    line = _CONNECTION.sub(lambda _: connection, line)  # a function, so that backslashes stay literal
    line = _RESUME.sub("call the rollout again", line)
    return f"{line} (needs the Job's volumes)" if _NEEDS_POD.search(line) else line
