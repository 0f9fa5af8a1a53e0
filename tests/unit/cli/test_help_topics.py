"""`orchestrator help`: the manual in a terminal."""

import re
import tomllib

import pytest

from lab.installation import CHECKOUT
from orchestrator.commands.help.manual import INDEX, ManualPage, pages
from orchestrator.output.markdown import render_markdown
from tests.fakes.terminal import COLUMNS, on_terminal

RELEASED_TOPICS = """
    install commands errors security kubeconfig settings rbac output exit-codes kubectl-differences performance hosts
    certificates drain etcd etcd-snapshots etcd-members disaster-recovery forecast nodes node-down playbooks cluster
    rehearse ci resources runs status os-upgrade k3s-and-rke2 upgrade upgrade-trial upgrade-try-data strategies
    backups custom-checks drain-apis new-nodes upgrade-variants
"""
SAMPLE = """\
# Drain a `node`

A paragraph with **emphasis**, a [link](https://kubernetes.io) and `orchestrator drain node-1 --ignore-daemonsets`,
which stays whole.

    orchestrator drain a-node-with-a-long-name --ignore-daemonsets --delete-emptydir-data --timeout 10m

## Steps

1. The first step has a description that is too long for one line of a narrow terminal.
   - nested
2. Second

| flag | default |
|---|---|
| `--timeout` | none |

| symptom | cause | fix |
|---|---|---|
| The drain waits and never finishes | A PDB allows no disruption | Add a replica, or relax the PDB |
"""


def test_markdown_is_rendered_as_plain_text(screen):
    assert render_markdown(SAMPLE, COLUMNS) == screen


def test_help_without_a_topic_lists_the_pages(screen):
    assert on_terminal("help").text == screen


@pytest.mark.parametrize("topic", pages())
def test_page_has_no_markup_and_only_code_is_wider_than_the_terminal(topic, cli):
    code, out, _ = cli("help", topic)

    assert code == 0
    assert not re.search(r"\]\(|^\|---|^## ", out, re.MULTILINE)
    too_wide = [line for line in out.splitlines() if len(line) > COLUMNS and not line.startswith("    ")]
    assert [line for line in too_wide if not re.search("`|orchestrator|kubectl|https?:", line)] == []


@pytest.mark.parametrize("topic", RELEASED_TOPICS.split())
def test_topic_of_an_earlier_release_shows_a_page(topic, cli):
    code, out, _ = cli("help", topic)

    assert code == 0
    assert out.splitlines()[1].startswith("===")


@pytest.mark.parametrize(
    ("query", "topic"),
    [("pdb", "unblock-a-drain"), ("certs", "certificates"), ("etcd snapshot", "backup"), ("upgrad", "upgrade")],
)
def test_search_finds_the_page(query, topic, cli):
    code, out, _ = cli("help", *query.split())

    assert code == 0
    assert re.search(rf"^  {topic} ", out, re.MULTILINE)


def test_search_for_a_check_shows_its_row_first(cli):
    _heading, page, row, *_ = cli("help", "ForeignCordon")[1].splitlines()

    assert page.split()[0] == "checks"
    assert row.startswith("    `ForeignCordon` | E | `uncordon` would remove")


def test_search_finds_a_flag(cli):
    assert "accepts `--detach`" in cli("help", "--", "--detach")[1]


def test_matching_lines_are_whole_sentences_without_markup():
    markdown = (
        "# Pods\n\nFirst. A **PDB** can\n[block](other.md#top) a drain. Last.\n\n## PDBs\n\n    kubectl get pdb\n"
    )
    page = ManualPage("pods", "Drain", markdown)

    assert page.matching_lines("pdbs block") == ["A PDB can block a drain.", "kubectl get pdb"]


@pytest.mark.parametrize("query", ["pdb", "etcd snapshot", "soak"])
def test_search_results_fit_the_terminal(query):
    too_wide = [line for line in on_terminal("help", *query.split()).text.splitlines() if len(line) > COLUMNS]

    assert [line for line in too_wide if not re.search("`|orchestrator|kubectl", line)] == []


def test_search_lists_subcommands_of_that_name(cli):
    assert "  etcd restore\n  resources restore\n" in cli("help", "restore")[1]


@pytest.mark.parametrize("query", ["xyzzy", "(xyzzy*", " "])
def test_search_without_a_match_exits_with_code_2(query, cli):
    code, out, err = cli("help", query)

    assert (code, out) == (2, "")
    assert "orchestrator help" in err


def test_help_for_a_command_without_a_page_is_its_help(cli):
    assert cli("help", "etcd", "verify")[1] == cli("etcd", "verify", "--help")[1]


def test_the_pages_are_in_the_wheel():
    project = tomllib.loads((CHECKOUT / "pyproject.toml").read_text())

    assert project["tool"]["hatch"]["build"]["targets"]["wheel"]["force-include"]["docs"] == "orchestrator/docs"


def test_index_links_every_page_and_topics_are_unique():
    """If not: add the page to docs/README.md, from which `help` takes its topics."""
    docs = CHECKOUT / "docs"
    paths = [path for path in docs.rglob("*.md") if "dev" not in path.relative_to(docs).parts and path != docs / INDEX]

    assert sorted(path.stem for path in paths) == sorted(pages())


def test_index_is_not_a_topic():
    assert "readme" not in map(str.lower, pages())


def test_topics_are_listed_in_life_cycle_order():
    life_cycle = ["install", "tutorial", "backup", "drain", "upgrade", "rollback", "disaster-recovery", "commands"]

    assert [topic for topic in pages() if topic in life_cycle] == life_cycle
