"""Which snapshots a retention policy keeps, and why."""

from datetime import UTC, datetime

import pytest

from orchestrator.errors import BadUsage
from orchestrator.maintenance.backups.store import pruning, retention
from orchestrator.maintenance.backups.store.catalogue import StoredSnapshot
from orchestrator.maintenance.backups.store.records import Drill, Part, Record, snapshot_name
from orchestrator.maintenance.backups.store.retention import RetentionPolicy, format_age

HOUR = 3600.0
DAY = 86400.0


def at(text):
    return datetime.fromisoformat(text).replace(tzinfo=UTC).timestamp()


NOW = at("2026-11-24T12:00")


def taken(when, revision=None, size_bytes=1000, **changes):
    moment = at(when) if isinstance(when, str) else when
    number = int(moment) if revision is None else revision
    name = snapshot_name(changes.get("cluster", "prod"), moment, number)
    fields = {
        "name": name,
        "at": moment,
        "reason": "scheduled",
        "cluster": "prod",
        "cluster_id": "c1",
        "ca_sha256": "a1",
        "node": "cp-1",
        "etcd": "3.6.5",
        "kubernetes": "v1.34.2",
        "revision": number,
        "keys": 10,
        "size_bytes": 5000,
        "sha256": "00",
        "data": Part(file=f"{name}.db", size_bytes=size_bytes, sha256="00"),
        "members": (),
    }
    return Record(**(fields | changes))


def judged(records, policy, now=NOW, good=None, unfinished=()):
    good = {record.name for record in records} if good is None else good
    return retention.evaluate(records, policy, now, good_names=good, unfinished=unfinished)


def kept(records, policy, **how):
    return [each.record for each in judged(records, policy, **how) if each.keep]


def rules(records, policy, **how):
    """Return the rules for each record, in the given order."""
    said = {each.record.name: each.reasons for each in judged(records, policy, **how)}
    return [said[r.name] for r in records]


def hourly(count, end=NOW):
    """Newest first."""
    return [taken(end - n * HOUR) for n in range(count)]


# ---- rules that count -----------------------------------------------------------------------------------------


def test_snapshots_without_a_recovery_set_do_not_displace_the_last_one_that_has_one():
    recovery = Part(file="set", size_bytes=10, sha256="00")
    without_set = hourly(3)
    with_set = [taken(NOW - days * DAY, recovery=recovery) for days in (2, 3)]
    records = without_set + with_set

    assert kept(records, RetentionPolicy(last=2)) == [*without_set[:2], with_set[0]]
    assert kept(records, RetentionPolicy(last=2, max_age_s=DAY)) == without_set[:2]


def test_incomplete_recovery_set_is_kept_if_there_is_no_complete_one():
    recovery = Part(file="set", size_bytes=10, sha256="00")
    records = [taken(NOW), taken(NOW - DAY, recovery=recovery, recovery_is_incomplete=True)]

    assert kept(records, RetentionPolicy(last=1)) == records


def test_last_keeps_the_newest_and_deletes_the_rest():
    records = hourly(4)

    verdicts = judged(records[::-1], RetentionPolicy(last=2))

    assert [each.record for each in verdicts] == records
    assert [each.keep for each in verdicts] == [True, True, False, False]
    assert [each.reasons[-1] for each in verdicts] == ["last 1 of 2", "last 2 of 2"] + ["no rule keeps it"] * 2


def test_newest_snapshot_of_each_period_is_kept():
    records = [taken(f"2026-11-{day}T{hour}") for day in (24, 23, 22) for hour in ("11:00", "10:59", "00:00")]

    stays = kept(records, RetentionPolicy(daily=2))

    assert stays == [taken("2026-11-24T11:00"), taken("2026-11-23T11:00")]


def test_periods_without_a_snapshot_are_not_counted():
    records = [taken("2026-11-24T01:00"), taken("2026-11-03T01:00"), taken("2026-09-01T01:00"), taken("2025-01-01")]

    stays = kept(records, RetentionPolicy(daily=3))

    assert stays == records[:3]


@pytest.mark.parametrize(
    ("word", "older", "newer", "label"),
    [
        ("hourly", "2026-11-24T08:59:59", "2026-11-24T09:00:00", "2026-11-24 08:00"),
        ("daily", "2026-11-22T23:59:59", "2026-11-23T00:00:00", "2026-11-22"),
        ("weekly", "2026-11-22T23:59:59", "2026-11-23T00:00:00", "2026-W47"),
        ("weekly", "2025-12-28T23:59:59", "2025-12-29T00:00:00", "2025-W52"),
        ("monthly", "2026-02-28T23:59:59", "2026-03-01T00:00:00", "2026-02"),
        ("yearly", "2025-12-31T23:59:59", "2026-01-01T00:00:00", "2025"),
    ],
)
def test_periods_follow_the_utc_calendar(word, older, newer, label):
    records = [taken(newer), taken(older)]

    said = rules(records, RetentionPolicy(**{word: 2}))

    assert f"{word} 1 of 2: " in said[0][1]
    assert said[1] == (f"{word} 2 of 2: {label}",)


