"""What a new user meets first: help, version, completion, the settings file, colours."""

import io
import os
import re
import subprocess
import sys

import pytest

from lab import command_index
from lab.installation import CHECKOUT
from orchestrator import __version__
from orchestrator.cli.settings_file import VARIABLE_BY_KEY, read_settings
from orchestrator.features import features
from orchestrator.output.colours import for_stream
from tests.fakes.terminal import Terminal, on_terminal

WIDTH = 80
GROUPS = [("node",), ("cluster",), ("upgrade",), ("etcd",), ("resources",), ("schedule",), ("hosts",), ("config",)]


COMMANDS = [command for feature in features() for command in feature.commands]


# ---- help -----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("words", [(), *(tuple(command.name.split()) for command in COMMANDS)], ids=" ".join)
def test_help_fits_in_80_columns_and_nothing_is_cut(cli, words):
    code, out, _ = cli(*words, "--help")

    assert code == 0
    examples = out.partition("\nExamples:\n")[2].partition("\n\n")[0].splitlines()
    assert [line for line in out.splitlines() if len(line) > WIDTH] == []
    assert "..." not in re.sub(r"\[[^ ]+\]\.\.\.|\[ARGS\]\.\.\.", "", out)
    assert words in [(), *GROUPS] or (examples and "\nExit codes:\n" in out)
    assert all("orchestrator" in line for line in examples)
    assert "list[" not in out  # a type of Python


@pytest.mark.parametrize("words", [(), *(tuple(command.name.split()) for command in COMMANDS)], ids=" ".join)
def test_short_help_fits_on_one_screen(cli, words):
    code, out, _ = cli(*words, "-h")

    assert code == 0
    assert len(out.splitlines()) <= 23
    assert max(map(len, out.splitlines())) <= WIDTH


def test_help_is_the_same_after_other_arguments(cli):
    assert cli("drain", "n1", "--force", "-h") == cli("drain", "-h")
    assert cli("--context", "prod", "etcd", "backup", "--help") == cli("etcd", "backup", "--help")


def test_the_index_for_help_and_completion_is_current():
    assert command_index.FILE.read_text(encoding="utf-8") == command_index.text(), "run `make docs`"


@pytest.mark.parametrize("words", ["", "drain", "upgrade apply"])
def test_short_help_screen(words, screen):
    assert on_terminal(*words.split(), "-h").text == screen


@pytest.mark.parametrize(
    ("words", "error", "hint"),
    [
        ("drain n1 --grace-period 30s", "'--grace-period': must be a whole number", "--help"),
        ("etcd restore --deda", "no such option: --deda", "--detach?"),
        ("reboot --timeout 5m", "no such option: --timeout", "-timeout?"),
        ("drain n1 --token=hunter2", "no such option: --token", "kubeconfig"),
        ("node list", "no such command", '"status"'),
    ],
)
def test_usage_errors_name_only_what_exists(cli, words, error, hint):
    code, _, err = cli(*words.split())

    assert code == 2
    assert error in err.splitlines()[0]
    assert hint in err.splitlines()[1]
    assert not re.search("--dead|ORCHESTRATOR_|hunter2", err)


@pytest.mark.parametrize(
    "name", ["drain", "reboot", "os-upgrade", "upgrade apply", "node run", "node remove", "certificates renew"]
)
def test_commands_with_a_hold_list_its_exit_code(cli, name):
    assert {"4", "11"} <= set(re.findall(r"^  (\d+) ", cli(*name.split(), "--help")[1], re.MULTILINE))


def test_summaries_are_short():
    assert [command.name for command in COMMANDS if len(command.summary) > 55] == []


@pytest.mark.parametrize("group", GROUPS)
def test_a_group_alone_shows_its_help(cli, group):
    assert cli(*group) == cli(*group, "--help")
    assert cli(*group)[0] == 0


@pytest.mark.parametrize("words", ["", "drain", "upgrade apply", "etcd"])
def test_help_screen(words, screen):
    assert on_terminal(*words.split(), "--help").text == screen


def test_top_level_help_lists_every_command_but_no_old_name(cli):
    listed = re.findall(r"^  ([a-z][a-z-]+)  ", cli("--help")[1], re.MULTILINE)

    assert sorted(listed) == sorted(c.name for c in COMMANDS if " " not in c.name and not c.hidden)


def test_old_spelling_of_an_option_is_not_in_the_help(cli):
    out = cli("etcd", "drill", "--help")[1]

    assert ("--via" in out, "--node" in out, "--no-trailer" in out) == (True, False, False)


def test_texts_mention_no_file_of_the_checkout():
    """An installed copy has neither `docs` nor a Makefile."""
    for path in (CHECKOUT / "orchestrator").rglob("*.py"):
        for line in path.read_text().splitlines():
            if re.search(r"(?<![\w/`])docs/[a-z-]+\.md(?!`)|\bmake (?:setup|demo|lab)\b", line):
                assert line.lstrip().startswith(("#", '"""')), f"{path.name}: {line}"


# ---- version and completion -----------------------------------------------------------------------------------


def test_the_version_is_shown_by_a_command_and_by_a_flag(cli):
    assert cli("version") == cli("--version") == (0, f"orchestrator {__version__}\n", "")


