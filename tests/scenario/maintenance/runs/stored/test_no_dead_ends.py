"""The check never strands an operator, and a cleanup never leaves the cluster worse than it says."""

import json

import pytest

from orchestrator.engine import runs
from orchestrator.errors import Refused
from tests.fakes.crash import Crash, Life
from tests.fakes.stored_runs import RESTORE, boots, kill_once, newest, restore, tokens
from tests.scenario.operations.upgrades import REPLACE, UPGRADE

pytestmark = pytest.mark.slow
REFUSED = Refused.exit_code


def test_old_restore_of_a_dead_etcd_is_resumed_without_the_api(simulate):
    run = simulate()
    run("etcd backup")
    host = run.site.machines["cp-1"]
    host.stop_component("etcd")
    host.etcd.damaged = True
    run.kill(RESTORE, after="restore_data")
    run.site.pass_days(0.1)

    run("resume last --yes")

    assert run.site.serves()
    assert not any(each.open for each in runs.listing())


def test_restore_that_starts_again_keeps_what_was_accepted(simulate):
    run = simulate(planes=3)
    run("etcd backup")
    run.site.machines["cp-3"].stop_component("etcd")
    run.kill(f"{RESTORE} --accept OneMemberLost", after="restore_data")
    run.site.pass_days(1)
    run.kill("resume last --yes", after="restore_data")
    run.site.pass_days(1)

    run("resume last --yes")

    assert tokens(run.site) != {"original"}


def test_undo_is_not_superseded_by_the_skipped_member_that_it_brings_back(simulate):
    run = simulate(planes=3)
    first, second, dead = run.site.planes()
    run("etcd backup")
    for name in list(dead.components):
        dead.stop_component(name)
    dead.power_off()
    kill_once(run, f"{RESTORE} --skip-node cp-3 --accept OneMemberLost", lambda: first.etcd.old)
    kill_once(run, f"undo {newest()} --yes", lambda: "etcd" in first.components and "etcd" in second.components)

    assert "superseded" not in run("resume last --yes", code=None).err


def test_restore_is_resumed_on_a_cluster_in_the_middle_of_an_upgrade(simulate):
    run = simulate(planes=3)
    run("etcd backup")
    kill_once(run, UPGRADE, lambda: "1.37.2" in {host.server for host in run.site.planes()})
    run.site.pass_time(600)
    run.kill(RESTORE, after="stop")

    run("resume last --yes")

    assert run.site.serves()


def test_interrupted_undo_of_a_restore_is_refused_after_a_ca_replacement(simulate):
    run = simulate()
    restored = restore(run)
    kill_once(run, f"undo {restored} --yes", lambda: True)
    undo = newest()
    run("certificates replace-ca --yes")
    data = tokens(run.site)

    for line in (f"undo {restored} --yes", f"resume {undo} --yes"):
        assert "the CA has been replaced" in run(line, code=REFUSED).err
    assert tokens(run.site) == data


def test_undo_of_a_restore_is_refused_after_an_upgrade_even_if_the_api_does_not_answer(simulate):
    run = simulate()
    restored = restore(run)
    run.use_machine("elsewhere")
    run(UPGRADE)
    run.use_machine("state")
    run.site.breaks["here"] = 1

    assert "from v1.36.3 to v1.37.2" in run(f"undo {restored} --yes", code=REFUSED).err


def test_cleanup_starts_what_a_superseded_restore_has_left_stopped(simulate):
    run = simulate()
    host = run.site.machines["cp-1"]
    run("etcd backup")
    kill_once(run, RESTORE, lambda: host.etcd.old and "kube-apiserver" in host.components)
    run.site.pass_days(1)
    run.site.add_node("api-1", roles=("control-plane",))
    run("resume last --yes", code=REFUSED)

    result = run("undo last --abandon --yes")

    assert host.etcd.aside == {}
    assert "Cleaned up after" in result.out


def test_interrupted_stop_is_undone_although_an_autoscaler_has_added_a_node(simulate):
    run = simulate(workers=2)
    kill_once(run, "cluster stop --yes", lambda: run.site.nodes["node-2"].taints)
    run.site.register(run.site.add_spare("auto-1"), plane=False)
    run("resume last", code=REFUSED)

    run("undo last --abandon --yes")

    assert not any(node.taints for node in run.site.nodes.values())


def test_cleanup_does_not_uncordon_a_worker_that_was_reset(simulate):
    run = simulate(workers=2)
    run.provide_machines()
    old = run.site.machines["node-1"]
    kill_once(run, REPLACE, lambda: old.joining.clean)
    run.site.add_node("api-1", roles=("control-plane",))

    run("undo last --abandon --yes")

    assert run.site.nodes["node-1"].unschedulable


def test_undo_of_an_addition_is_not_superseded_by_its_own_deletion_of_the_node(simulate):
    run = simulate()
    run.site.add_spare("new-1")
    run.kill("node add new-1 --role worker --yes", after="delete_token")
    kill_once(run, "undo last --yes", lambda: "new-1" not in run.site.nodes)

    run("resume last")

    assert not any(each.open for each in runs.listing())


def test_old_undo_of_an_addition_needs_yes(simulate):
    run = simulate()
    run.site.add_spare("new-1")
    run.kill("node add new-1 --role control-plane --yes", after="delete_token")
    run.site.pass_days(30)

    run("undo last", code=REFUSED)

    assert "new-1" in run.site.nodes


def test_playbook_continues_after_its_command_was_repeated_by_hand(simulate):
    run = simulate(workers=2)
    run.site.rules.max_unavailable = 2
    (run.home / "p.yaml").write_text("steps:\n  - reboot: node-1\n  - cordon: node-2\n")
    run.kill("play p.yaml --yes", after="cordon")
    run.site.pass_time(60)
    run("reboot node-1 --yes")

    run("resume last")

    assert (boots(run.site)["node-1"], run.site.nodes["node-2"].unschedulable) == (2, True)


def test_old_playbook_needs_yes_to_remove_a_node(simulate):
    run = simulate(workers=3)
    (run.home / "p.yaml").write_text("steps:\n  - cordon: node-2\n  - node remove: node-1\n")
    run.kill("play p.yaml --yes", after="cordon")
    run.site.pass_days(30)

    run("resume last", code=REFUSED)

    assert "node-1" in run.site.nodes


class KilledWaitingForVolumes(Life):
    def write(self, fd, line):
        super().write(fd, line)
        self.dead = self.dead or json.loads(line).get("step", "").endswith("remove.detach")


def test_removal_drains_a_node_again_that_was_uncordoned_meanwhile(simulate):
    run = simulate(planes=3)
    with pytest.raises(Crash):
        run.run("node remove cp-2 --yes", life=KilledWaitingForVolumes())
    run.site.change_node("cp-2", unschedulable=False, cordon=None)

    assert "cp-2 is not cordoned" in run("resume last", code=REFUSED).err
    assert len(run.site.members) == 3

    run("resume last")

    assert "cp-2" not in run.site.nodes
