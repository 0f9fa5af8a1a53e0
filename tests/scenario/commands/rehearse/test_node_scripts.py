"""What a rehearsal does on the nodes of its copy: the real scripts."""

import pytest

from tests.fakes import scripts
from tests.fakes.shellhost import ShellHost


def test_packages_of_the_version_are_installed_and_held_before_the_kubelet_restarts(tmp_path):
    host = ShellHost(tmp_path, "apt-get", "apt-mark", "systemctl")
    host.program("/usr/lib/apt/apt-helper", 'echo key > "$3"')
    sources = host.write("/etc/apt/sources.list.d/kubernetes.list")

    host.do(scripts.whole("commands/rehearse/install_kubernetes.sh"), "https://mirror.test/v1.36/", "1.36.3")

    assert sources.read_text() == "deb [signed-by=/etc/apt/keyrings/rehearsal.asc] https://mirror.test/v1.36/ /\n"
    assert host.calls("apt-get")[-1].endswith(" kubeadm=1.36.3-* kubelet=1.36.3-* kubectl=1.36.3-*")
    assert [call.split()[1] for call in host.calls()[-3:]] == ["hold", "daemon-reload", "restart"]


@pytest.mark.parametrize(("verb", "command"), [("apply", "apply v1.36.3 --yes --force"), ("node", "node")])
def test_control_plane_is_brought_to_the_version_of_production(tmp_path, verb, command):
    host = ShellHost(tmp_path, "kubeadm")

    host.do(scripts.whole("commands/rehearse/match_version.sh"), verb, "v1.36.3")

    assert host.calls()[0].startswith(f"kubeadm upgrade {command} --ignore")
