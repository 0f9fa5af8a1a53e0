"""`node`: what its commands have in common."""

from orchestrator.features import Command, Feature
from orchestrator.kube import permissions as need

FEATURE = Feature(
    commands=(Command("node", "Add and remove nodes, and handle lost ones", group=True),),
    permissions={
        "node": need.with_forecast(
            *need.FINDING,
            *(rule for rule in need.DRAIN if rule.flag != "--disable-eviction"),
            *need.MOVES,
            *need.rules("", "nodes", "delete"),
            *need.rules("", "nodes/proxy", "get"),
            *need.CONTROLLERS,
            *need.rules(*need.LEASE_KIND, "get", namespace="kube-node-lease"),
            *need.KUBEADM,
        )
    },
)
