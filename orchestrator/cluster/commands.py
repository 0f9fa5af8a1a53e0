"""How a step runs a command on a host. `shell.invocation` makes the command line of a script."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from orchestrator.cluster.protocols import ClusterWriter
from orchestrator.engine.host import Completed, check_result
from orchestrator.errors import ResumeHint


def run_command(
    writer: ClusterWriter,
    node: str,
    argv: Sequence[str],
    *,
    timeout_s: float,
    remedy: str | ResumeHint = "",
    stdin: bytes | Path = b"",
    repeatable: bool = True,
    private: bool = False,
) -> Completed:
    """Run a command as root, raise CommandFailed if it fails, and drop the facts that were cached about the host.

    A `repeatable` command is run again if the connection breaks. The output of a `private` one is not recorded.
    """
    host = writer.host(node)
    try:
        done = host.run(argv, timeout_s=timeout_s, stdin=stdin, repeatable=repeatable, private=private)
    finally:
        drop_cached_facts(writer, node)
    return check_result(host, done, remedy=remedy)


def drop_cached_facts(writer: ClusterWriter, *nodes: str) -> None:
    """Have the next probe ask these hosts again, for example after a change on one host that others report."""
    for node in nodes:
        _ = writer.host(node)  # handing out a host is what drops its cached answers
