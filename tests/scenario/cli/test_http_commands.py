"""The command line from its arguments to its exit code, against an API server on loopback."""

import json
import os
import pty
import re
import select
import shlex
import signal
import subprocess
import sys
from dataclasses import replace
from types import SimpleNamespace

import msgspec
import pytest
import yaml

from lab import output_page
from orchestrator.cli.main import main
from orchestrator.cluster.connection import ConnectionSettings
from orchestrator.commands.cordon import plan as cordon_plan
from orchestrator.engine import runs
from orchestrator.engine.events import NullSink
from orchestrator.engine.journal import Journal, read
from orchestrator.engine.plan import Lane, Plan, Wave
from orchestrator.errors import Interrupted, Locked, Refused
from orchestrator.features import permissions
from orchestrator.kube.model import Node
from orchestrator.kube.permissions import RUN_LOCK_NAME
from orchestrator.operations import App
from tests.fakes import steps, wire
from tests.fakes.api import AUTOSCALER, FORECAST, LEASES, Api
from tests.fakes.server import HangUp, Silence, ok, page, said
from tests.fakes.sink import Recorder

RUN = re.compile(r"(?:drain|cordon)-\d{8}-\d{4}-[0-9a-f]{4}")


@pytest.fixture(autouse=True)
def _surroundings(monkeypatch, tmp_path):
    """Nothing of the machine that the tests run on."""
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.setenv("COLUMNS", "120")
    for name in ("KUBECONFIG", "KUBERNETES_SERVICE_HOST", "HTTP_PROXY", "HTTPS_PROXY", "http_proxy", "https_proxy"):
        monkeypatch.delenv(name, raising=False)


@pytest.fixture
def cluster(monkeypatch, tmp_path):
    """Starts a cluster that is the one that commands use."""
    started = []

    def start(**content):
        api = Api(**content)
        api.__enter__()
        started.append(api)
        monkeypatch.setenv("KUBECONFIG", str(api.kubeconfig(tmp_path)))
        return api

    yield start
    for api in started:
        api.__exit__(None, None, None)


@pytest.fixture
def run(capsys):
    """Runs a command line; gives exit code, stdout and stderr."""

    def command(*words):
        with pytest.raises(SystemExit) as ended:
            main(words)
        out, err = capsys.readouterr()
        return SimpleNamespace(code=ended.value.code, out=out, err=err)

    return command


def fails(result, code, error, remedy):
    """Assert that the command failed with one error and a hint, which contain these texts."""
    assert result.code == code
    errors = [line for line in result.err.splitlines() if line.startswith("error: ")]
    _, has_hint, hints = result.err.partition("\nhint: ")
    assert len(errors) == 1, result.err
    assert error in " ".join(result.err.split())
    assert has_hint, result.err
    assert remedy in " ".join(hints.split())
    assert "Traceback" not in result.err
    assert result.out == ""


def two_nodes():
    return [wire.node("n1", labels={"role": "web"}), wire.node("n2", labels={"role": "web"})]


# ---- arguments ------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("words", "error", "remedy"),
    [
        (["drain", "n1", "--foo"], "--foo", "orchestrator drain --help"),
        (["drian"], "'drain'", "orchestrator --help"),
        (["--foo"], "--foo", "orchestrator --help"),
        (["drain"], "no node", "-l"),
        (["cordon", "n1", "-l", "role=web"], "node", ""),
        (["drain", "n1", "--timeout", "5"], '--timeout "5"', "90s"),
        (["drain", "n1", "--timeout", "5 min"], '--timeout "5 min"', "90s"),
        (["drain", "n1", "--timeout", "-5s"], '--timeout "-5s"', "90s"),
        (["drain", "-l", "role web"], "role web", "--selector=role=web"),
        (["drain", "n1", "--pod-selector", "=x"], "=x", "--pod-selector=role"),
        (["drain", "n1", "--move-first", "always", "--pod-selector", "a=b"], "--move-first", ""),
        (["drain", "n1", "--wait-for-jobs", "2"], '--wait-for-jobs "2"', "90s"),
        (["drain", "n1", "--evict-last", "a b"], "a b", "--evict-last=role"),
        (["drain", "n1", "--evict-last", ""], "--evict-last", "app=db"),
        (["drain", "n1", "--parallel", "0"], "--parallel", "orchestrator drain --help"),
        (["drain", "n1", "--chunk-size", "-1"], "--chunk-size", "orchestrator drain --help"),
        (["drain", "n1", "--dry-run=maybe"], "maybe", "orchestrator drain --help"),
        (["status", "-o", "xml"], "xml", "orchestrator status --help"),
        (["resume"], "RUN", "orchestrator resume --help"),
        (["doctor", "--for", "dance"], "dance", "drain"),
        (["status", "--kubeconfig", "/no/such"], "/no/such", "--kubeconfig"),
        (["resume", "drain-x"], "drain-x", ""),
        (["release", "last"], "last", ""),
    ],
)
def test_arguments_that_are_invalid_exit_with_2_before_anything_is_sent(run, cluster, words, error, remedy):
    api = cluster()

    fails(run(*words), 2, error, remedy)

    assert api.requests == []


def test_without_arguments_the_help_is_shown_and_the_code_is_not_0(run):
    result = run()

    assert result.code == 2
    assert "Usage:" in result.out


@pytest.mark.parametrize(
    "command", ["status", "unmanaged", "doctor", "cordon", "uncordon", "drain", "runs", "resume", "undo"]
)
def test_every_command_shows_an_example(run, command):
    result = run(command, "--help")

    assert result.code == 0
    assert re.search(rf"^ *Examples:\n +orchestrator {command}\b", result.out, re.MULTILINE)


def test_the_example_of_a_command_is_one_line_in_a_narrow_terminal(run, monkeypatch):
    wide = run("drain", "--help").out
    monkeypatch.setenv("COLUMNS", "40")

    narrow = run("drain", "--help").out

    examples = re.findall(r"^ +orchestrator drain .*", wide, re.MULTILINE)
    assert examples
    assert set(examples) <= set(narrow.splitlines())


def test_the_version_is_printed(run):
    assert re.fullmatch(r"orchestrator \d+\.\d+\.\d+\n", run("--version").out)


# ---- cluster and credentials ----------------------------------------------------------------------------------


def test_no_kubeconfig_is_reported_with_where_it_was_looked_for(run, tmp_path):
    fails(run("status"), 12, f"{tmp_path}/.kube/config", "KUBECONFIG")


def test_a_context_that_does_not_exist_suggests_the_closest_one(run, cluster):
    cluster()

    fails(run("status", "--context", "stud"), 2, "'stud'", "stub?")


