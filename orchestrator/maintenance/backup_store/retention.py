"""Decide which snapshots a retention policy keeps. Pure: it deletes nothing, and reads no clock.

Counting rules (`last`, `daily`, …) select snapshots to keep. Limits (`max-age`, `max-size`) then delete the oldest of
those, down to the minimum. Protected snapshots, such as pinned ones, are exempt from both.

A snapshot is good if its files are all present and its last drill (test restore) did not fail.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime

from orchestrator.errors import BadUsage
from orchestrator.kube.durations import long_duration
from orchestrator.maintenance.backup_store.records import Record
from orchestrator.spelling import closest
from orchestrator.text import elapsed

FLAG = "--keep"
#: The rules that count periods, and the name of a period, in UTC. Weeks follow ISO 8601: 2027-01-01 is in
#: 2026-W53 only.
PERIODS = (
    ("hourly", "%Y-%m-%d %H:00"),
    ("daily", "%Y-%m-%d"),
    ("weekly", "%G-W%V"),
    ("monthly", "%Y-%m"),
    ("yearly", "%Y"),
)
_COUNTING_RULES = ("last", *(rule for rule, _ in PERIODS))
_RULES = (*_COUNTING_RULES, "min", "max-age", "max-size")
_AGES_S = {"d": 86400, "h": 3600, "m": 60}
_SIZES = {
    "B": 1,
    "kB": 10**3,
    "kiB": 2**10,
    "MB": 10**6,
    "MiB": 2**20,
    "GB": 10**9,
    "GiB": 2**30,
    "TB": 10**12,
    "TiB": 2**40,
}
_REMEDY = f"use RULE=NUMBER pairs, such as {FLAG}=last=7,daily=7,weekly=4,min=3,max-age=400d,max-size=50GB"


@dataclass(frozen=True, slots=True, kw_only=True)
class RetentionPolicy:
    """How many snapshots of each cluster to keep. A snapshot is kept if any rule keeps it.

    A periodic rule keeps the newest snapshot in each of the last N periods that have one. One snapshot may satisfy
    several rules. Without a counting rule, all snapshots are kept until a limit is reached.
    """

    last: int = 0  # keep the newest snapshots, however old
    hourly: int = 0  # the number of hours for which to keep a snapshot, and so on
    daily: int = 0
    weekly: int = 0
    monthly: int = 0
    yearly: int = 0
    minimum: int = 1  # keep this many good snapshots, regardless of the limits
    max_age_s: float | None = None  # delete older snapshots, even if a rule keeps them
    max_total_bytes: int | None = None  # delete the oldest snapshots while the stored files of a cluster are larger


@dataclass(frozen=True, slots=True)
class RetentionResult:
    """Whether a snapshot is kept. `reasons` lists what keeps it, the strongest first, or the reason to delete it."""

    record: Record
    keep: bool
    reasons: tuple[str, ...]


def evaluate(
    records: Sequence[Record],
    policy: RetentionPolicy,
    now: float,
    *,
    unfinished: Collection[str] = (),
    complete_names: Collection[str],
) -> tuple[RetentionResult, ...]:
    """Decide which snapshots to keep. The order of `records` does not matter; the result is newest first.

    Each cluster has its own counts, limits and last good snapshot. A cluster is identified by its name and its CA, not
    by etcd's cluster ID, which a restore changes. After the CA is replaced, older snapshots count as a separate
    cluster, so too many are kept, never too few.

    If a record's time is after `now`, one of the two clocks is wrong. Until that time the snapshot is kept, and ignored
    by all rules and limits. So it cannot displace a good snapshot, and a clock that jumped back cannot delete one.

    A snapshot that is damaged, or failed its last drill, is kept as long as a good one would be, but never displaces a
    good one. If a cluster has no good snapshot, nothing is deleted, because the check itself may have failed.

    Args:
        records: All records at one destination. Their names are unique.
        policy: What to keep.
        now: Seconds since the epoch.
        unfinished: Runs that have not completed. The snapshots taken before their changes are kept.
        complete_names: The names of the snapshots whose files are all present.

    Source: etcd `server/etcdserver/api/membership`: a member's id is a hash of its peer URLs and the cluster token, the
    cluster's id one of its members' ids; `etcdutl snapshot restore` needs a new token.
    """
    # Of two snapshots at the same time, the higher revision is the newer.
    newest_first = sorted(records, key=_age_order, reverse=True)
    groups: dict[tuple[str, str], list[Record]] = {}
    for record in newest_first:
        groups.setdefault(_cluster_key(record), []).append(record)
    results = {}
    for cluster, group in groups.items():
        complete = [record for record in group if record.name in complete_names]
        good_names = {record.name for record in complete if record.drill is None or record.drill.ok}
        results[cluster] = _evaluate_cluster(group, policy, now, unfinished, good_names)
    return tuple(results[_cluster_key(record)][record.name] for record in newest_first)


def _cluster_key(record: Record) -> tuple[str, str]:
    return record.cluster, record.ca_sha256


def _age_order(record: Record) -> tuple[float, int, str]:
    return record.at, record.revision, record.name


def _evaluate_cluster(
    group: Sequence[Record],
    policy: RetentionPolicy,
    now: float,
    unfinished: Collection[str],
    good_names: Collection[str],
) -> Mapping[str, RetentionResult]:
    """Return name -> result for one cluster's snapshots. `group` is newest first."""
    past = [record for record in group if record.at <= now]
    past_good = [record for record in past if record.name in good_names]
    protected = _protected(group, past_good, now, unfinished)

    # Good snapshots compete only with each other, so that a damaged one cannot displace them.
    kept_among_good = _kept_by_rules(past_good, policy)
    kept_among_all = _kept_by_rules(past, policy)
    reasons_to_keep = {}
    for record in group:
        kept_by_rules = kept_among_good if record.name in good_names else kept_among_all
        reasons_to_keep[record.name] = protected.get(record.name, ()) + kept_by_rules.get(record.name, ())

    added_for_minimum = _needed_for_minimum(past_good, reasons_to_keep, policy.minimum)
    selected = [record for record in past if reasons_to_keep[record.name] or record.name in added_for_minimum]
    spared_for_minimum, deleted_by_limit = _apply_limits(selected, policy, now, protected, good_names)

    results = {}
    for record in group:
        name = record.name
        reasons = reasons_to_keep[name]
        if name in deleted_by_limit and name not in spared_for_minimum:
            results[name] = RetentionResult(record, keep=False, reasons=(deleted_by_limit[name],))
        elif name in added_for_minimum or name in spared_for_minimum:
            results[name] = RetentionResult(record, keep=True, reasons=(*reasons, f"minimum {policy.minimum}"))
        elif reasons:
            results[name] = RetentionResult(record, keep=True, reasons=reasons)
        else:
            results[name] = RetentionResult(record, keep=False, reasons=("no rule keeps it",))
    return results


