"""The result of a rehearsal can be sent to others."""

from orchestrator.commands.rehearse.command import Rehearsal, Settings
from orchestrator.commands.rehearse.production import CONTROL_PLANE, Production, ProductionNode
from orchestrator.errors import ApiForbidden
from orchestrator.kube.kubeconfig import Choice
from orchestrator.kube.session import Session
from tests.fakes.time import FakeClock


class FailingRehearsal(Rehearsal):
    """Reports the raw output of a failed playbook, without starting a process."""

    def _play(self, steps, title):
        return 20, "error: \x1b[31mcannot read\x1b[0m https://ci:hunter2@mirror.example/deb \x07"

    def _runs(self):
        return []


def test_error_has_no_colors_control_characters_or_passwords(tmp_path):
    original = Production("prod", [ProductionNode("cp-1", "1.36.3", {CONTROL_PLANE: ""})])
    rehearsal = FailingRehearsal(original, Settings(1, image="", repository="", keep=False), FakeClock(), print)
    rehearsal.directory = tmp_path
    api = Session(Choice(files=(), context="", cluster="", user=""))
    api.offline_error = ApiForbidden("offline", remedy="none")

    run = rehearsal.run(api, steps=[], title="rehearsal of upgrade")

    assert run.error.startswith("error: cannot read https://")
    assert run.error.isprintable()
    assert "hunter2" not in run.error
