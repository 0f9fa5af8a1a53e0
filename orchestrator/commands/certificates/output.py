"""The list of certificates as a table, as a document, and as metrics."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from orchestrator.commands.certificates import hints
from orchestrator.commands.certificates.facts import (
    SIGNER_FILE,
    CertificateFile,
    HostCertificates,
    PemCertificate,
    should_renew,
)
from orchestrator.commands.certificates.hosts import Survey
from orchestrator.commands.certificates.own_kubeconfig import OwnKubeconfig
from orchestrator.commands.certificates.schema import CertificateList
from orchestrator.output import bodies
from orchestrator.output.prometheus import ca_label, gauge
from orchestrator.output.text import columns, count, day, short_duration

PREFIX = "orchestrator_certificates_"


@dataclass(frozen=True, slots=True)
class ListedCertificate:
    """A row of the list."""

    node: str | None  # None for this machine
    name: str  # the file's path without its usual directory
    file: CertificateFile
    certificate: PemCertificate
    due: bool  # it expires within `--expires-within`, has expired, or is not valid yet


def list_rows(
    survey: Survey, user_config: OwnKubeconfig, context: str, now: float, within_s: float
) -> list[ListedCertificate]:
    """Return the certificates on all hosts, and the user's own. Each CA is listed once per host.

    `file.first` is a file's first certificate.
    """

    def row(node: str | None, file: CertificateFile, certificate: PemCertificate) -> ListedCertificate:
        name = survey.hosts[node].short_path(file.path) if node else file.path
        return ListedCertificate(node, name, file, certificate, due=_is_due(file, certificate, now, within_s))

    rows = []
    control_planes_first = sorted(survey.hosts, key=lambda node: (not survey.hosts[node].is_control_plane, node))
    for node in control_planes_first:
        host = survey.hosts[node]
        leaves = [row(node, file, file.first) for file in host.leaves]
        cas = [row(node, file, ca) for ca, file in _first_file_by_ca(host).items()]
        rows += sorted([*leaves, *cas], key=lambda each: (day(each.certificate.expires), each.file.path))
    if user_config.client:
        own_file = CertificateFile(path=f"context {context}", chain=(user_config.client,), used_by=("you",))
        rows.append(row(node=None, file=own_file, certificate=user_config.client))
    return rows


def _is_due(file: CertificateFile, certificate: PemCertificate, now: float, within_s: float) -> bool:
    is_not_valid_yet = now < certificate.valid_from
    kubelet_renews_in_time = file.rotates and not should_renew(file, now)
    needs_renewal = certificate.expires <= now + within_s and not kubelet_renews_in_time
    return is_not_valid_yet or needs_renewal


def _first_file_by_ca(host: HostCertificates) -> dict[PemCertificate, CertificateFile]:
    # SIGNER_FILE is only a temporary copy of the cluster CA, for the controller manager during a replacement.
    ca_files = [file for file in host.files if file.first.is_ca and file.path != host.in_pki(SIGNER_FILE)]
    file_by_ca: dict[PemCertificate, CertificateFile] = {}
    for file in ca_files:
        for ca in file.chain:
            file_by_ca.setdefault(ca, file)
    return file_by_ca


def read_errors(survey: Survey) -> list[str]:
    """Return why hosts or files are missing from the list."""
    damaged = (
        f"{node}: {path} contains no certificate" for node, host in survey.hosts.items() for path in host.damaged
    )
    return [*map(str, survey.unreached.values()), *damaged]


def cas_being_replaced(survey: Survey) -> list[str]:
    """Return the CAs whose replacement is in progress."""
    return list(dict.fromkeys(str(ca) for host in survey.control_planes for ca in host.replacement.cas))


def table(rows: Sequence[ListedCertificate], now: float, *, wide: bool = False) -> str:
    """Return the table, followed by a summary: the table is often longer than the screen."""
    if not rows:
        return "No certificates were found."
    cells = (
        (
            row.node or "this machine",
            row.name.removesuffix("-current.pem"),  # shortens the kubelet's `kubelet-client-current.pem`
            day(row.certificate.expires),
            _time_left(row.certificate, now),
            _users(row),
        )
        for row in rows
    )
    header = ("NODE", "CERTIFICATE", "EXPIRES", "LEFT", "USED BY")
    return "\n".join([*columns(header, cells, optional=("USED BY",), wide=wide), "", _summary(rows, now)])


def _summary(rows: Sequence[ListedCertificate], now: float) -> str:
    earliest = min(rows, key=lambda row: row.certificate.expires)
    total = count(len(rows), "certificate")
    expiry = day(earliest.certificate.expires)
    problems = []
    if expired := [row for row in rows if row.certificate.expires <= now]:
        problems.append(f"Expired: {len(expired)} of {total}, the first on {expiry}")
    if future := [row.certificate.valid_from for row in rows if now < row.certificate.valid_from]:
        problems.append(f"Not valid yet: {len(future)} of {total}, the last until {bodies.utc(max(future))}")
    time_left = _time_left(earliest.certificate, now)
    return "\n".join(problems) or f"Next to expire: {_name(earliest)}, on {expiry} (in {time_left})"


def _time_left(certificate: PemCertificate, now: float) -> str:
    if now < certificate.valid_from:
        return "NOT YET VALID"
    return short_duration(certificate.expires - now) if now < certificate.expires else "EXPIRED"


def _name(row: ListedCertificate) -> str:
    return f"{row.name} on {row.node or 'this machine'}"


def _users(row: ListedCertificate) -> str:
    users = ", ".join(user.removeprefix("kube-") for user in row.file.used_by)
    if row.certificate.is_ca:
        return f"CA of {users}" if users else "CA"
    if row.file.rotates:
        return f"{users} (rotates)"
    return users or row.certificate.name


def describe_due(rows: Sequence[ListedCertificate], within: str | None, now: float) -> Iterator[str]:
    """Yield the lines about certificates that have to be renewed. `within` is the value of `--expires-within`."""
    due = sorted((row for row in rows if row.due), key=lambda row: row.certificate.expires)
    if not due:
        return
    if within is not None:
        yield f"due for renewal within {within}: {count(len(due), 'certificate')}, starting with {_name(due[0])}"
    if any(now < row.certificate.valid_from for row in due):
        yield "hint: check this machine's clock; if it is right, the certificates were issued with a fast clock"
    yield f"hint: {hints.replace_ca() if any(row.certificate.is_ca for row in due) else hints.renew()}"


def document(survey: Survey, rows: Sequence[ListedCertificate]) -> CertificateList:
    """Return the list for `-o json`."""
    certificates = [
        {
            "node": row.node,
            "path": row.file.path,
            "subject": row.certificate.name,
            "issuer": row.certificate.issuer,
            "authority": row.certificate.is_ca,
            "usedBy": list(row.file.used_by),
            "begins": bodies.utc(row.certificate.valid_from),
            "ends": bodies.utc(row.certificate.expires),
            "rotates": row.file.rotates,
            "due": row.due,
        }
        for row in rows
    ]
    return bodies.build(
        CertificateList, certificates=certificates, unread=read_errors(survey), replacing=cas_being_replaced(survey)
    )


class _Labels(NamedTuple):
    node: str
    path: str
    subject: str
    rotates: str


def metrics(survey: Survey, rows: Sequence[ListedCertificate], context: str, now: float, ca_sha256: str = "") -> str:
    """Return the text of the metrics file. If certificates have the same labels, report the earliest expiry."""
    cluster = {"context": context or "in-cluster"} | ca_label(ca_sha256)
    expiries: dict[_Labels, list[float]] = {}
    for row in rows:
        labels = _Labels(row.node or "", row.file.path, row.certificate.name, str(row.file.rotates).lower())
        expiries.setdefault(labels, []).append(row.certificate.expires)
    samples = [(cluster | labels._asdict(), min(times)) for labels, times in sorted(expiries.items())]
    return (
        gauge(f"{PREFIX}timestamp_seconds", "When the certificates were read.", [(cluster, now)])
        + gauge(f"{PREFIX}unread", "How many hosts and files could not be read.", [(cluster, len(read_errors(survey)))])
        + gauge(f"{PREFIX}expiration_timestamp_seconds", "When the certificate expires.", samples)
    )