@pytest.mark.slow
def test_a_server_that_is_down_is_one_error_with_how_often_it_was_tried(run, cluster):
    cluster().down()

    result = run("drain", "n1", "--timeout", "1500ms")

    fails(result, 12, "connection refused", "orchestrator etcd status")
    assert re.search(r"\d+ times", result.err)


def test_wrong_credentials_are_reported_at_once(run, cluster):
    api = cluster()
    api.on("GET", "/api/v1/nodes", said(401, "Unauthorized"))

    fails(run("status"), 12, "context stub", "log in")
    assert len(api.requests) == 1


def test_a_missing_permission_is_reported_at_once_in_the_servers_words(run, cluster):
    api = cluster()
    api.on("GET", "/api/v1/nodes/*", said(403, 'User "jo" cannot get resource "nodes"'))

    fails(run("drain", "n1"), 12, 'n1: User "jo" cannot get resource "nodes"', "orchestrator help rbac")


def test_something_other_than_an_api_server_exits_with_10(run, cluster):
    api = cluster()
    api.on("GET", "/api/v1/nodes/*", page(200, "<html>Sign in</html>"))

    fails(run("cordon", "n1"), 10, "node n1", api.url)


# ---- which nodes ----------------------------------------------------------------------------------------------


@pytest.mark.parametrize("name", ["wroker-1", "node/wroker-1", "nodes/wroker-1"])
def test_a_node_that_does_not_exist_suggests_the_closest_one(run, cluster, name):
    api = cluster(nodes=[wire.node("worker-1"), wire.node("db-1")])

    fails(run("drain", name), 2, "wroker-1", "worker-1?")
    assert api.changes() == []


def test_a_node_like_no_other_is_answered_with_those_that_there_are(run, cluster):
    cluster(nodes=two_nodes())

    fails(run("uncordon", "database"), 2, "database", "n1, n2")


def test_a_selector_that_matches_nothing_is_an_error_unless_that_is_allowed(run, cluster):
    api = cluster(nodes=two_nodes())

    fails(run("drain", "-l", "role=db"), 2, "role=db", "--allow-empty")
    allowed = run("drain", "-l", "role=db", "--allow-empty")

    assert (allowed.code, allowed.out) == (0, "")
    assert "role=db" in allowed.err
    assert api.changes() == []


# ---- what changes ---------------------------------------------------------------------------------------------


def test_a_drain_cordons_evicts_and_releases_the_lock(run, cluster):
    api = cluster(pods=[wire.pod("a"), wire.pod("b"), wire.pod("other", on="n2")])

    result = run("drain", "n1", "--reason", "disk", "--owner", "jo@desk", "--grace-period", "3")

    assert (result.code, result.out) == (0, "node/n1 drained\n")
    assert sorted(api.pods) == ["other"]
    assert json.loads(api.nodes["n1"]["metadata"]["annotations"]["kube-orchestrator.io/cordon"])["owner"] == "jo@desk"
    assert [r.body["deleteOptions"]["gracePeriodSeconds"] for r in api.asked("POST") if "eviction" in r.path] == [3, 3]
    assert api.lease is None
    assert "2 of 2" in result.err


def test_a_drain_that_finds_nothing_to_do_changes_nothing(run, cluster):
    api = cluster(nodes=[wire.node(unschedulable=True)])

    result = run("drain", "n1", "-o", "json")

    assert result.code == 0
    assert json.loads(result.out)["run"] is None
    assert api.changes() == []
    assert run("drain", "node/n1").out == "node/n1 already drained\n"


@pytest.mark.lab_full
def test_deletion_instead_of_eviction_is_asked_of_the_pods_themselves(run, cluster):
    api = cluster(pods=[wire.pod("a")], budgets=[wire.budget()])

    assert run("drain", "n1", "--disable-eviction").code == 0
    assert next(r.path for r in api.asked("DELETE")) == "/api/v1/namespaces/shop/pods/a"


@pytest.mark.parametrize("words", [["--dry-run"], ["--dry-run=client"], ["--dry-run=server"]])
def test_a_dry_run_finds_work_and_changes_nothing(run, cluster, words):
    api = cluster(nodes=two_nodes(), pods=[wire.pod("a")])

    result = run("drain", "n1", *words)

    assert result.code == 3
    assert result.out == f"node/n1 would be drained ({'server ' if 'server' in words[0] else ''}dry run)\n"
    assert "1 pod" in result.err
    assert all("dryRun" in json.dumps([r.query, r.body]) for r in api.changes())
    assert ("shop/a" in result.err) == ("server" in words[0])
    assert list(api.pods) == ["a"]
    assert json.loads(run("runs", "-o", "json").out)["runs"] == []


def test_a_dry_run_of_a_drained_node_exits_with_0(run, cluster):
    cluster(nodes=[wire.node(unschedulable=True)])

    assert run("drain", "n1", "--dry-run").code == 0


@pytest.mark.parametrize(("value", "sets"), [("true", True), ("TRUE", True), ("1", False), ("", False)])
def test_drains_set_node_conditions_if_kubectls_variable_says_so(cluster, run, monkeypatch, value, sets):
    api = cluster(nodes=[wire.node("n1", unschedulable=True)])
    monkeypatch.setenv("KUBECTL_DRAIN_NODE_CONDITIONS", value)

    done = run("drain", "n1", "--yes")

    assert done.code == 0, done.err
    conditions = {c["type"]: c["status"] for c in api.nodes["n1"]["status"]["conditions"]}
    assert conditions == {"Ready": "True", **({"DrainInProgress": "False", "Drained": "True"} if sets else {})}


def test_a_server_dry_run_with_an_exhausted_pdb_says_so_once_and_ends(run, cluster):
    api = cluster(pods=[wire.pod("a"), wire.pod("b")])
    api.full = True

    result = run("drain", "n1", "--dry-run=server")

    assert result.code == 3
    assert result.err.count("The disruption budget web needs 2 pods") == 1
    assert "shop/a, shop/b" in result.err


def test_a_server_dry_run_that_would_be_refused_says_so_last_and_exits_with_20(run, cluster):
    api = cluster(pods=[wire.pod("a")])
    api.on("POST", "/api/v1/namespaces/shop/pods/a/eviction", said(403, "denied the request: frozen until Monday"))

    result = run("drain", "n1", "--dry-run=server")

    fails(result, 20, "1 pod", "")
    assert "shop/a: " in result.err.partition("error: ")[2]
    assert "frozen until Monday" in result.err.partition("error: ")[2]


