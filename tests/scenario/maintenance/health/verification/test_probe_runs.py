"""When probe pods are created, when they are not, and that none is left."""

import json

import pytest

from orchestrator.kube.model import Taint
from tests.fakes.crash import Crash, Death, Life
from tests.fakes.site_incidents import (
    after_the_reboot,
)
from tests.fakes.site_probes import leftovers

pytestmark = pytest.mark.slow
ONE = "reboot node-1 --yes"


def not_checked(cluster, line=ONE):
    return " ".join(json.loads(cluster.run(f"{line} -o json").out)["verification"]["notChecked"])


@pytest.mark.parametrize("request_", ["create_pod", "create_service"])
def test_run_continues_without_permission(cluster, site, request_):
    site.forbidden.add(request_)

    assert f"no permission for {request_}" in not_checked(cluster)


def test_check_that_failed_before_the_run_is_not_required(cluster, site):
    site.machines["node-1"].faults["udp"] = True

    assert "even before the run, a new pod cannot resolve names" in not_checked(cluster)


def test_restore_behind_a_network_policy_succeeds_and_says_so(cluster, site):
    site.add_policy("kube-system", {})
    for machine in site.machines.values():
        machine.faults["udp"] = True
    cluster.run("etcd backup")

    assert "network policy" in not_checked(cluster, "etcd restore last --yes")


def test_network_policy_is_no_excuse_for_what_works_on_other_nodes(cluster, site):
    site.add_policy("kube-system", {})
    site.machines["node-1"].faults["udp"] = True
    cluster.run("etcd backup")

    assert "node-1: a new pod cannot" in cluster.run("etcd restore last --yes", code=30).err


def test_brief_failure_in_the_baseline_turns_off_no_check(cluster, site):
    site.machines["node-1"].faults["udp"] = True
    site.after(1.8, site.machines["node-1"].faults.clear)

    assert not_checked(cluster) == ""


def test_failed_cleanup_is_only_a_warning(cluster, site):
    site.forbidden.add("delete_probes")

    assert "delete pods,services" in cluster.run(ONE).err


def test_node_is_probed_before_its_uncordon_if_all_nodes_have_its_taint(cluster, site):
    cluster.run("drain node-1 --ignore-daemonsets")
    cluster.run("uncordon node-1")
    for name in site.nodes:
        site.change_node(name, taints=(Taint(key="pool", value="", effect="NoSchedule"),))
    after_the_reboot(site, "node-1", lambda: site.machines["node-1"].faults.update(udp=True))

    assert "cannot resolve names" in cluster.run(ONE, code=30).err
    assert site.nodes["node-1"].unschedulable


def test_setting_turns_probes_off(cluster, site):
    cluster.use_settings("probe-pods: false\n")

    assert "probe-pods is off" in not_checked(cluster)
    assert not [change for change in site.changes if change[0].startswith("probe")]


def test_dry_run_lists_the_probe_and_creates_nothing(cluster, site):
    assert "probe pod" in cluster.run(f"{ONE} --dry-run", code=3).err
    assert site.changes == []


@pytest.mark.parametrize("time", [1, 2])
@pytest.mark.parametrize("line", ["resume last", "undo last --yes"])
def test_killed_probe_is_cleaned_up(cluster, site, line, time):
    cluster.kill(ONE, after="probe", time=time)
    assert len(leftovers(site)) == 2

    cluster.run(line)

    assert leftovers(site) == []


def test_leftover_probe_pod_blocks_no_drain(cluster):
    cluster.kill(ONE, after="probe")

    cluster.run("drain node-1 --ignore-daemonsets")


def test_node_that_dns_waits_for_is_probed_after_its_uncordon(cluster, site):
    dns = site.controller_of("kube-system", "Deployment", "coredns")
    dns.pod["node_selector"] = {"kubernetes.io/hostname": "cp-1"}
    site.restart_workload("kube-system", "Deployment", "coredns")
    after_the_reboot(site, "cp-1", lambda: site.machines["cp-1"].faults.update(udp=True))

    assert "cannot resolve names" in cluster.run("reboot cp-1 --yes", code=30).err
    assert not site.nodes["cp-1"].unschedulable


def test_undo_closes_a_run_that_got_no_further_than_its_baseline(cluster):
    with pytest.raises(Crash):
        cluster.run(ONE, life=Life(Death("write", 3, "after")))

    assert "cannot be reverted" not in cluster.run("undo last --yes").out