def _needed_for_minimum(
    newest_first: Sequence[Record], reasons_to_keep: Mapping[str, tuple[str, ...]], minimum: int
) -> set[str]:
    """Return the newest snapshots that nothing keeps, as many as it takes to reach the minimum."""
    not_kept = [record.name for record in newest_first if not reasons_to_keep[record.name]]
    kept_count = len(newest_first) - len(not_kept)
    shortfall = max(0, minimum - kept_count)
    return set(not_kept[:shortfall])


def _protected(
    group: Sequence[Record], past_good: Sequence[Record], now: float, unfinished: Collection[str]
) -> dict[str, tuple[str, ...]]:
    """Return the snapshots that are kept regardless of rules and limits, with the reasons."""
    last = past_good[0] if past_good else None
    # After a clock jumped back, the newest snapshot has the highest revision, not the latest time. Revisions can only
    # be compared within one cluster id.
    same_id = [r for r in past_good if last and r.cluster_id == last.cluster_id]
    highest_revision = max(same_id, key=lambda r: (r.revision, *_age_order(r)), default=None)
    protected = {}
    for record in group:
        reasons = []
        if record.pin:
            reasons.append(f"pinned: {record.pin}")
        taken_before_change = record.reason.startswith("pre-")  # such as `pre-upgrade`
        if taken_before_change and record.run in unfinished:
            reasons.append(f"{record.reason}: run {record.run} has not completed")
        if record.at > now:
            reasons.append(f"dated {elapsed(record.at - now)} in the future: a clock is wrong")
        elif last is None:
            reasons.append("its cluster has no good snapshot")
        elif record.name == last.name:
            reasons.append("last good snapshot")
        elif highest_revision and record.name == highest_revision.name:
            reasons.append("last good snapshot by revision: a clock jumped back")
        if reasons:
            protected[record.name] = tuple(reasons)
    return protected


