"""The `etcd` command line: invalid arguments, and the commands that need no cluster (list, verify, prune, pin)."""

import hashlib
import json
import os
import re
import signal
import time
from functools import partial
from types import SimpleNamespace

import msgspec
import pyrage
import pytest

from orchestrator.cli.main import main
from orchestrator.commands.etcd.backup import metrics, monitoring
from orchestrator.errors import Refused
from orchestrator.features import load, run_kind
from orchestrator.maintenance.backups.repository import default_directory
from orchestrator.maintenance.backups.store import records
from orchestrator.maintenance.backups.store.records import Part, Record
from orchestrator.operations import App
from tests.fakes import boltfiles
from tests.fakes.application import SiteApps
from tests.fakes.disk import with_flipped_bit
from tests.fakes.metrics_file import read_backups
from tests.fakes.site import FakeSite
from tests.fakes.time import FakeClock

COMMANDS = ("backup", "list", "verify", "prune", "pin", "drill", "extract", "status")
DAY = 86400.0
#: A midnight long ago, so snapshots from then count as old.
AT = 1795521600.0
SNAPSHOT = boltfiles.snapshot(boltfiles.Keys().put(b"/registry/pods/shop/web-1").put(b"/registry/secrets/a/b").pairs)
VARIABLES = ("ORCHESTRATOR_BACKUP_TO", "ORCHESTRATOR_BACKUP_RECIPIENTS", "ORCHESTRATOR_BACKUP_KEEP")


@pytest.fixture
def run(tmp_path, monkeypatch, capsys):
    """Run the command with its own state directory and a missing kubeconfig, so it cannot contact a cluster."""
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "nowhere"))
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    for name in VARIABLES:
        monkeypatch.delenv(name, raising=False)

    def called(*words, command=("etcd",), make_app=None):
        with pytest.raises(SystemExit) as end:
            main([*command, *map(str, words)], make_app=make_app)
        said = capsys.readouterr()
        return SimpleNamespace(code=end.value.code, out=said.out, err=said.err)

    return called


def keep(directory, revision, *, at=AT, content=SNAPSHOT, **changes):
    """A snapshot at a destination, with its record."""
    directory.mkdir(exist_ok=True)
    name = records.snapshot_name("prod", at, revision)
    sha256 = hashlib.sha256(content).hexdigest()
    fields = {
        "name": name,
        "at": at,
        "reason": "manual",
        "run": f"backup-{revision}",
        "cluster": "prod",
        "cluster_id": "c1",
        "ca_sha256": "a1",
        "node": "cp-1",
        "etcd": "3.6.8",
        "kubernetes": "v1.36.3",
        "revision": revision,
        "keys": 2,
        "size_bytes": len(content),
        "sha256": sha256,
        "data": Part(file=f"{name}.db", size_bytes=len(content), sha256=sha256),
        "members": (),
    }
    record = Record(**(fields | changes))
    (directory / record.data.file).write_bytes(content)
    (directory / f"{name}.json").write_bytes(records.encode(record))
    return record


@pytest.fixture
def place(tmp_path):
    return tmp_path / "backups"


# ---- invalid arguments --------------------------------------------------------------------------------------


@pytest.mark.parametrize("command", COMMANDS)
def test_the_help_names_every_command(run, command):
    found = run("--help")

    assert found.code == 0
    assert re.search(rf"^  {command}\s", found.out, re.MULTILINE)


def test_group_without_a_command_shows_its_help(run):
    found = run()

    assert (found.code, found.err) == (0, "")
    assert found.out == run("--help").out


