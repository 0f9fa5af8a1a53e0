"""What holds for every page: links resolve, and commands and flags exist."""

import re
import subprocess

import pytest
import typer

from lab.installation import CHECKOUT
from lab.versions import KUBERNETES
from orchestrator.cli.drain_settings import DRAIN_VARIABLES
from orchestrator.cli.main import typer_app
from orchestrator.cli.settings_file import read_settings
from orchestrator.commands.doctor import checks as checkup
from orchestrator.commands.etcd.backup import metrics
from orchestrator.maintenance.backups.store import retention
from orchestrator.maintenance.backups.store.destinations import object_errors, object_store

PAGES = {
    str(path.relative_to(CHECKOUT)): path.read_text()
    for path in (CHECKOUT / "README.md", CHECKOUT / "CHANGELOG.md", *sorted((CHECKOUT / "docs").rglob("*.md")))
}
COMMANDS = typer.main.get_command(typer_app).commands
WIDTH = 120


@pytest.mark.parametrize("page", PAGES)
def test_links_to_other_pages_lead_to_a_file(page):
    links = re.findall(r"\]\(([^)#:\s]+)(?:#[^)]*)?\)", PAGES[page])

    assert [link for link in links if not ((CHECKOUT / page).parent / link).exists()] == []


def anchors(text):
    """The anchors of the headings of a page, as GitHub makes them."""
    headings = re.findall(r"^#+ (.*)$", re.sub(r"^```.*?^```", "", text, flags=re.MULTILINE | re.DOTALL), re.MULTILINE)
    return {re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in headings}


@pytest.mark.parametrize("page", PAGES)
def test_links_to_sections_lead_to_a_heading(page):
    for file, anchor in re.findall(r"\]\(([^)#:]*)#([^)]+)\)", PAGES[page]):
        target = ((CHECKOUT / page).parent / file).resolve() if file else CHECKOUT / page

        assert anchor in anchors(target.read_text()), f"{file}#{anchor}"


@pytest.mark.parametrize("page", PAGES)
def test_page_has_one_title(page):
    without_code = re.sub(r"^```.*?^```", "", PAGES[page], flags=re.MULTILINE | re.DOTALL)

    assert re.findall(r"^# .*", without_code, re.MULTILINE) == PAGES[page].splitlines()[:1]


@pytest.mark.parametrize("page", PAGES)
def test_lines_are_not_too_wide(page):
    prose = [line for line in PAGES[page].splitlines() if not line.startswith("|")]

    assert [line for line in prose if len(line) > WIDTH] == []


@pytest.mark.parametrize("page", PAGES)
def test_commands_in_examples_exist_with_their_flags(page):
    blocks = [line for line in PAGES[page].splitlines() if line.startswith("    ")]
    quoted = re.findall(r"`([^`\n]+)`", PAGES[page])
    for text in (*blocks, *quoted):
        for word, rest in re.findall(r"(?:^|[\s$`])orchestrator ([a-z][a-z-]*)((?: [^\s#|`]+)*)", text):
            rest = re.sub(r'"[^"]*"| -- .*', "", rest)  # noqa: PLW2901  these are flags of other commands
            flags = {f.partition("=")[0] for f in rest.split() if f.startswith("-") and f != "-"}
            below = getattr(COMMANDS[word], "commands", {})
            command = below[rest.split()[0]] if below and re.match(" [^-]", rest) else COMMANDS[word]
            known = {option for parameter in command.params for option in (*parameter.opts, *parameter.secondary_opts)}

            assert flags <= {*known, "--help"}, text


def test_settings_page_lists_the_variable_of_every_flag():
    commands = [
        *COMMANDS.values(),
        *(c for group in COMMANDS.values() for c in getattr(group, "commands", {}).values()),
    ]
    variables = {parameter.envvar for command in commands for parameter in command.params if parameter.envvar}

    assert variables <= set(re.findall(r"`([A-Z_]+)`", PAGES["docs/reference/settings.md"]))


