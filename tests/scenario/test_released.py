"""What the first release accepted and wrote: command lines, documents, runs, snapshots, settings, metrics."""

import json
import re
import shutil
from types import SimpleNamespace

import pytest
from typer.main import get_command

from lab.installation import CHECKOUT, RELEASES
from orchestrator.cli.main import main, typer_app
from orchestrator.engine import journal
from orchestrator.engine.actions import Actions, Tools
from orchestrator.engine.plan import Plan
from orchestrator.features import permissions
from orchestrator.maintenance.backups.store import encryption
from tests.fakes import wire
from tests.fakes.api import Api
from tests.fakes.crash import Crash
from tests.fakes.replacing import LOST, RingWorld
from tests.fakes.site_world import At, SiteWorld
from tests.fakes.time import FakeClock, FakeWorkers

RELEASED = CHECKOUT / "tests/released/43f5680"
OUTPUT = CHECKOUT / "docs/reference/output.md"
OWN, SEALED = "e1-20261218T015824Z-r616", "e1-20261218T015918Z-r717"
STOPPED = "drain-20261218-0200-a2b7"
#: As that run left it on its node.
CORDON = json.dumps({"owner": "root@vm", "reason": "a drain that is killed", "run": STOPPED, "at": 1797559244.6})


@pytest.fixture
def data(tmp_path, monkeypatch):
    """A copy of the files: commands write into them."""
    shutil.copytree(RELEASED / "data", tmp_path, dirs_exist_ok=True)
    shutil.copyfile(tmp_path / "dest" / f"{SEALED}.db.zst.age", tmp_path / "dest2" / f"{SEALED}.db.zst.age")
    for file in ("settings.yaml", "etcd.prom"):
        (tmp_path / file).write_text((tmp_path / file).read_text().replace("/srv/op", str(tmp_path)))
    (tmp_path / "key.txt").chmod(0o600)
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "nowhere"))
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.delenv("KUBERNETES_SERVICE_HOST", raising=False)
    return tmp_path


@pytest.fixture
def run(capsys):
    """Runs a command line; gives exit code, stdout and stderr."""

    def command(*words):
        with pytest.raises(SystemExit) as ended:
            main([str(word) for word in words])
        out, err = capsys.readouterr()
        return SimpleNamespace(code=ended.value.code, out=out, err=err)

    return command


# ---- command lines --------------------------------------------------------------------------------------------


def tree(command, path=""):
    """Each command by its words."""
    found = {path: command}
    for name, below in getattr(command, "commands", {}).items():
        found |= tree(below, f"{path} {name}".strip())
    return found


def described(option):
    """An option as `commands.json` has it."""
    takes = "nothing" if option.is_flag else "a value"
    kind = getattr(option, "type", None) or option.type_descriptor  # as typer before 0.27 has it, or later ones
    return {
        "names": [*option.opts, *option.secondary_opts],
        "takes": [str(choice) for choice in getattr(kind, "choices", ()) or ()] or takes,
        "default": getattr(option.default, "value", option.default),
        "repeatable": option.multiple,
        "variable": option.envvar,
    }


def test_released_commands_still_accept_their_arguments():
    commands, released = tree(get_command(typer_app)), json.loads((RELEASED / "commands.json").read_text())

    assert set(released) <= set(commands)
    for path, then in released.items():
        arguments = [p for p in commands[path].params if p.param_type_name == "argument"]
        options = {name: described(p) for p in commands[path].params if p not in arguments for name in p.opts}
        for before in then["options"]:
            now = options[before["names"][0]]
            assert set(before.pop("names")) <= set(now["names"]), path
            assert isinstance(before["takes"], str) or set(before.pop("takes")) <= set(now["takes"]), path
            before["variable"] = before["variable"] or now["variable"]  # a flag may gain one
            assert before.items() <= now.items(), path
        for before, now in zip(then["arguments"], arguments, strict=False):
            assert (before["takes"], before["required"] or not now.required) == (now.nargs, True), path
        assert not any(now.required for now in arguments[len(then["arguments"]) :]), path