def test_a_week_that_spans_two_years_is_one_week():
    records = [taken("2026-01-02T00:00"), taken("2025-12-30T00:00")]

    assert kept(records, RetentionPolicy(weekly=5)) == records[:1]
    assert kept(records, RetentionPolicy(yearly=5)) == records


def test_one_snapshot_may_serve_several_rules_and_all_are_reported():
    records = hourly(3)

    said = rules(records, RetentionPolicy(last=1, hourly=2, daily=7, weekly=4, monthly=12, yearly=3))

    assert said[0] == (
        "last good snapshot",
        "last 1 of 1",
        "hourly 1 of 2: 2026-11-24 12:00",
        "daily 1 of 7: 2026-11-24",
        "weekly 1 of 4: 2026-W48",
        "monthly 1 of 12: 2026-11",
        "yearly 1 of 3: 2026",
    )
    assert said[1:] == [("hourly 2 of 2: 2026-11-24 11:00",), ("no rule keeps it",)]


def test_higher_revision_is_newer_at_the_same_time():
    records = [taken(NOW, revision=9), taken(NOW, revision=10)]

    stays = kept(records, RetentionPolicy(last=1, hourly=1))

    assert stays == records[1:]


def test_without_a_counting_rule_all_are_kept_until_a_limit():
    records = hourly(30)

    assert kept(records, RetentionPolicy()) == records
    assert kept(records, RetentionPolicy(max_age_s=5 * HOUR)) == records[:6]
    assert rules(records, RetentionPolicy(max_age_s=5 * HOUR))[1] == ("within the limits",)


def test_out_of_range_times_are_handled():
    records = [taken(NOW), taken(NOW - DAY, at=-1e300), taken(NOW + DAY, at=1e300)]

    said = rules(records, RetentionPolicy(daily=2))

    assert said[1] == ("daily 2 of 2: 1970-01-01",)
    assert "future" in said[2][0]


# ---- snapshots that are always kept ------------------------------------------------------------------------


def test_pinned_snapshot_is_kept_at_any_age_and_size():
    pinned = taken("2020-01-01", size_bytes=10**12, pin="before the migration")

    said = rules([*hourly(2), pinned], RetentionPolicy(last=1, max_age_s=DAY, max_total_bytes=1))

    assert said[2] == ("pinned: before the migration",)


@pytest.mark.parametrize("reason", ["pre-upgrade", "pre-restore", "pre-replace"])
def test_snapshot_before_a_run_is_kept_until_the_run_completes(reason):
    run = "upgrade-20261124-101500-ab12"
    records = [taken(NOW), taken(NOW - 9 * DAY, reason=reason, run=run)]
    policy = RetentionPolicy(last=1, max_age_s=DAY, max_total_bytes=1)

    assert run in rules(records, policy, unfinished={run})[1][0]
    assert kept(records, policy, unfinished={"another"}) == records[:1]


def test_scheduled_snapshot_of_an_unfinished_run_is_not_protected():
    records = [taken(NOW), taken(NOW - HOUR, run="backup-1")]

    assert kept(records, RetentionPolicy(last=1), unfinished={"backup-1"}) == records[:1]


def test_last_good_snapshot_is_kept_if_all_newer_ones_are_bad():
    records = hourly(5)
    policy = RetentionPolicy(last=2, max_age_s=HOUR, max_total_bytes=1)

    said = rules(records, policy, good={records[3].name, records[4].name})

    assert said[3] == ("last good snapshot", "last 1 of 2")
    assert said[4] == ("older than 1h",)


def test_nothing_is_deleted_without_a_good_snapshot():
    records = hourly(5)

    said = rules(records, RetentionPolicy(last=1, max_age_s=1.0, max_total_bytes=1), good=())

    assert "no good snapshot" in said[4][0]
    assert kept(records, RetentionPolicy(last=1, max_age_s=1.0, max_total_bytes=1), good=()) == records


def test_a_minimum_is_filled_up_with_the_newest_good_ones():
    records = hourly(6)

    said = rules(records, RetentionPolicy(last=2, minimum=3), good={r.name for r in records[:1] + records[3:]})

    assert said[1:3] == [("last 2 of 2",), ("no rule keeps it",)]
    assert said[3:] == [("last 2 of 2",), ("minimum 3",), ("no rule keeps it",)]


def test_snapshots_kept_by_rules_count_toward_the_minimum():
    records = [*hourly(2), taken("2026-01-01", pin="new year")]

    assert kept(records, RetentionPolicy(last=1, minimum=2)) == [records[0], records[2]]


