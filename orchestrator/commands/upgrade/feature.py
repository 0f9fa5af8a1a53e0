"""`upgrade plan`, `upgrade apply`, `upgrade finish` and `upgrade rollback`."""

from orchestrator.features import Actions, Command, Feature, Run, Tools
from orchestrator.kube import permissions as need


def _actions(tools: Tools) -> Actions:
    from orchestrator.commands.upgrade.health_checks import check_etcd, find_absent_members, has_pods_to_drain
    from orchestrator.commands.upgrade.proxy_server import KeepProxyServer
    from orchestrator.commands.upgrade.rollback.steps import (
        DowngradePackages,
        ReinstateStaticPods,
        RestoreKubeadmSettings,
        RollBackStaticPods,
    )
    from orchestrator.commands.upgrade.services.steps import SwitchService
    from orchestrator.commands.upgrade.signing_key.steps import RenewSigningKey
    from orchestrator.commands.upgrade.steps import UpgradeKubelet, UpgradeWithKubeadm
    from orchestrator.commands.upgrade.trial.steps import SetEmulation
    from orchestrator.maintenance.health.baseline import NoteBaseline
    from orchestrator.maintenance.health.health_gate import HealthGate
    from orchestrator.maintenance.health.reachability import PodConnections
    from orchestrator.maintenance.health.soak import Soak
    from orchestrator.maintenance.packages.hold_steps import HoldPackages
    from orchestrator.maintenance.packages.staging_steps import StageFiles
    from orchestrator.maintenance.packages.steps import InstallPackages, PrefetchPackages, SetPackageRepository
    from orchestrator.maintenance.rolling.hooks import PauseRun, RunHook, TidyHost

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
        Command("upgrade plan", "Run the preflight checks and show the plan", "commands.upgrade.cli:plan"),
        Command("upgrade apply", "Upgrade the control plane, then the workers", "commands.upgrade.cli:apply"),
        Command("upgrade finish", "End a trial and complete the upgrade", "commands.upgrade.cli:finish"),
        Command("upgrade rollback", "Roll back a trial or a control plane node", "commands.upgrade.cli:rollback"),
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
            undo="maintenance.machines.replace.plan:undo",
            maintenance=True,
            knows_all_nodes=True,
            rollback_hint="commands.upgrade.rollback.plan:rollback_hint",
            result="commands.upgrade.cli:after_resume",
        ),
        "rollback": Run(
            undo="commands.upgrade.rollback.undo:undo",
            undoes_hosts=True,
            maintenance=True,
            knows_all_nodes=True,
            precheck="maintenance.forecast.command:precheck",
            result="commands.upgrade.cli:after_resume",
        ),
    },
)
