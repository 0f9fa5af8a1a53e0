"""The commands that messages about certificates suggest. If one repeats the typed command, it keeps its options."""

from __future__ import annotations

from orchestrator.messages import suggest


def renew(*nodes: str) -> suggest.Suggestion:
    """Suggest renewing the certificates of these nodes, or of all nodes."""
    return suggest.orchestrator("certificates renew", *nodes).keeping_options()


def replace_ca(*flags: str) -> suggest.Suggestion:
    """Suggest replacing the CAs. A typed `--keep-old` is dropped, or the replacement would never finish."""
    return suggest.orchestrator("certificates replace-ca", *flags).keeping_options(without=("--keep-old",))


def delete_pod() -> suggest.Suggestion:
    """Suggest restarting a pod by deleting it."""
    return suggest.kubectl("delete pod POD -n NAMESPACE")
