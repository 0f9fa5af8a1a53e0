"""What `os-upgrade` and `reboot` find out and refuse before anything is changed."""

from dataclasses import replace

import pytest

from orchestrator.cluster.connection import DryRun
from orchestrator.cluster.facts.layout import LAYOUT
from orchestrator.cluster.facts.reboot import BOOT_ID
from orchestrator.errors import HostUnreachable, Refused
from orchestrator.maintenance.nodes.updates.command import prepare, read_work
from orchestrator.maintenance.nodes.updates.facts import UPDATES, UpdateSelection
from orchestrator.maintenance.nodes.updates.options import HostOptions, RebootPolicy, SystemOptions
from orchestrator.maintenance.nodes.updates.output import USUAL_DOWNTIME, text
from orchestrator.maintenance.nodes.updates.package_steps import read_updates
from orchestrator.maintenance.preflight import refuse_unaccepted
from tests.fakes.refusals import refused_by
from tests.fakes.site_world import Desk
from tests.fakes.world import FLAGS


def ready(desk, *nodes, policy=RebootPolicy.ALWAYS, here=(), **how):
    """As `orchestrator reboot` prepares it; `here` are the nodes that this machine is."""
    options = SystemOptions(
        name="reboot-1",
        owner="ann@laptop",
        drain_params=FLAGS,
        drain_timeout_s=None,
        kind="reboot",
        nodes=nodes,
        host_options=HostOptions(policy=policy, is_local=lambda node: node.name in here),
        **how,
    )
    return prepare(desk.app, options, desk.said.append)


def refuse(prepared):
    refuse_unaccepted(prepared.findings, (), "the reboot")


def test_if_required_reboots_only_hosts_that_need_it(tmp_path):
    desk = Desk(tmp_path)
    desk.site.machines["node-2"].needs_reboot = True

    prepared = ready(desk, "cp-1", "node-1", "node-2", policy=RebootPolicy.IF_REQUIRED)

    assert prepared.plan.nodes() == ("node-2",)


def test_unknown_reboot_status_is_refused(tmp_path):
    desk = Desk(tmp_path)
    desk.site.machines["node-1"].needs_reboot = None

    with refused_by("RebootUnknown", match="node-1") as caught:
        refuse(ready(desk, "node-1", policy=RebootPolicy.IF_REQUIRED))

    assert "orchestrator reboot node-1" in caught.text


def test_the_machine_that_the_command_runs_on_is_not_rebooted(tmp_path):
    desk = Desk(tmp_path)

    with refused_by("CannotReboot", match="node-1") as caught:
        refuse(ready(desk, "node-1", "node-2", here=["node-1"]))

    assert "--skip-node node-1" in caught.text


def test_step_that_reads_the_updates_of_a_new_machine_refuses_like_the_preflight(tmp_path):
    desk = Desk(tmp_path)
    desk.site.machines["node-1"].answers[UPDATES] = lambda *_: "@@system apt\n Debian\n@@unmarked\n"

    with pytest.raises(Refused, match=r"node-1: .*security") as caught:
        read_updates(desk.app.reader, "node-1", UpdateSelection(("security",)))

    assert caught.value.with_flags == ("--packages all",)


def as_container(machine, *, own_boot_id):
    machine.answers[LAYOUT] = lambda: "@@container\n docker\n"
    machine.answers[BOOT_ID] = lambda: "@@mounted\n" if own_boot_id else ""


@pytest.mark.parametrize("here", [(), ("node-1",)], ids=["Docker Desktop", "Linux"])
@pytest.mark.parametrize(("policy", "needs_reboot"), [(RebootPolicy.ALWAYS, False), (RebootPolicy.IF_REQUIRED, None)])
def test_container_whose_boot_id_cannot_change_is_not_rebooted(tmp_path, here, policy, needs_reboot):
    desk = Desk(tmp_path)
    as_container(desk.site.machines["node-1"], own_boot_id=False)
    desk.site.machines["node-1"].needs_reboot = needs_reboot

    with refused_by("CannotReboot", match=r"node-1.*container"):
        refuse(ready(desk, "node-1", "node-2", policy=policy, here=here))


def test_container_with_its_own_boot_id_is_rebooted(tmp_path):
    desk = Desk(tmp_path)
    as_container(desk.site.machines["node-1"], own_boot_id=True)

    assert "system.reboot" in {step.action for step in ready(desk, "node-1").plan.steps()}