def _kept_by_rules(records: Sequence[Record], policy: RetentionPolicy) -> dict[str, tuple[str, ...]]:
    """Return the snapshots that the counting rules keep, with the rules. `records` are newest first."""
    if not any(getattr(policy, rule) for rule in _COUNTING_RULES):
        return {r.name: ("within the limits",) for r in records}
    kept: dict[str, tuple[str, ...]] = {}
    for number, record in enumerate(records[: policy.last], start=1):
        kept[record.name] = (f"last {number} of {policy.last}",)
    # A damaged record may have a time before 1970 that `datetime` cannot hold.
    times = [(r, datetime.fromtimestamp(max(r.at, 0.0), UTC)) for r in records]
    for rule, period_format in PERIODS:
        limit = getattr(policy, rule)
        if not limit:
            continue
        newest: dict[str, Record] = {}
        for record, time in times:
            newest.setdefault(time.strftime(period_format), record)
        for number, (period, record) in enumerate(list(newest.items())[:limit], start=1):
            kept[record.name] = (*kept.get(record.name, ()), f"{rule} {number} of {limit}: {period}")
    return kept


def _apply_limits(
    kept: Sequence[Record], policy: RetentionPolicy, now: float, protected: Collection[str], good_names: Collection[str]
) -> tuple[set[str], dict[str, str]]:
    """Apply both limits, oldest first. Return what only the minimum keeps, and what to delete, with the reason."""
    above_minimum = len([r for r in kept if r.name in good_names]) - policy.minimum
    total = sum(stored_bytes(r) for r in kept)
    spared_for_minimum: set[str] = set()
    deleted_by_limit: dict[str, str] = {}
    for record in reversed(kept):
        if policy.max_age_s is not None and now - record.at > policy.max_age_s:
            why = f"older than {format_age(policy.max_age_s)}"
        elif policy.max_total_bytes is not None and total > policy.max_total_bytes:
            why = f"total size over {_format_size(policy.max_total_bytes)}"
        else:
            continue
        if record.name in protected:
            continue
        if record.name in good_names and above_minimum <= 0:
            spared_for_minimum.add(record.name)
            continue
        deleted_by_limit[record.name] = why
        total -= stored_bytes(record)
        if record.name in good_names:
            above_minimum -= 1
    return spared_for_minimum, deleted_by_limit


def stored_bytes(record: Record) -> int:
    return sum(part.size_bytes for part in record.files)


# ---- the text of a policy ---------------------------------------------------------------------------------------


