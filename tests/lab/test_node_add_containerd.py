"""`node add` on a real host whose containerd reads its settings from another place, as on Flatcar."""

import pytest

from lab.state import Shape
from tests.lab.upgrading import machine, own_cluster

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]
#: Source: the unit in Flatcar's containerd system extension. With these settings, no kubelet could work.
LIKE_FLATCAR = r"""
set -e
{ apt-get update -q && DEBIAN_FRONTEND=noninteractive apt-get install -y -q containerd; } >&2
mkdir -p /usr/share/containerd /etc/systemd/system/containerd.service.d
echo 'disabled_plugins = ["cri"]' > /usr/share/containerd/config.toml
cat > /etc/systemd/system/containerd.service.d/10-flatcar.conf <<'END'
[Service]
Environment=CONTAINERD_CONFIG=/usr/share/containerd/config.toml
ExecStart=
ExecStart=/usr/bin/containerd --config ${CONTAINERD_CONFIG}
END
systemctl daemon-reload
systemctl restart containerd
"""
COMMAND_LINE = r"tr '\0' ' ' < /proc/$(systemctl show containerd -p MainPID --value)/cmdline"


def test_containerd_of_a_new_node_reads_the_clusters_settings_and_the_node_can_be_removed(tmp_path):
    with (
        own_cluster("flatcar", tmp_path, shape=Shape(1, 0)) as site,
        machine("flatcar-new", site.real.cluster, site.command) as host,
    ):
        site.real.ssh(host, LIKE_FLATCAR)

        site.command("node", "add", host, "--role", "worker", "--accept", "SystemVerification")
        ready, containerd = site.real.ready(host), site.real.ssh(host, COMMAND_LINE)
        site.command("node", "remove", host, "--yes")

        assert ready == "True"
        assert containerd.split() == ["/usr/bin/containerd", "--config", "/etc/containerd/config.toml"]
        assert site.real.attempt("get", "node", host).returncode
