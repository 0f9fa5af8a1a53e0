"""The backup metrics file, for node_exporter's textfile collector. `output.prometheus` has the format."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator
from pathlib import Path

import msgspec

from orchestrator.cli.metrics_file import locked_for_update, series_in
from orchestrator.maintenance.backups.store.clusters import ClusterKey
from orchestrator.maintenance.backups.store.destinations.base import atomic_path
from orchestrator.output import prometheus
from orchestrator.output.prometheus import CA_CHARACTERS, ca_label, escaped, gauge

PREFIX = "orchestrator_etcd_backup_"
#: Metric, field of `Metrics`, help.
CLUSTER_GAUGES = (
    ("last_success_timestamp_seconds", "success_at", "Time of the last successful backup."),
    ("last_attempt_timestamp_seconds", "attempt_at", "Time of the last backup attempt."),
    ("last_attempt_success", "attempt_ok", "1 if the last attempt succeeded."),
    ("size_bytes", "size_bytes", "Size of the last good snapshot."),
    ("stored_size_bytes", "stored_size_bytes", "Stored size of the last good snapshot."),
    ("duration_seconds", "duration_s", "Duration of the last successful backup."),
    ("revision", "revision", "etcd revision of the last good snapshot."),
    ("verified", "verified", "1 if the last good snapshot was verified."),
    ("keys", "keys", "Live keys in the last good snapshot."),
    ("drill_timestamp_seconds", "drill_at", "Time of the last drill (test restore)."),
    ("drill_success", "drill_ok", "1 if the last drill succeeded."),
)
#: Metric, field of `CopyMetrics`, help.
DESTINATION_GAUGES = (
    ("destination_success", "ok", "1 if the last copy to the destination succeeded."),
    ("destination_last_success_timestamp_seconds", "success_at", "When a copy last reached the destination."),
)
_METRICS_OF_A_SNAPSHOT = frozenset(
    {"last_success_timestamp_seconds", "destination_last_success_timestamp_seconds", "drill_timestamp_seconds"}
)
#: The text between the quotes of a label: plain characters and backslash escapes.
_LABEL_VALUE = r'(?:[^"\\\n]|\\.)*'
#: A line of this file. Versions up to 0.3.0 wrote no label `ca`.
_SAMPLE = re.compile(
    rf'^(?P<head>{PREFIX}(?P<metric>\w+)\{{cluster="(?P<cluster>{_LABEL_VALUE})"(?:,destination="{_LABEL_VALUE}")?)'
    r'(?:,ca="(?P<ca>\w*)")?(?P<tail>\} .*\n)',
    re.MULTILINE,
)


class CopyMetrics(msgspec.Struct, frozen=True, kw_only=True):
    destination: str  # a directory or a URL. Credentials in it are not written
    ok: bool | None = None  # the last copy succeeded; None if none was tried
    success_at: float | None = None  # when a copy last succeeded, in seconds since the epoch; None if that is not known


class Metrics(msgspec.Struct, frozen=True, kw_only=True):
    """The backups of a cluster. None is not written; in an update it means "unchanged"."""

    cluster: str
    ca_sha256: str = ""
    attempt_at: float | None = None  # `CLUSTER_GAUGES` says what each field means
    attempt_ok: bool | None = None
    success_at: float | None = None
    size_bytes: int | None = None
    stored_size_bytes: int | None = None
    duration_s: float | None = None
    revision: int | None = None
    verified: bool | None = None
    keys: int | None = None
    drill_at: float | None = None
    drill_ok: bool | None = None
    copies: tuple[CopyMetrics, ...] = ()


def redacted_destination(destination: str) -> str:
    """Remove possible secrets from a destination: a URL's user, password, query and fragment, or an scp-style user."""
    if "://" not in destination:
        return _without_scp_user(destination)
    prefix, location = destination.split("://", maxsplit=1)
    scheme_or_host = _after_last_at(prefix)  # the scp-style me@nas://dir looks like a URL too
    without_query = re.split(r"[?#]", _without_url_credentials(location), maxsplit=1)[0]
    return f"{scheme_or_host}://{without_query}"


def _without_scp_user(destination: str) -> str:
    """Turn `me@nas:/a@b` into `nas:/a@b`."""
    user_and_host, slash, path = destination.partition("/")
    return _after_last_at(user_and_host) + slash + path


def _without_url_credentials(location: str) -> str:
    """Remove the user and the password from the part of a URL after `://`.

    A password may contain `/`, `?` or `@`. Then everything before the last `@` is removed, even a part of the path.
    """
    authority = re.split(r"[/?#]", location, maxsplit=1)[0]
    may_have_password = ":" in authority
    if may_have_password:
        return _after_last_at(location)  # key:sec/ret@backups/prod -> backups/prod
    return _after_last_at(authority) + location.removeprefix(authority)  # me@nas/a@b -> nas/a@b


def _after_last_at(text: str) -> str:
    return text.rsplit("@", maxsplit=1)[-1]