def parse(text: str) -> RetentionPolicy:
    """Parse a policy such as `last=7,daily=7,min=3,max-age=400d,max-size=50GB`.

    Missing rules keep nothing. `max-age` is a duration. Sizes are whole numbers in B, kB, MB, GB, TB, KiB and so on.
    """
    if not text.strip():
        raise BadUsage(f"{FLAG} is empty", remedy=_REMEDY)
    given: dict[str, str] = {}
    for item in text.split(","):
        rule, equals, number = (part.strip() for part in item.partition("="))
        if rule not in _RULES:
            suggestion = closest(rule, _RULES, min_similarity=0.5)
            hint = f"did you mean {suggestion}? " if suggestion else ""
            raise BadUsage(f"{FLAG}: unknown rule {rule!r}", remedy=hint + _REMEDY)
        if not equals or not number:
            raise BadUsage(f"{FLAG}: {rule} needs a value", remedy=_REMEDY)
        if rule in given:
            raise BadUsage(f"{FLAG}: {rule} is given twice, as {given[rule]} and {number}", remedy="remove one of them")
        given[rule] = number
    counts = {rule: _parse_count(rule, number) for rule, number in given.items() if not rule.startswith("max-")}
    named = [rule for rule in _COUNTING_RULES if rule in counts]
    if named and not any(counts[rule] for rule in named):
        raise BadUsage(f"{FLAG}: setting {', '.join(named)} to 0 would keep nothing", remedy=_REMEDY)
    age = given.get("max-age")
    size = given.get("max-size")
    return RetentionPolicy(
        **{rule: counts[rule] for rule in named},
        minimum=counts.get("min", 1),
        max_age_s=None if age is None else _parse_age(age),
        max_total_bytes=None if size is None else _parse_size(size),
    )


def _parse_count(rule: str, number: str) -> int:
    if re.fullmatch(r"-[0-9]+", number):
        raise BadUsage(f"{FLAG}: {rule}={number} is negative", remedy=f"use a positive number, or omit {rule}")
    if not re.fullmatch(r"[0-9]{1,9}", number):
        raise BadUsage(f"{FLAG}: {rule}={number} is not a whole number of up to 9 digits", remedy=_REMEDY)
    return int(number)


def _parse_age(text: str) -> float:
    if text.startswith("-"):
        raise BadUsage(f"{FLAG}: max-age={text} is negative", remedy="use a positive duration, or omit max-age")
    seconds = long_duration(text, f"{FLAG} max-age")
    # `m` is parsed as minutes, but `60m` or `1y6m` probably means months. Only after hours is `m` clearly minutes.
    if "m" in text and "h" not in text.lower():
        raise BadUsage(
            f'invalid {FLAG} max-age "{text}": m could mean minutes or months',
            remedy="use h, d, w or y, such as max-age=180d",
        )
    if not seconds:
        raise _keeps_nothing("max-age", text)
    return seconds


def _parse_size(text: str) -> int:
    known: dict[str, int] = {unit.lower(): size for unit, size in _SIZES.items()}
    parts = re.fullmatch(r"(-?[0-9]+) ?([A-Za-z]+)", text)
    if parts is None or parts[2].lower() not in known:
        raise BadUsage(
            f"{FLAG}: max-size={text} is not a whole number with a unit",
            remedy=f"use one of the units {', '.join(_SIZES)}, such as max-size=50GB",
        )
    size_bytes = _parse_count("max-size", parts[1]) * known[parts[2].lower()]
    if not size_bytes:
        raise _keeps_nothing("max-size", text)
    return size_bytes


def _keeps_nothing(rule: str, text: str) -> BadUsage:
    return BadUsage(f"{FLAG}: {rule}={text} would delete all but the minimum", remedy=f"omit {rule} for no limit")


def format_age(seconds: float) -> str:
    """Format an age limit in the largest unit that divides it, such as `400d` or `26h`."""
    for unit, unit_s in _AGES_S.items():
        if seconds % unit_s == 0:
            return f"{seconds / unit_s:.15g}{unit}"
    return f"{seconds:.15g}s"


def _format_size(size_bytes: int) -> str:
    largest_first = sorted(_SIZES.items(), key=lambda unit: unit[1], reverse=True)
    return next(f"{size_bytes // size} {unit}" for unit, size in largest_first if size_bytes % size == 0)