def test_os_upgrade_of_such_a_container_offers_to_continue_without_a_reboot(tmp_path):
    desk = Desk(tmp_path)
    as_container(desk.site.machines["node-1"], own_boot_id=False)
    reader, options = desk.app.reader, HostOptions(selection=UpdateSelection(), policy=RebootPolicy.ALWAYS)

    with refused_by("CannotReboot") as caught:
        read_work(reader, [reader.node("node-1")], options, ("cp-1",), ())

    assert caught.with_flags == ("--reboot", "never")


@pytest.mark.parametrize(("last_s", "duration"), [(None, USUAL_DOWNTIME), (48.2, "48s")])
def test_downtime_of_a_single_control_plane_node_uses_its_last_reboot(tmp_path, last_s, duration):
    prepared = ready(Desk(tmp_path), "cp-1", "node-1")

    downtime = text(prepared.work, {("system.reboot", "cp-1"): last_s}).splitlines()[-1]

    assert "cp-1" in downtime
    assert duration in downtime


def test_each_of_two_control_plane_nodes_causes_downtime(tmp_path):
    assert ready(Desk(tmp_path, planes=2), "cp-1", "cp-2", "node-1").work.api_downtime_nodes == ("cp-1", "cp-2")


def test_three_control_plane_nodes_have_no_downtime(tmp_path):
    prepared = ready(Desk(tmp_path, planes=3), "cp-1", "cp-2", "cp-3")

    assert prepared.work.api_downtime_nodes == ()
    assert [wave.lanes[0].node for wave in prepared.plan.waves] == ["cp-2", "cp-3", "cp-1"]


def test_all_at_once_reboots_workers_together_and_ignores_pdbs(tmp_path):
    prepared = ready(Desk(tmp_path, workers=3), "node-1", "node-2", "node-3", strategy="all-at-once")

    assert [len(wave.lanes) for wave in prepared.plan.waves] == [3]
    assert all(step.params.disable_eviction for step in prepared.plan.steps() if step.action == "node.drain")


def test_the_choice_of_a_strategy_is_explained(tmp_path):
    prepared = ready(Desk(tmp_path), "node-1", strategy="auto")

    assert prepared.strategy == "rolling"
    assert prepared.strategy_reason


# ---- pre-reboot checks, and other activity on the hosts -------------------------------------------------------------

FORGOTTEN = "@@services\n Id=kubelet.service\n UnitFileState=disabled\n"
LOCKED = "@@lock /var/lib/dpkg/lock 812\n apt-get upgrade\n"


def checks(prepared):
    return [(finding.where, finding.check) for finding in prepared.findings]


def test_hosts_that_would_not_come_back_are_all_reported_before_the_first_cordon(tmp_path):
    desk = Desk(tmp_path)
    for name in ("node-1", "node-2"):
        desk.site.machines[name].readiness = (FORGOTTEN, float("inf"))

    assert checks(ready(desk, "cp-1", "node-1", "node-2")) == [("node-1", "NotEnabled"), ("node-2", "NotEnabled")]


def test_a_host_with_nothing_to_do_is_not_checked(tmp_path):
    desk = Desk(tmp_path)
    desk.site.machines["node-1"].readiness = (FORGOTTEN, float("inf"))

    assert checks(ready(desk, "node-1", policy=RebootPolicy.IF_REQUIRED)) == []


@pytest.mark.parametrize(("for_s", "left"), [(60.0, []), (3600.0, [("node-1", "PackageLock")])])
def test_package_lock_is_waited_for_up_to_five_minutes(tmp_path, for_s, left):
    desk = Desk(tmp_path)
    began = desk.clock.wall()
    desk.site.machines["node-1"].readiness = (LOCKED, began + for_s)

    found = ready(desk, "node-1", "node-2")

    assert checks(found) == left
    assert min(for_s, 300) <= desk.clock.wall() - began < 320
    assert ["node-1" in line and "812" in line for line in desk.said[1:]] == [True]


@pytest.mark.parametrize("how", ["dry run", "accepted"])
def test_package_lock_is_not_waited_for_in_a_dry_run_or_if_accepted(tmp_path, how):
    desk = Desk(tmp_path)
    desk.app.settings = replace(desk.app.settings, dry_run=DryRun.CLIENT if how == "dry run" else DryRun.NONE)
    desk.site.machines["node-1"].readiness = (LOCKED, float("inf"))
    began = desk.clock.wall()

    found = ready(desk, "node-1", accept=("PackageLock",) if how == "accepted" else ())

    assert checks(found) == [("node-1", "PackageLock")]
    assert desk.clock.wall() == began


def test_unreachable_host_is_an_error(tmp_path):
    desk = Desk(tmp_path)
    desk.site.machines["node-1"].cut = True

    with pytest.raises(HostUnreachable):
        ready(desk, "node-1", "node-2")
