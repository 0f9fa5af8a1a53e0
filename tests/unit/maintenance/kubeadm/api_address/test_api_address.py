"""Who holds the API's address, what the confirmation says about it, and the steps that move it."""

import json

import pytest

from orchestrator.cluster.facts.manifest import Manifest
from orchestrator.engine.plan import PlanBuilder
from orchestrator.errors import FactUnreadable
from orchestrator.maintenance.drain.rules.params import DrainParams
from orchestrator.maintenance.kubeadm.api_address import plan
from orchestrator.maintenance.kubeadm.api_address.facts import (
    KEEPALIVED_POD,
    ApiAddress,
    find_api_address,
    kube_vip_interface,
    parse_addresses,
)
from orchestrator.maintenance.kubeadm.api_address.output import describe
from orchestrator.maintenance.nodes.membership.remove import plan as removal
from tests.fakes.services import section
from tests.fakes.world import FLAGS

VIP = "198.18.0.100"
CONFIGURED = section("keepalived-words", text=f"virtual_ipaddress\n{VIP}\n}}")
BOTH = {"cp-1": "keepalived", "cp-2": "keepalived"}


def host(*parts, has="198.18.0.11", resolves=VIP, url="https://api.example.org:6443"):
    endpoint = section("endpoint", url, "api.example.org", text=resolves)
    return parse_addresses("cp", "".join([endpoint, section("addresses", text=f"2: e inet {has}/24"), *parts, "@@end"]))


@pytest.mark.parametrize(
    ("parts", "manager"),
    [
        ((CONFIGURED, section("unit", text="active")), "keepalived"),
        ((CONFIGURED, section("timer")), "keepalived"),
        ((CONFIGURED, section("keepalived")), KEEPALIVED_POD),
        ((CONFIGURED,), None),
        ((section("kube-vip", text="address=api.example.org"),), "kube-vip"),
        ((section("kube-vip", text=f"vip_address=2001:db8::1,{VIP}"),), "kube-vip"),
        ((section("kube-vip", text="address=198.18.0.200"),), None),
    ],
)
def test_manager_is_the_running_program_that_has_the_address(parts, manager):
    assert host(*parts).manager_by_address.get(VIP) == manager


def test_incomplete_answer_is_an_error():
    with pytest.raises(FactUnreadable):
        parse_addresses("cp-1", "")


def test_port_defaults_to_that_of_https():
    assert host(url="https://api.example.org").endpoints == {VIP: 443}


def test_load_balancers_loopback_and_the_own_address_of_each_node_are_not_shared_addresses():
    own = {name: host(has=name, resolves=name) for name in ("198.18.0.11", "198.18.0.12")}

    assert find_api_address({"cp-1": host(), "cp-2": host()}) is None
    assert find_api_address(dict.fromkeys("ab", host(has="127.0.0.1", resolves="127.0.0.1"))) is None
    assert find_api_address(own) is None


def test_address_without_a_manager_has_a_holder_but_cannot_move():
    found = find_api_address({"cp-1": host(has=VIP), "cp-2": host()})

    assert (found.holders, found.can_hand_over("cp-1")) == (("cp-1",), False)
    assert plan.hand_over(PlanBuilder(), "cp-1", found) == plan.take_back(PlanBuilder(), "cp-1", found) == []


@pytest.mark.parametrize(
    "address",
    [
        ApiAddress(VIP, 6443, ("cp-1", "cp-2"), dict.fromkeys(BOTH, "kube-vip")),
        ApiAddress(VIP, 6443, ("cp-1",), dict.fromkeys(BOTH, KEEPALIVED_POD)),
    ],
)
def test_address_that_is_not_handed_over_is_announced_as_downtime(address):
    [line] = describe(address, ["cp-1"])

    assert line.startswith("API downtime:")


def test_undo_starts_keepalived_only_where_the_handover_began():
    address, build = ApiAddress(VIP, 6443, ("cp-1",), BOTH), PlanBuilder()
    for node in BOTH:
        build.wave([*plan.hand_over(build, node, address), *plan.take_back(build, node, address)])
    rolling, undo = build.plan("reboot", "reboot"), PlanBuilder()

    plan.undo(undo, rolling, {next(iter(rolling.steps())).id: {}})

    assert [(s.node, s.action) for s in undo.plan("release", "").steps()] == [("cp-1", "address.start_keepalived")]


@pytest.mark.parametrize(("ids", "irreversible"), [(("a1",), "remove.member"), ((), "remove.reset")])
def test_removal_disables_keepalived_only_after_the_first_irreversible_step(ids, irreversible):
    address = ApiAddress(VIP, 6443, ("cp-1",), BOTH, configured_nodes=tuple(BOTH))
    request = removal.RemoveRequest("ann", FLAGS, None, api_address=address)

    actions = [s.action for s in removal.remove("r", [removal.RemoveTarget("cp-1", member_ids=ids)], request).steps()]

    at = actions.index(irreversible)
    assert DrainParams.ACTION in actions[:at]
    assert actions[at - 1 : at + 2] == ["address.hand_over", irreversible, "address.disable_keepalived"]


@pytest.mark.parametrize(
    ("words", "blind"),
    [("weight=2", ("cp-1",)), ("weight=20", ()), ("weight=2 nopreempt", ()), ("weight=2 vrrp_script", ())],
)
def test_node_whose_failed_check_still_leaves_it_the_highest_priority_takes_the_address_blindly(words, blind):
    def keepalived(priority):
        text = f"vrrp_script {words} priority={priority} track_script }} virtual_ipaddress {VIP} }}"
        return host(section("keepalived-words", text=text), section("unit", text="active"))

    assert find_api_address({"cp-1": keepalived(110), "cp-2": keepalived(100)}).nodes_ignoring_api_health == blind


@pytest.mark.parametrize(("image", "interface"), [("ghcr.io/kube-vip/kube-vip:v1", "bond0"), ("haproxy", "")])
def test_only_kube_vip_needs_an_interface(image, interface):
    container = {"image": image, "env": [{"name": "vip_interface", "value": "bond0"}]}

    assert kube_vip_interface(Manifest("vip", json.dumps({"spec": {"containers": [container]}}))) == interface


def test_weighted_script_of_the_address_owner_has_no_effect():
    words = section("keepalived-words", text="vrrp_script\nweight=-200\npriority=255\nnopreempt\ntrack_script")

    assert host(words).priority.failing == 255


def test_load_balancer_keeps_the_address_unless_its_host_stops():
    parts = (CONFIGURED, section("unit", text="active"), section("balancer", text="*:6443"))
    address = find_api_address({"cp-1": host(*parts, has=VIP), "cp-2": host(*parts)})
    build = PlanBuilder()

    assert address.nodes_ignoring_api_health == ()
    assert plan.hand_over(build, "cp-1", address) == plan.take_back(build, "cp-1", address) == []
    assert plan.hand_over(build, "cp-2", address, leaving=["cp-2"])
    assert plan.hand_over(build, "cp-1", address, stops_host=True)
    assert plan.take_back(build, "cp-1", address)
