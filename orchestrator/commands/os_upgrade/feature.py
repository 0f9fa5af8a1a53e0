"""`os-upgrade` and `reboot`."""

from orchestrator.features import Actions, Command, Feature, Run, Tools
from orchestrator.kube.permissions import MAINTENANCE


def _actions(tools: Tools) -> Actions:
    from orchestrator.maintenance.system.package_steps import FetchUpdates, InstallUpdates, UpdateMachine
    from orchestrator.maintenance.system.reboot_steps import CheckReboot, Reboot

    return FetchUpdates(), InstallUpdates(), UpdateMachine(), CheckReboot(), Reboot(tools.clock)


FEATURE = Feature(
    commands=(
        Command("os-upgrade", "Install OS updates, and reboot where needed", "commands.os_upgrade.cli:os_upgrade"),
        Command("reboot", "Drain and reboot nodes", "commands.reboot.cli:reboot"),
    ),
    permissions={"os-upgrade": MAINTENANCE, "reboot": MAINTENANCE},
    steps={
        "system.fetch": "download updates",
        "system.install": "install updates",
        "system.update": "update the new machine",
        "system.check": "check if a reboot is needed",
        "system.reboot": "reboot",
    },
    actions=_actions,
    runs={
        "os-upgrade": Run(
            undo="maintenance.machines.replace.plan:undo",
            maintenance=True,
            precheck="maintenance.forecast.command:precheck",
        ),
        "reboot": Run(maintenance=True, precheck="maintenance.forecast.command:precheck"),
    },
)