def test_a_server_dry_run_of_deletions_asks_for_deletions(run, cluster):
    api = cluster(pods=[wire.pod("a")])

    run("drain", "n1", "--dry-run=server", "--disable-eviction")

    assert [r.path for r in api.asked("DELETE")] == ["/api/v1/namespaces/shop/pods/a"]


def test_a_drain_that_is_blocked_names_every_reason_of_all_nodes_and_changes_nothing(run, cluster):
    api = cluster(
        nodes=two_nodes(),
        pods=[
            wire.pod("naked", owner=None),
            wire.pod("cache", volumes=[{"name": "v", "emptyDir": {}}]),
            wire.pod("both", on="n2", owner=None, volumes=[{"name": "v", "emptyDir": {}}]),
        ],
    )

    result = run("drain", "n1", "n2", "--yes")

    fails(result, 20, "n2", "--delete-emptydir-data")
    assert "--force" in result.err
    assert re.search("shop/naked.*no controller", result.err)
    assert re.search("shop/cache.*emptyDir", result.err)
    assert re.search("shop/both.*emptyDir.*no controller", " ".join(result.err.split()))
    assert api.changes() == []
    assert not any(n["spec"] for n in api.nodes.values())


def test_several_nodes_are_not_started_without_being_confirmed(run, cluster):
    api = cluster(nodes=two_nodes())

    result = run("drain", "-l", "role=web")

    fails(result, 20, "confirm", "--yes")
    assert api.changes() == []
    assert "n1, n2" in result.err


def test_nodes_that_are_named_one_by_one_are_cordoned_and_uncordoned_without_a_question(run, cluster):
    api = cluster(nodes=two_nodes())

    assert run("cordon", "n1", "n2").out == "node/n1 cordoned\nnode/n2 cordoned\n"
    fails(run("uncordon", "-l", "role=web"), 20, "confirm", "--yes")
    assert run("uncordon", "n1", "n2").out == "node/n1 uncordoned\nnode/n2 uncordoned\n"
    assert not any(node["spec"].get("unschedulable") for node in api.nodes.values())


@pytest.mark.slow
def test_several_nodes_with_yes_are_done_in_order(run, cluster):
    api = cluster(nodes=two_nodes(), pods=[wire.pod("a"), wire.pod("b", on="n2")])

    result = run("drain", "n2", "n1", "-y", "--despite", "never")

    assert result.out == "node/n2 drained\nnode/n1 drained\n"
    assert api.pods == {}


def test_someone_elses_cordon_is_not_undone(run, cluster):
    record = json.dumps({"owner": "sam", "reason": "fan", "run": "x", "at": 1.0})
    api = cluster(nodes=[wire.node(unschedulable=True, cordon=record)])

    fails(run("uncordon", "n1", "--owner", "jo"), 20, "sam (fan)", "--accept")
    assert api.changes() == []
    assert run("uncordon", "n1", "--owner", "jo", "--force-owner").out == "node/n1 uncordoned\n"


def test_a_lock_without_the_name_of_a_run_is_respected_too(run, cluster):
    """Somebody else's tool may have made it."""
    at = "2099-01-01T00:00:00.000000Z"
    cluster().lease = {
        "metadata": {"name": "kube-orchestrator"},
        "spec": {"holderIdentity": "bob@elsewhere", "acquireTime": at, "renewTime": at, "leaseDurationSeconds": 300},
    }

    fails(run("cordon", "n1"), 21, "bob@elsewhere", "bob@elsewhere")


def test_a_lock_that_another_run_holds_is_21_and_says_whose(run, cluster):
    api = cluster()
    api.lease = {
        "metadata": {"name": "kube-orchestrator", "annotations": {"kube-orchestrator.io/run": "drain-9"}},
        "spec": {
            "holderIdentity": "sam@desk",
            "acquireTime": "2099-01-01T00:00:00.000000Z",
            "renewTime": "2099-01-01T00:00:00.000000Z",
            "leaseDurationSeconds": 15,
        },
    }

    fails(run("cordon", "n1"), 21, "drain-9", "sam@desk")
    assert api.asked("PATCH") == []


def test_the_lock_of_its_own_playbook_does_not_stop_a_command(cluster, tmp_path, monkeypatch):
    api = cluster()
    at = "2099-01-01T00:00:00.000000Z"
    api.lease = {
        "metadata": {"name": "kube-orchestrator", "annotations": {"kube-orchestrator.io/run": "play-1"}},
        "spec": {"holderIdentity": "sam@desk", "acquireTime": at, "renewTime": at, "leaseDurationSeconds": 15},
    }
    app = App(ConnectionSettings(str(api.kubeconfig(tmp_path))), Recorder())
    with pytest.raises(Locked):
        app.check_not_locked()

    monkeypatch.setenv("ORCHESTRATOR_PLAYBOOK_RUN", "play-1")

    app.check_not_locked()


# ---- runs -----------------------------------------------------------------------------------------------------


def failed_drain(run, api):
    """A drain that does not reach its goal in time; gives its result."""
    api.full = True
    return run("drain", "n1", "--timeout", "1s")


def refused_drain(run, api):
    """A drain that fails without a timeout, which `resume` would keep: the API server refused the eviction once."""
    eviction = "/api/v1/namespaces/shop/pods/a/eviction"
    api.on("POST", eviction, said(403, "denied the request: frozen until Monday"))
    assert run("drain", "n1").code == 20
    api.on("POST", eviction)


@pytest.mark.slow
def test_a_drain_that_is_late_exits_with_30_and_how_to_resume_and_undo(run, cluster):
    result = failed_drain(run, cluster(pods=[wire.pod("a")]))

    fails(result, 30, "1 of 1 pod", "--drain-timeout")
    name = RUN.search(result.err)[0]
    resume, undo = result.err.splitlines()[-2:]
    assert resume.endswith(f"orchestrator resume {name}")
    assert undo.endswith(f"orchestrator undo {name}")
    assert "budget web" in " ".join(result.err.split())


@pytest.mark.slow
def test_a_run_that_failed_is_resumed_and_then_there_is_nothing_left_to_do(run, cluster):
    api = cluster(pods=[wire.pod("a")])
    refused_drain(run, api)

    resumed, again = run("resume", "last"), run("resume", "last", "-o", "json")

    assert resumed.code == again.code == 0
    assert RUN.search(resumed.out)
    assert json.loads(again.out)["outcome"] == "finished"
    assert api.pods == {}
    assert "finished" in run("runs").out


