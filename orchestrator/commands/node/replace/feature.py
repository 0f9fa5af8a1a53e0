"""The `replace` strategy of `upgrade` and `os-upgrade`."""

from orchestrator.features import Actions, Feature, Tools


def _actions(_: Tools) -> Actions:
    from orchestrator.maintenance.machines.replace.steps import CreateMachine, DestroyMachine

    return CreateMachine(), DestroyMachine()


FEATURE = Feature(
    steps={"replace.create": "create a machine", "replace.destroy": "destroy the machine"}, actions=_actions
)
