"""`etcd`: what its commands have in common, and `etcd status`, `defrag` and `disarm`."""

from orchestrator.features import Actions, Command, Feature, Tools
from orchestrator.kube import permissions as need


def _actions(_: Tools) -> Actions:
    from orchestrator.etcd.maintenance import Compact, Defragment, DisarmAlarms

    return Defragment(), Compact(), DisarmAlarms()


FEATURE = Feature(
    commands=(
        Command("etcd", "Back up, restore and maintain etcd", group=True),
        Command("etcd status", "Show the members of etcd and their health", "etcd.cli:status"),
        Command("etcd defrag", "Defragment databases, one member at a time", "etcd.cli:defrag"),
        Command("etcd disarm", "Free space and clear the alarm NOSPACE", "etcd.cli:disarm"),
    ),
    permissions={"etcd": (*need.rules("", "nodes", "get list"), *need.LEASE, *need.KUBEADM)},
    steps={
        "etcd.defragment": "defragment etcd",
        "etcd.compact": "compact etcd",
        "etcd.disarm": "disarm etcd's alarms",
    },
    actions=_actions,
)