def test_the_lab_has_every_supported_version_but_1_22():
    supported = checkup.SUPPORTED

    assert [int(version.split(".")[1]) for version in KUBERNETES] == [n for n in supported if n != 22]
    for page in ("README.md", "docs/reference/support.md"):
        assert f"Kubernetes 1.{supported[0]} to 1.{supported[-1]}" in PAGES[page]


def test_on_end_examples_are_valid_settings_and_shell(tmp_path):
    """The page's own YAML, so that what is pasted works."""
    blocks = re.findall(r"^```yaml\n(on-end: .*?)^```", PAGES["docs/how-to/monitoring.md"], re.MULTILINE | re.DOTALL)
    path = tmp_path / "orchestrator.yaml"

    assert blocks
    for block in blocks:
        path.write_text(block)
        line = read_settings(path)["ORCHESTRATOR_ON_END"]
        assert subprocess.run(["/bin/sh", "-n", "-c", line], check=False).returncode == 0


# ---- the pages about etcd ---------------------------------------------------------------------------------------

ETCD = PAGES["docs/how-to/backup.md"] + PAGES["docs/reference/backup-storage.md"]
ABOUT_ETCD = [text for page, text in PAGES.items() if page.startswith("docs/how-to/")]


def options(*names):
    """The parameters of some `etcd` commands, by flag."""
    found = COMMANDS["etcd"].commands
    return {
        flag: p for name in names or found for p in found[name].params for flag in p.opts if p.envvar and not p.hidden
    }


def test_the_pages_mention_every_command():
    named = {name for page in ABOUT_ETCD for name in re.findall(r"(?:orchestrator |`)etcd ([a-z-]+)", page)}

    assert named >= set(COMMANDS["etcd"].commands)


def test_documented_variables_match_the_flags():
    named = set(re.findall(r"\bORCHESTRATOR_[A-Z_]+", ETCD + PAGES["docs/reference/settings.md"]))

    others = {"ORCHESTRATOR_ON_END", *DRAIN_VARIABLES.values()}  # not of `etcd`
    others |= {"ORCHESTRATOR_SERVICE_HOSTS", "ORCHESTRATOR_SERVICE_UNITS"}  # without flags
    others |= {"ORCHESTRATOR_IGNORE_STATES", "ORCHESTRATOR_INVENTORY"}
    others |= {"ORCHESTRATOR_BEFORE_NODE", "ORCHESTRATOR_AFTER_NODE", "ORCHESTRATOR_HOOKS_ON_NODE"}
    assert {str(parameter.envvar) for parameter in options().values()} == named - others


def test_documented_policies_are_valid_and_cover_every_keyword():
    policies = re.findall(r"--keep ([a-z]+=\S+)|_KEEP=(\S+)", ETCD)
    [table] = re.findall(r"\| rule \|.*?\n\n", ETCD, re.DOTALL)

    assert all(retention.parse(one or other) for one, other in policies)
    assert set(re.findall(r"`([a-z-]+)=", table)) == set(retention._RULES)


def test_documented_metrics_match_the_written_ones():
    page = PAGES["docs/reference/metrics.md"]
    [table] = re.findall(r"\| metric of a backup \|.*?\n\n", page, re.DOTALL)

    named = {word for row in table.splitlines()[2:] for word in re.findall(r"`([a-z_]+)`", row.split(" | ")[0])}
    assert named == {name for name, _, _ in (*metrics.CLUSTER_GAUGES, *metrics.DESTINATION_GAUGES)}
    assert f"`{metrics.PREFIX}`" in page


def test_documented_object_store_settings_match_the_code():
    page = PAGES["docs/reference/object-stores.md"]

    assert all(f"| `{word}" in page for words in object_store._SETTINGS.values() for word in words)
    assert all(name in page for text in object_errors.CREDENTIALS.values() for name in re.findall(r"[A-Z_]{6,}", text))
    assert all(f'"{permission}"' in page for permission in object_errors.PERMISSIONS["s3"].values())
