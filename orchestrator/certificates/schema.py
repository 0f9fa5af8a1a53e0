"""The document of `certificates`."""

from __future__ import annotations

from orchestrator.output.schema import Document, Shape


class CertificateShape(Shape):
    """A certificate in a file."""

    node: str | None  # The host; null for the kubeconfig on this machine.
    path: str  # The file; for the kubeconfig on this machine, `context NAME`.
    subject: str  # The common name.
    issuer: str  # The common name of the authority that signed it.
    authority: bool  # It is a certificate authority.
    used_by: list[str]  # The components whose flags or settings name the file.
    begins: str  # When it becomes valid.
    ends: str  # When it expires.
    rotates: bool  # The kubelet renews it by itself.
    due: bool  # It is not valid now, or expires within `--check`; if it rotates, only when the kubelet is late.


class CertificateList(Document):
    """The result of `certificates`."""

    certificates: list[CertificateShape]  # By host, and the first to end first.
    unread: list[str]  # Why hosts or files could not be read.
    replacing: list[str]  # The authorities of a `replace-ca` that is not finished.
