"""What a new user meets first: help, version, completion, the settings file, colours."""

import io
import os
import re
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

from orchestrator import __version__
from orchestrator.cli.help import TOPICS, page
from orchestrator.cli.main import main
from orchestrator.cli.settings_file import VARIABLES, settings
from orchestrator.features import features
from orchestrator.output.text import in_colour

ROOT = Path(__file__).parents[3]
WIDTH = 80
GROUPS = [("node",), ("cluster",), ("upgrade",), ("etcd",), ("resources",), ("schedule",), ("hosts",), ("config",)]


@pytest.fixture
def run(tmp_path, monkeypatch, capsys):
    """Runs a command line; gives exit code, stdout and stderr."""
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("COLUMNS", str(WIDTH))
    for name in ("XDG_CONFIG_HOME", "NO_COLOR", "FORCE_COLOR", "ORCHESTRATOR_CONFIG", *VARIABLES.values()):
        monkeypatch.delenv(name, raising=False)

    def command(*words):
        with pytest.raises(SystemExit) as ended:
            main([str(word) for word in words])
        out, err = capsys.readouterr()
        return ended.value.code, out, err

    return command


COMMANDS = [command for feature in features() for command in feature.commands]


# ---- help -----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("words", [(), *(tuple(command.name.split()) for command in COMMANDS)], ids=" ".join)
def test_help_fits_in_80_columns_and_nothing_is_cut(run, words):
    code, out, _ = run(*words, "--help")

    assert code == 0
    assert [line for line in out.splitlines() if len(line) > WIDTH] == []
    assert "..." not in re.sub(r"\[[^ ]+\]\.\.\.|\[ARGS\]\.\.\.", "", out)
    examples = out.partition("\n  Examples:\n")[2].splitlines()
    assert words in [(), *GROUPS] or examples
    assert all("orchestrator" in line for line in examples)
    assert "list[" not in out  # a type of Python


def test_summaries_are_short():
    assert [command.name for command in COMMANDS if len(command.summary) > 55] == []


@pytest.mark.parametrize("group", GROUPS)
def test_a_group_alone_shows_its_help(run, group):
    assert run(*group) == run(*group, "--help")
    assert run(*group)[0] == 0


def test_help_alone_lists_the_pages(run):
    code, out, _ = run("help")

    assert code == 0
    assert all(re.search(rf"^{topic} +{text}$", out, re.MULTILINE) for topic, text in TOPICS.items())


@pytest.mark.parametrize("topic", TOPICS)
def test_a_page_is_shown_and_its_links_are_commands(run, topic):
    code, out, _ = run("help", topic)

    assert (code, out) == (0, page(topic))
    assert set(re.findall(r"orchestrator help ([a-z-]+)", out)) <= set(TOPICS)
    assert not re.search(r"\]\([a-z-]+\.md", out)


def test_the_pages_are_in_the_wheel():
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())
    included = project["tool"]["hatch"]["build"]["targets"]["wheel"]["force-include"]

    assert included == {"docs": "orchestrator/docs", "playbooks": "orchestrator/playbooks"}
    assert all((ROOT / "docs" / f"{topic}.md").exists() for topic in TOPICS)


def test_help_for_a_command_is_its_help(run):
    assert run("help", "etcd", "verify")[1] == run("etcd", "verify", "--help")[1]


def test_an_unknown_topic_is_refused_with_a_near_one(run):
    code, _, err = run("help", "upgrad")

    assert code == 2
    assert "did you mean upgrade or os-upgrade or upgrade-trial? `orchestrator help` lists the topics" in err


@pytest.mark.parametrize(
    ("word", "meant"),
    [
        ("restore", "etcd restore or resources restore or disaster-recovery or resources"),
        ("backup", "etcd backup"),
        ("lost", "node lost or nodes"),
        ("ssh", "hosts"),
    ],
)
def test_a_word_without_a_page_leads_to_the_commands_and_pages_about_it(run, word, meant):
    code, _, err = run("help", word)

    assert code == 2
    assert f"did you mean {meant}? " in err


def test_texts_name_no_file_of_the_checkout():
    """Whoever installed the program has neither `docs` nor a Makefile."""
    for path in (ROOT / "orchestrator").rglob("*.py"):
        for line in path.read_text().splitlines():
            if re.search(r"(?<![\w/`])docs/[a-z-]+\.md(?!`)|\bmake (?:setup|demo|lab)\b", line):
                assert line.lstrip().startswith(("#", '"""')), f"{path.name}: {line}"


# ---- version and completion -----------------------------------------------------------------------------------


def test_the_version_is_shown_by_a_command_and_by_a_flag(run):
    assert run("version") == run("--version") == (0, f"orchestrator {__version__}\n", "")


@pytest.mark.parametrize(
    ("shell", "begins"),
    [("bash", "_orchestrator_completion()"), ("zsh", "#compdef orchestrator\n"), ("fish", "complete ")],
)
def test_the_completion_script_is_printed(run, shell, begins):
    code, out, _ = run("completion", shell)

    assert code == 0
    assert out.startswith(begins)
    assert f"_ORCHESTRATOR_COMPLETE=complete_{shell}" in out
    assert "_ORCHESTRATOR_COMPLETE" not in os.environ