@pytest.mark.parametrize(
    ("words", "said"),
    [
        (("save",), "save"),
        (("status", "--bogus"), "--bogus"),
        (("status", "-o", "xml"), "xml"),
        (("backup", "cp-1"), "cp-1"),
        (("backup", "--dry-run=maybe"), "maybe"),
        (("backup", "--to", ""), "destination"),
        (("backup", "--to", "ftp://host/dir"), "ftp://"),
        (("backup", "--to", "sftp://host"), "sftp://host"),
        (("backup", "--to", "s3://"), "bucket"),
        (("backup", "--to", "s3://b/prod?colour=blue"), "colour"),
        (("backup", "--to", "s3://b?endpoint=http://minio.lan:9000"), "TLS"),
        (("backup", "--to", "node-1:backups"), "node-1:backups"),
        (("backup", "--to", "/srv/a", "--to", "gs://"), "gs://"),
        (("backup", "--recipient", "age1nonsense"), "age1nonsense"),
        (("backup", "--recipient", "@/nonexistent"), "/nonexistent"),
        (("backup", "--keep", "dayly=7"), "dayly"),
        (("backup", "--keep", "daily"), "daily"),
        (("backup", "--keep", "daily=0"), "daily"),
        (("list", "--max-age", "1x"), '"1x"'),
        (("list", "--max-age", "26"), '"26"'),
        (("list", "--from", "ftp://host/dir"), "ftp://"),
        (("verify",), "missing argument"),
        (("verify", "./nothing.db"), "./nothing.db"),
        (("verify", "prod-2"), "'prod-2'"),
        (("verify", "last"), "'last'"),
        (("prune",), "--keep"),
        (("prune", "--keep", ""), "--keep"),
        (("prune", "--keep", "last=x"), "last=x"),
        (("prune", "--keep", "max-age=400"), '"400"'),
        (("prune", "--keep", "max-age=6m"), "months"),
        (("pin", "last"), "--reason"),
        (("pin", "last", "--reason", "x"), "'last'"),
        (("drill", "--here", "--node", "cp-1"), "--via"),
        (("drill", "--programs", "/opt"), "--here"),
        (("drill", "--encryption-config", "/x"), "--api-server"),
        (("extract",), "missing argument"),
        (("extract", "last"), "invalid object"),
        (("extract", "last", "deploy"), "invalid object"),
        (("extract", "last", "deploy", "a/b", "-n", "shop"), "--namespace"),
        (("extract", "last", "./shop", "-n", "shop", "-o", "json"), "YAML"),
        (("extract", "last", "/dev/null", "-n", "shop"), "/dev/null"),
        (("extract", "last", "-n", "sh/op"), "invalid --namespace=sh/op"),
        (("extract", "last", "deploy", "shop/web", "--here", "--via", "cp-1"), "--via"),
        (("extract", "last", "deploy", "shop/web", "--binaries", "/opt"), "--here"),
        (("extract", "last", "deploy", "a/b/c"), "invalid object"),
        (("extract", "last", "deploy,svc", "shop/web"), "invalid object"),
        (("extract", "last", "deploy", "shop/web", "-o", "table"), "table"),
        (("extract", "last", "deploy", "shop/web"), "'last'"),
    ],
)
def test_invalid_arguments_give_one_error_line_and_a_hint(run, words, said):
    found = run(*words)

    errors = [line for line in found.err.splitlines() if line.startswith("error: ")]
    assert (found.code, found.out) == (2, "")
    assert len(errors) == 1
    assert said in errors[0]
    assert "\nhint: " in found.err
    assert "Traceback" not in found.err


def test_credentials_in_a_destination_are_refused_and_not_repeated(run):
    found = run("backup", "--to", "s3://AKIA:hunter2@bucket/prod")

    assert found.code == 2
    assert "hunter2" not in found.err
    assert "AWS_SECRET_ACCESS_KEY" in found.err


@pytest.mark.parametrize("kind", ["deploy", "Secret", "deployment.apps"])
def test_extract_refuses_kind_slash_name(run, tmp_path, monkeypatch, kind):
    monkeypatch.chdir(tmp_path)

    found = run("extract", "last", "-n", "shop", f"{kind}/web")

    assert found.code == 2
    assert f"`{kind} web`" in found.err
    assert f"`./{kind}/web`" in found.err
    assert not (tmp_path / kind).exists()


@pytest.mark.parametrize("path", ["deploy/web", "out/web", "./svc/web", "svc/", "svc/a/b", "svc/web.tar.zst"])
def test_extract_treats_other_paths_as_exports(run, tmp_path, monkeypatch, path):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "deploy").mkdir()

    assert "cannot be used with a directory" in run("extract", "last", "-n", "shop", path, "-o", "json").err


def test_misspelled_rule_gets_a_suggestion(run):
    assert "daily?" in run("backup", "--keep", "dayly=7").err


def test_ambiguous_prefix_is_refused_with_the_matching_names(run, place):
    first, second = keep(place, 1), keep(place, 2, at=AT + DAY)

    found = run("verify", "prod-", "--from", place)

    assert found.code == 2
    assert f"{first.name}, {second.name}" in found.err


