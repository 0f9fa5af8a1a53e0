"""The hint for containerd 1.x."""

import json
from dataclasses import replace

import pytest

from orchestrator.cluster.facts import queries
from orchestrator.cluster.facts.host import parse_host
from tests.fakes.shellhost import ShellHost
from tests.fakes.simulation import Simulation, kubeadm_cluster
from tests.fakes.site_incidents import cordoned

pytestmark = pytest.mark.slow


def test_hint_upgrades_the_installed_package_on_drained_nodes(tmp_path, monkeypatch):
    site = kubeadm_cluster()
    for name, machine in site.machines.items():
        site.nodes[name] = replace(site.nodes[name], container_runtime="containerd://1.7.24")
        machine.system.installed["containerd"] = "1.7.24"
        machine.system.offered["containerd"] = "2.1.4"
    cluster = Simulation(site, tmp_path, monkeypatch)
    findings = json.loads(cluster.run("upgrade plan --to 1.37 --no-try-data -o json").out)["findings"]
    [hint] = {each["remedy"] for each in findings if each["check"] == "Containerd"}
    command = hint.partition("orchestrator ")[2]

    cluster.run(f"{command} --yes")

    assert command == "os-upgrade --all --packages containerd"
    assert {machine.system.installed["containerd"] for machine in site.machines.values()} == {"2.1.4"}
    assert cordoned(site) == ["node-1", "cp-1"]


@pytest.mark.parametrize(
    ("program", "code", "package"),
    [
        ("dpkg-query", '[ "$1" != -S ] || echo "containerd.io: $2"', "containerd.io"),
        ("rpm", '[ "$1" = -qf ] && printf containerd', "containerd"),
        ("rpm", "echo 'file is not owned by any package'; exit 1", ""),
    ],
)
def test_host_reports_the_package_of_the_running_binary(tmp_path, program, code, package):
    host = ShellHost(tmp_path)
    host.start("/usr/bin/containerd")
    host.program(program, code)

    assert parse_host("node-1", host.ask("node-1", queries.EXAMINE)).containerd_package == package
