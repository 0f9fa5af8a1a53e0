"""`orchestrator forecast` on saved files: its screens, its document, and what it says of wrong input."""

import json

import msgspec
import pytest
import yaml

from orchestrator.cli.main import main
from orchestrator.forecast import output, plan
from orchestrator.forecast.schema import Forecast
from orchestrator.output.text import WIDTH
from tests.fakes import manifests as m
from tests.fakes.forecasts import through
from tests.fakes.manifests import budget, deployment, node, stateful_set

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


def test_the_answer_comes_first_then_the_applications_then_the_way_out(forecast):
    code, out, err = forecast("n1")

    why = "needs 1 healthy, has 1 of 1: it can never allow an eviction"
    assert (code, err) == (20, "")
    assert out.splitlines() == [
        "drain of n1: 1 lost, 1 never, 1 moves",
        "",
        "VERDICT  APPLICATION  PODS  WHY",
        "lost     shop/shell   1     no controller brings it back",
        f"never    shop/db      1     budget db (minAvailable: 1): {why}",
        "moves    shop/web     1     a pod is missing for about 4 s",
        "",
        "hint: shop/db: run one more replica, or let it allow one of its pods to be away",
        "",
        "The drain would stop before it changes anything. It would go on with --force --despite shop/db",
    ]


def test_the_flags_that_it_names_let_the_command_go_on(forecast):
    code, out, _ = forecast("node/n1", "--force", "--despite", "shop/db")

    assert code == 0
    assert "would stop" not in out


def test_pods_are_shown_on_demand(forecast):
    assert "web-0" not in forecast("n1")[1]
    assert "web-0" in forecast("n1", "--pods")[1]


def test_on_a_terminal_the_reasons_stand_below_names_that_leave_them_no_room():
    long = "kube-prometheus-stack-kube-state-metrics-of-the-shop"
    objects = [node("n1"), node("n2"), *stateful_set(long, "n1"), budget(long, 1, of=1)]

    lines = output.text(through(plan.drained([["n1"]]), objects), "drain", pods=False, width=80).splitlines()

    assert lines[2] == f"never: shop/{long}, 1 pod"
    assert lines[3].startswith("    budget ")
    assert max(map(len, lines)) <= WIDTH


def test_an_empty_node_is_one_line(forecast):
    assert forecast("n3") == (0, "drain of n3: no application is there\n", "")


@pytest.mark.parametrize(("event", "code"), [("drain", 20), ("reboot", 20), ("remove", 20), ("lost", 0)])
def test_the_document_has_the_declared_fields(forecast, event, code):
    found, out, _ = forecast("-l", "pool in (blue)", f"--{event}", "-o", "json")

    document = msgspec.json.decode(out, type=Forecast)
    assert (found, document.event, document.nodes, document.stops) == (code, event, ["n1", "n2"], bool(code))
    assert [pod.name for each in document.applications if each.name == "web" for pod in each.pods] == [
        "shop/web-0",
        "shop/web-1",
    ]


def test_a_reboot_takes_the_next_workers_together_and_a_drain_keeps_the_pods_of_an_application_apart(forecast):
    content = m.as_list(node("n1"), node("n2"), node("n3"), stateful_set("db", "n1", "n2")).encode()
    words = ("n1", "n2", "--max-unavailable", "2", "--replacement-timeout", "0")

    assert forecast(*words, "--reboot", content=content)[1].startswith("reboot of n1, n2: 1 down meanwhile")
    assert forecast(*words, content=content)[1].startswith("drain of n1, n2: 1 moves")


def test_many_applications_are_accepted_by_their_verdict(forecast):
    many = [[*stateful_set(f"db{i}", "n1"), budget(f"db{i}", 1, of=1)] for i in range(6)]

    _, out, _ = forecast("n1", content=m.as_list(node("n1"), node("n2"), *many).encode())

    assert out.endswith("It would go on with --despite never\n")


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

    code, out, _ = forecast("n1", "--force", "--from", str(tmp_path / "more.json"))

    assert (code, out.splitlines()[0]) == (0, "drain of n1: 1 lost, 1 down meanwhile, 1 moves")


def test_files_with_nodes_and_pods_alone_say_what_they_lack(forecast):
    items = [node("n1"), node("n2"), *stateful_set("db", "n1", claims=True)[1:]]

    code, out, _ = forecast("n1", content=json.dumps({"items": items}).encode())

    assert (code, out.splitlines()[0]) == (0, "drain of n1: 1 unknown")
    assert "not read, so left out of the forecast: Jobs and other controllers, Services" in out


@pytest.mark.parametrize(
    ("words", "content", "message"),
    [
        (["n9"], None, "there is no node 'n9'"),
        ([], None, "no node is named"),
        (["-l", "pool=red"], None, "no node matches the selector pool=red"),
        (["n1", "--lost", "--remove"], None, "--remove and --lost exclude each other"),
        (["n1", "--remove", "--max-unavailable", "2"], None, "--remove has no --max-unavailable"),
        (["n1", "--despite", "db"], None, 'invalid --despite "db"'),
        (["n1", "--max-unavailable", "0"], None, 'invalid --max-unavailable "0"'),
        (["n1"], b"", "cluster.json is empty"),
        (["n1"], b'{"items": []}', "the files have no nodes at all"),
        (["n1"], b"NAME  READY\nweb   1/1\n", "is a table printed by kubectl"),
        (["n1"], json.dumps({"items": [node("n1"), m.made("v1", "Pod", "p")]}).encode(), "no pods with a status"),
        (["n1"], m.as_list(node("n1", taints="x"), m.pod("p", "n1")).encode(), "cluster.json: Node n1: Expected"),
        (["n1"], m.as_list(node("n1"), m.pod("p", "n1", affinity="x")).encode(), "the rules of a pod cannot be read"),
    ],
)
def test_wrong_input_is_one_line_with_a_remedy(forecast, words, content, message):
    code, out, err = forecast(*words, content=content)

    assert (code, out) == (2, "")
    assert message in err.splitlines()[0]
    assert err.splitlines()[1].startswith("hint: ")
