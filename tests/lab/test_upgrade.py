"""One whole upgrade of real nodes: what clients saw during it, and what is on the hosts afterwards."""

import time
from itertools import pairwise
from types import SimpleNamespace

import pytest

from lab import progress
from lab.upgrades import application
from lab.upgrades.askers import ServiceClient
from lab.upgrades.budgets import BudgetWatch
from orchestrator.engine import journal
from orchestrator.maintenance.snapshot_format.snapshot import is_intact
from tests.lab.real import since
from tests.lab.upgrading import (
    APPLY,
    COMPONENTS,
    NEW,
    OLD,
    RETRY_TIMEOUT_S,
    as_wanted,
    events_in,
    own_cluster,
)

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]
NAME = "uf-whole"
PLAN = ("upgrade", "plan", "--to", "1.34", "--ssh")


@pytest.fixture(scope="module")
def story(tmp_path_factory):
    """An upgrade with two workers is planned, applied under load, and repeated. The exercises have one worker."""
    told = SimpleNamespace()
    with own_cluster(NAME, tmp_path_factory.mktemp("upgrade")) as site:
        told.site, run = site, site.command
        told.app = application.deploy(site.access)
        told.before = {node: site.host(node) for node in site.nodes}
        told.shown = run(*PLAN).stdout
        told.too_early = run(*APPLY, "--nodes", site.workers[0], code=20)
        told.plan = run.json(*PLAN)
        told.planned = {node: site.host(node) for node in site.nodes}, site.kubelets()
        with ServiceClient(site.access, told.app) as client, BudgetWatch(site.access) as watch:
            began = time.monotonic()
            told.apply = run(*APPLY, timeout_s=RETRY_TIMEOUT_S)
            told.took_s = since(began)
            told.answers, told.held = client.stop(), watch.stop()
        progress.say(f"{told.took_s} s; application: {told.answers}; nodes out of service: {out(told)}")
        told.after = {node: site.host(node) for node in site.nodes}
        told.running, told.kubelets = site.running(), site.kubelets()
        told.again = run(*APPLY)
        told.addresses = {
            node["metadata"]["name"]: {address["address"] for address in node["status"]["addresses"]}
            for node in site.real.read("nodes")["items"]
        }
        told.known = [journal.read(place).meta["hosts"] for place in run.runs.iterdir()]
        yield told


def out(told):
    """Node -> seconds for which it was cordoned."""
    return {node: round(told.held.out_of_service_s(node), 1) for node in told.site.nodes}


def test_the_plan_shows_every_node_and_no_error(story):
    shown, site = story.shown, story.site

    assert all(f"v{version}" in shown for version in (OLD, NEW))
    assert all(node in shown for node in site.nodes)
    assert [finding for finding in story.plan["findings"] if finding["severity"] == "error"] == []
    assert [step["node"] for step in story.plan["steps"] if step["action"] == "kubeadm.upgrade"] == site.nodes
    assert [hop["to"] for hop in story.plan["hops"]] == [f"v{NEW}"]


def test_a_worker_is_not_upgraded_before_its_control_plane(story):
    assert "SkewOnTheWay" in story.too_early.stderr


def test_planning_and_refusing_change_nothing(story):
    hosts, kubelets = story.planned

    assert story.before == {node: as_wanted(OLD, moved=False) for node in story.site.nodes}
    assert hosts == story.before
    assert kubelets == dict.fromkeys(story.site.nodes, (f"v{OLD}", False))


def test_application_clients_see_no_failures(story):
    assert story.answers.asked > 5 * story.took_s
    assert story.answers.failures == (), str(story.answers)
    assert story.held.shortages == ()


def test_every_node_is_upgraded_and_schedulable(story):
    assert story.kubelets == dict.fromkeys(story.site.nodes, (f"v{NEW}", False))
    assert {name: story.running[name] for name in COMPONENTS} == dict.fromkeys(COMPONENTS, f"v{NEW}")


def test_each_node_was_out_of_service_once_and_one_after_another(story):
    cordons = story.held.cordons

    assert [each.node for each in cordons] == story.site.nodes
    assert all(before.until <= after.since for before, after in pairwise(cordons))


def test_hosts_are_in_the_expected_state_without_leftovers(story):
    assert story.after == {node: as_wanted() for node in story.site.nodes}


def test_etcd_snapshot_was_taken_before_the_upgrade(story):
    kept = story.site.command.home / "state" / "orchestrator" / "snapshots"
    (snapshot,) = kept.glob("*.db")
    (listed,) = story.site.command.json("etcd", "list")["snapshots"]

    assert is_intact(snapshot)
    (place,) = listed["places"]
    assert (listed["reason"], place["url"], place["wrong"]) == ("pre-upgrade", str(kept), "")
    assert place["verified"]


def test_second_upgrade_has_nothing_to_do(story):
    assert "Nothing to do" in story.again.stderr
    assert events_in(story.again.stderr) == []


def test_run_records_the_host_addresses(story):
    [known] = story.known

    assert known.keys() == story.addresses.keys()
    assert all(address in story.addresses[node] for node, (address, _) in known.items())