# ---- limits ---------------------------------------------------------------------------------------------------


def test_max_age_overrides_the_rules():
    records = [taken(NOW - n * 100 * DAY) for n in range(6)]

    said = rules(records, RetentionPolicy(monthly=12, max_age_s=400 * DAY))

    assert said[4] == ("monthly 5 of 12: 2025-10",)
    assert said[5] == ("older than 400d",)


def test_max_size_deletes_the_oldest_first():
    recovery = Part(file="r", size_bytes=15 * 10**9, sha256="00")
    records = [taken(NOW - n * HOUR, size_bytes=5 * 10**9, recovery=recovery) for n in range(5)]

    said = rules(records, RetentionPolicy(last=7, max_total_bytes=50 * 10**9))

    assert said[1] == ("last 2 of 7",)
    assert said[2:] == [("total size over 50 GB",)] * 3


def test_limits_stop_at_the_minimum_and_say_so():
    records = hourly(5)

    said = rules(records, RetentionPolicy(last=7, minimum=3, max_age_s=60.0, max_total_bytes=1))

    assert said[2] == ("last 3 of 7", "minimum 3")
    assert said[3:] == [("older than 1m",)] * 2


def test_bad_snapshots_do_not_count_toward_the_minimum():
    records = hourly(4)

    said = rules(
        records, RetentionPolicy(last=7, minimum=2, max_total_bytes=1), good={records[2].name, records[3].name}
    )

    assert said[:2] == [("total size over 1 B",)] * 2
    assert said[2:] == [("last good snapshot", "last 1 of 7"), ("last 2 of 7", "minimum 2")]


def test_limits_apply_only_to_snapshots_that_a_rule_keeps():
    records = hourly(2)

    assert rules(records, RetentionPolicy(last=1, max_age_s=60.0))[1] == ("no rule keeps it",)


def test_minimum_of_zero_keeps_the_last_good_snapshot():
    records = hourly(3)

    assert kept(records, RetentionPolicy(last=3, minimum=0, max_total_bytes=0)) == records[:1]


# ---- snapshots that are bad ----------------------------------------------------------------------------------


def test_bad_snapshot_is_kept_but_displaces_no_good_one():
    records = hourly(4)

    said = rules(records, RetentionPolicy(last=2), good={r.name for r in records[1:]})

    assert said == [("last 1 of 2",), ("last good snapshot", "last 1 of 2"), ("last 2 of 2",), ("no rule keeps it",)]


def test_failed_drill_makes_a_snapshot_bad():
    failed = Drill(at=NOW, ok=False, where="cp-1", text="etcd did not start")
    passed = Drill(at=NOW, ok=True, where="cp-1", text="10 keys")
    records = [taken(NOW, drill=failed), taken(NOW - HOUR, drill=passed), taken(NOW - 2 * HOUR)]
    copies = [StoredSnapshot(record, "/backups", f"{record.name}.json") for record in records]

    said = [result.reasons for result in pruning.evaluate(copies, RetentionPolicy(last=1), NOW, ())]

    assert said == [("last 1 of 1",), ("last good snapshot", "last 1 of 1"), ("no rule keeps it",)]


# ---- several clusters -----------------------------------------------------------------------------------------


def test_each_cluster_has_its_own_counts_limits_and_last_good_one():
    mine = hourly(3)
    other = [taken(NOW - n * DAY - 1, cluster="stage", ca_sha256="a2") for n in range(3)]
    policy = RetentionPolicy(last=2, max_total_bytes=2000)

    stays = kept(mine + other, policy)

    assert stays == sorted(mine[:2] + other[:2], key=lambda r: -r.at)


def test_clusters_with_the_same_name_are_distinguished_by_their_ca():
    mine = hourly(2)
    other = [taken(r.at - 60, ca_sha256="a2") for r in mine]

    stays = kept(mine + other, RetentionPolicy(last=1))

    assert stays == [mine[0], other[0]]


def test_a_restored_cluster_is_the_same_cluster_though_etcd_gave_it_another_id():
    records = [taken(NOW, cluster_id="c2"), *hourly(3, NOW - HOUR)]

    assert kept(records, RetentionPolicy(last=2)) == records[:2]


# ---- clocks that jump -----------------------------------------------------------------------------------------


def test_future_snapshot_is_kept_and_displaces_nothing():
    ahead = [taken(NOW + DAY + n * HOUR, size_bytes=10**12) for n in range(9)]
    records = hourly(3)
    policy = RetentionPolicy(last=2, hourly=2, max_total_bytes=2000)

    early = kept([*ahead, *records], policy)
    late = kept([*ahead, *records], RetentionPolicy(last=2), now=NOW + 3 * DAY)

    assert early == ahead[::-1] + records[:2]
    assert late == ahead[:-3:-1]
    assert "24h in the future" in rules([ahead[0], *records], policy)[0][0]


