"""What a probe tries, and what it requires."""

import pytest

from orchestrator.kube.model import DnsService, Pod, ProbeService
from orchestrator.maintenance.health.probe.facts import (
    DNS,
    MOUNT,
    MTU_IN,
    MTU_OUT,
    NODE_PORT,
    RECORD,
    START,
    UDP,
    UPSTREAM,
    ProbeResult,
    fail_alike,
    inbound_checks,
    network_requests,
    nodes_to_retry,
    parse_network,
    parse_packets,
    required_checks,
    why_checks_are_skipped,
)

SERVER = Pod("kube-system", "dns", "", "n2", "Running", ready=True, endpoints=(("198.19.0.2", 53), ("fd00::2", 53)))
SERVICE = ProbeService("probe", ("198.19.128.9", "fd01::9"))
DUAL_STACK = list(network_requests("n1", DnsService({}, 5353), [SERVER], SERVICE))


def test_each_ip_family_is_tried():
    assert [request.arguments for request in DUAL_STACK if "IPv6" in request.check] == [
        ("tcp", "fd00::2", "5353"),
        ("dns", "fd00::2", "5353"),
        ("large", "fd00::2", "5353"),
        ("tcp", "fd01::9", "53"),
    ]


def test_pod_on_the_same_node_proves_no_route():
    assert [request.check for request in network_requests("n2", DnsService({}), [SERVER], None)] == [DNS, UPSTREAM]


def test_request_without_a_result_has_failed():
    answer = "".join(f"@@request {number}\n \n" for number in range(len(DUAL_STACK) - 1))

    assert parse_network(DUAL_STACK, answer).failed == {RECORD: "no result"}
    assert parse_network(DUAL_STACK[:-1], answer).problem == ""


def test_namespace_that_cannot_be_entered_is_not_checked():
    assert parse_network(DUAL_STACK, "@@impossible\n denied\n") == ProbeResult(passed=(START,), not_checked="denied")


@pytest.mark.parametrize(
    ("node", "required"), [("a", {START, DNS, UDP}), ("b", {START, UDP}), ("new", {START, UDP}), ("c", set())]
)
def test_only_what_passed_before_is_required(node, required):
    before = {
        "a": ProbeResult(passed=(START, DNS, UDP)),
        "b": ProbeResult(passed=(START,), failed={DNS: "no"}),
        "c": ProbeResult(not_checked="full"),
    }

    assert required_checks(before, node) == required


def test_missing_internet_access_is_not_worth_a_line():
    assert why_checks_are_skipped(ProbeResult(failed={UPSTREAM: "SERVFAIL"})) == ""
    assert "SERVFAIL" in why_checks_are_skipped(ProbeResult(failed={DNS: "SERVFAIL"}))


def test_baseline_is_only_repeated_where_a_failure_may_be_chance():
    good, bad = ProbeResult(passed=("DNS",)), ProbeResult(failed={"DNS": "no response"})

    assert nodes_to_retry({"a": good, "b": bad}) == nodes_to_retry({"b": bad}) == {"b"}
    assert nodes_to_retry({"a": bad, "b": bad}) == set()


def test_every_dns_server_must_know_the_new_service():
    requests = [
        each for each in network_requests("n1", DnsService({}), [SERVER, SERVER], SERVICE) if each.check == RECORD
    ]

    assert parse_network(requests, "@@request 0\n NXDOMAIN\n@@request 1\n \n").failed == {RECORD: "NXDOMAIN"}


@pytest.mark.parametrize(("node", "required"), [("b", {START}), ("new", {START, MOUNT, MTU_OUT})])
def test_checks_that_need_a_baseline_are_only_inferred_for_a_new_node(node, required):
    before = {"a": ProbeResult(passed=(START, MOUNT, MTU_OUT, NODE_PORT)), "b": ProbeResult(passed=(START,))}

    assert required_checks(before, node) == required


def test_full_size_packet_goes_to_one_address_of_each_family():
    answer = "@@mtu\n 1450\n@@addresses\n 198.19.0.9\n 198.19.0.10\n fd00::9\n"

    assert inbound_checks(answer) == ("1450", {MTU_IN: "198.19.0.9", f"{MTU_IN} (IPv6)": "fd00::9"})
    assert inbound_checks("@@impossible\n denied\n") == ("", {})


@pytest.mark.parametrize(
    ("answer", "result"),
    [
        ("@@packet fd00::9\n \n", ProbeResult(passed=(MTU_IN,))),
        ("@@packet fd00::9\n lost\n", ProbeResult(failed={MTU_IN: "from cp: lost"})),
        ("@@packet fd00::9\n unreachable\n", ProbeResult()),
        ("", ProbeResult()),
    ],
)
def test_pod_that_the_host_cannot_reach_at_all_says_nothing_about_the_mtu(answer, result):
    assert parse_packets({MTU_IN: "fd00::9"}, "cp", answer) == result


def test_failures_are_alike_apart_from_addresses_and_names():
    first, second, other = (
        ProbeResult(failed={START: error})
        for error in (
            "orchestrator-probe-bcdfg: 198.19.0.1 is taken",
            "orchestrator-probe-x7k2p: 198.19.1.1 is taken",
            "no disk",
        )
    )

    assert fail_alike([first, second])
    assert not any(map(fail_alike, ([first], [first, other], [ProbeResult(), ProbeResult()])))


def test_wrong_mtu_is_reported_instead_of_the_stale_rules_that_it_causes():
    assert ProbeResult(failed={"new Service": "no response", MTU_IN: "lost"}).first_failed == MTU_IN