@pytest.mark.slow
def test_a_run_that_failed_is_undone_and_cannot_be_resumed_then(run, cluster):
    api = cluster(pods=[wire.pod("a")])
    failed_drain(run, api)

    preview, released, again = run("release", "last", "--dry-run"), run("release", "drain"), run("resume", "drain")

    assert (preview.code, released.code) == (3, 0)
    assert "dry run" in preview.out
    assert released.out.startswith("node/n1 uncordoned")
    fails(again, 20, "undone", "new run")
    assert not api.nodes["n1"]["spec"]


@pytest.mark.slow
def test_a_run_that_was_killed_just_now_is_undone_though_it_still_has_the_lock(run, cluster):
    api = cluster(pods=[wire.pod("a")])
    name = RUN.search(failed_drain(run, api).err)[0]
    at = "2099-01-01T00:00:00.000000Z"
    api.lease = {
        "metadata": {"name": "kube-orchestrator", "annotations": {"kube-orchestrator.io/run": name}},
        "spec": {"holderIdentity": "jo@desk", "acquireTime": at, "renewTime": at, "leaseDurationSeconds": 15},
    }

    released = run("release", "last")

    assert released.code == 0
    assert not api.nodes["n1"]["spec"]


def test_a_request_to_stop_that_comes_with_the_last_step_exits_with_130_too(cluster, tmp_path):
    api, heard = cluster(), []

    class Impatient:
        def emit(self, event):
            if event.name == "step.finished":
                signal.raise_signal(signal.SIGTERM)

    app = App(ConnectionSettings(str(api.kubeconfig(tmp_path))), Impatient(), say=heard.append)

    with pytest.raises(Interrupted) as caught:
        app.perform(cordon_plan.cordon(("n1",), owner="ann", reason=""), on_preview=lambda _: None)

    assert (caught.value.exit_code, caught.value.run) == (130, runs.last().id)
    assert runs.last().state == "finished"
    assert ["Ctrl-C" in line for line in heard] == [True]


@pytest.mark.lab_full
def test_last_is_the_run_that_is_open_not_what_came_after_it(run, cluster):
    api = cluster(pods=[wire.pod("a")])
    refused_drain(run, api)
    run("uncordon", "n1")

    resumed, none_open = run("resume", "last"), run("resume", "last")

    assert RUN.search(resumed.out)[0] == RUN.search(resumed.err)[0]
    assert api.pods == {}
    assert none_open.code == 0
    assert "uncordon-" in none_open.err


@pytest.mark.slow
def test_an_undo_is_never_undone_and_says_what_it_did(run, cluster):
    api = cluster(pods=[wire.pod("a")])
    failed_drain(run, api)

    first, again, resumed = run("release", "last"), run("release", "last"), run("resume", "last")

    assert (first.code, again.code, resumed.code) == (0, 0, 0)
    assert "uncordoned" in first.out
    assert first.out != again.out
    assert RUN.search(again.err)
    assert not api.nodes["n1"]["spec"]


@pytest.mark.slow
def test_an_undo_that_leaves_a_node_cordoned_says_whose_cordon_that_is(run, cluster):
    record = json.dumps({"owner": "sam", "reason": "fan", "run": "x", "at": 1.0})
    failed_drain(run, cluster(nodes=[wire.node(unschedulable=True, cordon=record)], pods=[wire.pod("a")]))

    result = run("release", "last")

    assert result.code == 0
    assert "sam (fan)" in " ".join((result.out + result.err).split())


@pytest.mark.slow
def test_a_run_of_another_cluster_is_not_continued_on_this_one(run, cluster, tmp_path):
    first = cluster(pods=[wire.pod("a")])
    failed_drain(run, first)
    second = cluster()
    file = first.kubeconfig(tmp_path)
    other = ("--kubeconfig", str(second.kubeconfig(tmp_path, context="other")))

    resumed, released = run("resume", "last", *other), run("release", "last", *other)

    for result in (resumed, released):
        fails(result, 2, first.url, "--context stub")
        assert second.url in result.err
        assert f"--kubeconfig {file}" in result.err
    assert second.changes() == []


def test_a_run_is_not_continued_after_its_kubeconfig_was_overwritten(run, cluster):
    first = cluster(pods=[wire.pod("a")])
    failed_drain(run, first)
    second = cluster()

    result = run("resume", "last")

    fails(result, 2, first.url, "the kubeconfig has changed")
    assert second.changes() == []


@pytest.mark.slow
def test_a_run_is_resumed_with_its_original_kubeconfig_if_no_other_is_given(run, cluster, tmp_path, monkeypatch):
    api = cluster(pods=[wire.pod("a")])
    failed_drain(run, api)
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "nothing"))

    result = run("resume", "last")

    fails(result, 12, "no kubeconfig", f"resume last --kubeconfig {api.kubeconfig(tmp_path)} --context stub")


def test_the_lock_check_is_retried_if_an_api_server_hangs_up(cluster, tmp_path):
    """As while one of several restarts, behind a load balancer."""
    api = cluster()
    api.on("GET", f"{LEASES}/{RUN_LOCK_NAME}", HangUp(), HangUp(), said(404, "there is none"))
    sink = Recorder()
    app = App(ConnectionSettings(str(api.kubeconfig(tmp_path))), sink)

    app.check_not_locked()

    assert [event.name for event in sink.events] == ["retry.scheduled"] * 2
    assert len([each for each in api.requests if each.path == f"{LEASES}/{RUN_LOCK_NAME}"]) == 3


@pytest.mark.parametrize(
    ("kind", "words"), [("restore", ["etcd", "restore"]), ("replace-member", ["etcd", "replace-member"])]
)
def test_old_data_of_another_cluster_are_not_deleted_on_this_one(run, cluster, kind, words):
    here = cluster()
    meta = {"server": "https://elsewhere:6443", "context": "prod", "kubeconfig": ["/prod.conf"]}
    with Journal.create(runs.directory(f"{kind}-1"), f"{kind}-1", Plan(kind, "", ()), meta=meta) as journal:
        journal.mark("ended")

    fails(run(*words, "--confirm", f"{kind}-1"), 2, "https://elsewhere:6443", "--context prod")
    assert here.changes() == []


@pytest.mark.parametrize("ssh", [True, False])
def test_a_resume_reaches_hosts_like_its_run(cluster, tmp_path, ssh):
    api = cluster()
    app = App(ConnectionSettings(str(api.kubeconfig(tmp_path))), NullSink())
    meta = {"server": api.url, "ssh": ssh}
    with Journal.create(tmp_path / "restore-1", "restore-1", Plan("restore", "", ()), meta=meta):
        pass

    app.use_cluster_of_run(read(tmp_path / "restore-1"))

    assert app.settings.ssh is ssh


