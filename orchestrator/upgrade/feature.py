"""`upgrade plan`, `upgrade apply`, `upgrade finish` and `upgrade rollback`."""

from orchestrator.features import Actions, Command, Feature, Run, Tools
from orchestrator.kube import permissions as need


def _actions(tools: Tools) -> Actions:
    from orchestrator.steps.baseline import NoteBaseline
    from orchestrator.steps.health_gate import HealthGate
    from orchestrator.steps.hooks import PauseRun, RunHook, TidyHost
    from orchestrator.steps.package_holds import HoldPackages
    from orchestrator.steps.packages import InstallPackages, PrefetchPackages, SetPackageRepository
    from orchestrator.steps.reachability import PodConnections
    from orchestrator.steps.soak import Soak
    from orchestrator.steps.stage_files import StageFiles
    from orchestrator.upgrade.health_checks import check_etcd, find_absent_members, has_pods_to_drain
    from orchestrator.upgrade.proxy_server import KeepProxyServer
    from orchestrator.upgrade.rollback.steps import (
        DowngradePackages,
        ReinstateStaticPods,
        RestoreKubeadmSettings,
        RollBackStaticPods,
    )
    from orchestrator.upgrade.services.steps import SwitchService
    from orchestrator.upgrade.signing_key.steps import RenewSigningKey
    from orchestrator.upgrade.steps import UpgradeKubelet, UpgradeWithKubeadm
    from orchestrator.upgrade.trial.steps import SetEmulation

    connections = PodConnections()  # shared: a host that cannot be asked costs its time once
    gate = HealthGate(tools.clock, check_etcd, find_absent_members, has_pods_to_drain, connections)
    return (
        StageFiles(),
        PrefetchPackages(),
        RenewSigningKey(),
        SetPackageRepository(),
        InstallPackages(),
        HoldPackages(),
        UpgradeWithKubeadm(),
        KeepProxyServer(),
        SetEmulation(),
        RollBackStaticPods(),
        ReinstateStaticPods(),
        RestoreKubeadmSettings(),
        DowngradePackages(),
        UpgradeKubelet(tools.clock),
        SwitchService(tools.clock),
        NoteBaseline(find_absent_members, connections),
        gate,
        Soak(gate, tools.clock),
        PauseRun(),
        RunHook(),
        TidyHost(),
    )


FEATURE = Feature(
    commands=(
        Command("upgrade", "Upgrade Kubernetes", group=True),
        Command("upgrade plan", "Show what an upgrade would do, and what prevents it", "upgrade.cli:plan"),
        Command("upgrade apply", "Upgrade control planes, then workers", "upgrade.cli:apply"),
        Command("upgrade finish", "End a trial, and upgrade the rest", "upgrade.cli:finish"),
        Command("upgrade rollback", "Take a trial or a host back to its last version", "upgrade.cli:rollback"),
    ),
    permissions={
        "upgrade": (
            *need.MAINTENANCE,
            *need.KUBEADM,
            *need.rules("", "configmaps", "get", namespace="kube-system", name="kubelet-config", optional=True),
            *need.rules("", "configmaps", "get", namespace="kube-system", name="kube-proxy", optional=True),
        )
    },
    steps={
        "files.stage": "send programs and images",
        "packages.prefetch": "fetch packages and images",
        "packages.key": "renew the signing key",
        "packages.repository": "package repository",
        "packages.install": "install kubeadm",
        "packages.hold": "hold packages",
        "packages.downgrade": "change package versions",
        "kubeadm.upgrade": "kubeadm upgrade",
        "kubeadm.proxy_server": "keep kube-proxy's API address",
        "kubeadm.emulate": "emulated version",
        "kubeadm.rollback": "put static pods back",
        "kubeadm.reinstate": "put the newer static pods back",
        "kubeadm.settings": "kubeadm's settings",
        "kubelet.upgrade": "kubelet and kubectl",
        "service.switch": "switch",
        "cluster.note": "note what runs",
        "cluster.gate": "wait until healthy",
        "cluster.soak": "stay healthy",
        "run.pause": "pause",
        "hook.run": "hook",
        "host.tidy": "tidy up",
    },
    doing={"cluster.gate": "waiting for the health of", "service.switch": "switching a service of"},
    marked=frozenset({"service.switch"}),
    actions=_actions,
    runs={
        "upgrade": Run(
            undo="node.replace.plan:undo",
            maintenance=True,
            knows_all_nodes=True,
            way_back="upgrade.rollback.plan:way_back",
        ),
        "rollback": Run(
            undo="upgrade.rollback.undo:undo",
            undoes_hosts=True,
            maintenance=True,
            knows_all_nodes=True,
            look="forecast.command:look",
        ),
    },
)