# ---- the flags of a backup ------------------------------------------------------------------------------------


@pytest.fixture
def apps(tmp_path):
    """An application for each command, on three control plane nodes. cp-1 is the leader."""
    return SiteApps(FakeSite(FakeClock(), tmp_path / "site", planes=3, workers=0))


@pytest.fixture
def backup(run, apps):
    """`etcd backup`, which is refused where its run would start."""
    return partial(run, "backup", make_app=apps)


@pytest.fixture
def unwell(apps):
    for machine in apps.site.planes():
        machine.gone(["etcd"], 0.0, 3600.0)


def recipient():
    return str(pyrage.x25519.Identity.generate().to_public())


def test_flags_reach_the_plan(backup, apps, tmp_path):
    key, here = recipient(), str(tmp_path / "a")
    words = ["--to", here, "--to", "cp-3:/srv", "--recipient", key, "--keep", "daily=7", "--via", "node/cp-1"]
    found = backup(*words, "--no-recovery-set", "--no-compress", "--pin", "why", "--scheduled", "--ssh")

    [app] = apps
    [taken], [stored], [kept] = map(app.params, ("etcd.snapshot", "etcd.store", "etcd.retain"))
    assert (stored.destinations, stored.recipients, kept.keep) == ((here, "cp-3:/srv"), (key,), "daily=7")
    assert (app.plan.nodes(), stored.pin, taken.reason) == (("cp-1",), "why", "scheduled")
    assert (app.params("etcd.recovery"), stored.level, app.settings.ssh) == ([], None, True)
    assert (found.code, found.out) == (20, "")


@pytest.mark.parametrize("flag", ["--via", "--node"])
def test_via_chooses_the_member(backup, apps, flag):
    backup(flag, "cp-3")

    assert apps[0].plan.nodes() == ("cp-3",)


@pytest.mark.parametrize("flag", ["--via", "--node"])
def test_status_via_queries_only_that_host(run, apps, flag):
    found = run("status", flag, "cp-3", "-o", "json", make_app=apps)

    assert [host["node"] for host in json.loads(found.out)["hosts"]] == ["cp-3"]


def test_default_is_a_manual_backup_from_a_follower_without_retention(backup, apps):
    found = backup()

    [app] = apps
    [taken], [stored] = map(app.params, ("etcd.snapshot", "etcd.store"))
    assert stored.destinations == (str(default_directory()),)
    assert (stored.recipients, app.params("etcd.retain"), stored.pin) == ((), [], "")
    assert (taken.reason, stored.level, app.plan.nodes()) == ("manual", 3, ("cp-2",))
    assert "--recipient" in found.err


def test_environment_lists_are_separated_by_spaces(backup, apps, monkeypatch, tmp_path):
    one, two = recipient(), recipient()
    (tmp_path / "keys").write_text(f"{two}\n")
    monkeypatch.setenv("ORCHESTRATOR_BACKUP_TO", f"{tmp_path}/a cp-3:/srv")
    monkeypatch.setenv("ORCHESTRATOR_BACKUP_RECIPIENTS", f"{one} @{tmp_path}/keys")
    monkeypatch.setenv("ORCHESTRATOR_BACKUP_KEEP", "daily=7,weekly=4")

    backup()

    [app] = apps
    [stored], [kept], [recovery] = map(app.params, ("etcd.store", "etcd.retain", "etcd.recovery"))
    assert stored.destinations == (f"{tmp_path}/a", "cp-3:/srv")
    assert stored.recipients == recovery.recipients == (one, two)
    assert kept.keep == "daily=7,weekly=4"


def test_flags_override_the_environment(backup, apps, monkeypatch, tmp_path):
    monkeypatch.setenv("ORCHESTRATOR_BACKUP_TO", f"{tmp_path}/a")

    backup("--to", tmp_path / "b")

    assert apps[0].params("etcd.store")[0].destinations == (f"{tmp_path}/b",)


def test_quiet_says_nothing_but_the_error(backup):
    found = backup("--quiet")

    assert found.out == ""
    assert found.err == "error: no run starts here\nThe cluster was not changed.\nhint: look at the plan\n"