def test_resuming_a_run_without_the_api_needs_no_credentials(cluster, tmp_path):
    api = cluster()
    path = api.kubeconfig(tmp_path)
    content = yaml.safe_load(path.read_text())
    content["users"][0]["user"] = {"exec": {"apiVersion": "client.authentication.k8s.io/v1", "command": "false"}}
    path.write_text(yaml.safe_dump(content))
    step = steps.step("etcd.snapshot", "n1", without_api=True, lock="n1")
    plan = Plan("backup", "backup", (Wave((Lane("n1", (step,)),)),))
    meta = {"server": api.url, "hosts": {"n1": ("198.18.0.11", "")}}
    with Journal.create(tmp_path / "r", "r", plan, meta=meta):
        pass
    app = App(ConnectionSettings(str(path)), NullSink())

    app.use_cluster_of_run(read(tmp_path / "r"))

    assert app.machines.locations() == {"n1": ("198.18.0.11", "")}


def test_a_run_notes_where_hosts_are_and_a_resume_without_an_api_server_finds_them(cluster, tmp_path):
    api = cluster(nodes=two_nodes())
    app, later = (App(ConnectionSettings(str(api.kubeconfig(tmp_path))), NullSink()) for _ in range(2))
    app.machines.add_nodes([Node.at("n1", "198.18.0.11", "kind://docker/k/n1")])
    step = steps.step("node.cordon", "n1", owner="ann", without_api=True)
    plan = Plan("rollback", "back", (Wave((Lane("n1", (step,)),)),))
    with Journal.create(tmp_path / "r", "r", plan, meta={"server": api.url, "hosts": app.machines.locations()}):
        pass

    later.use_cluster_of_run(read(tmp_path / "r"))
    plan = cordon_plan.cordon(["n1"], owner="ann", reason="")
    cordon = app.perform(plan, on_preview=lambda _: None, metadata={runs.METRICS: "/srv/etcd.prom"})

    assert later.machines.locations() == {"n1": ("198.18.0.11", "kind://docker/k/n1")}
    meta = read(runs.directory(cordon.run)).meta
    assert {name: tuple(place) for name, place in meta["hosts"].items()} == app.machines.locations()
    assert meta[runs.METRICS] == "/srv/etcd.prom"
    assert runs.owner_process_dead(cordon.run)


@pytest.mark.slow
def test_runs_are_listed_for_people_and_for_programs(run, cluster):
    failed_drain(run, cluster(pods=[wire.pod("a")]))

    table, document = run("runs").out, json.loads(run("runs", "-o", "json").out)

    assert table.startswith("RUN ")
    assert document["kind"] == "RunList"
    assert [(r["state"], r["title"]) for r in document["runs"]] == [("failed", "drain n1")]
    assert document["runs"][0]["id"] in table


# ---- forms of the output --------------------------------------------------------------------------------------


@pytest.mark.parametrize("form", ["json", "yaml"])
@pytest.mark.parametrize(
    ("words", "kind"),
    [
        (["drain", "n1"], "RunResult"),
        (["cordon", "n1", "--dry-run"], "RunResult"),
        (["status"], "ClusterStatus"),
        (["unmanaged"], "UnmanagedPods"),
        (["unmanaged", "n1"], "UnmanagedPods"),
        (["doctor", "--for", "drain"], "DoctorReport"),
        (["runs"], "RunList"),
    ],
)
def test_every_result_is_a_document_of_its_shape(run, cluster, words, kind, form):
    cluster(pods=[wire.pod("a")])

    out = run(*words, "-o", form).out
    document = json.loads(out) if form == "json" else yaml.safe_load(out)

    assert (document["apiVersion"], document["kind"]) == ("kube-orchestrator.io/v1", kind)
    assert msgspec.convert(document, type=output_page.documents()[kind]).kind == kind


@pytest.mark.slow
def test_progress_for_programs_is_one_json_object_a_line(run, cluster):
    cluster(pods=[wire.pod("a")])

    result = run("drain", "n1", "--log-format", "json")
    events = [json.loads(line) for line in result.err.splitlines()]

    assert result.out == "node/n1 drained\n"
    assert [e["event"] for e in events if e["event"].startswith("run.")] == ["run.started", "run.finished"]
    assert {"step.started", "step.finished", "drain.progress", "pod.evicting", "pod.gone"} <= {
        e["event"] for e in events
    }
    assert all(e["level"] in ("debug", "info", "warning", "error") and e["at"].endswith("Z") for e in events)


def test_the_status_of_etcd_without_an_api_and_without_anything_known_says_how_to_name_hosts(run, cluster):
    cluster().on("GET", "/api/v1/nodes", said(401, "Unauthorized"))

    result = run("etcd", "status")

    assert result.code == 12
    assert "--via" in result.err


def test_status_for_people_names_cluster_nodes_and_etcd(run, cluster):
    api = cluster(nodes=two_nodes(), pods=[wire.pod("a")], budgets=[wire.budget()])

    out = run("status").out

    assert f"{api.url} (context stub)" in out
    assert "2 Ready" in out
    assert "v1.37.2" in out
    assert "NODES" in out


def test_unmanaged_for_people_says_what_becomes_of_each_pod(run, cluster):
    cluster(pods=[wire.pod("naked", owner=None)])

    assert re.search(r"shop/naked +n1 +no controller .*--force", run("unmanaged", "n1").out)
    fails(run("unmanaged", "n7"), 2, "n7", "n1")


def process(*words, **streams):
    """The command line as a process of its own, with this test's surroundings."""
    return subprocess.Popen([sys.executable, "-m", "orchestrator", *words], text=True, **streams)


def all_of(screen):
    """What a terminal shows until its last program has closed it, read as it comes: an unread one stops its writers."""
    shown = b""
    while select.select([screen], [], [], 120)[0]:
        try:
            shown += os.read(screen, 1 << 16)
        except OSError:  # how Linux signals EOF
            break
    os.close(screen)
    return shown.decode()


@pytest.mark.lab_full
def test_on_a_terminal_several_nodes_are_asked_for_and_the_cursor_comes_back(cluster, monkeypatch):
    monkeypatch.setenv("TERM", "xterm-256color")
    api = cluster(nodes=two_nodes(), pods=[wire.pod("a"), wire.pod("b", on="n2")])
    screen, terminal = pty.openpty()
    os.write(screen, b"y\n")

    with process(
        "drain", "n1", "n2", "--despite=never", stdin=terminal, stderr=terminal, stdout=subprocess.PIPE
    ) as command:
        os.close(terminal)
        shown = all_of(screen)
        out, _ = command.communicate(timeout=300)

    assert (command.returncode, out) == (0, "node/n1 drained\nnode/n2 drained\n")
    assert "[y/N]" in shown
    assert shown.rindex("\x1b[?25h") > shown.rindex("\x1b[?25l")
    assert api.pods == {}


