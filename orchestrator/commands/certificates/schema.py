"""The document of `certificates`."""

from __future__ import annotations

from orchestrator.output.schema import Document, FleetRow, Shape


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


class FleetCertificatesRow(FleetRow):
    """The certificates of one cluster of a fleet."""

    first: CertificateShape | None = None  # The one that expires first, of those that are not rotated automatically.
    due: int = 0  # How many certificates are due.
    unread: int = 0  # How many hosts or files could not be read.


class FleetCertificates(Document):
    """The result of `certificates --fleet` and `certificates --contexts`."""

    clusters: list[FleetCertificatesRow]  # In the order in which they were given.
