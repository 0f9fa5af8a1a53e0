"""The screens of the resources commands, on a terminal of 80 columns."""

import re

import pytest

from tests.fakes.screens import stable
from tests.fakes.terminal import on_terminal
from tests.scenario.commands.resources.test_restore import SETTINGS, cluster, kinds, lose, stored  # noqa: F401  fixtures

pytestmark = pytest.mark.usefixtures("cluster")


@pytest.fixture(autouse=True)
def _in_a_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def test_export_screen(screen):
    session = on_terminal("resources", "export", "prod")

    assert (session.code, session.text) == (0, screen)


def test_diff_screen(cluster, screen):  # noqa: F811
    on_terminal("resources", "export", "prod", "--secrets", "plain")
    cluster.find(SETTINGS)[0]["data"] = {"colour": "blue"}

    session = on_terminal("resources", "diff", "prod", "--live")

    assert (session.code, session.text) == (3, screen)


def test_restore_screen(cluster, screen):  # noqa: F811
    on_terminal("resources", "export", "prod", "--secrets", "plain")
    lose(cluster, "shop")

    session = on_terminal("resources", "restore", "prod", "-n", "shop", typed="y\n")

    assert (session.code, stable(session.text)) == (0, screen)


def test_list_screen(screen):
    on_terminal("resources", "export", "--to", "backups")

    table = on_terminal("resources", "list", "--from", "backups").text.splitlines()[-2:]

    name = re.compile(r"\d{8}T\d{6}Z-[0-9a-f]{6}  \S+ +")
    assert name.sub("20270115T020000Z-4f1c9a  0s   ", "\n".join(table)) == screen