@pytest.mark.lab_full
def test_the_user_sees_the_plan_first_however_quiet_the_command_is(cluster):
    cluster(nodes=two_nodes())
    screen, terminal = pty.openpty()
    os.write(screen, b"n\n")

    with process("drain", "n1", "n2", "--quiet", stdin=terminal, stderr=terminal, stdout=subprocess.PIPE):
        os.close(terminal)
        shown = all_of(screen)

    plan, question, _ = shown.partition("[y/N]")
    assert question
    assert "n1, n2" in plan


def test_an_answer_that_is_not_yes_starts_nothing(cluster, capsys):
    api = cluster(nodes=two_nodes())
    app = App(ConnectionSettings(), NullSink(), confirm=lambda plan: False)
    plan = cordon_plan.cordon(["n1", "n2"], owner="jo", reason="")

    with pytest.raises(Refused, match="confirmed"):
        app.perform(plan, on_preview=lambda previews: None)

    assert api.changes() == []


def test_another_name_than_the_clusters_is_answered_with_the_name_to_type(cluster):
    api = cluster(nodes=two_nodes())
    app = App(ConnectionSettings(), NullSink(), confirm=lambda plan: False)
    step = next(cordon_plan.cordon(["n1"], owner="jo", reason="").steps())
    named = replace(step, params=msgspec.structs.replace(step.params, cluster_name="prod"))
    plan = Plan("cordon", "restore", (Wave((Lane("n1", (named,)),)),))

    with pytest.raises(Refused, match="confirmed") as refused:
        app.perform(plan, on_preview=lambda previews: None)

    assert refused.value.remedy.endswith("prod")
    assert api.changes() == []


@pytest.mark.slow
def test_the_reader_of_the_result_may_leave_early(cluster):
    cluster()
    reading, writing = os.pipe()
    os.close(reading)

    with process("runs", stdout=writing, stderr=subprocess.PIPE) as command:
        os.close(writing)
        _, err = command.communicate(timeout=300)

    assert (command.returncode, err) == (141, "")


@pytest.mark.slow
def test_ctrl_c_while_the_cluster_is_read_exits_with_130_in_one_word(cluster):
    api = cluster()
    api.on("GET", "/api/v1/nodes", Silence())

    with process("status", stdout=subprocess.PIPE, stderr=subprocess.PIPE) as command:
        api.wait_for("GET", "/api/v1/nodes")
        command.send_signal(signal.SIGINT)
        out, err = command.communicate(timeout=300)

    assert (command.returncode, out, err) == (130, "", "interrupted\n")


EVENTS = "/api/v1/namespaces/shop/events"


def test_a_status_has_events_where_conditions_say_no_more_than_a_word(run, cluster):
    api = cluster(pods=[wire.pod("web-1", ready="False")])
    mount = {"type": "Warning", "message": 'MountVolume.SetUp failed for volume "data"', "lastTimestamp": wire.at(9)}
    api.pods["web-1"]["status"]["conditions"][0]["reason"] = "ContainersNotReady"
    api.on("GET", EVENTS, ok(wire.listed(mount)))

    result = run("status", "--check")

    assert result.code == 20
    assert '(ContainersNotReady: MountVolume.SetUp failed for volume "data")' in " ".join(result.out.split())


def test_a_status_names_the_event_of_a_stateful_set_that_cannot_create_its_pods(run, cluster):
    api = cluster()
    database = {"metadata": {"namespace": "shop", "name": "db", "uid": "u1"}, "spec": {"replicas": 2}}
    refused = {"type": "Warning", "message": 'pods "db-0" is forbidden: exceeded quota', "lastTimestamp": wire.at(9)}
    api.on("GET", "/apis/apps/v1/statefulsets", ok(wire.listed(database)))
    api.on("GET", EVENTS, ok(wire.listed(refused)))

    result = run("status", "--check")

    assert result.code == 20
    assert re.search("shop/db .*0 of 2 .*exceeded quota", result.out)


def test_a_status_shows_since_when_an_upgrade_is_on_trial(run, cluster, tmp_path):
    server = wire.pod("kube-apiserver-n1")
    server["metadata"] |= {"namespace": "kube-system", "annotations": {"kubernetes.io/config.mirror": "1"}}
    since = {"name": "ORCHESTRATOR_TRIAL_SINCE", "value": "2026-01-02T03:04:05Z"}
    server["spec"]["containers"] = [{"command": ["kube-apiserver", "--emulated-version=1.36"], "env": [since]}]
    cluster(pods=[server]).on("GET", "/api/v1/namespaces/kube-system/pods", ok(wire.listed(server)))

    shown = run("status", "--metrics-file", str(tmp_path / "status.prom"))

    assert re.search(r"trial .*2026-01-02.* 1\.36", shown.out)
    assert re.search(r"trial_start_timestamp_seconds{.*} 1767323045", (tmp_path / "status.prom").read_text())
    assert json.loads(run("status", "-o", "json").out)["trial"] == {"emulated": "1.36", "since": since["value"]}


def test_a_status_needs_no_permission_for_events(run, cluster):
    api = cluster(pods=[wire.pod("web-1", ready="False")])
    api.on("GET", EVENTS, said(403, 'events is forbidden: User "jo" cannot list resource "events"'))

    assert "shop/web-1" in run("status").out


# ---- status for CI and monitoring -----------------------------------------------------------------------------


def test_a_check_reports_in_one_line_what_needs_attention_and_exits_with_20(run, cluster):
    cluster(nodes=[wire.node("n1"), wire.node("n2", unschedulable=True)])

    plain, checked = run("status"), run("status", "--check")

    assert (plain.code, plain.err) == (0, "")
    assert (checked.code, checked.err) == (20, "needs attention: node cordoned (n2)\n")
    assert checked.out == plain.out


@pytest.mark.parametrize("words", [["--check"], ["--wait", "10m"], ["--check", "--wait", "0"]])
def test_a_check_of_a_cluster_that_is_healthy_exits_with_0(run, cluster, words):
    cluster(nodes=two_nodes())

    result = run("status", *words)

    assert (result.code, result.err) == (0, "")
    assert "NODES" in result.out


