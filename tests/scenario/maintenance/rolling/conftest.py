"""Command lines whose plans then run on a cluster in memory."""

import json
from types import SimpleNamespace

import pytest

from orchestrator.cli.main import main
from tests.fakes.application import SiteApps
from tests.fakes.site_world import SiteWorld


class Operator:
    """Types commands. A command stops where its run would start, and `plan` returns its plan."""

    def __init__(self, home, capsys):
        self.home, self._capsys = home, capsys
        self.use(SiteWorld(home / "world", workers=3))

    def use(self, world):
        self.world, self.site = world, world.site
        self._apps = SiteApps(self.site, asks=True)

    def configure(self, **settings):
        path = self.home / "config/orchestrator/orchestrator.yaml"
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(json.dumps({key.replace("_", "-"): value for key, value in settings.items()}, indent=1))

    def type(self, *words):
        end = words.index("--") if "--" in words else len(words)
        with pytest.raises(SystemExit) as ended:
            main([*words[:end], "--yes", "--owner", self.site.rules.owner, *words[end:]], make_app=self._apps)
        out, err = self._capsys.readouterr()
        self.said = out + err
        return SimpleNamespace(code=ended.value.code, text=" ".join(self.said.split()))

    def plan(self, *words):
        self._apps.clear()
        self.type(*words)
        assert self._apps, self.said
        assert self._apps[-1].plan, self.said
        return self._apps[-1].plan

    def run(self, *words, **how):
        self.world.start(self.plan(*words), **how)


@pytest.fixture
def operator(tmp_path, capsys, monkeypatch):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.setenv("COLUMNS", "80")
    monkeypatch.chdir(tmp_path)
    return Operator(tmp_path, capsys)