@pytest.mark.parametrize("commit", RELEASES[1:])
def test_every_flag_of_the_later_releases_still_works(commit):
    commands = tree(get_command(typer_app))
    released = json.loads((RELEASED.with_name(commit) / "commands.json").read_text())

    for path, flags in released.items():
        options = {name: p for p in commands[path].params for name in (*p.opts, *p.secondary_opts)}
        for flag in flags:
            for name in set(flag["names"]) - {"-h", "--help"}:
                option = options[name]
                assert (bool(getattr(option, "multiple", None)), option.envvar) == (
                    flag.get("repeatable", False),
                    flag.get("env") or option.envvar,
                ), f"{path} {name}"


def test_released_documents_and_events_have_the_fields_that_they_had():
    """`test_docs_output.py` holds the page to the code."""
    parts = re.split(r"^#{2,3} (.*)\n", OUTPUT.read_text(), flags=re.MULTILINE)
    rows = {
        (section, name): cells
        for section, text in zip(parts[1::2], parts[2::2], strict=True)
        for cells in (line.strip("|").split(" | ") for line in text.splitlines() if line.startswith("| `"))
        for name in re.findall(r"`([^`]+)`", cells[0])
    }
    released = json.loads((RELEASED / "documents.json").read_text())

    for section, fields in released["fields"].items():
        assert fields == {name: rows[section, name][1].strip() for name in fields}, section
    for event, fields in released["events"].items():
        assert set(fields) <= set(re.findall(r"`([a-z_]+)`", rows["Names", event][2])), event


def test_the_permissions_that_the_release_asked_for_are_enough():
    """Roles that were made from its docs/reference/rbac.md: what is not in them may be lacking."""
    released = json.loads((RELEASED / "permissions.json").read_text())

    for command, granted in released.items():
        needed = {str(rule) for rule in permissions()[command] if not rule.needed_for and not rule.optional}
        assert needed <= set(granted), command


# ---- runs -----------------------------------------------------------------------------------------------------


@pytest.fixture
def cluster(data, monkeypatch):
    """The cluster of the stopped drain: its node is cordoned, and one pod is left."""
    left = wire.pod("held-6fc9dc5dfd-tqwxx", on="e1-worker")
    with Api(nodes=[wire.node("e1-worker", unschedulable=True, cordon=CORDON)], pods=[left]) as api:
        monkeypatch.setenv("KUBECONFIG", str(api.kubeconfig(data)))
        record = data / "state" / "orchestrator" / "runs" / STOPPED / "journal.jsonl"
        record.write_text(record.read_text().replace("https://127.0.0.1:43905", api.url))
        yield api


@pytest.mark.usefixtures("data")
def test_released_runs_are_listed_with_their_states(run):
    listed = run("runs", "-o", "json")

    states = {each["id"]: each["state"] for each in json.loads(listed.out)["runs"]}
    others = {
        STOPPED: "stopped",
        "drain-20261218-0201-05e2": "failed",
        "cordon-20261218-0206-2690": "released",
    }
    assert len(states) == 16
    assert {name: state for name, state in states.items() if state != "finished"} == others


@pytest.mark.slow
def test_a_released_run_is_resumed(run, cluster):
    resumed = run("resume", STOPPED)

    assert resumed.code == 0
    assert STOPPED in resumed.out
    assert cluster.pods == {}
    assert cluster.nodes["e1-worker"]["spec"]["unschedulable"]


def test_a_released_run_is_undone_with_the_old_command_name(run, cluster):
    released = run("release", STOPPED)

    assert released.code == 0
    assert "node/e1-worker" in released.out
    assert cluster.nodes["e1-worker"]["spec"] == {}
    assert cluster.pods


def test_the_actions_of_released_runs_are_still_there(data):
    places = sorted((data / "state" / "orchestrator" / "runs").iterdir())

    taken = {step.action for place in places for step in journal.read(place).plan.steps()}

    assert {"node.drain", "etcd.store", "restore.swap"} <= taken
    assert taken <= set(Actions(Tools(FakeClock(), FakeWorkers)))