def test_a_clock_that_went_back_to_the_epoch_removes_nothing():
    records = hourly(9)

    assert kept(records, RetentionPolicy(last=1, max_age_s=1.0, max_total_bytes=1), now=0.0) == records


def test_highest_revision_is_kept_after_the_clock_jumped_back():
    before = taken("2026-11-24T11:00", revision=100)
    newest = taken("2026-11-24T10:30", revision=150)

    said = rules([before, newest], RetentionPolicy(last=1))

    assert "by revision" in said[1][0]


def test_revisions_from_another_cluster_id_are_ignored():
    before = taken("2026-11-24T10:00", revision=9000, cluster_id="c0")
    restored = taken("2026-11-24T11:00", revision=100)

    assert kept([before, restored], RetentionPolicy(last=1)) == [restored]


# ---- settings -------------------------------------------------------------------------------------------------


def test_policy_with_all_rules():
    text = "last=7,hourly=24,daily=7,weekly=4,monthly=12,yearly=3,min=3,max-age=400d,max-size=50GB"

    policy = retention.parse(text)

    assert policy == RetentionPolicy(
        last=7, hourly=24, daily=7, weekly=4, monthly=12, yearly=3, minimum=3,
        max_age_s=400 * DAY, max_total_bytes=50 * 10**9,
    )  # fmt: skip


@pytest.mark.parametrize(
    ("text", "policy"),
    [
        ("last=3", RetentionPolicy(last=3)),
        (" last = 3 , min = 2 ", RetentionPolicy(last=3, minimum=2)),
        ("last=0,daily=1", RetentionPolicy(daily=1)),
        ("max-age=36h", RetentionPolicy(max_age_s=36 * HOUR)),
        ("max-age=2w", RetentionPolicy(max_age_s=14 * DAY)),
        ("max-age=1Y", RetentionPolicy(max_age_s=365 * DAY)),
        ("max-size=50GiB", RetentionPolicy(max_total_bytes=50 * 1024**3)),
        ("max-size=1500 mb", RetentionPolicy(max_total_bytes=1500 * 10**6)),
        ("max-size=7B", RetentionPolicy(max_total_bytes=7)),
    ],
)
def test_policy_syntax(text, policy):
    assert retention.parse(text) == policy


@pytest.mark.parametrize(
    ("age", "seconds"),
    [("90s", 90), ("400 d", 400 * 86400), ("2W", 14 * 86400), ("1Y", 365 * 86400), ("1h30m", 5400), ("1.5d", 129600)],
)
def test_max_age_accepts_old_spellings_and_any_unambiguous_duration(age, seconds):
    assert retention.parse(f"max-age={age}").max_age_s == seconds


@pytest.mark.parametrize(("seconds", "text"), [(400 * 86400, "400d"), (93600, "26h"), (5400, "90m"), (61, "61s")])
def test_age_is_shown_in_the_largest_unit_that_fits(seconds, text):
    assert format_age(seconds) == text


@pytest.mark.parametrize(
    ("text", "says", "remedy"),
    [
        ("", "empty", "last=7"),
        ("  ", "empty", "last=7"),
        ("last=3,", "''", "last=7"),
        ("dayly=3", "'dayly'", "daily?"),
        ("minimum=3", "'minimum'", "min?"),
        ("last", "last", "last=7"),
        ("last=", "last", "last=7"),
        ("last=1,last=2", "1 and 2", "one"),
        ("last=-1", "negative", "last"),
        ("last=many", "last=many", "last=7"),
        ("last=1.5", "last=1.5", "last=7"),
        ("last=٣", "last=٣", "last=7"),
        ("last=9999999999", "9 digits", "last=7"),
        ("last=0,daily=0", "last, daily", "last=7"),
        ("max-age=400", '"400"', "30d"),
        ("max-age=6m", "months", "180d"),
        ("max-age=60m", "months", "180d"),
        ("max-age=1y6m", "months", "180d"),
        ("max-age=6ms", "months", "180d"),
        ("max-age=6M", '"6M"', "30d"),
        ("max-age=-4d", "negative", "max-age"),
        ("max-age=0d", "max-age=0d", "max-age"),
        ("max-age=0", "max-age=0", "max-age"),
        ("max-size=0GB", "max-size=0GB", "max-size"),
        ("max-size=50G", "max-size=50G", "max-size=50GB"),
        ("max-size=1.5GB", "max-size=1.5GB", "max-size=50GB"),
    ],
)
def test_invalid_policy_is_refused_with_a_hint(text, says, remedy):
    with pytest.raises(BadUsage) as refused:
        retention.parse(text)

    assert "--keep" in str(refused.value)
    assert says in str(refused.value)
    assert remedy in refused.value.remedy
