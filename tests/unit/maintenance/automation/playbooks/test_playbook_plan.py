"""The plan of a playbook, and of its undo."""

from orchestrator.maintenance.automation.playbooks.file import Playbook, Task
from orchestrator.maintenance.automation.playbooks.plan import play, undo
from orchestrator.maintenance.automation.playbooks.steps import PlayCommand, RunShell, UndoCommand

COMMAND = PlayCommand.Params(name="first", when="ok", variables={}, args=("status",))
PLAN = play(
    Playbook("x", "", "", {}, (Task(1, "first", "status"), Task(2, "a/b", shell="true"))),
    {1: COMMAND},
    name="play-1",
    title="play x",
)


def test_each_task_is_a_step():
    assert [(step.node, type(step.params)) for step in PLAN.steps()] == [
        ("step 1 (first)", PlayCommand.Params),
        ("step 2 (a_b)", RunShell.Params),
    ]


def test_the_undo_undoes_the_command_that_was_in_progress():
    command = next(PLAN.steps())

    [undone] = undo("run-1", PLAN, {command.id: {}}).steps_of(UndoCommand.Params)

    assert (undone.node, undone.params.step, undone.params.undone_run) == (command.node, command.id, "run-1")


def test_the_undo_of_a_playbook_that_began_nothing_is_empty():
    assert list(undo("run-1", PLAN, {}).steps()) == []