@pytest.mark.parametrize(
    ("typed", "words"),
    [
        (["dra"], {"drain"}),
        (["upgrade", ""], {"plan", "apply", "finish", "rollback"}),
        (["drain", "--ignore"], {"--ignore-daemonsets"}),
    ],
)
def test_kubectl_is_told_what_may_come_next(typed, words, tmp_path):
    start = "from orchestrator.__main__ import complete_for_kubectl; complete_for_kubectl()"

    done = subprocess.run(
        [sys.executable, "-c", start, *typed], capture_output=True, text=True, check=True, cwd=ROOT,
        env={"PATH": "/usr/bin:/bin", "HOME": str(tmp_path)},
    )  # fmt: skip

    assert set(done.stdout.split()) == words


# ---- the settings file ----------------------------------------------------------------------------------------


def test_a_settings_file_is_written_once(run, tmp_path):
    path = tmp_path / ".config" / "orchestrator" / "orchestrator.yaml"

    first = run("config", "init")
    path.write_text("ssh: true\n")
    second = run("config", "init")

    assert first == (0, f"wrote {path}\n", "")
    assert path.stat().st_mode & 0o777 == 0o600
    assert second[0] == 20
    assert path.read_text() == "ssh: true\n"


def test_the_examples_in_the_written_file_are_valid_and_name_every_setting(run, tmp_path):
    path = tmp_path / "new.yaml"
    run("config", "init", path)
    assert settings(path) == {}

    path.write_text(re.sub(r"^#(?!#)", "", path.read_text(), flags=re.MULTILINE))

    assert set(settings(path)) == set(VARIABLES.values())


def test_all_mistakes_are_named_in_the_order_of_their_lines(run, tmp_path):
    path = tmp_path / "bad.yaml"
    path.write_text("ssh: ja\nbackup:\n  to: [srv, 5, /x]\n  kepe: x\n  keep: dayly=7\nowner: 5\nssh: true\n")

    code, _, err = run("config", "check", path)

    assert code == 2
    assert [int(at) for at in re.findall(r"^  line (\d+): ", err, re.MULTILINE)] == [3, 3, 4, 5, 6, 7]
    assert err.startswith(f"error: {path}: 6 mistakes\n")


def test_a_file_without_mistakes_is_good(run, tmp_path):
    path = tmp_path / "good.yaml"
    path.write_text("ssh: true\n")

    assert run("config", "check", path) == (0, f"{path}: no mistakes\n", "")


def test_the_settings_in_force_are_shown_without_passwords(run, tmp_path, monkeypatch):
    path = tmp_path / "prod.yaml"
    path.write_text(
        "ssh: true\nowner: jo\non-end: |\n  a |\n    b\nbackup: {to: ['sftp://me:hunter2@store/etcd', /srv]}\n"
    )
    monkeypatch.setenv("ORCHESTRATOR_CONFIG", str(path))
    monkeypatch.setenv("ORCHESTRATOR_OWNER", "team")

    code, out, _ = run("config", "show")

    rows = {line.split()[0]: line.split()[1:] for line in out.splitlines()}
    assert code == 0
    assert rows["ssh"] == [str(path), "true"]
    assert rows["owner"] == ["$ORCHESTRATOR_OWNER", "team"]
    assert rows["on-end"] == [str(path), "a", "|", "b"]
    assert rows["backup.to"] == [str(path), "sftp://me:***@store/etcd", "/srv"]
    assert rows["backup.keep"] == ["default"]


# ---- colours --------------------------------------------------------------------------------------------------


class Terminal(io.StringIO):
    def isatty(self):
        return True


@pytest.mark.parametrize(
    ("stream", "variables", "coloured"),
    [
        (Terminal(), {"TERM": "xterm"}, True),
        (Terminal(), {"TERM": "dumb"}, False),
        (Terminal(), {"TERM": "xterm", "NO_COLOR": "1"}, False),
        (Terminal(), {"TERM": "xterm", "NO_COLOR": ""}, True),
        (io.StringIO(), {"TERM": "xterm"}, False),
        (io.StringIO(), {"FORCE_COLOR": "1"}, True),
        (io.StringIO(), {"FORCE_COLOR": "1", "NO_COLOR": "1"}, False),
    ],
)
def test_colours_are_for_terminals_and_as_the_user_asks(monkeypatch, stream, variables, coloured):
    for name in ("NO_COLOR", "FORCE_COLOR", "TERM"):
        monkeypatch.delenv(name, raising=False)
    for name, value in variables.items():
        monkeypatch.setenv(name, value)

    assert in_colour("no", "red", stream) == ("\x1b[31mno\x1b[0m" if coloured else "no")


def test_an_error_is_red(run, monkeypatch):
    monkeypatch.setenv("FORCE_COLOR", "1")

    assert run("drain")[2].startswith("\x1b[31merror:\x1b[0m no node is named\n")
