"""`orchestrator forecast` on saved files: screens, JSON, and invalid input."""

import json

import msgspec
import pytest
import yaml

from orchestrator.cli.main import main
from orchestrator.maintenance.drain.forecast import output, plan
from orchestrator.maintenance.drain.forecast.schema import Forecast
from tests.fakes import manifests as m
from tests.fakes.forecasts import through
from tests.fakes.manifests import budget, deployment, node, stateful_set
from tests.fakes.terminal import COLUMNS, on_terminal, terminal

POOL = {"pool": "blue"}
CLUSTER = [
    node("n1", labels=POOL),
    node("n2", labels=POOL),
    node("n3"),
    deployment("web", "n1", "n2"),
    stateful_set("db", "n1"),
    budget("db", 1, of=1),
    m.pod("shell", "n1"),
]


@pytest.fixture
def forecast(tmp_path, capsys):
    """Runs the command on a file, and gives its exit code, stdout and stderr."""

    def run(*words, content=None, name="cluster.json"):
        (tmp_path / name).write_bytes(m.as_list(*CLUSTER).encode() if content is None else content)
        with pytest.raises(SystemExit) as ended:
            main(["forecast", "--from", str(tmp_path / name), *words])
        return ended.value.code, *capsys.readouterr()

    return run


def test_forecast_screen(tmp_path, monkeypatch, screen):
    monkeypatch.chdir(tmp_path)
    more = [stateful_set("cache", "n1"), deployment("api", "n1")]
    (tmp_path / "cluster.json").write_text(m.as_list(*CLUSTER, *more))

    session = on_terminal("forecast", "n1", "--from", "cluster.json")

    assert session.code == 20
    assert session.text == screen


@pytest.mark.parametrize(
    "flags",
    [("--accept", "ApplicationsAtRisk=shop/db"), ("--accept", "ApplicationsAtRisk=blocked"), ("--despite", "shop/db")],
)
def test_the_suggested_flags_unblock_the_command(forecast, flags):
    assert forecast("node/n1")[1].endswith("--force --accept ApplicationsAtRisk=shop/db\n")
    assert forecast("node/n1", "--force", *flags)[0] == 0


def test_the_old_environment_variable_still_accepts_a_workload(forecast, monkeypatch):
    monkeypatch.setenv("ORCHESTRATOR_DESPITE", "never,lost")

    assert forecast("n1", "--force")[0] == 0


@pytest.mark.parametrize(
    ("words", "nodes"),
    [(["--all"], ["n1", "n2", "n3"]), (["--all", "--skip-node", "n1"], ["n2", "n3"]), (["n2", "n1"], ["n2", "n1"])],
)
def test_nodes_are_selected_as_in_other_commands(forecast, words, nodes):
    assert json.loads(forecast(*words, "-o", "json")[1])["nodes"] == nodes


def test_an_empty_selection_can_be_allowed(forecast):
    assert forecast("-l", "pool=red", "--allow-empty")[:2] == (0, "")


def verdicts(result):
    return {each["name"]: each["verdict"] for each in json.loads(result[1])["applications"]}


def test_pods_are_shown_on_demand(forecast):
    assert "web-0" not in forecast("n1")[1]
    assert "web-0" in forecast("n1", "--pods")[1]


def test_on_a_terminal_the_reasons_stand_below_names_that_leave_them_no_room():
    long = "kube-prometheus-stack-kube-state-metrics-of-the-shop"
    objects = [node("n1"), node("n2"), *stateful_set(long, "n1"), budget(long, 1, of=1)]

    with terminal():
        lines = output.text(
            through(plan.drain_stages([["n1"]]), objects), "drain", show_pods=False, width=COLUMNS
        ).splitlines()

    assert lines[2] == f"blocked: shop/{long}, 1 pod"
    assert lines[3].startswith("    PDB ")
    assert max(len(line) for line in lines if "--accept" not in line) <= COLUMNS


def test_an_empty_node_is_one_line(forecast):
    code, out, err = forecast("n3")

    assert (code, len(out.splitlines()), err) == (0, 1, "")


@pytest.mark.parametrize(("event", "code"), [("drain", 20), ("reboot", 20), ("remove", 20), ("lost", 0)])
def test_the_document_has_the_declared_fields(forecast, event, code):
    found, out, _ = forecast("-l", "pool in (blue)", f"--{event}", "-o", "json")

    document = msgspec.json.decode(out, type=Forecast)
    assert (found, document.event, document.nodes, document.stops) == (code, event, ["n1", "n2"], bool(code))
    assert [pod.name for each in document.applications if each.name == "web" for pod in each.pods] == [
        "shop/web-0",
        "shop/web-1",
    ]


