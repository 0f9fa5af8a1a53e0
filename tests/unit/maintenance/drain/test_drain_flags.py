"""The flags of drains reach the plans of all commands that drain nodes."""

import msgspec
import pytest

from orchestrator.cli.drain_flags import DrainFlags, drain_params
from orchestrator.commands.upgrade.rollback.plan import RollbackRequest, rollback
from orchestrator.errors import BadUsage
from orchestrator.kube.versions import parse
from orchestrator.maintenance.drain.plan import drain
from orchestrator.maintenance.nodes.membership.remove.plan import RemoveRequest, RemoveTarget, remove
from orchestrator.maintenance.nodes.updates.options import SystemOptions
from orchestrator.maintenance.nodes.updates.plan import HostTask, build_plan

PLANNERS = {
    "drain": lambda flags: drain(["n1"], owner="ann", reason="", flags=flags, timeout_s=60.0),
    "reboot": lambda flags: build_plan([HostTask("n1", reboot=True)], (), SystemOptions("os-1", "ann", flags, 60.0)),
    "remove": lambda flags: remove("remove-1", [RemoveTarget("n1")], RemoveRequest("ann", flags, 60.0)),
    "rollback": lambda flags: rollback(
        "n1", parse("1.36.3"), None,
        RollbackRequest("back-1", "ann", ("n1",), flags, 60.0,
                        etcd_data_copy="", takes_snapshot=False, etcd_version="", updates_kubeadm_config=False),
    ),
}  # fmt: skip


@pytest.mark.parametrize("command", PLANNERS)
def test_jobs_are_waited_for_between_the_cordon_and_the_drain_with_a_time_of_their_own(command):
    flags = drain_params(DrainFlags(wait_for_jobs="2h"))

    cordon, wait, drained, *_ = (s for s in PLANNERS[command](flags).steps() if s.action.startswith("node."))

    assert (cordon.action, wait.action, drained.action) == ("node.cordon", "node.wait_for_jobs", "node.drain")
    assert (wait.params.cordon, wait.timeout_s, drained.timeout_s) == (cordon.id, 7200.0, 60.0)


def test_flags_that_are_not_given_leave_no_trace_in_a_plan():
    stored = msgspec.to_builtins(drain_params(DrainFlags()))

    assert not {"wait_for_jobs_s", "evict_last", "eviction_requests"} & stored.keys()


@pytest.mark.parametrize(
    ("accept", "despite", "stored"),
    [
        (["ApplicationsAtRisk=shop/db"], None, ("shop/db",)),
        (None, ["shop/db,never", "lost"], ("shop/db", "never", "lost")),
        (["ApplicationsAtRisk=blocked"], None, ("never",)),
        (["applications-at-risk=data-loss"], ["lost"], ("lost",)),
        (["ApplicationsAtRisk=never"], ["shop/db"], ("shop/db", "never")),
        (["ApplicationsAtRisk"], None, ("never", "lost")),
        (["DiskSpace"], None, ()),
    ],
)
def test_accept_and_despite_store_the_released_values(accept, despite, stored):
    assert drain_params(DrainFlags(accept=accept, despite=despite)).accepted_risks == stored


@pytest.mark.parametrize("subject", ["db", "downtime", "shop/db/0"])
def test_a_subject_must_be_a_workload_or_a_verdict_that_blocks(subject):
    with pytest.raises(BadUsage, match=subject):
        drain_params(DrainFlags(accept=[f"ApplicationsAtRisk={subject}"]))


def test_a_comma_does_not_split_a_selector_of_evict_last():
    flags = drain_params(DrainFlags(evict_last=["app=db,role=primary", "tier in (a,b)"]))

    assert flags.evict_last == ("app=db,role=primary", "tier in (a,b)")
