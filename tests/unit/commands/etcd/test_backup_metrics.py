"""The backup metrics file, and what a failed backup changes in it."""

import os
import stat

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestrator.commands.etcd.backup import metrics
from orchestrator.commands.etcd.backup.metrics import CopyMetrics, Metrics
from orchestrator.errors import StoreError
from tests.fakes.metrics_file import samples

AT = 1795521600.0
SUCCESS = Metrics(
    cluster="prod",
    attempt_at=AT,
    attempt_ok=True,
    success_at=AT,
    size_bytes=52_428_832,
    stored_size_bytes=9_000_123,
    duration_s=12.25,
    revision=4711,
    verified=True,
    keys=200,
    drill_at=AT - 3600,
    drill_ok=False,
    copies=(
        CopyMetrics(destination="/var/backups/etcd", ok=True, success_at=AT),
        CopyMetrics(destination="s3://backups/prod", ok=False, success_at=AT - 86400),
    ),
)
FAILURE = Metrics(
    cluster="prod",
    attempt_at=AT + 3600,
    attempt_ok=False,
    copies=(CopyMetrics(destination="/var/backups/etcd", ok=False),),
)

RUN = """\
# HELP orchestrator_run_success 1 if the last run ended well.
# TYPE orchestrator_run_success gauge
orchestrator_run_success{command="drain",context="prod"} 1
"""


def values(text):
    """The same without the prefix, and without the label of the cluster prod."""
    return {
        name.removeprefix("orchestrator_etcd_backup_") + labels.removeprefix('cluster="prod"').replace(",", " "): value
        for (name, labels), value in samples(text).items()
    }


# ---- text -----------------------------------------------------------------------------------------------------


def test_all_known_metrics_are_written():
    text = metrics.render(SUCCESS)

    assert values(text) == {
        "last_success_timestamp_seconds": AT,
        "last_attempt_timestamp_seconds": AT,
        "last_attempt_success": 1,
        "size_bytes": 52_428_832,
        "stored_size_bytes": 9_000_123,
        "duration_seconds": 12.25,
        "revision": 4711,
        "verified": 1,
        "keys": 200,
        "drill_timestamp_seconds": AT - 3600,
        "drill_success": 0,
        'destination_success destination="/var/backups/etcd"': 1,
        'destination_success destination="s3://backups/prod"': 0,
        'destination_last_success_timestamp_seconds destination="/var/backups/etcd"': AT,
        'destination_last_success_timestamp_seconds destination="s3://backups/prod"': AT - 86400,
    }


def test_metric_has_help_and_type_lines():
    text = metrics.render(Metrics(cluster="prod", revision=4711))

    assert text == (
        "# HELP orchestrator_etcd_backup_revision etcd revision of the last good snapshot.\n"
        "# TYPE orchestrator_etcd_backup_revision gauge\n"
        'orchestrator_etcd_backup_revision{cluster="prod"} 4711\n'
    )


def test_unknown_values_are_omitted_rather_than_zero():
    assert metrics.render(Metrics(cluster="prod")) == ""
    assert values(metrics.render(Metrics(cluster="prod", keys=0))) == {"keys": 0}


@pytest.mark.parametrize("nonsense", [float("nan"), float("inf"), -1.0])
def test_impossible_numbers_are_omitted(nonsense):
    assert metrics.render(Metrics(cluster="prod", duration_s=nonsense)) == ""


def test_large_revisions_are_exact():
    text = metrics.render(Metrics(cluster="prod", revision=2**63 - 1))

    assert text.endswith(" 9223372036854775807\n")


def test_names_are_escaped():
    text = metrics.render(Metrics(cluster='a"b\\c\nd', keys=1))

    assert text.split("\n")[2] == r'orchestrator_etcd_backup_keys{cluster="a\"b\\c\nd"} 1'


def test_non_utf8_path_is_still_written():
    copy = CopyMetrics(destination=os.fsdecode(b"/backups/\xff"), ok=True)

    text = metrics.render(Metrics(cluster="prod", copies=(copy,)))

    assert text.encode().endswith(b'destination="/backups/?"} 1\n')


# ---- destinations ---------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("destination", "shown"),
    [
        ("/var/backups/etcd", "/var/backups/etcd"),
        ("/var/a@b/c:d?e", "/var/a@b/c:d?e"),
        ("backups", "backups"),
        ("s3://backups/prod", "s3://backups/prod"),
        ("s3://backups/a@b", "s3://backups/a@b"),
        ("s3://key:secret@backups/prod", "s3://backups/prod"),
        ("s3://key@backups/prod", "s3://backups/prod"),
        ("sftp://me@nas:2222/etcd", "sftp://nas:2222/etcd"),
        ("sftp://me@nas/a@b", "sftp://nas/a@b"),
        ("https://minio:9000/backups", "https://minio:9000/backups"),
        ("https://[::1]:9000/backups", "https://[::1]:9000/backups"),
        ("s3://backups/prod?X-Amz-Signature=secret", "s3://backups/prod"),
        ("s3://backups?key=secret#secret", "s3://backups"),
        ("s3://key:secret@backups?sig=secret@x", "s3://x"),
        ("s3://key:sec/ret@backups/prod", "s3://backups/prod"),
        ("s3://key:12/secret@backups/prod", "s3://backups/prod"),
        ("s3://key:secret@secret/secret@backups/prod", "s3://backups/prod"),
        ("s3://key:se?c#ret@backups", "s3://backups"),
        ("https://me:secret://secret@nas/x", "https://nas/x"),
        ("simplecache::s3://key:secret@backups", "simplecache::s3://backups"),
        ("me@nas:/etcd", "nas:/etcd"),
        ("sftp:me:secret@nas:/etcd", "nas:/etcd"),
    ],
)
def test_destination_label_has_no_secrets(destination, shown):
    assert metrics.redacted_destination(destination) == shown
    assert metrics.redacted_destination(shown) == shown


