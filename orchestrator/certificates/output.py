"""The list of certificates as a table, as a document, and as metrics."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from orchestrator.certificates.facts import SIGNER, CertificateFile, PemCertificate, is_due
from orchestrator.certificates.hosts import Survey
from orchestrator.certificates.own_kubeconfig import OwnKubeconfig
from orchestrator.certificates.schema import CertificateList
from orchestrator.output import bodies
from orchestrator.output.prometheus import gauge
from orchestrator.output.text import ago, columns, count, day

PREFIX = "orchestrator_certificates_"


@dataclass(frozen=True, slots=True)
class ListedCertificate:
    """A row of the list."""

    node: str | None  # None for this machine
    name: str  # the file's path without its usual directory
    file: CertificateFile
    certificate: PemCertificate
    due: bool


def listed(found: Survey, own: OwnKubeconfig, context: str, now: float, within_s: float) -> list[ListedCertificate]:
    """Return the certificates of all hosts, and the operator's own. An authority is listed once for each host."""

    def row(node: str | None, file: CertificateFile, certificate: PemCertificate) -> ListedCertificate:
        expires = certificate.ends <= now + within_s and (not file.rotates or is_due(file, now))
        name = found.hosts[node].short_path(file.path) if node else file.path
        return ListedCertificate(node, name, file, certificate, due=expires or now < certificate.begins)

    rows = []
    for node, host in sorted(found.hosts.items(), key=lambda item: (not item[1].is_control_plane, item[0])):
        of_host = [row(node, file, file.first) for file in host.leaves]
        authorities: dict[str, ListedCertificate] = {}
        for file in (file for file in host.files if file.first.is_authority and file.path != host.in_pki(SIGNER)):
            for certificate in file.chain:
                authorities.setdefault(certificate.fingerprint, row(node, file, certificate))
        rows += sorted([*of_host, *authorities.values()], key=lambda r: (day(r.certificate.ends), r.file.path))
    if own.client:
        rows.append(row(None, CertificateFile(f"context {context}", (own.client,), users=("you",)), own.client))
    return rows


def unread(found: Survey) -> list[str]:
    """Return why hosts or files are missing in the list."""
    damaged = (f"{node}: {path} has no certificate" for node, host in found.hosts.items() for path in host.damaged)
    return [*map(str, found.unreached.values()), *damaged]


def replacing(found: Survey) -> list[str]:
    """Return the authorities whose replacement is in progress."""
    return list(dict.fromkeys(str(a) for host in found.control_planes for a in host.replacement.authorities))


def table(rows: Sequence[ListedCertificate], now: float) -> str:
    """Return the answer in a line, and the table."""
    if not rows:
        return "no certificate was found"
    cells = (
        (
            row.node or "this machine",
            row.name.removesuffix("-current.pem"),
            day(row.certificate.ends),
            _time_left(row.certificate, now),
            _users(row),
        )
        for row in rows
    )
    return "\n".join([_summary(rows, now), "", *columns(("NODE", "CERTIFICATE", "EXPIRES", "LEFT", "USED BY"), cells)])


def _summary(rows: Sequence[ListedCertificate], now: float) -> str:
    first = min(rows, key=lambda row: row.certificate.ends)
    total, expiry = count(len(rows), "certificate"), day(first.certificate.ends)
    lines = []
    if expired := sum(row.certificate.ends <= now for row in rows):
        lines.append(f"{expired} of {total} expired, the first on {expiry}")
    if future := [row.certificate.begins for row in rows if now < row.certificate.begins]:
        lines.append(f"{len(future)} of {total} not valid yet, the last until {bodies.utc(max(future))}")
    return (
        "\n".join(lines) or f"the first to expire is {_name(first)}: {expiry}, in {ago(first.certificate.ends - now)}"
    )


def _time_left(certificate: PemCertificate, now: float) -> str:
    if now < certificate.begins:
        return "NOT YET VALID"
    return ago(certificate.ends - now) if now < certificate.ends else "EXPIRED"


def _name(row: ListedCertificate) -> str:
    return f"{row.name} on {row.node or 'this machine'}"


def _users(row: ListedCertificate) -> str:
    users = ", ".join(user.removeprefix("kube-") for user in row.file.users)
    if row.certificate.is_authority:
        return f"CA of {users}" if users else "CA"
    return f"{users} (rotates)" if row.file.rotates else users or row.certificate.name


def complaints(rows: Sequence[ListedCertificate], check: str | None, now: float) -> Iterator[str]:
    """Yield what `--check` has found, and the way out."""
    due = sorted((row for row in rows if row.due), key=lambda row: row.certificate.ends)
    if due:
        if check is not None:
            yield f"due within {check}: {count(len(due), 'certificate')}, the first is {_name(due[0])}"
        if any(now < row.certificate.begins for row in due):
            yield "check this machine's clock first; if it is right, the certificates were issued with a fast clock"
        command = "replace-ca" if any(row.certificate.is_authority for row in due) else "renew"
        yield f"hint: orchestrator certificates {command}"


def document(found: Survey, rows: Sequence[ListedCertificate]) -> CertificateList:
    """Return the list for `-o json`."""
    certificates = [
        {
            "node": row.node,
            "path": row.file.path,
            "subject": row.certificate.name,
            "issuer": row.certificate.issuer,
            "authority": row.certificate.is_authority,
            "usedBy": list(row.file.users),
            "begins": bodies.utc(row.certificate.begins),
            "ends": bodies.utc(row.certificate.ends),
            "rotates": row.file.rotates,
            "due": row.due,
        }
        for row in rows
    ]
    return bodies.build(CertificateList, certificates=certificates, unread=unread(found), replacing=replacing(found))


def metrics(found: Survey, rows: Sequence[ListedCertificate], context: str, now: float) -> str:
    """Return the text of the metrics file. Of equal names in one file, the certificate that ends first counts."""
    cluster = {"context": context or "in-cluster"}
    ends = {
        (row.node or "", row.file.path, row.certificate.name, str(row.file.rotates).lower()): row.certificate.ends
        for row in sorted(rows, key=lambda row: -row.certificate.ends)
    }
    labels = ("node", "path", "subject", "rotates")
    samples = [(cluster | dict(zip(labels, values, strict=True)), end) for values, end in sorted(ends.items())]
    return (
        gauge(f"{PREFIX}timestamp_seconds", "When the certificates were read.", [(cluster, now)])
        + gauge(f"{PREFIX}unread", "How many hosts and files could not be read.", [(cluster, len(unread(found)))])
        + gauge(f"{PREFIX}expiration_timestamp_seconds", "When the certificate expires.", samples)
    )
