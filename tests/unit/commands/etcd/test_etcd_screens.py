"""The screens of the etcd commands, on a terminal of 80 columns."""

import pytest

from orchestrator.cli.options import Output
from orchestrator.cli.output import show
from orchestrator.commands.etcd import output as status
from orchestrator.commands.etcd.backup import output as backups
from orchestrator.maintenance.backups.store import retention
from orchestrator.maintenance.backups.store.records import Drill
from tests.fakes.application import SiteApps
from tests.fakes.site import FakeSite
from tests.fakes.terminal import on_terminal, terminal
from tests.fakes.time import FakeClock
from tests.unit.commands.etcd.test_report_etcd import DAY, HOUR, NOW, at, held, record, seen


@pytest.fixture
def apps(tmp_path, monkeypatch):
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "nowhere"))
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    return SiteApps(FakeSite(FakeClock(), tmp_path / "site", planes=3, workers=0))


def on_screen(render):
    with terminal() as screen:
        show(Output.TABLE, {}, render())
    return screen.getvalue()


def test_status_of_one_member(screen):
    hosts = {"dev-control-plane": seen().hosts["dev-control-plane"]}

    assert on_screen(lambda: status.table(seen(hosts=hosts))) == screen


def test_status_of_three_members(apps, screen):
    session = on_terminal("etcd", "status", make_app=apps)

    assert (session.code, session.text) == (0, screen)


def test_status_with_a_member_down(apps, screen):
    apps.site.machines["cp-3"].components.pop("etcd")

    assert on_terminal("etcd", "status", make_app=apps).text == screen


def test_status_shows_hosts_with_verbose_and_all_columns_with_wide(apps):
    verbose = on_terminal("etcd", "status", "-v", make_app=apps).text
    wide = on_terminal("etcd", "status", "-o", "wide", make_app=apps).text

    assert "cp-2  (static pod" in verbose
    assert "RAFT INDEX" in wide
    assert "cp-2  (static pod" not in wide


def test_defrag_with_nothing_to_do(apps, screen):
    apps.asks = True

    session = on_terminal("etcd", "defrag", make_app=apps)

    assert (session.code, session.text) == (0, screen)


def test_defrag_dry_run(apps, screen):
    session = on_terminal("etcd", "defrag", "--above", "0", "--at-least", "0", "--dry-run", make_app=apps)

    assert (session.code, session.text) == (3, screen)


def test_disarm_dry_run(apps, screen):
    apps.site.alarms = [{"memberID": 1, "alarm": 1}]

    session = on_terminal("etcd", "disarm", "--dry-run", make_app=apps)

    assert (session.code, session.text) == (3, screen)


def test_backup_dry_run(apps, screen):
    session = on_terminal("etcd", "backup", "--to", "cp-1:/opt/snapshot.db", "--dry-run", make_app=apps)

    assert (session.code, session.text) == (3, screen)


SNAPSHOTS = (
    record(4711, age_s=4 * HOUR, drill=Drill(at=NOW - 4 * HOUR, ok=True, where="cp-2", text="")),
    record(4302, age_s=10 * HOUR),
    record(3950, age_s=16 * HOUR),
    record(2104, age_s=3 * DAY, reason="manual", pin="before the migration"),
)


def test_list(screen):
    catalogue = at("s3://backups/prod", *(held(each, "s3://backups/prod") for each in SNAPSHOTS))

    assert on_screen(lambda: backups.format_list([catalogue], (), NOW)) == screen


def test_list_keeps_the_ca_column_if_there_are_two_clusters():
    catalogue = at("/srv", held(record(1), "/srv"), held(record(2, ca_sha256="b2"), "/srv"))

    assert " CA " in on_screen(lambda: backups.format_list([catalogue], (), NOW))


def test_prune_dry_run(screen):
    results = retention.evaluate(
        SNAPSHOTS, retention.parse("last=2"), NOW, good_names={each.name for each in SNAPSHOTS}
    )

    assert on_screen(lambda: backups.format_pruned("s3://backups/prod", results, NOW, dry_run=True)) == screen
