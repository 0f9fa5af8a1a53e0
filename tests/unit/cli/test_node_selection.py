import pytest

from tests.fakes import wire
from tests.fakes.api import Api
from tests.fakes.server import Answer


@pytest.fixture
def cordon(cli, tmp_path):
    """Runs `cordon --dry-run` on three nodes. Returns the exit code, the nodes in the result, and stderr."""
    with Api(nodes=[wire.node(name, labels={"pool": "a"}) for name in ("n1", "n2", "n3")]) as api:

        def run(*words):
            code, out, err = cli("cordon", *words, "--dry-run", "--kubeconfig", api.kubeconfig(tmp_path))
            return code, [name for name in ("n1", "n2", "n3") if name in out], err

        yield run


@pytest.mark.parametrize(
    ("words", "nodes"),
    [
        ("node/n2", ["n2"]),
        ("--all", ["n1", "n2", "n3"]),
        ("--all --skip-node n2", ["n1", "n3"]),
        ("--all --skip-node n1,node/n3", ["n2"]),
    ],
)
def test_nodes_are_selected(cordon, words, nodes):
    assert cordon(*words.split())[:2] == (3, nodes)


@pytest.mark.parametrize(
    ("words", "mentioned"),
    [("", "--all"), ("n1 --all", "--all"), ("n1 -l a=b", "--selector"), ("--all --skip-node n9", "n9"),
     ("n1 --skip-node n1", "--allow-empty"), ("-l pool=a --skip-node n1,n2,n3", "no node is left")],
)  # fmt: skip
def test_wrong_selection_is_refused(cordon, words, mentioned):
    code, nodes, err = cordon(*words.split())

    assert (code, nodes) == (2, [])
    assert mentioned in err


def test_empty_selection_succeeds_with_allow_empty(cordon):
    assert cordon("n1", "--skip-node", "n1", "--allow-empty")[:2] == (0, [])


@pytest.mark.parametrize("command", ["cordon", "uncordon", "drain", "reboot", "os-upgrade", "node remove"])
def test_empty_selector_selects_no_nodes(cli, tmp_path, command):
    code, _, err = cli(*command.split(), "-l", "", "--kubeconfig", tmp_path / "missing")

    assert code == 2
    assert "no nodes are selected" in err


def test_empty_name_is_refused_without_reading_it_as_a_node(cli, tmp_path):
    with Api(nodes=[wire.node("n1")]) as api:
        # A real API server ignores the trailing slash, and lists the nodes.
        api.on("GET", "/api/v1/nodes/", Answer(200, b'{"kind": "NodeList", "metadata": {}, "items": []}'))

        code, _, err = cli("cordon", "", "--dry-run", "--kubeconfig", api.kubeconfig(tmp_path))

    assert code == 2
    assert 'node "" not found' in err
