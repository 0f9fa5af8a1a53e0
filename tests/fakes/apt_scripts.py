"""The scripts and queries of hosts with apt, as the steps put them together."""

from orchestrator.commands.upgrade.steps import RESTART_KUBELET
from orchestrator.maintenance.packages.sources import APT

OFFERS, PREFLIGHT = APT.offers, APT.preflight
PREFETCH, SET_REPOSITORY, INSTALL = (APT.script(name) for name in ("prefetch", "repository", "install"))
INSTALL_AND_RESTART, INSTALL_KUBELET, DOWNGRADE = APT.install(), APT.install(RESTART_KUBELET), APT.install(older=True)
