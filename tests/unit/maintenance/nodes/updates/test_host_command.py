"""The checks of `node run --kubelet-version`, and the place of `--prepare` in the plan."""

import pytest

from orchestrator.kube.model import Node
from orchestrator.kube.versions import parse
from orchestrator.maintenance.etcd.members import EtcdFacts, MemberStatus
from orchestrator.maintenance.nodes.updates.facts import HostUpdates
from orchestrator.maintenance.nodes.updates.host_command import (
    HostCommand,
    api_findings,
    etcd_findings,
    is_minor_upgrade,
)
from orchestrator.maintenance.nodes.updates.host_needs import decide_reboot
from orchestrator.maintenance.nodes.updates.options import HostOptions, RebootPolicy, SystemOptions
from orchestrator.maintenance.nodes.updates.plan import HostTask, build_plan
from tests.fakes.world import FLAGS


def server(version):
    return Node("cp", "", "", unschedulable=False, ready=True, kubelet_version=version)


@pytest.mark.parametrize(("current", "expected"), [("v1.33.7+k3s1", True), ("v1.34.1", False), ("", False)])
def test_only_a_later_minor_version_is_a_minor_upgrade(current, expected):
    assert is_minor_upgrade(parse("1.34.3"), [server(current)]) is expected


@pytest.mark.parametrize(
    ("requested", "checks"),
    [(None, ["ApisUnread"]), (["a/v1beta1/b@1.37"], ["RemovedApis"]), (["a/v1beta1/b@1.38", "/v1/endpoints@"], [])],
)
def test_only_apis_that_the_version_removes_are_reported(requested, checks):
    assert [each.check for each in api_findings(parse("1.37.2"), requested)] == checks


def test_requests_of_the_control_plane_itself_are_not_reported():
    assert list(api_findings(parse("1.25.3"), ["policy/v1beta1/podsecuritypolicies@1.25"])) == []


@pytest.mark.parametrize(
    ("current", "wanted", "members", "checks"),
    [
        ("v1.33.7+k3s1", "1.34.3", ["3.5.26", "3.5.21"], ["EtcdVersion"]),
        ("v1.33.7+rke2r1", "1.34.3", ["3.5.21"], ["EtcdVersion"]),
        ("v1.33.8+k3s1", "1.34.3", ["3.5.26", "3.6.7"], []),
        ("v1.33.7+k3s1", "1.34.3", [], []),
        ("v1.32.7+k3s1", "1.33.8", ["3.5.21"], []),
        ("v1.33.7", "1.34.3", ["3.5.21"], []),
    ],
)
def test_embedded_etcd_must_be_patched_before_3_6(current, wanted, members, checks):
    etcd = EtcdFacts(statuses=tuple(MemberStatus("", number, version) for number, version in enumerate(members)))

    assert [each.check for each in etcd_findings(parse(wanted), [server(current)], etcd)] == checks


def test_all_hosts_are_prepared_before_the_canary_is_drained():
    command = HostCommand(("go",), 60.0, prepare=("get",))
    hosts = [HostTask(name, reboot=False, restarts_node_services=True, command=command) for name in ("n1", "n2")]

    plan = build_plan(hosts, (), SystemOptions("plan", "ann", FLAGS, None, canary=1))

    first = {lane.node: [step.action for step in lane.steps] for lane in plan.waves[0].lanes}
    assert first == {name: ["command.send", "command.prepare"] for name in ("n1", "n2")}


def test_node_that_is_already_upgraded_needs_no_reboot():
    options = HostOptions(policy=RebootPolicy.ALWAYS, command=HostCommand(("./go.sh",), 60.0))

    assert decide_reboot(HostUpdates(system=""), options, runs_command=False) is False
    assert decide_reboot(HostUpdates(system=""), options, runs_command=True) is True