def test_failed_backup_is_in_the_metrics_file(backup, unwell, tmp_path):
    path = tmp_path / "etcd.prom"

    found = backup("--to", tmp_path / "a", "--metrics-file", path)

    [reported] = read_backups(path)
    assert found.code == 20
    assert (reported.attempt_ok, reported.success_at) == (False, None)
    assert [(copy.destination, copy.ok) for copy in reported.copies] == [(f"{tmp_path}/a", False)]


def test_refused_dry_run_is_not_a_failed_backup(backup, unwell, tmp_path):
    path = tmp_path / "etcd.prom"

    found = backup("--metrics-file", path, "--dry-run")

    assert found.code == 20
    assert not path.exists()


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_signal_before_the_run_starts_counts_as_a_failed_attempt(run, tmp_path, number):
    path, before = tmp_path / "etcd.prom", signal.signal(signal.SIGTERM, lambda *_: None)

    class Ended(App):
        @property
        def reader(self):
            os.kill(os.getpid(), number)
            raise Refused("nobody ended it", remedy="look")

    try:
        found = run("backup", "--metrics-file", path, make_app=Ended)
        after = signal.getsignal(signal.SIGTERM)
    finally:
        signal.signal(signal.SIGTERM, before)

    [reported] = read_backups(path)
    assert (found.code, reported.attempt_ok) == (130, False)
    assert "<lambda>" in repr(after), "as it was before"


def test_metrics_that_cannot_be_written_do_not_hide_why_a_backup_failed(backup, unwell, tmp_path):
    found = backup("--metrics-file", tmp_path / "nowhere" / "etcd.prom")

    assert found.code == 20
    assert re.search(r"error: .*\n  .*nowhere/etcd\.prom", found.err)


def test_metrics_file_is_stored_with_the_run(backup, apps, monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)

    backup("--metrics-file", "etcd.prom")
    backup()

    assert [app.metadata for app in apps] == [{"metrics_file": str(tmp_path / "etcd.prom")}, {}]


def test_resume_updates_the_metrics():
    assert load(run_kind("backup").resume_wrapper) is monitoring.resume


# ---- lists ----------------------------------------------------------------------------------------------------


def test_empty_list_says_where_it_looked(run):
    found = run("list")

    assert (found.code, found.err) == (0, "")
    assert str(default_directory()) in found.out


def test_snapshots_of_several_destinations_are_listed_each_once(run, tmp_path):
    for name in ("a", "b"):
        keep(tmp_path / name, 1)

    document = json.loads(run("list", "--from", tmp_path / "a", "--from", tmp_path / "b", "-o", "json").out)

    [snapshot] = document["snapshots"]
    assert (document["kind"], snapshot["revision"]) == ("SnapshotList", 1)
    assert [p["url"] for p in snapshot["places"]] == [str(tmp_path / "a"), str(tmp_path / "b")]


def test_cluster_flag_filters_the_list(run, place):
    keep(place, 1)

    assert "prod-" not in run("list", "--from", place, "--cluster", "other").out
    assert "prod-" in run("list", "--from", place, "--cluster", "prod").out


def test_old_snapshots_are_listed_and_exit_with_40(run, place):
    one = keep(place, 1, at=AT - 900 * DAY)

    found = run("list", "--from", place, "--max-age", "26h")

    assert found.code == 40
    assert one.name in found.out
    assert "26h" in found.err
    assert f"orchestrator etcd backup --to {place}" in found.err


def test_damaged_snapshot_does_not_satisfy_max_age(run, place):
    one = keep(place, 1, at=time.time() - 60)
    whole = run("list", "--from", place, "--max-age", "1h")
    (place / one.data.file).write_bytes(b"")

    found = run("list", "--from", place, "--max-age", "1h")

    assert (whole.code, found.code) == (0, 40)
    assert "(DAMAGED)" in found.out


def test_unreadable_destination_does_not_hide_the_others(run, place, tmp_path):
    one = keep(place, 1)
    (tmp_path / "file").write_text("")

    found = run("list", "--from", place, "--from", tmp_path / "file")

    assert found.code == 40
    assert one.name in found.out
    assert str(tmp_path / "file") in found.out
    assert "error: " in found.err


# ---- verify ---------------------------------------------------------------------------------------------------


def test_intact_file_from_any_tool_is_verified(run, tmp_path):
    path = tmp_path / "any.db"
    path.write_bytes(SNAPSHOT)

    found = run("verify", path)

    assert (found.code, found.err) == (0, "")
    assert found.out.startswith(f"{path}: intact\n")
    assert "2 live" in found.out