def test_a_released_plan_of_an_upgrade_is_carried_out_and_resumed(tmp_path):
    world = SiteWorld(tmp_path, workers=1)
    with pytest.raises(Crash):
        world.start(planned("upgrade"), life=At(("start", "cp-1"), time=3))

    world.resume()

    assert world.shortcomings("1.37.2") == []


@pytest.mark.slow
def test_a_released_plan_to_replace_a_member_of_etcd_is_carried_out(tmp_path):
    world = RingWorld(tmp_path)

    world.start(planned("replace"))

    assert sorted(name for name, _, votes in world.site.listed.values() if votes) == ["cp-1", "cp-2", LOST]


def planned(name):
    return Plan.from_json((RELEASED / "plans" / f"{name}.json").read_text())


def test_a_released_run_that_needs_another_flag_is_started_again(run, cluster):
    """It did not note the command that started it."""
    for pod in cluster.pods.values():
        pod["spec"]["volumes"] = [{"name": "cache", "emptyDir": {}}]

    refused = run("resume", STOPPED)

    assert refused.code == 20
    [hint] = [line for line in refused.err.splitlines() if f"orchestrator undo {STOPPED}" in line and "hint:" in line]
    assert "--delete-emptydir-data" in hint


# ---- snapshots ------------------------------------------------------------------------------------------------


def test_released_snapshots_are_listed(run, data):
    own = run("etcd", "list", "-o", "json")
    sealed = run("etcd", "list", "-o", "json", "--inventory", data / "settings.yaml")

    [kept], [scheduled] = (json.loads(each.out)["snapshots"] for each in (own, sealed))
    assert (kept["name"], kept["pin"], kept["drill"]["ok"]) == (OWN, "before the migration", True)
    assert (scheduled["name"], scheduled["encrypted"]) == (SEALED, True)
    assert [(place["url"], place["wrong"]) for place in scheduled["places"]] == [
        (str(data / "dest"), ""),
        (str(data / "dest2"), ""),
    ]


def test_released_snapshots_are_whole(run, data):
    encryption.unpack(
        data / f"state/orchestrator/snapshots/{OWN}.db.zst", data / "plain.db", compressed=True, identities=()
    )
    both = ("--from", data / "dest", "--from", data / "dest2")

    own, plain = run("etcd", "verify", OWN), run("etcd", "verify", data / "plain.db")
    sealed = run("etcd", "verify", SEALED, *both, "-i", data / "key.txt")
    unopened = run("etcd", "verify", SEALED, *both)

    assert [own.code, plain.code, sealed.code, unopened.code] == [0, 0, 0, 2]
    assert "372 live" in own.out
    assert "372 live" in plain.out
    assert "373 live" in sealed.out
    assert "is encrypted" in unopened.err


# ---- settings and metrics -------------------------------------------------------------------------------------


def series(metrics):
    """The names, labels and types of metrics, without their values and descriptions."""
    return [re.sub(r" [\d.]+$", "", line) for line in metrics.splitlines() if not line.startswith("# HELP")]


def test_a_released_settings_file_and_its_metrics_still_work(run, data):
    """Without a cluster the backup fails, and the metrics keep the values of the last successful one."""
    before = (data / "etcd.prom").read_text()

    pruned = run("etcd", "prune", "--dry-run", "--inventory", data / "settings.yaml", "-o", "json")
    failed = run("etcd", "backup", "--inventory", data / "settings.yaml")

    now = (data / "etcd.prom").read_text()
    good = re.findall(r"^\S*last_success\S* .*", before, re.MULTILINE)
    assert (pruned.code, failed.code) == (0, 12)
    assert series(now) == series(before)
    assert len(good) == 3
    assert set(good) <= set(now.splitlines())
    assert 'last_attempt_success{cluster="e1"} 0' in now