SECRET = st.text(st.sampled_from("qQ/@:?#%+7"), min_size=1).map(lambda text: f"{text}SECRET{text}")


@given(SECRET, SECRET, st.sampled_from(["s3", "sftp", "https"]))
def test_no_password_is_shown_whatever_is_in_it(before, after, scheme):
    copy = CopyMetrics(destination=f"{scheme}://key:{before}{after}@backups/prod", ok=True, success_at=AT)

    text = metrics.render(Metrics(cluster="prod", copies=(copy,)))

    assert "SECRET" not in text
    assert f'destination="{scheme}://backups/prod"' in text


def test_destinations_with_the_same_label_get_the_worst_result():
    copies = (
        CopyMetrics(destination="s3://a:1@backups", ok=True, success_at=AT),
        CopyMetrics(destination="s3://b:2@backups", ok=False, success_at=AT - 60),
        CopyMetrics(destination="s3://c:3@backups"),
    )

    two = values(metrics.render(Metrics(cluster="prod", copies=copies[:2])))
    three = values(metrics.render(Metrics(cluster="prod", copies=copies)))

    assert two == {
        'destination_success destination="s3://backups"': 0,
        'destination_last_success_timestamp_seconds destination="s3://backups"': AT - 60,
    }
    assert three == {'destination_success destination="s3://backups"': 0}


# ---- what was there before ------------------------------------------------------------------------------------


def test_a_failure_leaves_the_last_success_with_its_snapshot():
    before = metrics.render(SUCCESS)

    after = metrics.merge(before, FAILURE)

    assert values(after) == values(before) | {
        "last_attempt_timestamp_seconds": AT + 3600,
        "last_attempt_success": 0,
        'destination_success destination="/var/backups/etcd"': 0,
    }


def test_success_replaces_all_snapshot_metrics():
    new = Metrics(cluster="prod", attempt_at=AT + 60, attempt_ok=True, success_at=AT + 60, size_bytes=7)

    after = values(metrics.merge(metrics.render(SUCCESS), new))

    assert after["last_success_timestamp_seconds"] == AT + 60
    assert after["size_bytes"] == 7
    assert not {"keys", "revision", "verified", "duration_seconds", "stored_size_bytes"} & after.keys()
    assert after["drill_success"] == 0


def test_success_is_recorded_after_the_clock_jumped_back():
    new = msgspec.structs.replace(SUCCESS, attempt_at=AT - 999, success_at=AT - 999)

    after = values(metrics.merge(metrics.render(SUCCESS), new))

    assert after["last_success_timestamp_seconds"] == AT - 999


def test_a_drill_changes_nothing_but_the_drill():
    before = metrics.render(SUCCESS)

    after = metrics.merge(before, Metrics(cluster="prod", drill_at=AT + 9, drill_ok=True))

    assert values(after) == values(before) | {"drill_timestamp_seconds": AT + 9, "drill_success": 1}


def test_a_destination_with_other_credentials_is_the_same_destination():
    before = metrics.render(
        Metrics(cluster="prod", copies=(CopyMetrics(destination="s3://a:1@b/c", ok=True, success_at=AT),))
    )

    after = metrics.merge(before, Metrics(cluster="prod", copies=(CopyMetrics(destination="s3://a:2@b/c", ok=False),)))

    assert values(after) == {
        'destination_success destination="s3://b/c"': 0,
        'destination_last_success_timestamp_seconds destination="s3://b/c"': AT,
    }


def test_other_clusters_of_the_file_stay():
    other = msgspec.structs.replace(SUCCESS, cluster="stage")

    after = metrics.merge(metrics.render(other), SUCCESS)

    assert samples(after) == samples(metrics.render(SUCCESS)) | samples(metrics.render(other))


@pytest.mark.parametrize("previous", ["", "\n", "rubbish", "\x00\xff\n" * 3, "# HELP\n", "{}\n"])
def test_unparsable_file_counts_as_empty(previous):
    assert metrics.merge(previous, SUCCESS) == metrics.render(SUCCESS)


@pytest.mark.parametrize(
    "line",
    [
        'keys{cluster="prod"} 7 1795521600000\n',
        'keys{cluster="pr\\od"} 7\n',
        'keys{cluster="pr 7\n',
        'keys{cluster="prod"} 7',
    ],
)
def test_a_damaged_line_is_left_out_and_the_others_are_not(line):
    good = metrics.render(Metrics(cluster="prod", revision=5))

    assert metrics.merge(good + "orchestrator_etcd_backup_" + line, Metrics(cluster="prod")) == good


