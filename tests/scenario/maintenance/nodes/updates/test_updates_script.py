"""Which updates need a drain: the real script."""

import pytest

from orchestrator.cluster.facts.sections import sections
from orchestrator.maintenance.nodes.updates.facts import UPDATES
from tests.fakes.shellhost import ShellHost


@pytest.mark.parametrize("active", ["iscsid", "keepalived", "haproxy"])
def test_restart_of_a_storage_or_load_balancer_service_counts_if_it_runs(tmp_path, active):
    host = ShellHost(tmp_path, "apt-get", "apt-cache", "dpkg", "dpkg-query")
    host.write("/etc/os-release", "ID=debian\n")
    host.write("/var/lib/dpkg/status", "Package: bash\n")
    host.program("systemctl", f'case "$*" in *{active}.service*) echo "{active}.service loaded active" ;; esac')
    for name in ("iscsid", "keepalived", "haproxy"):
        host.write(f"/var/lib/dpkg/info/{name}.postinst", f"deb-systemd-invoke restart '{name}.service'\n")

    assert sections(host.ask("n1", UPDATES, "all", "", "")).text("restarts") == active
