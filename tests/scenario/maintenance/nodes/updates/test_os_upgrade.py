"""Updates of whole clusters in memory: packages, drains and reboots, undisturbed and killed anywhere."""

import re
from contextlib import suppress

import pytest

from orchestrator.cluster.client import FRESH_S
from orchestrator.errors import GoalNotReached, Refused
from orchestrator.maintenance.nodes.updates.command import HostWork, prepare
from orchestrator.maintenance.nodes.updates.facts import HostUpdates, UpdateSelection
from orchestrator.maintenance.nodes.updates.options import HostOptions, RebootPolicy, SystemOptions
from orchestrator.maintenance.nodes.updates.output import document, release_warnings, text
from orchestrator.maintenance.nodes.updates.plan import HostTask
from orchestrator.maintenance.rolling.provisioning import Machines
from tests.fakes.crash import Crash, Life
from tests.fakes.site_world import At, Desk
from tests.fakes.world import FLAGS
from tests.scenario.maintenance.kubeadm.packages.test_locations import program, put

VERSION = "1.36.3"


def desk_with(root, updates, **site):
    """A cluster whose hosts all have these updates."""
    desk = Desk(root, **site)
    for machine in desk.site.machines.values():
        machine.system.offered.update(updates)
    return desk


def prepared(desk, *nodes, policy=RebootPolicy.IF_REQUIRED, **how):
    """As `orchestrator os-upgrade` prepares it; of all nodes without names."""
    options = SystemOptions(
        name="os-1",
        owner="ann@laptop",
        drain_params=FLAGS,
        drain_timeout_s=600.0,
        kind="os-upgrade",
        nodes=nodes or tuple(desk.site.machines),
        host_options=HostOptions(selection=UpdateSelection(), policy=policy, is_local=lambda _: False),
        **how,
    )
    return prepare(desk.app, options, desk.said.append)


def update(desk, *nodes, **how):
    """Update the hosts; return their boots and the version of each package."""
    desk.world.start(prepared(desk, *nodes, **how).plan)
    return outcome(desk.world)


def outcome(world):
    machines = world.site.machines.values()
    return {machine.name: machine.boots for machine in machines}, [machine.system.newer() for machine in machines]


def test_the_next_node_is_not_touched_while_the_pods_of_the_first_have_no_network(tmp_path):
    desk = desk_with(tmp_path, {"curl": "8.1"})
    faults = desk.site.machines["node-1"].faults
    plan = prepared(desk, "node-1", "node-2", policy=RebootPolicy.ALWAYS).plan

    with pytest.raises(GoalNotReached, match="node-1"):
        desk.world.start(plan, life=At(("cordon", "node-1"), lambda: faults.update(network="routes")))
    stopped = outcome(desk.world)[0], desk.site.cordons()
    faults.clear()
    desk.world.resume()

    assert stopped == ({"cp-1": 1, "node-1": 2, "node-2": 1}, {"cp-1": None, "node-1": "ann@laptop", "node-2": None})
    assert outcome(desk.world)[0] == {"cp-1": 1, "node-1": 2, "node-2": 2}


def test_updates_that_disrupt_no_pod_are_installed_without_a_drain(tmp_path):
    desk = desk_with(tmp_path, {"curl": "8.1"})

    boots, left = update(desk)

    assert (boots, left) == ({"cp-1": 1, "node-1": 1, "node-2": 1}, [{}, {}, {}])
    assert desk.world.order("cordon", "evict") == []
    assert desk.world.shortcomings(VERSION) == []


def test_update_of_libc_causes_a_reboot(tmp_path):
    desk = desk_with(tmp_path, {"libc6": "2.37"})

    boots, left = update(desk)

    assert (boots, left) == ({"cp-1": 2, "node-1": 2, "node-2": 2}, [{}, {}, {}])
    assert desk.world.order("cordon") == ["node-1", "node-2", "cp-1"]
    assert desk.world.shortcomings(VERSION) == []


