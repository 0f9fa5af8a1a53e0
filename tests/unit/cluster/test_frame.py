"""Pieces that the scripts for hosts are made of."""

import subprocess

import pytest

from tests.fakes import scripts


@pytest.mark.parametrize(("address", "server"), [("10.0.0.1", "10.0.0.1"), ("fd00::1", "[fd00::1]")])
def test_a_hosts_own_api_server_is_asked_by_an_address_that_may_be_ipv6(address, server):
    manifest = f'sed() {{ case "$2" in *advertise*) echo {address} ;; esac; }}\nkubectl() {{ echo "$2"; }}\n'

    script = f"{manifest}{scripts.whole('cluster/facts/own_api.sh')}own_api get nodes"
    asked = subprocess.run(["sh", "-c", script], capture_output=True, text=True, check=True)

    assert asked.stdout == f"--server=https://{server}:6443\n"
