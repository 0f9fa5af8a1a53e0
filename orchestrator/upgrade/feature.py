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

    connections = PodConnections()  # shared: an unreachable host causes only one timeout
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
        Command("upgrade plan", "Run the preflight checks and show the plan", "upgrade.cli:plan"),
        Command("upgrade apply", "Upgrade the control plane, then the workers", "upgrade.cli:apply"),
        Command("upgrade finish", "End a trial and complete the upgrade", "upgrade.cli:finish"),
        Command("upgrade rollback", "Roll back a trial or a control plane node", "upgrade.cli:rollback"),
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
        "files.stage": "copy binaries and images",
        "packages.prefetch": "download packages and images",
        "packages.key": "renew signing key",
        "packages.repository": "switch package repository",
        "packages.install": "install kubeadm",
        "packages.hold": "hold packages",
        "packages.downgrade": "change package versions",
        "kubeadm.upgrade": "kubeadm upgrade",
        "kubeadm.proxy_server": "restore kube-proxy's API address",
        "kubeadm.emulate": "set emulated version",
        "kubeadm.rollback": "roll back static pods",
        "kubeadm.reinstate": "restore newer static pods",
        "kubeadm.settings": "update kubeadm-config",
        "kubelet.upgrade": "upgrade kubelet",
        "service.switch": "replace",
        "cluster.note": "record health baseline",
        "cluster.gate": "health check",
        "cluster.soak": "soak",
        "run.pause": "pause",
        "hook.run": "run hook",
        "host.tidy": "clean up",
    },
    doing={"cluster.gate": "checking the health of", "service.switch": "replacing a binary on"},
    marked=frozenset({"service.switch"}),
    actions=_actions,
    runs={
        "upgrade": Run(
            undo="node.replace.plan:undo",
            maintenance=True,
            knows_all_nodes=True,
            rollback_hint="upgrade.rollback.plan:rollback_hint",
            result="upgrade.cli:after_resume",
        ),
        "rollback": Run(
            undo="upgrade.rollback.undo:undo",
            undoes_hosts=True,
            maintenance=True,
            knows_all_nodes=True,
            precheck="forecast.command:precheck",
            result="upgrade.cli:after_resume",
        ),
    },
)
