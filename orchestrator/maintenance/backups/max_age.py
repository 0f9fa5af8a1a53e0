"""The monitoring check: does each destination have a recent, good snapshot of the cluster?"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass, replace

from orchestrator.cluster.connection import Connection
from orchestrator.maintenance.backups.repository import Repository
from orchestrator.maintenance.backups.store import clusters
from orchestrator.maintenance.backups.store.catalogue import Catalogue, StoredSnapshot, all_copies
from orchestrator.maintenance.backups.store.clusters import ClusterKey, key_of
from orchestrator.maintenance.backups.store.retention import format_age
from orchestrator.maintenance.backups.this_cluster import keys_of_this_cluster
from orchestrator.maintenance.backups.verify import find_unusable
from orchestrator.messages.text import elapsed


@dataclass(frozen=True, slots=True)
class AgeVerdict:
    """The result for one cluster at one destination."""

    destination: str
    cluster: ClusterKey | None  # None if no snapshot identifies it
    problem: str  # "" if the check has passed


@dataclass(frozen=True, slots=True)
class AgeCheck:
    verdicts: tuple[AgeVerdict, ...]
    catalogues: tuple[Catalogue, ...]  # including what the downloads have found
    has_ignored_kubeconfig: bool  # no snapshot matches it, so every cluster was checked
    possible_aliases: tuple[ClusterKey, ...]  # not checked, but they may be the kubeconfig's cluster under another CA

    @property
    def clusters(self) -> list[ClusterKey]:
        return sorted({verdict.cluster for verdict in self.verdicts if verdict.cluster})

    @property
    def problems(self) -> list[str]:
        """One line for each failure. It begins with the destination and the cluster, if there are several."""
        has_several_destinations = len({verdict.destination for verdict in self.verdicts}) > 1
        lines = []
        for verdict in self.verdicts:
            subjects = [verdict.destination] if has_several_destinations else []
            if verdict.cluster and (len(self.clusters) > 1 or self.possible_aliases):
                subjects.append(f"cluster {verdict.cluster}")
            if verdict.problem:
                lines.append(": ".join([*subjects, verdict.problem]))
        return lines


def check_age(
    app: Connection,
    repository: Repository,
    catalogues: Sequence[Catalogue],
    max_age_s: float,
    *,
    selector: str = "",
    download: bool = True,
) -> AgeCheck:
    """Check the kubeconfig's cluster, or else each cluster that has snapshots. `selector` is `--cluster`.

    With `download`, the newest good copy only counts if it matches its checksum. Damage that this finds fails the
    check even if an older copy is recent enough, so that it is reported once.
    """
    now = repository.now()
    records = [copy.record for copy in all_copies(catalogues)]
    own = set() if clusters.has_ca(selector) else keys_of_this_cluster(app, records)
    # Either this cluster has never been backed up here, or the current context has nothing to do with the check.
    names_no_cluster = selector in ("", clusters.DEFAULT_NAME)
    lacks_own = not own and names_no_cluster and any(record.ca_sha256 for record in records)
    session = app.session_without_login() if lacks_own else None
    was_chosen = bool(app.settings.context or app.settings.kubeconfig)
    is_never_backed_up = was_chosen and session is not None and bool(session.ca_sha256)
    verdicts = []
    unusable: dict[tuple[str, str], StoredSnapshot] = {}
    for destination, all_there in _by_destination(catalogues).items():
        if own or is_never_backed_up:
            keys = clusters.current_clusters(record for record in records if key_of(record) in own)
        else:
            keys = clusters.current_clusters(copy.record for copy in all_there)
        if not keys:
            whose = " of the kubeconfig's cluster" if all_there else ""
            verdicts.append(AgeVerdict(destination, None, f"no complete snapshot{whose} found"))
        for key in keys:
            copies = [copy for copy in all_there if key_of(copy.record) == key]
            if all_there and not copies:
                verdicts.append(AgeVerdict(destination, key, f"no snapshot of the cluster {key} found"))
                continue
            recent = [copy for copy in copies if now - copy.record.at <= max_age_s]
            found = find_unusable(repository, recent) if download else []
            unusable |= {(copy.url, copy.record_file): copy for copy in found}
            problem = "; ".join(copy.problem for copy in found) or _age_problem(copies, max_age_s, now)
            verdicts.append(AgeVerdict(destination, key, problem))
    updated = (
        replace(each, snapshots=tuple(unusable.get((copy.url, copy.record_file), copy) for copy in each.snapshots))
        for each in catalogues
    )
    aliases = clusters.current_clusters(records) if is_never_backed_up else clusters.successors(records, own)
    return AgeCheck(
        tuple(verdicts),
        tuple(updated),
        has_ignored_kubeconfig=lacks_own and not is_never_backed_up and (was_chosen or session is not None),
        possible_aliases=tuple(aliases),
    )


def _by_destination(catalogues: Sequence[Catalogue]) -> dict[str, list[StoredSnapshot]]:
    """Treat the same directory on several nodes as one: `--to node:/DIR` stores each snapshot on only one of them."""
    groups: dict[str, list[StoredSnapshot]] = {}
    for catalogue in catalogues:
        destination = re.sub(r"^[^/:]+:(?=/[^/])", "node:", catalogue.url)
        groups.setdefault(destination, []).extend(catalogue.snapshots)
    return groups


def _age_problem(copies: Sequence[StoredSnapshot], max_age_s: float, now: float) -> str:
    # A time in the future comes from a wrong clock, and says nothing about the age.
    past = [copy for copy in copies if copy.record.at <= now]
    newest = max((copy.record.at for copy in past if copy.is_good), default=None)
    if newest is None:
        if past:
            return "all snapshots are damaged, or failed their drill"
        return "all snapshots are dated in the future: a clock is wrong" if copies else "no complete snapshot found"
    if now - newest <= max_age_s:
        return ""
    what = "good snapshot" if any(copy.record.at > newest for copy in past) else "snapshot"
    return f"the newest {what} is {elapsed(now - newest)} old, but --max-age is {format_age(max_age_s)}"
