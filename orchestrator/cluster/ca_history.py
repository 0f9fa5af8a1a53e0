"""Recognize a cluster after `certificates replace-ca`. Otherwise, another CA at the same URL means another cluster."""

from __future__ import annotations

from typing import TYPE_CHECKING

from orchestrator.engine import runs
from orchestrator.engine.plan import StepFacts, recorded

if TYPE_CHECKING:
    from orchestrator.engine.journal import Contents, Journal
    from orchestrator.kube.session import Session

_REPLACEMENT = "certificates-replace-ca"
_NOTE = "new-ca"


class NewCa(StepFacts, frozen=True, kw_only=True):
    """The CA in the kubeconfig at the end of a replacement."""

    sha256: str = ""


def record_new_ca(replacement: Journal, session: Session) -> None:
    """Note in a replacement's journal which CA it has led to."""
    session.reload_credentials()
    replacement.note(_NOTE, NewCa(sha256=session.ca_sha256))


def links_cas(replacement: Contents) -> bool:
    """Return whether a journal is needed to recognize the cluster of earlier runs."""
    return _NOTE in replacement.history


def former_cas(session: Session) -> set[str]:
    """Return the other CAs that runs on this machine have seen at this URL: replaced ones, or of earlier clusters."""
    seen = {run.meta.get(runs.CA_SHA256, "") for run in runs.journals() if run.meta.get("server") == session.server}
    return seen - {"", session.ca_sha256}


def was_ca_replaced_since(run: Contents, session: Session) -> bool:
    """Return whether the replacements that ran on this machine lead from the run's CA to that of the session."""
    cas = {run.meta.get(runs.CA_SHA256)}
    for replacement in reversed(runs.journals_of(_REPLACEMENT, session.server)):
        new_ca = recorded(replacement.history, _NOTE, NewCa)
        if new_ca and replacement.meta.get(runs.CA_SHA256) in cas:
            cas.add(new_ca.sha256)
    return session.ca_sha256 in cas
