"""The scripts and queries of hosts with apt, as the steps put them together."""

from orchestrator.commands.upgrade.rollback.steps import DOWNGRADE_AND_RESTART
from orchestrator.commands.upgrade.steps import INSTALL_RESTART_AND_CLOSE
from orchestrator.maintenance.kubeadm.packages import sources
from orchestrator.maintenance.kubeadm.packages.sources import APT
from tests.fakes.shellhost import ShellHost

OFFERS, PREFLIGHT = APT.offers, APT.preflight
PREFETCH, SET_REPOSITORY, INSTALL = APT.script("prefetch"), APT.script("repository"), APT.install_script()
INSTALL_AND_RESTART, INSTALL_KUBELET = (
    APT.install_script(sources.INSTALL_AND_RESTART),
    APT.install_script(INSTALL_RESTART_AND_CLOSE),
)
DOWNGRADE = APT.install_script(DOWNGRADE_AND_RESTART)
#: A fake apt-get for which the packages are not downloaded yet.
NOT_FETCHED = """case "$*" in *" --print-uris "*) echo "'http://a/kubelet.deb' kubelet.deb 9"; exit ;; esac
"""


def host_with_fake_apt(root):
    """Return a host whose apt, systemd and kubeadm only record their arguments."""
    host = ShellHost(root, "apt-mark", "dpkg", "systemctl", "kubeadm", "dpkg-deb", "ctr", "apt-cache")
    host.program("apt-get", NOT_FETCHED)
    return host
