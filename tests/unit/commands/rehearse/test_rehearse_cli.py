"""The flags and the result screen of `rehearse`."""

from types import SimpleNamespace

import pytest
from typer.main import get_command

from orchestrator.cli.command_line import parse
from orchestrator.cli.main import main, typer_app
from orchestrator.commands.rehearse import copy_plan, output
from orchestrator.commands.rehearse.production import CONTROL_PLANE, Production, ProductionNode
from tests.fakes.terminal import terminal


@pytest.mark.parametrize(
    ("old", "new"), [("--keep", "--keep-cluster"), ("--packages=https://mirror", "--package-repo=https://mirror")]
)
def test_old_flag_is_an_alias_of_the_new_one(old, new):
    root = get_command(typer_app)

    [by_old], [by_new] = (parse(root, ["rehearse", flag]).arguments for flag in (old, new))

    assert by_old == by_new


@pytest.mark.parametrize("exit_code", [0, 20], ids=["passed", "failed"])
def test_result_screen(screen, exit_code):
    nodes = [ProductionNode("cp-1", "1.36.3", {CONTROL_PLANE: ""}), ProductionNode("node-1", "1.36.3")]
    web = {"kind": "Deployment", "metadata": {"namespace": "shop", "name": "web"}, "spec": {"replicas": 2}}
    known = Production("prod", nodes, applications=[web])
    run = SimpleNamespace(exit_code=exit_code, error="", took_s=343.0, availability=[])

    result = output.result(known, copy_plan.plan(known, "copy", 5), "upgrade", run, ["`ssh` of `upgrade apply`"])

    with terminal():
        text = output.text(result)
    assert result.ok is (exit_code == 0)
    assert f"{text}\n" == screen


@pytest.mark.parametrize(("flags", "warns"), [(["-e", "version=1.37"], True), (["--to", "1.37"], False)])
def test_upgrade_warns_that_variables_are_ignored(tmp_path, capsys, flags, warns):
    with pytest.raises(SystemExit):
        main(["rehearse", "upgrade", *flags, "--saved", str(tmp_path / "missing.json")])

    stderr = capsys.readouterr().err
    assert ("-e is ignored" in stderr) is warns
    assert "cannot read" in stderr  # the warning does not stop the command