def render(backups: Metrics) -> str:
    """Return the metrics of a cluster as text; "" if nothing is known.

    Destinations with the same label are written as one, with the worst result: node_exporter refuses a file with
    duplicate series.
    """
    name_label, ca = {"cluster": backups.cluster}, ca_label(backups.ca_sha256)
    copies = list(_merge_by_label(backups.copies))
    gauges = []
    for name, field, help_text in CLUSTER_GAUGES:
        sample = (name_label | ca, getattr(backups, field))
        gauges.append(gauge(PREFIX + name, help_text, [sample]))
    for name, field, help_text in DESTINATION_GAUGES:
        samples = [(name_label | {"destination": copy.destination} | ca, getattr(copy, field)) for copy in copies]
        gauges.append(gauge(PREFIX + name, help_text, samples))
    return "".join(gauges)


def _merge_by_label(copies: Iterable[CopyMetrics]) -> Iterator[CopyMetrics]:
    by_label: dict[str, list[CopyMetrics]] = {}
    for copy in copies:
        by_label.setdefault(redacted_destination(copy.destination), []).append(copy)
    for name, group in sorted(by_label.items()):
        results = [copy.ok for copy in group if copy.ok is not None]
        times = [copy.success_at for copy in group if copy.success_at is not None]
        all_have_succeeded_once = len(times) == len(group)
        success_at = min(times) if all_have_succeeded_once else None
        yield CopyMetrics(destination=name, ok=all(results) if results else None, success_at=success_at)


# ---- read and update the file -----------------------------------------------------------------------------------


def clusters_with_success(text: str) -> tuple[ClusterKey, ...]:
    """Return the clusters for which the file records a successful backup. Their CAs are shortened."""
    successes = (line for line in _SAMPLE.finditer(text) if line["metric"] == "last_success_timestamp_seconds")
    return tuple(ClusterKey(_unescape(line["cluster"]), line["ca"] or "") for line in successes)


def named_clusters(text: str) -> set[ClusterKey]:
    """Return the clusters whose name a snapshot has shown, even one that failed its drill or missed a destination."""
    lines = (line for line in _SAMPLE.finditer(text) if line["metric"] in _METRICS_OF_A_SNAPSHOT)
    return {ClusterKey(_unescape(line["cluster"]), line["ca"] or "") for line in lines}


def _unescape(label_value: str) -> str:
    """Reverse `prometheus.escaped`."""
    return re.sub(r'\\(["\\n])', lambda escape: "\n" if escape[1] == "n" else escape[1], label_value)


def merge(previous: str, new: Metrics) -> str:
    """Update the text of the file.

    A failed attempt keeps the last success and its snapshot's metrics. A success replaces all snapshot metrics, even
    those that are unknown for the new one. Other clusters are kept, and so are destinations that are missing from
    `new`, so that a forgotten destination triggers an age alert. To drop them, delete the file.
    """
    snapshot = Metrics(
        cluster=new.cluster, ca_sha256=new.ca_sha256, size_bytes=0, stored_size_bytes=0, duration_s=0, revision=0,
        verified=False, keys=0,
    )  # fmt: skip
    return prometheus.merge(previous, render(new), without=series_in(render(snapshot)) if new.attempt_ok else ())


def _with_current_ca(previous: str, new: Metrics, former_cas: Collection[str]) -> str:
    """Continue the series that the cluster had under a former CA, or without one, or they would alert forever."""
    outdated = {"", *(ca[:CA_CHARACTERS] for ca in former_cas)}

    def relabel(line: re.Match[str]) -> str:
        is_outdated = line["cluster"] == escaped(new.cluster) and (line["ca"] or "") in outdated
        return f'{line["head"]},ca="{new.ca_sha256[:CA_CHARACTERS]}"{line["tail"]}' if is_outdated else line[0]

    return _SAMPLE.sub(relabel, previous) if new.ca_sha256 else previous


def _without_placeholder_failure(previous: str, placeholder: ClusterKey, new: Metrics) -> str:
    """Drop the failure that was recorded under a placeholder name, such as `cluster="unknown"`.

    Only a snapshot shows the cluster's name, so earlier failures get a placeholder. A later result has the real name,
    and does not overwrite them: their alert would never end.
    """
    if (placeholder.name, placeholder.ca_sha256[:CA_CHARACTERS]) in clusters_with_success(previous):
        return previous  # it is also a real name
    failure = Metrics(
        cluster=placeholder.name,
        ca_sha256=placeholder.ca_sha256,
        attempt_at=0.0,
        attempt_ok=False,
        copies=tuple(CopyMetrics(destination=copy.destination, ok=False) for copy in new.copies),
    )
    return prometheus.merge(previous, "", without=series_in(render(failure)))


def update(
    path: Path, new: Metrics, *, placeholder: ClusterKey | None = None, former_cas: Collection[str] = ()
) -> None:
    """Merge `new` into the file at `path`. A file that cannot be read is replaced.

    `placeholder` has the cluster's labels in attempts that failed before its name was known. Pass it only if `new`
    has the real name.
    """
    with locked_for_update(path):
        try:
            previous = path.read_bytes().decode(errors="replace")
        except OSError:
            previous = ""
        if placeholder:
            for ca_sha256 in {"", placeholder.ca_sha256, *former_cas}:
                previous = _without_placeholder_failure(previous, ClusterKey(placeholder.name, ca_sha256), new)
        write(path, merge(_with_current_ca(previous, new, former_cas), new))


def write(path: Path, text: str) -> None:
    """Replace the file at `path` atomically, and make it world-readable."""
    # The temporary file does not end in `.prom`, so that node_exporter does not read it.
    with atomic_path(path) as part:
        part.write_bytes(text.encode())
        part.chmod(0o644)
