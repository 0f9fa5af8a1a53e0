"""Pieces that the scripts for hosts are made of."""

import pytest

from tests.fakes import scripts
from tests.fakes.shellhost import ShellHost
from tests.fakes.static_pods import static_pod


@pytest.mark.parametrize(("address", "server"), [("10.0.0.1", "10.0.0.1"), ("fd00::1", "[fd00::1]")])
def test_a_hosts_own_api_server_is_asked_by_an_address_that_may_be_ipv6(tmp_path, address, server):
    host = ShellHost(tmp_path, "kubectl")
    host.write("/etc/kubernetes/manifests/kube-apiserver.yaml", static_pod("server", f"--advertise-address={address}"))

    host.do(scripts.OWN_API)

    assert f" --server=https://{server}:6443 " in host.calls()[0]