def test_snapshot_is_verified_by_prefix_or_last(run, place):
    keep(place, 1)
    last = keep(place, 2, at=AT + 60)

    by_name, newest = (run("verify", name, "--from", place) for name in (last.name[:-1], "last"))

    assert (by_name.code, newest.code) == (0, 0)
    assert by_name.out == newest.out
    assert newest.out.startswith(f"{last.name} at {place}: intact")


@pytest.mark.parametrize("at", [0, 5000, -1])
def test_a_byte_that_changed_exits_with_40(run, place, at):
    one = keep(place, 1)
    (place / one.data.file).write_bytes(with_flipped_bit(SNAPSHOT, at))

    found, as_file = run("verify", "last", "--from", place), run("verify", place / one.data.file)

    assert (found.code, found.out, as_file.code) == (40, "", 40)
    assert "SHA-256" in found.err
    assert "hint: " in found.err


def test_one_damaged_copy_of_two_exits_with_40(run, place, tmp_path):
    one = keep(place, 1)
    keep(tmp_path / "b", 1)
    (tmp_path / "b" / one.data.file).write_bytes(with_flipped_bit(SNAPSHOT, at=-1))

    found = run("verify", "last", "--from", place, "--from", tmp_path / "b")

    assert found.code == 40
    assert f"{place}: intact" in found.out
    assert f"{tmp_path / 'b'}: DAMAGED" in found.out
    assert "error: " in found.err


def test_list_shows_the_last_verification(run, place):
    keep(place, 1, at=AT - 900 * DAY)

    def proven():
        return json.loads(run("list", "--from", place, "-o", "json").out)["snapshots"][0]["verified"]

    before = proven()
    run("verify", "last", "--from", place)

    assert before < proven()


@pytest.mark.parametrize("flag", ["--skip-hash-check", "--no-trailer"])
def test_database_copy_needs_skip_hash_check(run, tmp_path, flag):
    path = tmp_path / "db"
    path.write_bytes(SNAPSHOT[:-32])

    assert run("verify", path).code == 40
    assert run("verify", flag, path).code == 0


def test_file_that_does_not_match_its_record_is_refused(run, place):
    one = keep(place, 1)
    other = boltfiles.snapshot(boltfiles.Keys().put(b"/registry/pods/x/y").pairs)
    (place / one.data.file).write_bytes(other)

    found = run("verify", place / one.data.file)

    assert found.code == 40
    assert f"{one.name}.json" in found.err


def test_encrypted_snapshot_needs_an_identity(run, place):
    keep(place, 1, recipients=("age1abc",))

    found = run("verify", "last", "--from", place)

    assert found.code == 2
    assert "--identity" in found.err


def test_verify_leaves_no_temporary_files(run, place, tmp_path):
    keep(place, 1)

    run("verify", "last", "--from", place)

    assert list((tmp_path / "state" / "orchestrator" / "snapshots" / "staging").iterdir()) == []


@pytest.mark.parametrize("damaged", ["a", "b"])
def test_verify_deep_checks_every_copy(run, tmp_path, damaged):
    keep(tmp_path / "a", 1)
    record = keep(tmp_path / "b", 1)
    (tmp_path / damaged / record.data.file).write_bytes(bytes(len(SNAPSHOT)))

    found = run("verify", "last", "--deep", "--from", tmp_path / "a", "--from", tmp_path / "b", "-o", "json")

    assert (found.code, json.loads(found.out)["kind"]) == (40, "SnapshotContents")
    assert "DAMAGED" in found.err


@pytest.mark.parametrize("by_path", [False, True])
def test_drill_of_a_damaged_snapshot_resets_the_success_metric(run, place, tmp_path, by_path):
    file = place / keep(place, 1).data.file
    file.write_bytes(bytes(len(SNAPSHOT)))
    metrics_file = tmp_path / "etcd.prom"
    metrics.update(metrics_file, metrics.Metrics(cluster="prod", drill_ok=True))

    found = run("drill", file if by_path else "last", "--from", place, "--metrics-file", metrics_file)

    assert (found.code, read_backups(metrics_file)[0].drill_ok) == (40, False)


# ---- policies and pins ----------------------------------------------------------------------------------------


def names_in(directory):
    return sorted(path.name for path in directory.iterdir())


