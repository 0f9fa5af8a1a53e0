"""The screens that all runs share, on a terminal of 80 columns."""

import re

import pytest

from tests.fakes import wire
from tests.fakes.screens import stable
from tests.fakes.server import said
from tests.fakes.terminal import on_terminal

EVICTION = "/api/v1/namespaces/shop/pods/web/eviction"


def session(*words, typed=""):
    return re.sub(
        r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d", "2026-11-24 01:59:03", stable(on_terminal(*words, typed=typed).text)
    )


@pytest.fixture
def failed_drain(desk, api):
    """A drain whose eviction a webhook denied once."""
    api.pods["web"] = wire.pod("web")
    api.on("POST", EVICTION, said(403, "denied the request: frozen until Monday"))
    assert desk.run("drain", "n1").code == 20
    api.on("POST", EVICTION)
    api.pods.clear()


@pytest.mark.usefixtures("desk")
def test_confirmation_without_a_summary(screen):
    text = session("cordon", "--all", typed="y\n")

    # The nodes are cordoned in parallel, so either may start first.
    assert text.replace("n2: cordon\nn1: cordon\n", "n1: cordon\nn2: cordon\n") == screen


@pytest.mark.usefixtures("failed_drain")
def test_list_and_resume(screen):
    assert session("runs") + session("resume", "last") == screen


@pytest.mark.usefixtures("failed_drain")
def test_undo_of_a_drain(screen):
    assert session("undo", "last") == screen


@pytest.mark.usefixtures("failed_drain")
@pytest.mark.parametrize("name", ["undo", "release"])
def test_undo_is_called_release_only_in_json(desk, name):
    undone = desk.run(name, "last", "-o", "json")

    table, listed = desk.run("runs").out, desk.run("runs", "-o", "json").out
    assert undone.code == 0
    assert '"command": "release"' in undone.out
    assert '"outcome": "as it was found"' in undone.out
    assert re.search(r"^undo-\S+ +finished .* undo drain-\S+\ndrain-\S+ +undone ", table, re.MULTILINE)
    assert '"state": "released"' in listed


@pytest.mark.parametrize(("log_format", "shown"), [("text", True), ("json", False)])
def test_duration_and_report_follow_the_result_unless_stderr_is_json(desk, log_format, shown):
    done = desk.run("drain", "n1", "--log-format", log_format)

    assert done.out == "node/n1 drained\n"
    assert ("orchestrator runs show drain-" in done.err) is shown


@pytest.mark.usefixtures("desk")
def test_built_in_playbooks(screen):
    assert session("play") == screen