def test_when_the_time_to_wait_is_up_the_result_is_shown_with_20(run, cluster, tmp_path):
    cluster(nodes=[wire.node(unschedulable=True)])

    result = run("status", "--wait", "1ms", "-o", "json", "--metrics-file", str(tmp_path / "status.prom"))

    assert (result.code, result.err.splitlines()[-1]) == (20, "needs attention: node cordoned (n1)")
    assert json.loads(result.out)["summary"]["cordoned"] == 1
    assert 'kind="node_cordoned"} 1\n' in (tmp_path / "status.prom").read_text()


@pytest.mark.lab_full
def test_a_wait_reports_what_it_waits_for_and_ctrl_c_ends_it_with_130(cluster):
    cluster(nodes=[wire.node(unschedulable=True)])

    with process("status", "--wait", "10m", stdout=subprocess.PIPE, stderr=subprocess.PIPE) as command:
        line = command.stderr.readline()
        command.send_signal(signal.SIGINT)
        out, err = command.communicate(timeout=300)

    assert line == "waiting: node cordoned (n1)\n"
    assert (command.returncode, out, err) == (130, "", "interrupted\n")


def test_a_flag_without_its_value_leads_to_the_help_of_the_command(run):
    fails(run("status", "--wait"), 2, "--wait", "orchestrator status --help")


def test_a_wait_without_a_kubeconfig_ends_at_once(run):
    fails(run("status", "--wait", "10m"), 12, "no kubeconfig", "KUBECONFIG")


def test_the_metrics_file_is_replaced_and_everybody_can_read_it(run, cluster, tmp_path):
    cluster()
    path = tmp_path / "status.prom"
    path.write_text("before")
    path.chmod(0o600)

    result = run("status", "--metrics-file", str(path))

    assert (result.code, result.err) == (0, "")
    assert path.read_text().startswith("# HELP orchestrator_status_timestamp_seconds ")
    assert path.stat().st_mode & 0o777 == 0o644
    assert sorted(file.name for file in tmp_path.glob("*status*")) == ["status.prom"]


def test_the_metrics_file_of_backups_is_not_that_of_status(run, cluster, tmp_path, monkeypatch):
    cluster()
    settings = tmp_path / "settings.yaml"
    settings.write_text(f"backup:\n  metrics-file: {tmp_path}/etcd.prom\n")
    monkeypatch.setenv("ORCHESTRATOR_METRICS_FILE", str(tmp_path / "variable.prom"))

    result = run("status", "--config", str(settings))

    assert result.code == 0
    assert list(tmp_path.glob("*.prom")) == []


@pytest.mark.parametrize(
    ("words", "error", "remedy"),
    [
        (["--wait", "10"], '--wait "10"', "90s"),
        (["--wait", ""], '--wait ""', "90s"),
        (["--metrics-file", "no/status.prom"], 'invalid --metrics-file "no/status.prom": No such file', "ls -ld no"),
        (["--metrics-file", "pipe"], 'invalid --metrics-file "pipe": not a regular file', "ls -ld ."),
        (["--metrics-file", "x" * 300], "File name too long", "ls -ld ."),
    ],
    ids=["no unit", "empty", "no directory", "no regular file", "long name"],
)
def test_a_status_that_is_invalid_is_refused_before_the_cluster_is_read(
    run, cluster, tmp_path, monkeypatch, words, error, remedy
):
    api = cluster()
    monkeypatch.chdir(tmp_path)
    os.mkfifo("pipe")

    fails(run("status", *words), 2, error, remedy)

    assert api.requests == []
    assert (tmp_path / "pipe").is_fifo()


# ---- doctor ---------------------------------------------------------------------------------------------------


def test_a_doctor_that_finds_nothing_wrong_exits_with_0(run, cluster):
    cluster()

    result = run("doctor", "--for", "drain", "--for", "status")

    assert result.code == 0
    assert re.search(r"ok +permissions: drain ", result.out)
    assert re.search(r"ok +run lock ", result.out)


def test_a_doctor_that_finds_a_missing_permission_exits_with_20_and_says_what_to_do(run, cluster):
    api = cluster()
    api.denied = ("nodes",)

    result = run("doctor", "--for", "cordon")

    assert result.code == 20
    assert re.search(r"failed +permissions: cordon .*list nodes; get nodes; patch nodes", result.out)
    assert re.search(r"orchestrator doctor --for cordon .*--roles", result.out)


def test_a_doctor_prints_roles_and_needs_no_cluster(run):
    printed = run("doctor", "--for", "drain --disable-eviction", "--for", "status", "--roles")
    as_json = run("doctor", "--for", "status", "--roles", "-o", "json")

    cluster_role, role, status = yaml.safe_load_all(printed.out)
    assert (printed.code, cluster_role["kind"], role["kind"]) == (0, "ClusterRole", "Role")
    assert {"apiGroups": [""], "resources": ["pods"], "verbs": ["list", "watch", "create", "patch", "delete"]} in (
        cluster_role["rules"]
    )
    assert status == json.loads(as_json.out)


def test_roles_of_all_commands_are_printed_by_default(run):
    roles = list(yaml.safe_load_all(run("doctor", "--roles").out))

    assert {role["metadata"]["name"] for role in roles} == {f"orchestrator-{command}" for command in permissions()}


@pytest.mark.parametrize(
    ("command", "error", "remedy"),
    [
        ("", '--for ""', "status"),
        ("runs", '--for "runs"', "status"),
        ("upgrade apply", "apply", "--disable-eviction"),
        ("status --all", "--all", ""),
    ],
)
def test_no_roles_are_printed_if_no_permission_is_needed(run, command, error, remedy):
    fails(run("doctor", "--roles", "--for", command), 2, error, remedy)


# ---- completion -----------------------------------------------------------------------------------------------


def complete(capsys, monkeypatch, line):
    words = line.split(" ")
    monkeypatch.setenv("_ORCHESTRATOR_COMPLETE", "complete_bash")
    monkeypatch.setenv("COMP_WORDS", line)
    monkeypatch.setenv("COMP_CWORD", str(len(words) - 1))
    with pytest.raises(SystemExit):
        main([])
    return capsys.readouterr().out.split()


@pytest.mark.slow
def test_nodes_contexts_and_runs_are_completed(run, cluster, capsys, monkeypatch):
    api = cluster(nodes=[*two_nodes(), wire.node("db-1")], pods=[wire.pod("a")])
    failed_drain(run, api)

    assert complete(capsys, monkeypatch, "orchestrator drain n") == ["n1", "n2"]
    assert complete(capsys, monkeypatch, "orchestrator cordon node/") == ["node/db-1", "node/n1", "node/n2"]
    assert complete(capsys, monkeypatch, "orchestrator status --context s") == ["stub"]
    assert RUN.fullmatch(complete(capsys, monkeypatch, "orchestrator resume dr")[0])