def test_clusters_with_a_good_backup_are_known_by_name():
    names = ("prod", 'a"b\\c\nd', "a\\nb")
    text = "".join(metrics.render(Metrics(cluster=name, success_at=AT)) for name in names)

    assert metrics.clusters_with_success(text + metrics.render(FAILURE)) == tuple((name, "") for name in names)
    assert metrics.clusters_with_success("") == ()


TIMES = st.none() | st.floats(0, 1e11) | st.integers(0, 10**10).map(float)
NUMBERS = st.none() | st.integers(0, 2**63 - 1)
FLAGS = st.none() | st.booleans()
NAMES = st.text(st.characters(exclude_categories=["Cs"]))
COPIES = st.lists(st.builds(CopyMetrics, destination=NAMES, ok=FLAGS, success_at=TIMES), max_size=3).map(tuple)
KNOWN = st.builds(
    Metrics,
    cluster=NAMES,
    attempt_at=TIMES,
    attempt_ok=FLAGS,
    success_at=TIMES,
    size_bytes=NUMBERS,
    stored_size_bytes=NUMBERS,
    duration_s=TIMES,
    revision=NUMBERS,
    verified=FLAGS,
    keys=NUMBERS,
    drill_at=TIMES,
    drill_ok=FLAGS,
    copies=COPIES,
)


@given(KNOWN)
def test_output_is_valid_for_prometheus_and_round_trips(known):
    text = metrics.render(known)

    samples(text)
    assert metrics.merge(text, Metrics(cluster="")) == text
    assert metrics.clusters_with_success(text) == (((known.cluster, ""),) if known.success_at is not None else ())


@given(KNOWN, KNOWN)
def test_only_a_success_removes_metrics(before, new):
    new = msgspec.structs.replace(new, attempt_ok=False)

    merged = samples(metrics.merge(metrics.render(before), new))

    assert merged.keys() >= samples(metrics.render(before)).keys()
    assert merged.items() >= samples(metrics.render(new)).items()


@given(st.text(), KNOWN)
def test_new_values_are_written_whatever_the_file_contained(previous, new):
    merged = samples(metrics.merge(previous, new))

    assert merged.items() >= samples(metrics.render(new)).items()


# ---- the file -------------------------------------------------------------------------------------------------


def test_file_is_world_readable_and_leaves_no_temporary_file(tmp_path):
    path = tmp_path / "etcd.prom"
    path.write_text("before\n")
    path.chmod(0o600)
    before = os.umask(0o077)

    try:
        metrics.write(path, "after\n")
    finally:
        os.umask(before)

    assert path.read_text() == "after\n"
    assert stat.S_IMODE(path.stat().st_mode) == 0o644
    assert list(tmp_path.iterdir()) == [path]


def test_file_is_replaced_atomically(tmp_path):
    path = tmp_path / "etcd.prom"
    metrics.write(path, "before\n")

    with path.open() as reader:
        metrics.write(path, "after\n")
        seen = reader.read()

    assert seen == "before\n"


def test_write_error_has_the_path_and_leaves_nothing(tmp_path):
    (tmp_path / "taken.prom").mkdir()

    with pytest.raises(StoreError, match=r"/taken\.prom: Is a directory"):
        metrics.write(tmp_path / "taken.prom", "x\n")
    with pytest.raises(StoreError, match="No such file or directory") as missing:
        metrics.write(tmp_path / "no such" / "etcd.prom", "x\n")

    assert f"ls -ld '{tmp_path}/no such'" in missing.value.remedy
    assert list(tmp_path.iterdir()) == [tmp_path / "taken.prom"]


def test_update_merges_into_the_file(tmp_path):
    path = tmp_path / "etcd.prom"

    metrics.update(path, SUCCESS)
    metrics.update(path, FAILURE)

    assert path.read_text() == metrics.merge(metrics.render(SUCCESS), FAILURE)


def test_binary_file_is_replaced(tmp_path):
    path = tmp_path / "etcd.prom"
    path.write_bytes(b"\xff\xfe\x00" * 100)

    metrics.update(path, SUCCESS)

    assert path.read_text() == metrics.render(SUCCESS)


def test_names_with_unusual_line_breaks_round_trip(tmp_path):
    path = tmp_path / "etcd.prom"
    odd = msgspec.structs.replace(SUCCESS, cluster="a\rb\u2028c\x0bd")

    metrics.update(path, odd)
    metrics.update(path, msgspec.structs.replace(FAILURE, cluster=odd.cluster))

    assert metrics.clusters_with_success(path.read_bytes().decode()) == ((odd.cluster, ""),)


def test_the_metrics_of_runs_in_the_same_file_stay(tmp_path):
    path = tmp_path / "all.prom"
    path.write_text(RUN + metrics.render(SUCCESS))

    metrics.update(path, FAILURE)

    assert path.read_text() == RUN + metrics.merge(metrics.render(SUCCESS), FAILURE)
