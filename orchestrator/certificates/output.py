"""The list of certificates as a table, as a document, and as metrics."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from orchestrator.certificates.facts import SIGNER, CertificateFile, PemCertificate, is_due
from orchestrator.certificates.hosts import Survey
from orchestrator.certificates.own_kubeconfig import OwnKubeconfig
from orchestrator.certificates.schema import CertificateList
from orchestrator.certificates.steps import short_path
from orchestrator.output import bodies
from orchestrator.output.prometheus import gauge
from orchestrator.output.text import ago, columns, count, day

PREFIX = "orchestrator_certificates_"


@dataclass(frozen=True, slots=True)
class ListedCertificate:
    """A row of the list."""

    node: str | None  # None for this machine
    file: CertificateFile
    certificate: PemCertificate
    due: bool


def listed(found: Survey, own: OwnKubeconfig, context: str, now: float, within_s: float) -> list[ListedCertificate]:
    """Return the certificates of all hosts, and the operator's own. An authority is listed once for each host."""

    def row(node: str | None, file: CertificateFile, certificate: PemCertificate) -> ListedCertificate:
        due = certificate.ends <= now + within_s and (not file.rotates or is_due(file, now))
        return ListedCertificate(node, file, certificate, due)

    rows = []
    for node, host in sorted(found.hosts.items(), key=lambda item: (not item[1].is_control_plane, item[0])):
        of_host = [row(node, file, file.first) for file in host.leaves]
        authorities: dict[str, ListedCertificate] = {}
        for file in (file for file in host.files if file.first.is_authority and file.path != SIGNER):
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
    first = min(rows, key=lambda row: row.certificate.ends)
    ended = sum(row.certificate.ends <= now for row in rows)
    answer = (
        f"the first to end is {_name(first)}: {day(first.certificate.ends)}, in {ago(first.certificate.ends - now)}"
    )
    if ended:
        answer = f"{ended} of {count(len(rows), 'certificate')} ended, the first on {day(first.certificate.ends)}"
    cells = (
        (
            row.node or "this machine",
            short_path(row.file.path).removesuffix("-current.pem"),
            day(row.certificate.ends),
            ago(row.certificate.ends - now) if row.certificate.ends > now else "ENDED",
            _users(row),
        )
        for row in rows
    )
    return "\n".join([answer, "", *columns(("NODE", "CERTIFICATE", "ENDS", "LEFT", "USED BY"), cells)])


def _name(row: ListedCertificate) -> str:
    return f"{short_path(row.file.path)} on {row.node or 'this machine'}"


def _users(row: ListedCertificate) -> str:
    users = ", ".join(user.removeprefix("kube-") for user in row.file.users)
    if row.certificate.is_authority:
        return f"CA of {users}" if users else "CA"
    return f"{users} (rotates)" if row.file.rotates else users or row.certificate.name


def complaints(rows: Sequence[ListedCertificate], check: str | None) -> Iterator[str]:
    """Yield what `--check` has found, and the way out."""
    due = sorted((row for row in rows if row.due), key=lambda row: row.certificate.ends)
    if due:
        if check is not None:
            yield f"due within {check}: {count(len(due), 'certificate')}, the first is {_name(due[0])}"
        command = "replace-ca" if any(row.certificate.is_authority for row in due) else "renew"
        yield f"remedy: orchestrator certificates {command}"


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