def test_node_is_drained_while_the_container_runtime_restarts(tmp_path):
    """The fake site's rules check this."""
    desk = desk_with(tmp_path, {"nfs-common": "2.7"})
    desk.site.machines["node-1"].system.restarts = {"nfs-common"}

    boots, _ = update(desk)

    assert desk.world.order("cordon") == ["node-1"]
    assert boots["node-1"] == 1
    assert desk.world.shortcomings(VERSION) == []


def test_losing_an_etcd_member_during_the_drain_blocks_the_runtime_restart(tmp_path):
    desk = desk_with(tmp_path, {"nfs-common": "2.7"}, planes=3, workers=1)
    first, second = desk.site.machines["cp-1"], desk.site.machines["cp-2"]
    second.system.restarts = {"nfs-common"}

    def lose():
        first.gone(["etcd"], 0.0, 3600.0)
        desk.world.cluster.pass_time(FRESH_S)

    with pytest.raises(Refused, match=r"cp-2.*quorum"):
        desk.world.start(prepared(desk, "cp-2").plan, life=At(("cordon", "cp-2"), lose))

    assert second.system.newer() == {"nfs-common": "2.7"}
    desk.world.cluster.pass_time(3600)
    desk.world.resume()
    assert second.system.newer() == {}


def test_node_is_drained_for_a_reboot_that_the_installation_requests(tmp_path):
    desk = desk_with(tmp_path, {"curl": "8.1"})
    desk.site.machines["node-2"].system.asks = {"curl"}

    boots, _ = update(desk)

    assert boots == {"cp-1": 1, "node-1": 1, "node-2": 2}
    assert desk.world.order("cordon") == ["node-2"]
    assert desk.world.shortcomings(VERSION) == []


def test_reboot_never_reboots_no_host(tmp_path):
    desk = desk_with(tmp_path, {"libc6": "2.37"})

    boots, left = update(desk, policy=RebootPolicy.NEVER)

    assert (boots, left) == ({"cp-1": 1, "node-1": 1, "node-2": 1}, [{}, {}, {}])
    assert desk.world.order("cordon") == []


def test_hosts_without_updates_reboot_only_with_reboot_always(tmp_path):
    desk = desk_with(tmp_path, {})

    assert prepared(desk).plan.waves == ()
    assert update(desk, policy=RebootPolicy.ALWAYS)[0] == {"cp-1": 2, "node-1": 2, "node-2": 2}


def test_document_says_which_hosts_are_drained_and_rebooted(tmp_path):
    desk = desk_with(tmp_path, {"curl": "8.1"})
    desk.site.machines["node-2"].system.offered = {"libc6": "2.37"}
    work = prepared(desk, "node-1", "node-2").work

    assert [(host.node, host.drain, host.reboot) for host in document(work)] == [
        ("node-1", False, None),
        ("node-2", True, True),
    ]


def test_host_locked_to_an_older_release_gets_the_command_to_switch():
    """Amazon Linux is locked like this, so it would never have any updates."""
    hosts = {"node-1": HostUpdates("Amazon Linux 2023", release="2023.12"), "node-2": HostUpdates("Debian")}
    work = HostWork(hosts, (HostTask("node-1", reboot=False),))

    [warning] = release_warnings(work)

    assert warning.startswith("node-1")
    assert "echo 2023.12 > /etc/dnf/vars/releasever" in warning
    assert "echo 2023.12 > /etc/dnf/vars/releasever" in text(work, {})


def test_single_control_plane_node_that_may_reboot_counts_as_downtime(tmp_path):
    assert prepared(desk_with(tmp_path, {"curl": "8.1"})).work.api_downtime_nodes == ("cp-1",)


def test_local_machine_gets_updates_that_need_no_reboot(tmp_path):
    desk = desk_with(tmp_path, {"curl": "8.1"})
    here = HostOptions(
        selection=UpdateSelection(), policy=RebootPolicy.IF_REQUIRED, is_local=lambda node: node.name == "cp-1"
    )
    options = SystemOptions(
        name="os-1",
        owner="ann@laptop",
        drain_params=FLAGS,
        drain_timeout_s=None,
        kind="os-upgrade",
        nodes=("cp-1",),
        host_options=here,
    )

    plan = prepare(desk.app, options, desk.said.append).plan

    assert "system.install" in {step.action for step in plan.steps()}
    assert "system.reboot" not in {step.action for step in plan.steps()}