def test_prune_dry_run_deletes_nothing(run, place):
    old, new = keep(place, 1, at=AT - 900 * DAY), keep(place, 2, at=AT - 800 * DAY)
    before = names_in(place)

    found = run("prune", "--keep", "last=1", "--from", place, "--dry-run")

    assert (found.code, names_in(place)) == (0, before)
    assert re.search(rf"{old.name} .* delete ", found.out)
    assert re.search(rf"{new.name} .* keep .* last 1 of 1", found.out)


def test_prune_deletes_a_snapshot_with_its_record(run, place):
    keep(place, 1, at=AT - 900 * DAY)
    new = keep(place, 2, at=AT - 800 * DAY)

    document = json.loads(run("prune", "--keep", "last=1", "--from", place, "-o", "json").out)

    assert (document["kind"], document["dryRun"]) == ("SnapshotsPruned", False)
    assert [snapshot["keep"] for snapshot in document["snapshots"]] == [True, False]
    assert names_in(place) == [new.data.file, f"{new.name}.json"]


def test_last_good_snapshot_is_kept_at_any_age(run, place):
    one = keep(place, 1, at=AT - 900 * DAY)

    run("prune", "--keep", "max-age=1d", "--from", place)

    assert names_in(place) == [one.data.file, f"{one.name}.json"]


def test_snapshot_of_another_etcd_does_not_displace_a_good_one(run, place):
    good, other = keep(place, 1), keep(place, 2, at=AT + DAY, prefixes={"(other)": 1})

    found = run("prune", "--keep", "last=1", "--from", place)

    assert found.code == 0
    assert (place / f"{good.name}.json").exists()
    assert run("verify", other.name, "--from", place).code == 40
    assert run("verify", "last", "--from", place).out.startswith(good.name)


def test_the_policy_may_come_from_the_environment(run, place, monkeypatch):
    keep(place, 1, at=AT - 900 * DAY)
    monkeypatch.setenv("ORCHESTRATOR_BACKUP_KEEP", "last=1")
    monkeypatch.setenv("ORCHESTRATOR_BACKUP_TO", str(place))

    assert "last 1 of 1" in run("prune").out


def test_pin_fails_with_a_retry_command_if_a_destination_is_down(run, tmp_path):
    one = keep(tmp_path / "a", 1)
    (tmp_path / "b").write_text("")

    found = run("pin", "last", "--reason", "why", "--from", tmp_path / "a", "--from", tmp_path / "b")

    assert (found.code, found.out) == (40, "")
    assert f"  pinned at {tmp_path / 'a'}\n" in found.err
    assert f"etcd pin {one.name} --reason why --from {tmp_path / 'b'}\n" in found.err


def test_pin_protects_every_copy_and_can_be_removed(run, tmp_path):
    first, second = tmp_path / "a", tmp_path / "b"
    for directory in (first, second):
        keep(directory, 1, at=AT - 900 * DAY)
        keep(directory, 2, at=AT - 800 * DAY)
    name, where = records.snapshot_name("prod", AT - 900 * DAY, 1), ("--from", first, "--from", second)

    pinned = run("pin", name, "--reason", "before the migration", *where)
    judged = run("prune", "--keep", "last=1", *where)
    loose = run("pin", name, "--reason", "", *where)

    assert pinned.out == f"{name} is pinned at {first}\n{name} is pinned at {second}\n"
    assert judged.out.count("pinned: before the migration") == 2
    assert loose.out == f"{name} is no longer pinned at {first}\n{name} is no longer pinned at {second}\n"
    assert {msgspec.json.decode((d / f"{name}.json").read_bytes())["pin"] for d in (first, second)} == {""}


def test_last_warns_if_a_destination_is_unreadable(run, tmp_path):
    record = keep(tmp_path / "good", 1)
    (tmp_path / "broken").write_text("not a directory")
    sources = ("--from", tmp_path / "good", "--from", tmp_path / "broken")

    assert "may not be the newest" in run("verify", "last", *sources).err
    assert "may not be the newest" not in run("verify", record.name, *sources).err


def test_last_warns_if_a_record_is_damaged(run, tmp_path):
    store = tmp_path / "store"
    keep(store, 1)
    newest = store / f"{keep(store, 2, at=AT + DAY).name}.json"
    newest.write_text(newest.read_text()[:-20])

    result = run("verify", "last", "--from", store)

    assert result.code == 0
    assert "may not be the newest" in result.err
