"""The document of `certificates`."""

from __future__ import annotations

from orchestrator.output.schema import Document, Shape


class CertificateShape(Shape):
    """A certificate in a file."""

    node: str | None  # The host; null for the kubeconfig on this machine.
    path: str  # The file; for the kubeconfig on this machine, `context NAME`.
    subject: str  # The common name.
    issuer: str  # The common name of the CA that signed it.
    authority: bool  # Whether it is a CA.
    used_by: list[str]  # The components whose flags or configuration refer to the file.
    begins: str  # When it becomes valid.
    ends: str  # When it expires.
    rotates: bool  # Whether the kubelet rotates it automatically.
    #: Whether it is not valid now, or expires within `--expires-within`. If it rotates, it counts only once the
    #: kubelet is late.
    due: bool


class CertificateList(Document):
    """The result of `certificates`."""

    certificates: list[CertificateShape]  # Sorted by host, then by expiry date.
    unread: list[str]  # Why hosts or files could not be read.
    replacing: list[str]  # The CAs of an unfinished `replace-ca`.