@pytest.mark.parametrize(
    ("shell", "begins"),
    [("bash", "_orchestrator_completion()"), ("zsh", "#compdef orchestrator\n"), ("fish", "complete ")],
)
def test_the_completion_script_is_printed(cli, shell, begins):
    code, out, _ = cli("completion", shell)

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
def test_kubectl_receives_completions(typed, words, tmp_path):
    start = "from orchestrator.__main__ import complete_for_kubectl; complete_for_kubectl()"

    done = subprocess.run(
        [sys.executable, "-c", start, *typed], capture_output=True, text=True, check=True, cwd=CHECKOUT,
        env={"PATH": "/usr/bin:/bin", "HOME": str(tmp_path)},
    )  # fmt: skip

    assert set(done.stdout.split()) == words


# ---- the settings file ----------------------------------------------------------------------------------------


def test_a_settings_file_is_written_once(cli, tmp_path):
    path = tmp_path / ".config" / "orchestrator" / "orchestrator.yaml"

    first = cli("config", "init")
    path.write_text("ssh: true\n")
    second = cli("config", "init")

    assert first == (0, f"wrote {path}\n", "")
    assert path.stat().st_mode & 0o777 == 0o600
    assert second[0] == 20
    assert path.read_text() == "ssh: true\n"


def test_the_examples_in_the_written_file_are_valid_and_cover_every_setting(cli, tmp_path):
    path = tmp_path / "new.yaml"
    cli("config", "init", path)
    assert read_settings(path) == {}

    path.write_text(re.sub(r"^#(?!#)", "", path.read_text(), flags=re.MULTILINE))

    assert set(read_settings(path)) == {*VARIABLE_BY_KEY.values(), "health-checks"}


def test_all_mistakes_are_reported_in_line_order(cli, tmp_path):
    path = tmp_path / "bad.yaml"
    path.write_text("ssh: ja\nbackup:\n  to: [srv, 5, /x]\n  kepe: x\n  keep: dayly=7\nowner: 5\nssh: true\n")

    code, _, err = cli("config", "check", path)

    assert code == 2
    assert [int(at) for at in re.findall(r"^  line (\d+): ", err, re.MULTILINE)] == [3, 3, 4, 5, 6, 7]
    assert err.startswith(f"error: {path}: 6 errors\n")


def test_a_file_without_mistakes_passes(cli, tmp_path):
    path = tmp_path / "good.yaml"
    path.write_text("ssh: true\n")

    assert cli("config", "check", path) == (0, f"{path}: no errors\n", "")


def test_show_refuses_a_missing_file_from_the_environment(cli, tmp_path, monkeypatch):
    assert cli("config", "show")[0] == 0
    monkeypatch.setenv("ORCHESTRATOR_CONFIG", str(tmp_path / "typo.yaml"))

    code, _, err = cli("config", "show")

    assert code == 2
    assert "typo.yaml" in err


def test_effective_settings_are_shown_without_passwords(cli, tmp_path, monkeypatch):
    path = tmp_path / "prod.yaml"
    path.write_text(
        "ssh: true\nowner: jo\non-end: |\n  a |\n    b\nbackup: {to: ['sftp://me:hunter2@store/etcd', /srv]}\n"
    )
    monkeypatch.setenv("ORCHESTRATOR_CONFIG", str(path))
    monkeypatch.setenv("ORCHESTRATOR_OWNER", "team")

    code, out, _ = cli("config", "show")

    rows = {line.split()[0]: line.split()[1:] for line in out.splitlines()}
    assert code == 0
    assert rows["ssh"] == [str(path), "true"]
    assert rows["owner"] == ["$ORCHESTRATOR_OWNER", "team"]
    assert rows["on-end"] == [str(path), "a", "|", "b"]
    assert rows["backup.to"] == [str(path), "sftp://me:***@store/etcd", "/srv"]
    assert rows["backup.keep"] == ["default", "(none)"]
    assert rows["replacement-timeout"] == ["default", "5m"]
    assert rows["force-drain"] == ["default", "false"]


# ---- colours --------------------------------------------------------------------------------------------------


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
def test_colors_depend_on_the_terminal_and_the_users_choice(monkeypatch, stream, variables, coloured):
    for name in ("NO_COLOR", "FORCE_COLOR", "TERM"):
        monkeypatch.delenv(name, raising=False)
    for name, value in variables.items():
        monkeypatch.setenv(name, value)

    assert for_stream("no", stream, {"no": "red"}) == ("\x1b[31mno\x1b[0m" if coloured else "no")


@pytest.mark.parametrize("sequence", ["\x1b[2J", "\x1b]0;TITLE\a", "\x9b2J", "\r", "\b", "\u202e"])
def test_control_characters_never_reach_a_stream(cli, sequence):
    _, _, err = cli("drain", "n1", "--timeout", f"a{sequence}b")

    assert "--timeout" in err
    assert err.replace("\n", "").isprintable()


def test_an_error_is_red(cli, monkeypatch):
    monkeypatch.setenv("FORCE_COLOR", "1")

    assert cli("drain")[2].startswith("\x1b[31merror:\x1b[0m ")


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        ("backup", "etcd backup"),
        ("certs", "certificates"),
        ("etcd snapshot", "etcd backup"),
        ("restore", "etcd restore"),
    ],
)
def test_unknown_command_suggests_the_one_that_was_meant(cli, typed, meant):
    code, _, err = cli(*typed.split())

    assert code == 2
    assert f'"{meant}"' in err


@pytest.mark.parametrize(("typed", "other"), [("upgrade stop", "cluster stop"), ("resources backup", "etcd backup")])
def test_unknown_command_never_suggests_one_of_another_group(cli, typed, other):
    code, _, err = cli(*typed.split())

    assert code == 2
    assert other not in err
