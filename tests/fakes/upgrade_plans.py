"""Plans of upgrades with kubeadm."""

from dataclasses import fields

from orchestrator.commands.upgrade.kubeadm.plan import KubeadmMethod, KubeadmSetup
from orchestrator.commands.upgrade.plan import upgrade as plan_upgrade

SETUP = {field.name for field in fields(KubeadmSetup)}


def upgrade(nodes, path, options, method=KubeadmMethod, **setup):
    return plan_upgrade(method(KubeadmSetup(nodes, **setup), options), path)
