"""`orchestrator help`: the manual in a terminal."""

import re
import tomllib

import pytest

from lab.installation import CHECKOUT
from orchestrator.commands.help.manual import pages
from orchestrator.output.markdown import render_markdown
from tests.fakes.terminal import COLUMNS, on_terminal

RELEASED_TOPICS = """
    install commands errors security kubeconfig settings rbac output exit-codes kubectl-differences performance hosts
    certificates drain etcd etcd-snapshots etcd-members disaster-recovery forecast nodes node-down playbooks cluster
    rehearse ci resources runs status os-upgrade k3s-and-rke2 upgrade upgrade-trial upgrade-try-data strategies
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


def test_topics_are_unique_across_directories():
    stems = [path.stem for path in (CHECKOUT / "docs").rglob("*.md") if "dev" not in path.relative_to(CHECKOUT).parts]

    assert sorted(stems) == sorted(pages())