@pytest.mark.lab_full
@pytest.mark.matrix
def test_updates_killed_at_any_point_resume_to_their_end_and_no_host_boots_twice(tmp_path):
    updates = {"curl": "8.1", "libc6": "2.37"}
    reference, life = desk_with(tmp_path / "reference", updates), Life()
    reference.world.start(prepared(reference).plan, life=life)

    for number, death in enumerate(life.sampled()):
        desk = desk_with(tmp_path / str(number), updates)
        world, plan = desk.world, prepared(desk).plan
        with suppress(Crash):
            world.start(plan, life=Life(death))
        world.cluster.pass_time((0.0, 7.0, 1000.0)[number % 3])
        world.proceed(plan)

        assert world.shortcomings(VERSION) == [], death
        assert outcome(world) == outcome(reference.world), death


# ---- the strategy `replace` ------------------------------------------------------------------------------------------


def replacing(desk, *nodes, here=(), **how):
    """As `orchestrator os-upgrade --create-machine make` prepares it."""
    hosts = HostOptions(
        selection=UpdateSelection(), policy=RebootPolicy.IF_REQUIRED, is_local=lambda node: node.name in here
    )
    options = SystemOptions(
        name="os-1",
        owner="ann@laptop",
        drain_params=FLAGS,
        drain_timeout_s=600.0,
        kind="os-upgrade",
        nodes=nodes or tuple(desk.site.machines),
        host_options=hosts,
        machines=Machines(create_command=("make",)),
        **how,
    )
    return prepare(desk.app, options, desk.said.append)


def test_workers_with_updates_are_replaced_and_the_others_stay(tmp_path):
    desk = Desk(tmp_path)
    for name in ("cp-1", "node-2"):
        desk.site.machines[name].system.offered = {"curl": "8.1"}

    found = replacing(desk, strategy="auto")

    [(old, new)] = found.work.replaced.items()
    assert (found.strategy, old) == ("replace", "node-2")
    assert re.fullmatch(r"node-2-\d{8}-\d{4}", new)
    assert set(found.plan.nodes()) == {"cp-1", "node-2", new}
    [join] = [step.params for step in found.plan.steps() if step.action == "machine.join"]
    assert (join.version, join.control_planes) == (f"v{VERSION}", ("cp-1",))
    assert new in text(found.work, {})
    assert [(host.node, host.replaced_by, host.reboot) for host in document(found.work)] == [
        ("cp-1", None, None), ("node-1", None, False), ("node-2", new, False),
    ]  # fmt: skip


def test_a_created_machine_gets_its_binaries_before_it_joins(tmp_path):
    for name in ("kubeadm", "kubelet", "kubectl"):
        put(tmp_path / f"files/v{VERSION}/{name}", program(name))
    desk = desk_with(tmp_path, {"curl": "8.1"})

    plan = replacing(desk, "node-1", strategy="replace", files=(str(tmp_path / "files"),)).plan

    actions = [step.action for step in plan.steps() if step.action.startswith(("machine.", "files."))]
    assert actions[:3] == ["machine.prepare", "files.stage", "machine.join"]


def test_without_updates_no_worker_is_replaced(tmp_path):
    assert replacing(Desk(tmp_path), strategy="replace").plan.waves == ()


def test_machines_that_share_the_kernel_of_this_one_are_replaced_and_do_not_reboot(tmp_path):
    desk = desk_with(tmp_path, {"libc6": "2.37"})

    plan = replacing(desk, "node-1", strategy="replace", here=["node-1"]).plan

    assert "system.update" in {step.action for step in plan.steps()}
    assert "system.reboot" not in {step.action for step in plan.steps()}