@pytest.mark.parametrize(
    ("typed", "offered"),
    [
        ("etcd replace-member cp-1 --accept No", ["NoSpare"]),
        ("upgrade apply --accept Disk", ["DiskSpace"]),
        ("drain n1 --accept A", ["ApplicationsAtRisk="]),
        ("upgrade apply --accept ApiS", []),  # ApiServer cannot be accepted
    ],
)
def test_checks_that_a_command_can_accept_are_completed(capsys, monkeypatch, typed, offered):
    assert complete(capsys, monkeypatch, f"orchestrator {typed}") == offered


def test_a_completion_is_silent_where_the_runs_cannot_be_read(capsys, monkeypatch, tmp_path):
    (tmp_path / "state" / "orchestrator").mkdir(parents=True)
    (tmp_path / "state" / "orchestrator" / "runs").write_text("")

    assert complete(capsys, monkeypatch, "orchestrator resume dr") == []


def test_a_completion_that_fails_is_silent(cluster, capsys, monkeypatch, tmp_path):
    api = cluster()
    api.on("GET", "/api/v1/nodes", said(401, "Unauthorized"), HangUp())
    broken = tmp_path / "broken"
    broken.write_text("][")

    assert complete(capsys, monkeypatch, "orchestrator drain n") == []
    assert complete(capsys, monkeypatch, f"orchestrator status --kubeconfig {broken} --context s") == []
    assert capsys.readouterr().err == ""


# ---- the forecast before a drain ------------------------------------------------------------------------------------


@pytest.mark.slow
def test_a_drain_stops_before_the_cordon_if_pods_would_fit_nowhere_and_names_the_flag(run, cluster):
    api = cluster(nodes=two_nodes(), pods=[wire.pod("a"), wire.pod("b", on="n2")])

    result = run("drain", "n1", "n2", "-y")

    assert (result.code, set(api.pods)) == (20, {"a", "b"})
    assert not any(node["spec"].get("unschedulable") for node in api.nodes.values())
    assert "cordoned" in result.err.partition("error: ")[2]
    [accept] = re.findall(r"--accept \S+", result.err)[-1:]
    assert run("drain", "n1", "n2", "-y", *shlex.split(accept)).code == 0


@pytest.mark.lab_full
def test_a_role_without_the_permissions_of_the_forecast_still_drains(run, cluster):
    api = cluster(nodes=two_nodes(), pods=[wire.pod("a")])
    for path in (*FORECAST, AUTOSCALER):
        api.on("GET", path, said(403, "forbidden", reason="Forbidden"))

    result = run("drain", "n1")

    assert (result.code, api.pods) == (0, {})
    assert re.search("forecast.*Jobs.*Services", " ".join(result.err.split()))


@pytest.mark.lab_full
def test_max_unavailable_cordons_all_nodes_first_and_keeps_the_nodes_of_an_application_apart(run, cluster):
    nodes = [wire.node(f"n{number}") for number in range(1, 6)]
    api = cluster(nodes=nodes, pods=[wire.pod("a"), wire.pod("b", on="n2")])

    result = run("drain", "n1", "n2", "n3", "n4", "--max-unavailable", "50%", "-y", "-o", "json")

    steps = [step["id"] for step in json.loads(result.out)["steps"]]
    assert steps[:4] == [f"0/n{number}/node.cordon" for number in range(1, 5)]
    assert steps[4:] == ["1/n1/node.drain", "1/n3/node.drain", "2/n2/node.drain", "2/n4/node.drain"]
    assert api.pods == {}


def test_undo_is_resumed_after_its_original_run_was_pruned(run, cluster):
    api = cluster()
    run("cordon", "n1")
    [original] = runs.listing()
    api.on("PATCH", "/api/v1/nodes/*", said(403, "no", reason="Forbidden"), api._patch_node)
    assert run("undo", original.id).code != 0
    runs.prune(kept=0)

    resumed = run("resume", "last")

    assert resumed.code == 0, resumed.err
    assert not api.nodes["n1"]["spec"]


@pytest.mark.slow
def test_request_timeout_limits_each_attempt(run, cluster):
    api = cluster(nodes=two_nodes())
    api.on("GET", "/api/v1/nodes/n2", Silence(), ok(wire.node("n2")))

    result = run("cordon", "n1", "n2", "--dry-run", "--request-timeout=1")

    assert result.code == 3
    assert "within 1s" in result.err


@pytest.mark.parametrize("endless", [False, True])
def test_kubeconfig_past_a_limit_is_refused(run, tmp_path, endless):
    levels = [f"a{n}: &a{n} [{', '.join([f'*a{n - 1}'] * 9)}]" for n in range(1, 10)]
    (tmp_path / "aliases").write_text("\n".join(["a0: &a0 [1]", *levels]))

    result = run("status", "--kubeconfig", "/dev/zero" if endless else str(tmp_path / "aliases"))

    fails(result, 2, "larger than 64 MiB" if endless else "aliases expand", "another kubeconfig")


def test_reason_of_a_cordon_cannot_control_a_colleagues_terminal(run, cluster, monkeypatch):
    cluster(nodes=two_nodes())
    run("cordon", "n1", "--owner", "jo\x1b[1m", "--reason", "disk \x1b[2J\x1b]0;TITLE\a")

    for result in (run("status"), run("uncordon", "n1"), run("cordon", "n1", "-v")):
        assert "disk" in result.out + result.err
        assert (result.out + result.err).replace("\n", "").isprintable()

    monkeypatch.setenv("FORCE_COLOR", "1")
    assert set(re.findall(r"\x1b.{3}", run("status").out)) == {"\x1b[32", "\x1b[33", "\x1b[0m"}


def test_undo_impersonates_the_user_of_the_run(run, cluster):
    api = cluster(nodes=two_nodes())
    run("cordon", "n1", "--as", "limited", "--as-group", "ops")

    assert run("undo", "last").code == 0

    assert {request.headers.get("Impersonate-User") for request in api.requests} == {"limited"}


def test_node_that_could_not_be_cordoned_is_not_listed_as_cordoned(run, cluster):
    api = cluster(nodes=two_nodes())
    api.on("PATCH", "/api/v1/nodes/n1", said(403, "forbidden", reason="Forbidden"))

    assert "Cordoned:    no node" in run("drain", "n1").err
