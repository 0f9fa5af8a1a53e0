"""Plans of upgrades with kubeadm."""

from orchestrator.commands.upgrade.facts import UpgradeFacts
from orchestrator.commands.upgrade.kubeadm.plan import KubeadmMethod
from orchestrator.commands.upgrade.plan import upgrade as plan_upgrade
from orchestrator.engine.plan import PlanBuilder

#: The facts that tests pass among the options.
FACTS = {"configuration", "replacements", "trial_since", "outdated_addons", "safeguards", "api_address"}


def upgrade(nodes, path, options, method=KubeadmMethod, **facts):
    return plan_upgrade(method(PlanBuilder(plan=options.name), options, UpgradeFacts(**facts), nodes), path)
