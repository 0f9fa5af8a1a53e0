"""Declares the `etcd` group, and `etcd status`, `defrag` and `disarm`."""

from orchestrator.features import Actions, Command, Feature, Tools
from orchestrator.kube import permissions as need


def _actions(_: Tools) -> Actions:
    from orchestrator.commands.etcd.steps import Compact, Defragment, DisarmAlarms

    return Defragment(), Compact(), DisarmAlarms()


FEATURE = Feature(
    commands=(
        Command("etcd", "Back up, restore and maintain etcd", group=True),
        Command("etcd status", "Show etcd members and their health", "commands.etcd.cli:status"),
        Command("etcd defrag", "Defragment etcd, one member at a time", "commands.etcd.cli:defrag"),
        Command("etcd disarm", "Free space and clear the NOSPACE alarm", "commands.etcd.cli:disarm"),
    ),
    permissions={"etcd": (*need.rules("", "nodes", "get list"), *need.LEASE, *need.KUBEADM)},
    steps={
        "etcd.defragment": "defragment etcd",
        "etcd.compact": "compact etcd",
        "etcd.disarm": "clear the NOSPACE alarm",
    },
    actions=_actions,
)