def test_a_reboot_takes_the_next_workers_together_and_a_drain_keeps_the_pods_of_a_workload_apart(forecast):
    content = m.as_list(node("n1"), node("n2"), node("n3"), stateful_set("db", "n1", "n2")).encode()
    words = ("n1", "n2", "--max-unavailable", "2", "--replacement-timeout", "0", "-o", "json")

    assert verdicts(forecast(*words, "--reboot", content=content)) == {"db": "down meanwhile"}
    assert verdicts(forecast(*words, content=content)) == {"db": "moves"}


def test_many_workloads_are_accepted_by_their_verdict(forecast):
    many = [[*stateful_set(f"db{i}", "n1"), budget(f"db{i}", 1, of=1)] for i in range(6)]

    _, out, _ = forecast("n1", content=m.as_list(node("n1"), node("n2"), *many).encode())

    assert out.endswith(" --accept ApplicationsAtRisk=blocked\n")


@pytest.mark.parametrize(
    "save",
    [
        lambda text: text.encode("utf-8-sig"),
        lambda text: text.encode("utf-16"),
        lambda text: yaml.safe_dump(json.loads(text)).replace("\n", "\r\n").encode(),
        lambda text: yaml.safe_dump_all(json.loads(text)["items"]).encode(),
        lambda text: yaml.safe_dump(json.loads(text)).replace("'20", "20").replace("Z'", "Z").encode(),
        lambda text: yaml.safe_dump(json.loads(text)).replace("cpu: '4'", "cpu: 4").encode(),
    ],
)
def test_files_as_people_save_them_give_the_same_forecast(forecast, save):
    assert forecast("n1", content=save(m.as_list(*CLUSTER)), name="saved") == forecast("n1")


def test_a_later_file_changes_an_object(forecast, tmp_path):
    (tmp_path / "more.json").write_text(json.dumps(budget("db", 0, of=1)))

    result = forecast("n1", "--force", "--from", str(tmp_path / "more.json"), "-o", "json")

    assert (result[0], verdicts(result)) == (0, {"shell": "lost", "db": "down meanwhile", "web": "moves"})


def test_files_with_nodes_and_pods_alone_say_what_they_lack(forecast):
    items = [node("n1"), node("n2"), *stateful_set("db", "n1", claims=True)[1:]]

    result = forecast("n1", "-o", "json", content=json.dumps({"items": items}).encode())

    assert (result[0], verdicts(result)) == (0, {"db": "unknown"})
    assert any("Jobs" in note and "Services" in note for note in json.loads(result[1])["notes"])


@pytest.mark.parametrize(
    ("words", "content", "message"),
    [
        (["n9"], None, "n9"),
        ([], None, "no nodes"),
        (["-l", "pool=red"], None, "pool=red"),
        (["n1", "--skip-node", "n9"], None, "n9"),
        (["n1", "--skip-node", "n1"], None, "skipped"),
        (["n1", "--accept", "DiskSpace"], None, "DiskSpace"),
        (["n1", "--lost", "--remove"], None, "--remove and --lost"),
        (["n1", "--remove", "--max-unavailable", "2"], None, "--max-unavailable"),
        (["n1", "--despite", "db"], None, 'invalid --despite "db"'),
        (["n1", "--max-unavailable", "0"], None, 'invalid --max-unavailable "0"'),
        (["n1"], b"", "cluster.json is empty"),
        (["n1"], b'{"items": []}', "no nodes"),
        (["n1"], b"NAME  READY\nweb   1/1\n", "is a table printed by kubectl"),
        (["n1"], json.dumps({"items": [node("n1"), m.made("v1", "Pod", "p")]}).encode(), "no pods with a status"),
        (["n1"], m.as_list(node("n1", taints="x"), m.pod("p", "n1")).encode(), "cluster.json: Node n1: Expected"),
        (["n1"], m.as_list(node("n1"), m.pod("p", "n1", affinity="x")).encode(), "the rules of a pod cannot be read"),
    ],
)
def test_invalid_input_is_one_line_with_a_hint(forecast, words, content, message):
    code, out, err = forecast(*words, content=content)

    assert (code, out) == (2, "")
    assert message in err.splitlines()[0]
    assert err.splitlines()[1].startswith("hint: ")


def test_a_drain_of_all_workers_suggests_the_rolling_forecast(forecast):
    code, out, _ = forecast("--all")

    assert code == 20
    assert out.endswith("--all --reboot\n")
    assert "shop/web" not in out
    assert "shop/web" in forecast("--all", "--drain")[1]
