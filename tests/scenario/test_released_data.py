"""Today's program reads what the later releases stored, and gives the exit codes and documents that they gave."""

import json
import os
import shlex
import tarfile

import pytest

from lab.installation import CHECKOUT, RELEASES
from orchestrator.cli.main import main
from orchestrator.maintenance.automation.fleet.file import read_fleet
from tests.fakes.server import ApiServer, ok, said

COMMITS = RELEASES[1:]
#: What the data has for the home directory, and for the API server.
HOME, SERVER = "/srv/op", "https://127.0.0.1:36471"
#: These fields depend on when and where a command runs.
VOLATILE = {"readAt", "verified", "server"}


def archive(commit):
    return tarfile.open(CHECKOUT / "tests/released" / commit / "data.tar.xz")


def checks_of(commit):
    """The command lines of a release that run without a shell or a cluster."""
    with archive(commit) as files:
        checks = json.load(files.extractfile("./checks.json"))
    checks = checks if isinstance(checks, list) else checks["reads"] + checks["changes"]
    return [check for check in checks if check["words"] and "exit" in check]


@pytest.fixture(params=COMMITS)
def commit(request, tmp_path, monkeypatch):
    """Unpack a release's home directory. Its API server refuses everything, and it has cron."""
    with archive(request.param) as files, ApiServer() as api:
        files.extractall(tmp_path)
        for method in ("GET", "WATCH", "POST", "PUT", "PATCH", "DELETE"):
            api.on(method, "/*", said(403, "forbidden", reason="Forbidden"))
        api.on("GET", "/readyz", ok())  # otherwise commands wait for a server that seems to be starting
        for pattern in ("**/*.json*", "**/*.yaml", "**/crontab"):
            for file in tmp_path.glob(pattern):
                if "exports" not in file.parts:
                    file.write_text(file.read_text().replace(HOME, str(tmp_path)).replace(SERVER, api.url))
        crontab = tmp_path / "bin/crontab"
        crontab.parent.mkdir()
        crontab.write_text(f'#!/bin/sh\n[ "$1" = -l ] && cat {tmp_path}/schedule/crontab\n')
        crontab.chmod(0o755)
        monkeypatch.chdir(tmp_path)
        monkeypatch.setenv("HOME", str(tmp_path))
        monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
        monkeypatch.setenv("KUBECONFIG", str(api.kubeconfig(tmp_path, context="kind-rel")))
        monkeypatch.setenv("PATH", f"{crontab.parent}:{os.defpath}")
        yield request.param


def blocking_pdbs(waits):
    return sorted({wait["budget"] for wait in waits} - {""})


def differences(released, today, path=""):
    """Yield each value of the released document that is missing or different. Sentences may be reworded."""
    if path.endswith(".waits"):  # releases repeated causes and overstated their times, but no PDB may get lost
        yield from differences(blocking_pdbs(released), blocking_pdbs(today), f"{path}.budget")
    elif isinstance(released, dict) and isinstance(today, dict):
        for key in released.keys() - VOLATILE:
            yield from differences(released[key], today.get(key, "missing"), f"{path}.{key}")
    elif isinstance(released, list) and isinstance(today, list) and len(released) == len(today):
        for before, now in zip(released, today, strict=True):
            yield from differences(before, now, f"{path}[]")
    elif released != today and not (isinstance(released, str) and " " in released and isinstance(today, str)):
        yield f"{path}: {released!r:.80} is now {today!r:.80}"


def test_released_commands_give_the_same_results(commit, tmp_path, capsys):
    problems = {}
    for check in checks_of(commit):
        with pytest.raises(SystemExit) as ended:
            main(shlex.split(check["words"]))
        out, err = (text.replace(str(tmp_path), HOME) for text in capsys.readouterr())
        if ended.value.code != check["exit"]:
            found = [f"exit code {ended.value.code}: {err}"]
        else:
            found = [*differences(check["document"], json.loads(out))] if "document" in check else []
            found += [f"no {text}" for text in check.get("says", ()) if text not in out + err]
        if found:
            problems[check["words"]] = found

    assert problems == {}


@pytest.mark.parametrize("commit", ["0e18af3e"], indirect=True)
@pytest.mark.usefixtures("commit")
def test_released_fleet_file_keeps_its_meaning(tmp_path):
    fleet = read_fleet(tmp_path / "samples/fleet.yaml")

    staging, production = fleet.stages
    assert (staging.clusters, staging.soak_s, staging.approval) == (("staging",), 2 * 24 * 3600, False)
    assert (production.clusters, production.parallel, production.approval) == (("prod-1",), 2, True)
    cluster = fleet.clusters["prod-1"]
    assert (cluster.context, cluster.variables) == ("admin@prod-1", {"reason": "planned work"})
    assert (cluster.window, cluster.config) == ("sat,sun 22:00-04:00 Europe/Berlin", tmp_path / "samples/settings.yaml")


@pytest.mark.parametrize("commit", ["0e18af3e"], indirect=True)
@pytest.mark.usefixtures("commit")
def test_released_health_checks_are_still_enabled_or_disabled(capsys):
    with pytest.raises(SystemExit) as ended:
        main(["config", "show", "--config", "samples/settings.yaml"])

    shown = capsys.readouterr().out
    assert ended.value.code == 0
    assert "shop, deployments, replication" in shown
    assert "alerts" not in shown
