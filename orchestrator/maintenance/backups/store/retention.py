"""Decide which snapshots a retention policy keeps. Pure: it deletes nothing, and reads no clock.

Counting rules (`last`, `daily`, …) select snapshots to keep. Limits (`max-age`, `max-size`) then delete the oldest of
those, down to the minimum. Protected snapshots, such as pinned ones, are exempt from both.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime

from orchestrator.errors import BadUsage
from orchestrator.kube.durations import long_duration
from orchestrator.maintenance.backups.store.clusters import ClusterKey, key_of
from orchestrator.maintenance.backups.store.records import Record
from orchestrator.messages.spelling import closest
from orchestrator.messages.text import elapsed

FLAG = "--keep"
#: Each periodic rule, with the strftime format that identifies one of its periods in UTC.
#: Weeks follow ISO 8601, so 2027-01-01 is in 2026-W53.
PERIODS = (
    ("hourly", "%Y-%m-%d %H:00"),
    ("daily", "%Y-%m-%d"),
    ("weekly", "%G-W%V"),
    ("monthly", "%Y-%m"),
    ("yearly", "%Y"),
)
_COUNTING_RULES = ("last", *(rule for rule, _ in PERIODS))
_RULES = (*_COUNTING_RULES, "min", "max-age", "max-size")
_SECONDS_BY_UNIT = {"d": 86400, "h": 3600, "m": 60}
_BYTES_BY_UNIT = {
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


@dataclass(frozen=True, slots=True)
class _ClusterSnapshots:
    """The snapshots of one cluster, newest first."""

    records: Sequence[Record]
    good_names: Collection[str]
    now: float

    def is_good(self, record: Record) -> bool:
        return record.name in self.good_names

    @property
    def past(self) -> list[Record]:
        """Those that are not dated in the future."""
        return [record for record in self.records if record.at <= self.now]

    @property
    def past_good(self) -> list[Record]:
        return [record for record in self.past if self.is_good(record)]


@dataclass(frozen=True, slots=True)
class _OverLimit:
    """The unprotected snapshots that exceed a limit, by name."""

    deleted: dict[str, str]  # with the reason
    spared_for_minimum: set[str]


def evaluate(
    records: Sequence[Record],
    policy: RetentionPolicy,
    now: float,
    *,
    unfinished: Collection[str] = (),
    good_names: Collection[str],
) -> tuple[RetentionResult, ...]:
    """Decide which snapshots to keep. The order of `records` does not matter; the result is newest first.

    Each cluster has its own counts, limits and last good snapshot. After the CA is replaced, older snapshots count as a
    separate cluster, so too many are kept, never too few.

    If a record's time is after `now`, one of the two clocks is wrong. Until that time the snapshot is kept, and ignored
    by all rules and limits. So it cannot displace a good snapshot, and a clock that jumped back cannot delete one.

    A snapshot that is damaged, or failed its last drill, expires at the same time as a good one, but never displaces
    one. If a cluster has no good snapshot, nothing is deleted, because the check itself may have failed.

    Args:
        records: All records at one destination. Their names are unique.
        policy: What to keep.
        now: Seconds since the epoch.
        unfinished: Runs that have not completed. The snapshots taken before their changes are kept.
        good_names: The names of the snapshots that are not damaged, and did not fail their last drill.
    """
    newest_first = sorted(records, key=_chronological_key, reverse=True)
    groups: dict[ClusterKey, list[Record]] = {}
    for record in newest_first:
        groups.setdefault(key_of(record), []).append(record)
    results = {}
    for cluster, group in groups.items():
        results[cluster] = _evaluate_cluster(_ClusterSnapshots(group, good_names, now), policy, unfinished)
    return tuple(results[key_of(record)][record.name] for record in newest_first)


def _chronological_key(record: Record) -> tuple[float, int, str]:
    # Of two snapshots at the same time, the higher revision is the newer.
    return record.at, record.revision, record.name


def _evaluate_cluster(
    snapshots: _ClusterSnapshots, policy: RetentionPolicy, unfinished: Collection[str]
) -> Mapping[str, RetentionResult]:
    """Return the result for each snapshot, by name."""
    # 1. Select what is protected or kept by a counting rule.
    protected = _protected(snapshots, unfinished)
    reasons_to_keep = _reasons_to_keep(snapshots, policy, protected)

    # 2. Top the selection up to the minimum.
    kept_for_minimum = _needed_for_minimum(snapshots.past_good, reasons_to_keep, policy.minimum)
    selected = [record for record in snapshots.past if reasons_to_keep[record.name] or record.name in kept_for_minimum]

    # 3. Trim it to the limits, but not below the minimum.
    over_limit = _apply_limits(snapshots, selected, policy, protected)
    kept_for_minimum |= over_limit.spared_for_minimum

    results = {}
    for record in snapshots.records:
        name = record.name
        reasons = reasons_to_keep[name]
        if name in over_limit.deleted:
            results[name] = RetentionResult(record, keep=False, reasons=(over_limit.deleted[name],))
        elif name in kept_for_minimum:
            results[name] = RetentionResult(record, keep=True, reasons=(*reasons, f"minimum {policy.minimum}"))
        elif reasons:
            results[name] = RetentionResult(record, keep=True, reasons=reasons)
        else:
            results[name] = RetentionResult(record, keep=False, reasons=("no rule keeps it",))
    return results


def _reasons_to_keep(
    snapshots: _ClusterSnapshots, policy: RetentionPolicy, protected: Mapping[str, tuple[str, ...]]
) -> dict[str, tuple[str, ...]]:
    """Return, for every snapshot, its protections followed by the counting rules that keep it."""
    # Good snapshots compete only with each other, so that a damaged one cannot displace them.
    # A damaged one competes with all, so that it expires when a good one in its place would.
    kept_among_good = _kept_by_rules(snapshots.past_good, policy)
    kept_among_all = _kept_by_rules(snapshots.past, policy)
    reasons = {}
    for record in snapshots.records:
        kept_by_rules = kept_among_good if snapshots.is_good(record) else kept_among_all
        reasons[record.name] = protected.get(record.name, ()) + kept_by_rules.get(record.name, ())
    # A rebuild needs a recovery set. This is not a protection: the set contains keys, so `max-age` still applies.
    with_set = [record for record in snapshots.past_good if record.recovery]
    with_complete_set = [record for record in with_set if not record.recovery_is_incomplete]
    for candidates, reason in ((with_set, "last recovery set"), (with_complete_set, "last complete recovery set")):
        if candidates and not reasons[candidates[0].name]:
            reasons[candidates[0].name] = (reason,)
    return reasons


def _needed_for_minimum(
    newest_first: Sequence[Record], reasons_to_keep: Mapping[str, tuple[str, ...]], minimum: int
) -> set[str]:
    """Return the newest snapshots that nothing keeps, as many as it takes to reach the minimum."""
    not_kept = [record.name for record in newest_first if not reasons_to_keep[record.name]]
    kept_count = len(newest_first) - len(not_kept)
    shortfall = max(0, minimum - kept_count)
    return set(not_kept[:shortfall])


def _protected(snapshots: _ClusterSnapshots, unfinished: Collection[str]) -> dict[str, tuple[str, ...]]:
    """Return the snapshots that are kept regardless of rules and limits, with the reasons."""
    now = snapshots.now
    good = snapshots.past_good
    newest_good = good[0] if good else None
    # After a clock jumped back, the newest snapshot has the highest revision, not the latest time.
    highest_revision = _highest_revision(good, newest_good.cluster_id) if newest_good else None
    protected = {}
    for record in snapshots.records:
        reasons = _reasons_still_needed(record, unfinished)
        if record.at > now:
            reasons.append(f"dated {elapsed(record.at - now)} in the future: a clock is wrong")
        elif newest_good is None:
            reasons.append("its cluster has no good snapshot")
        elif record.name == newest_good.name:
            reasons.append("last good snapshot")
        elif highest_revision and record.name == highest_revision.name:
            reasons.append("last good snapshot by revision: a clock jumped back")
        if reasons:
            protected[record.name] = tuple(reasons)
    return protected


def _reasons_still_needed(record: Record, unfinished: Collection[str]) -> list[str]:
    """Return why a user or a run still needs this snapshot, whatever other snapshots exist."""
    reasons = []
    if record.pin:
        reasons.append(f"pinned: {record.pin}")
    taken_before_change = record.reason.startswith("pre-")  # such as `pre-upgrade`
    if taken_before_change and record.run in unfinished:
        reasons.append(f"{record.reason}: run {record.run} has not completed")
    return reasons


def _highest_revision(records: Sequence[Record], cluster_id: str) -> Record:
    """Return the snapshot with the highest revision. Revisions are only comparable within one etcd cluster ID."""
    comparable = [record for record in records if record.cluster_id == cluster_id]
    return max(comparable, key=lambda record: (record.revision, *_chronological_key(record)))


def _kept_by_rules(records: Sequence[Record], policy: RetentionPolicy) -> dict[str, tuple[str, ...]]:
    """Return the snapshots that the counting rules keep, with the rules. `records` are newest first."""
    if not any(getattr(policy, rule) for rule in _COUNTING_RULES):
        return {r.name: ("within the limits",) for r in records}
    reasons: dict[str, tuple[str, ...]] = defaultdict(tuple)
    for number, record in enumerate(records[: policy.last], start=1):
        reasons[record.name] += (f"last {number} of {policy.last}",)
    for rule, period_format in PERIODS:
        limit = getattr(policy, rule)
        if not limit:
            continue
        newest_by_period = _newest_by_period(records, period_format)
        latest_periods = list(newest_by_period)[:limit]
        for number, period in enumerate(latest_periods, start=1):
            reasons[newest_by_period[period].name] += (f"{rule} {number} of {limit}: {period}",)
    return reasons


def _newest_by_period(newest_first: Sequence[Record], period_format: str) -> dict[str, Record]:
    newest: dict[str, Record] = {}
    for record in newest_first:
        # A damaged record may have a time before 1970 that `datetime` cannot hold.
        taken_at = datetime.fromtimestamp(max(record.at, 0.0), UTC)
        newest.setdefault(taken_at.strftime(period_format), record)
    return newest


def _apply_limits(
    snapshots: _ClusterSnapshots, selected: Sequence[Record], policy: RetentionPolicy, protected: Collection[str]
) -> _OverLimit:
    """Apply `max-age` and `max-size` to the selected snapshots, oldest first."""
    good_count = sum(snapshots.is_good(record) for record in selected)
    total_bytes = sum(stored_bytes(record) for record in selected)
    over_limit = _OverLimit(deleted={}, spared_for_minimum=set())
    for record in reversed(selected):
        why = _exceeded_limit(policy, age_s=snapshots.now - record.at, total_bytes=total_bytes)
        if not why or record.name in protected:
            continue
        if snapshots.is_good(record) and good_count <= policy.minimum:
            over_limit.spared_for_minimum.add(record.name)
        else:
            over_limit.deleted[record.name] = why
            total_bytes -= stored_bytes(record)
            if snapshots.is_good(record):
                good_count -= 1
    return over_limit


def _exceeded_limit(policy: RetentionPolicy, *, age_s: float, total_bytes: int) -> str:
    """Describe the limit that is exceeded; "" if none is."""
    if policy.max_age_s is not None and age_s > policy.max_age_s:
        return f"older than {format_age(policy.max_age_s)}"
    if policy.max_total_bytes is not None and total_bytes > policy.max_total_bytes:
        return f"total size over {_format_size(policy.max_total_bytes)}"
    return ""


def stored_bytes(record: Record) -> int:
    return sum(part.size_bytes for part in record.files)


# ---- the text of a policy ---------------------------------------------------------------------------------------


def parse(text: str) -> RetentionPolicy:
    """Parse a policy such as `last=7,daily=7,min=3,max-age=400d,max-size=50GB`.

    `max-age` is a duration. Sizes are whole numbers in B, kB, MB, GB, TB, KiB and so on.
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
    given_counting_rules = [rule for rule in _COUNTING_RULES if rule in counts]
    if given_counting_rules and not any(counts[rule] for rule in given_counting_rules):
        raise BadUsage(f"{FLAG}: setting {', '.join(given_counting_rules)} to 0 would keep nothing", remedy=_REMEDY)
    age = given.get("max-age")
    size = given.get("max-size")
    return RetentionPolicy(
        **{rule: counts[rule] for rule in given_counting_rules},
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
    # `long_duration` refuses an ambiguous `m` only below an hour, but `60m` or `1y6m` probably means months too.
    # Only after hours, as in `1h30m`, is it clearly minutes.
    if "m" in text and "h" not in text.lower():
        raise BadUsage(
            f'invalid {FLAG} max-age "{text}": m could mean minutes or months',
            remedy="use h, d, w or y, such as max-age=180d",
        )
    if not seconds:
        raise _keeps_nothing("max-age", text)
    return seconds


def _parse_size(text: str) -> int:
    known: dict[str, int] = {unit.lower(): size for unit, size in _BYTES_BY_UNIT.items()}
    parts = re.fullmatch(r"(-?[0-9]+) ?([A-Za-z]+)", text)
    if parts is None or parts[2].lower() not in known:
        raise BadUsage(
            f"{FLAG}: max-size={text} is not a whole number with a unit",
            remedy=f"use one of the units {', '.join(_BYTES_BY_UNIT)}, such as max-size=50GB",
        )
    size_bytes = _parse_count("max-size", parts[1]) * known[parts[2].lower()]
    if not size_bytes:
        raise _keeps_nothing("max-size", text)
    return size_bytes


def _keeps_nothing(rule: str, text: str) -> BadUsage:
    return BadUsage(f"{FLAG}: {rule}={text} would delete all but the minimum", remedy=f"omit {rule} for no limit")


def format_age(seconds: float) -> str:
    """Format an age limit in the largest unit that divides it, such as `400d` or `26h`."""
    for unit, unit_s in _SECONDS_BY_UNIT.items():
        if seconds % unit_s == 0:
            return f"{seconds / unit_s:.15g}{unit}"
    return f"{seconds:.15g}s"


def _format_size(size_bytes: int) -> str:
    largest_first = sorted(_BYTES_BY_UNIT.items(), key=lambda unit: unit[1], reverse=True)
    return next(f"{size_bytes // size} {unit}" for unit, size in largest_first if size_bytes % size == 0)
