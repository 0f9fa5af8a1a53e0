"""`os-upgrade` and `reboot`."""

from orchestrator.features import Actions, Command, Feature, Run, Tools
from orchestrator.kube.permissions import MAINTENANCE


def _actions(tools: Tools) -> Actions:
    from orchestrator.system.package_steps import FetchUpdates, InstallUpdates, UpdateMachine
    from orchestrator.system.reboot_steps import CheckReboot, Reboot

    return FetchUpdates(), InstallUpdates(), UpdateMachine(), CheckReboot(), Reboot(tools.clock)


FEATURE = Feature(
    commands=(
        Command("os-upgrade", "Update packages of the hosts, reboot if needed", "system.cli:os_upgrade"),
        Command("reboot", "Drain nodes and reboot their hosts", "system.cli:reboot"),
    ),
    permissions={"os-upgrade": MAINTENANCE, "reboot": MAINTENANCE},
    steps={
        "system.fetch": "fetch updates",
        "system.install": "install updates",
        "system.update": "update the machine",
        "system.check": "ask whether a reboot is needed",
        "system.reboot": "reboot",
    },
    actions=_actions,
    runs={
        "os-upgrade": Run(undo="node.replace.plan:undo", maintenance=True, look="forecast.command:look"),
        "reboot": Run(maintenance=True, look="forecast.command:look"),
    },
)
