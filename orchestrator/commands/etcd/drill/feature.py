"""`etcd drill` and `etcd extract`."""

from orchestrator.features import Actions, Command, Feature, Tools


def _actions(tools: Tools) -> Actions:
    from orchestrator.maintenance.backups.drill.steps import DrillSnapshot

    return (DrillSnapshot(tools.clock),)


FEATURE = Feature(
    commands=(
        Command("etcd drill", "Test a snapshot in a temporary etcd", "commands.etcd.drill.cli:drill"),
        Command("etcd extract", "Extract objects from a snapshot as YAML", "commands.etcd.drill.cli:extract"),
    ),
    steps={"etcd.drill": "test the snapshot"},
    actions=_actions,
)
