"""Replacing a lost etcd member, with the real scripts in a temporary directory: undisturbed, killed, and refused."""

from contextlib import suppress
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from orchestrator.cluster.connection import ConnectionSettings
from orchestrator.cluster.node_lock import NodeLock
from orchestrator.commands.etcd.preflight.facts import PREREQUISITES
from orchestrator.commands.etcd.recovery.cleanup import cleanup_plan
from orchestrator.commands.etcd.replace_member import command as replacements
from orchestrator.commands.etcd.replace_member import plan as planner
from orchestrator.commands.etcd.replace_member import steps as actions
from orchestrator.commands.etcd.replace_member.output import result_text
from orchestrator.engine.plan import Blocked, Done
from orchestrator.errors import BadUsage, CommandFailed, FactUnreadable, HostUnreachable, Refused
from orchestrator.kube.lease import KubeLeases
from orchestrator.maintenance.etcd.member_changes import MemberParams
from orchestrator.maintenance.etcd.quorum import first_responding_member_list
from orchestrator.operations import App
from orchestrator.shell import command_line
from tests.fakes.crash import Crash, Death, Life
from tests.fakes.matrix import sample
from tests.fakes.prerequisites import prerequisites
from tests.fakes.refusals import refused_by
from tests.fakes.replacing import LOST, RingWorld
from tests.fakes.site_world import At

pytestmark = pytest.mark.slow

MEMBER = MemberParams(
    plan="replace-1", member=LOST, peers=("https://198.18.0.13:2380",), data_dir="/var/lib/etcd",
    others=("cp-1", "cp-2"), old_ids=("3",),
)  # fmt: skip


@pytest.fixture
def world(tmp_path):
    return RingWorld(tmp_path)


@pytest.fixture
def plan():
    return planner.replace(LOST, MEMBER, "cp-2")


def shortcomings(world):
    """Return everything that is wrong after a member replacement."""
    site = world.site
    found = [f"{name} does not vote" for name, _, votes in site.listed.values() if not votes]
    found += ["members"] if sorted(name for name, _, _ in site.listed.values()) != ["cp-1", "cp-2", LOST] else []
    found += ["the old one is a member"] if 3 in site.listed else []
    manifest = site.at("/etc/kubernetes/manifests/etcd.yaml").read_text()
    kept = site.at("/etc/kubernetes/orchestrator-replace-1/etcd.before").read_text()
    found += ["the copy of its manifest"] if kept != site.manifest else []
    apart = set(manifest.splitlines()) ^ set(kept.splitlines())
    found += [line for line in apart if "--initial-cluster" not in line]
    found += ["old data"] if site.at("/var/lib/etcd.before-replace-1/member/snap/db").read_text() != "old" else []
    found += [f"left {world.left()}"] if world.left() != ["etcd.before-", "orchestrator-"] else []
    up = sorted(site.machines[LOST].components)
    return found + ([] if len(up) == 4 and site.joined else [f"runs {up}"])


def test_member_gets_a_new_id_and_only_two_flags_of_its_manifest_change(world, plan):
    world.start(plan)

    assert shortcomings(world) == []
    order = [of[0] if of[0] != "member" else of[1] for of in world.effects]
    wanted = [
        "save", "rm", "stop", "stop", "aside", "remove", "add", "keep", "write", "start", "promote", "start", "start",
    ]  # fmt: skip
    assert order[: len(wanted)] == wanted


POINTS = [(number, how) for number in range(3, 17) for how in ("before", "after")]


@pytest.mark.matrix
@pytest.mark.parametrize(("number", "how"), sample(POINTS, kind=lambda point: point[0] // 3))
@pytest.mark.lab_full
def test_run_killed_at_any_point_resumes_to_the_same_result(world, plan, number, how):
    with suppress(Crash):
        world.start(plan, life=Life(Death("effect", number, how)))
    world.resume()

    assert shortcomings(world) == []
    changes = [of for of in world.effects if of[0] == "member"]
    assert len(changes) <= 4  # one of them may have been asked for twice, and found done


@pytest.mark.parametrize("said", ["etcdserver: unhealthy cluster", "etcdserver: too many requests"])
@pytest.mark.lab_full
def test_temporary_etcd_errors_are_retried(world, plan, said):
    world.site.complaint = said

    world.start(plan)

    assert shortcomings(world) == []


@pytest.mark.lab_full
def test_permanent_etcd_error_stops_the_run_and_it_can_be_resumed(world, plan):
    world.site.complaint = "etcdserver: permission denied"

    with pytest.raises(CommandFailed, match="permission denied"):
        world.start(plan)
    world.resume()

    assert shortcomings(world) == []


@pytest.mark.lab_full
def test_failure_of_another_member_blocks_the_removal(world, plan):
    for number in (4, 5):
        world.site.listed[number] = [f"cp-{number}", f"https://198.18.0.1{number}:2380", True]
        world.site.machines[f"cp-{number}"] = world.site.machines["cp-1"]

    with pytest.raises(Refused, match="cp-2"):
        world.start(plan, life=At(("aside",), lambda: world.site.silent.add("cp-2")))

    assert 3 in world.site.listed


def test_members_are_checked_again_right_before_the_removal(world, plan):
    removing = actions.RemoveMember()
    step = next(s for s in plan.steps() if s.action == "member.remove")
    for name in ("etcd", "kube-apiserver"):
        world.site.at(f"/etc/kubernetes/manifests/{name}.yaml").unlink()
    writer = world.site.writer()
    before = removing.probe(writer, step)
    world.site.silent.add("cp-2")

    with pytest.raises(Refused, match="quorum"):
        removing.apply(writer, step, before, SimpleNamespace(guard=lambda: None))

    assert 3 in world.site.listed


@pytest.mark.lab_full
def test_data_of_an_etcd_that_somebody_started_is_also_moved_aside(world, plan):
    """The old manifest turns an empty directory into a one-member cluster, and that data must not join."""
    with suppress(Crash):
        world.start(plan, life=At(("write",)))
    world.site.write("/var/lib/etcd/member/snap/db", "strange")

    world.resume()

    assert world.site.at("/var/lib/etcd.before-replace-1.1/member/snap/db").read_text() == "strange"
    assert world.site.at("/var/lib/etcd.before-replace-1/member/snap/db").read_text() == "old"
    assert world.site.joined


# ---- undo ---------------------------------------------------------------------------------------------------------


def found_again(world):
    site = world.site
    data = site.at("/var/lib/etcd/member/snap/db").read_text()
    manifest = site.at("/etc/kubernetes/manifests/etcd.yaml").read_text()
    return data == "old" and manifest == site.manifest and world.left() == [] and 3 in site.listed


@pytest.mark.lab_full
@pytest.mark.parametrize("effect", ["stop", "aside"])
def test_undo_before_the_removal_puts_everything_back(world, plan, effect):
    with suppress(Crash):
        world.start(plan, life=At((effect,)))

    world.site.pass_time(60)  # its lease runs out
    world.undo()

    assert found_again(world)


@pytest.mark.matrix
@pytest.mark.parametrize("effect", [("back",), ("return",)])
@pytest.mark.lab_full
def test_killed_undo_can_be_resumed(world, plan, effect):
    with suppress(Crash):
        world.start(plan, life=At(("aside",)))
    world.site.pass_time(60)
    with suppress(Crash):
        world.undo(life=At(effect))

    world.resume("release-1")

    assert found_again(world)


@pytest.mark.parametrize("effect", [("member", "add"), ("start",), ("member", "promote")])
@pytest.mark.lab_full
def test_after_the_removal_only_resume_works(world, plan, effect):
    with suppress(Crash):
        world.start(plan, life=At(effect))

    with pytest.raises(Refused):
        planner.undo("run-1", plan, world.read().history)
    world.resume()
    assert shortcomings(world) == []


@pytest.mark.lab_full
def test_undo_detects_a_removal_that_the_journal_does_not_show(world, plan):
    with suppress(Crash):
        world.start(plan, life=At(("member", "remove")))

    (first, *_) = world.preview(planner.undo("run-1", plan, world.read().history))
    assert isinstance(first.decision, Blocked)
    assert "orchestrator resume run-1" in first.decision.remedy
    world.resume()
    assert shortcomings(world) == []


@pytest.mark.lab_full
def test_cleanup_deletes_the_old_data_and_the_copy_of_the_manifest(world, plan):
    world.start(plan)

    world.start(planner.cleanup("run-1", plan), run="run-2")

    assert world.left() == []
    assert world.site.joined


# ---- scripts that are killed in their middle ------------------------------------------------------------------------


@pytest.mark.matrix
@pytest.mark.parametrize(
    ("at", "mounted"),
    sample([(at, mounted) for at in range(1, 7) for mounted in (False, True)], kind=lambda p: p[0] // 2),
)
@pytest.mark.lab_full
def test_script_killed_at_any_call_can_be_repeated(world, plan, at, mounted):
    site = world.site
    if mounted:
        site.shell.program("mountpoint")
        site.write("/var/lib/etcd/more", "more")
    host = site.host_of(site.machines[LOST], Life())

    def repeat_if_killed(action, *words):
        argv = command_line(action.script_text, ["replace-1", "/var/lib/etcd", "", "", *words])
        site.shell.kill_at(at)
        host.run(argv, timeout_s=30.0)
        site.shell.heal()
        assert host.run(argv, timeout_s=30.0).rc == 0

    repeat_if_killed(actions.StopComponents, "no", "4", "etcd")
    repeat_if_killed(actions.SetDataAside)
    assert not site.at("/var/lib/etcd/member").exists()
    before = site.at("/var/lib/etcd/.before-replace-1" if mounted else "/var/lib/etcd.before-replace-1")
    assert (before / "member/snap/db").read_text() == "old"

    repeat_if_killed(actions.PutMemberDataBack)
    repeat_if_killed(actions.ReturnStaticPods, "etcd")
    assert found_again(world)


# ---- the use case -----------------------------------------------------------------------------------------------


@pytest.fixture
def desk(world):
    return desk_of(world)


def desk_of(world):
    """The application, as the command has it."""
    session = SimpleNamespace(server="https://lb:6443", ca_sha256="")
    return SimpleNamespace(
        settings=ConnectionSettings(context="lab"), reader=world.site.reader(), session=session, clock=world.clock,
        machines=SimpleNamespace(add_nodes=lambda _: None), check_not_locked=lambda: None,
        use_cluster_of_run=lambda _: None,
    )  # fmt: skip


def prepare(desk, *accept, node=LOST):
    return replacements.prepare(desk, node, accept, lambda _: None)


def actions_of(plan):
    return [step.action for step in plan.steps()]


@pytest.mark.lab_full
def test_a_lost_member_is_replaced_with_the_snapshot_of_a_follower(world, desk):
    found = prepare(desk)

    assert next(found.plan.steps()).node == "cp-2"
    first = next(step for step in found.plan.steps() if step.action == "member.remove")
    assert (first.params.old_ids, first.params.others) == (("3",), ("cp-1", "cp-2"))
    assert any("cp-1, cp-2" in text for text in found.warnings)
    world.start(found.plan)
    assert world.site.joined


def test_confirmation_and_last_lines_of_a_replacement(desk, screen):
    found = prepare(desk, "FailedPreflight")

    last_lines = result_text(found.plan, "replace-member-20261124-0159-7f3a", 72.0)

    assert f"{found.summary_for('prod')}\n{last_lines}\n" == screen


@pytest.mark.lab_full
def test_member_that_was_already_removed_is_added(world, desk):
    del world.site.listed[3]

    found = prepare(desk)
    world.start(found.plan)

    assert any("member list" in text for text in found.warnings)
    assert world.site.joined


@pytest.mark.lab_full
def test_learner_that_never_started_is_removed_and_added_again(world, desk):
    world.site.listed[3] = ["", world.site.peer(LOST), False]

    world.start(prepare(desk).plan)

    assert world.site.joined not in (None, 3)


def following(world, *, votes):
    site = world.site
    site.listed[3] = [LOST, site.peer(LOST), votes]
    site.write("/var/lib/etcd/member/id", "3")
    site.write(
        "/etc/kubernetes/manifests/etcd.yaml", site.manifest.replace(f"{LOST}={site.peer(LOST)}", site.cluster())
    )
    site.refuses = False
    site.turn()
    assert site.joined == 3


def test_learner_in_sync_is_promoted_without_stopping_anything(world, desk):
    following(world, votes=False)

    found = prepare(desk)
    world.start(found.plan)

    assert "member.stop" not in actions_of(found.plan)
    assert world.site.listed[3][2]
    assert "learner" in found.warnings[0]


def test_healthy_member_is_replaced_only_if_accepted(world, desk):
    following(world, votes=True)

    with refused_by("HealthyMember", match="cp-3") as refusal:
        prepare(desk)

    assert refusal.with_flags == ("--accept HealthyMember",)
    for name in ("HealthyMember", "healthy-member"):
        assert "member.remove" in actions_of(prepare(desk, name).plan)


def test_member_with_different_keys_is_not_healthy(world, desk):
    following(world, votes=True)
    world.site.machines[LOST].faults["etcd"] = "differs"

    assert "member.remove" in actions_of(prepare(desk).plan)


@pytest.mark.lab_full
def test_alarm_of_a_corrupt_member_is_cleared_after_its_removal(world, desk):
    following(world, votes=True)
    world.site.alarms = [{"memberID": 3, "alarm": 2}]

    found = prepare(desk)
    world.start(found.plan)

    assert any("CORRUPT" in text for text in found.warnings)
    assert world.site.alarms == []
    assert world.site.joined not in (None, 3)


@pytest.mark.parametrize(("number", "alarm", "says"), [(1, 2, "CORRUPT"), (3, 1, "NOSPACE")])
def test_other_alarms_block_the_replacement(world, desk, number, alarm, says):
    world.site.alarms = [{"memberID": number, "alarm": alarm}]

    with refused_by("EtcdAlarm", match=says):
        prepare(desk)


def test_cluster_wide_alarm_does_not_block_the_replacement(world, desk):
    """etcd raises it on member 0 if no majority has equal keys. The command checks that the other members agree."""
    following(world, votes=True)
    world.site.alarms = [{"memberID": 0, "alarm": 2}]

    assert "member.remove" in actions_of(prepare(desk).plan)


def test_other_members_must_have_the_same_keys(world, desk):
    world.site.machines["cp-2"].faults["etcd"] = "differs"

    with refused_by("DifferentKeys", match=r"keys: cp-1 .*, cp-2 "):
        prepare(desk)


def test_second_lost_member_means_no_quorum(world, desk):
    world.site.silent.add("cp-2")

    with pytest.raises(Refused, match="quorum") as caught:
        prepare(desk)

    assert "orchestrator etcd restore last" in caught.value.remedy


@pytest.mark.parametrize(("members", "warns"), [(3, True), (5, False)])
def test_warns_that_no_member_may_fail_only_if_the_quorum_needs_all(tmp_path, members, warns):
    found = prepare(desk_of(RingWorld(tmp_path, planes=members)))

    assert any("may fail" in warning for warning in found.warnings) is warns


@pytest.mark.parametrize("cut", [False, True])
@pytest.mark.lab_full
def test_of_five_members_with_two_dead_one_is_replaced_and_the_other_not_waited_for(tmp_path, cut):
    world = RingWorld(tmp_path, planes=5)
    world.site.etcd = "3.6.11"
    world.site.silent.add("cp-5")
    world.site.machines["cp-5"].cut = cut

    found = prepare(desk_of(world))
    world.start(found.plan)

    assert any("cp-5" in text and "both" in text for text in found.warnings)
    assert [votes for name, _, votes in world.site.listed.values() if name == LOST] == [True]
    assert world.site.joined not in (None, 3)


def test_single_remaining_member_needs_no_spare_to_be_accepted(world, desk):
    site = world.site
    del site.listed[2], site.listed[3]
    site.machines["cp-2"].manifests.pop("etcd")
    site.machines["cp-2"].components.pop("etcd")
    site.silent.add("cp-2")
    desk.reader = world.site.reader()

    with refused_by("NoSpare") as refusal:
        prepare(desk)

    assert refusal.with_flags == ("--accept NoSpare",)
    assert any("cp-1" in text and "cp-3" in text for text in prepare(desk, "no-spare").warnings)


def test_too_little_disk_space_is_refused(world, desk):
    world.site.room = 1000

    with refused_by("DiskSpace", match=r"/var/lib/etcd.* 1 kB.* 134 MB"):
        prepare(desk)


def test_host_whose_kubelet_would_not_start_the_new_member_is_refused(world, desk):
    world.site.machines[LOST].answers = {PREREQUISITES: lambda: prerequisites(kubelet="LoadState=masked")}

    with refused_by("FailedPreflight", match=f"KubeletDown: .*{LOST}"):
        prepare(desk)

    assert "member.remove" in actions_of(prepare(desk, "failed-preflight").plan)


def test_garbled_output_does_not_count_as_a_lost_member(world, desk):
    world.site.garbled.add(LOST)

    with pytest.raises(FactUnreadable):
        prepare(desk)


def test_truncated_output_is_an_error(world, plan):
    world.site.half = True

    with pytest.raises(FactUnreadable, match="is incomplete"):
        actions.SetDataAside().probe(world.site.reader(), next(s for s in plan.steps() if s.action == "member.aside"))


def test_external_etcd_is_not_mistaken_for_a_lost_member(world, desk):
    world.site.at("/etc/kubernetes/manifests/etcd.yaml").unlink()
    world.site.external = "https://etcd-1:2379"

    with pytest.raises(Refused, match="https://etcd-1:2379"):
        prepare(desk)


@pytest.mark.parametrize(("alarm", "kind"), [(True, NodeLock), (False, KubeLeases)])
def test_while_an_alarm_is_raised_the_lock_is_on_a_disk(alarm, kind):
    app = App(ConnectionSettings(), SimpleNamespace(emit=lambda event: None))
    # None of these is used here.
    app.__dict__ |= {"writer": None, "session": None, "machines": SimpleNamespace(machine=lambda writer, node: node)}

    assert isinstance(app._lock(planner.replace(LOST, replace(MEMBER, without_api=alarm), "cp-2")), kind)


def test_unreachable_host_is_refused_with_the_commands_that_replace_the_machine(world, desk):
    world.site.machines[LOST].cut = True

    with pytest.raises(Refused, match="cp-3") as caught:
        prepare(desk)

    assert "orchestrator node remove cp-3 --accept NodeUnreachable" in caught.value.remedy
    assert "orchestrator node add" in caught.value.remedy


def test_hosts_of_all_other_members_must_be_reachable(world, desk):
    world.site.machines["cp-2"].cut = True

    with pytest.raises(Refused) as caught:
        prepare(desk)

    assert "orchestrator hosts check cp-2" in caught.value.remedy


@pytest.mark.parametrize(("node", "hint"), [("cp-33", "did you mean cp-3"), ("node", "one of: cp-1, cp-2, cp-3")])
def test_unknown_node_is_refused_with_suggestions(desk, node, hint):
    with pytest.raises(BadUsage, match=f'"{node}"') as caught:
        prepare(desk, node=node)

    assert hint in caught.value.remedy


@pytest.mark.parametrize("name", ["anything", "EtcdAlarm", "DiskSpace"])
def test_nothing_else_can_be_accepted(desk, name):
    with pytest.raises(BadUsage, match=f'invalid --accept "{name}"'):
        prepare(desk, name)


def test_kubeconfig_that_points_to_the_same_node_is_refused(world, desk):
    desk.session.server = f"https://{world.site.nodes[LOST].internal_ip or LOST}:6443"

    with refused_by("OwnApiServer", match=r"kubeconfig.*cp-3"):
        prepare(desk)


@pytest.mark.parametrize(
    ("old", "new", "check", "says", "remedy"),
    [
        ("--name=", "--wal-dir=/log\n    - --name=", "SeparateWal", "--wal-dir", "by hand"),
        ("--name=", "--force-new-cluster\n    - --name=", "ManifestSettings", "--force-new-cluster", "etcd.yaml on"),
        ("--initial-cluster=", "--initial-cluster ", "ManifestSettings", "--initial-cluster", "as flags"),
        ("etcd:3.6.8-0", "etcd:3.4.9-0", "EtcdTooOld", "3.4.9", "image"),
        ("--name=cp-3", "--name=cp-2", "DuplicateMember", "cp-2", "--name"),
    ],
)
def test_unsupported_manifest_is_refused(world, desk, old, new, check, says, remedy):
    world.site.write("/etc/kubernetes/manifests/etcd.yaml", world.site.manifest.replace(old, new, 1))

    with refused_by(check, match=f"{says}.*hint: .*{remedy}"):
        prepare(desk)


def test_member_without_a_peer_url_is_refused(world, desk):
    manifest = world.site.manifest.replace("--initial-advertise-peer-urls", "--x", 1)
    world.site.write("/etc/kubernetes/manifests/etcd.yaml", manifest)

    with pytest.raises(Refused, match="peer URL") as caught:
        prepare(desk)

    assert "etcd.yaml" in caught.value.remedy


def test_missing_etcd_manifest_points_to_an_earlier_run(world, desk):
    world.site.at("/etc/kubernetes/manifests/etcd.yaml").unlink()

    with pytest.raises(Refused, match="etcd") as caught:
        prepare(desk)

    assert "orchestrator runs" in caught.value.remedy


def test_missing_api_server_manifest_points_to_an_earlier_run(world, desk):
    world.site.at("/etc/kubernetes/manifests/kube-apiserver.yaml").unlink()

    with refused_by("MissingManifest", match="kube-apiserver.*hint: .*orchestrator runs"):
        prepare(desk)


def test_missing_certificate_is_reported_with_the_command_that_creates_it(world, desk):
    world.site.at("/etc/kubernetes/pki/etcd/peer.crt").unlink()

    with refused_by("EtcdCertificates", match=r"cp-3: /etc/kubernetes/pki/etcd/peer\.crt") as refusal:
        prepare(desk)

    assert "kubeadm init phase certs etcd-server" in refusal.text


def test_preparation_changes_nothing(world, desk):
    prepare(desk)

    assert world.effects == []
    assert found_again(world)


def test_unreachable_members_are_an_error_not_an_empty_list(world):
    for name in ("cp-1", "cp-2"):
        world.site.machines[name].cut = True

    with pytest.raises(HostUnreachable):
        first_responding_member_list(world.site.reader(), ("cp-1", "cp-2"))


def test_unreachable_member_is_skipped_if_another_responds(world):
    world.site.machines["cp-1"].cut = True

    assert first_responding_member_list(world.site.reader(), ("cp-1", "cp-2"))[0] == "cp-2"


@pytest.mark.parametrize("state", ["ended", "stopped"])
@pytest.mark.lab_full
def test_only_a_successful_replacement_can_be_cleaned_up(plan, tmp_path, monkeypatch, state):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    world = RingWorld(tmp_path / "orchestrator")
    desk = desk_of(world)
    with suppress(Crash):
        world.start(plan, life=Life() if state == "ended" else At(("aside",)))

    def cleanup(run):
        return cleanup_plan(desk, run)

    if state == "ended":
        assert [s.action for s in cleanup("run-1").steps()] == ["member.forget"]
        world.start(planner.cleanup("run-1", plan), run="run-2")
        with pytest.raises(BadUsage, match="run-2"):
            cleanup("run-2")
    else:
        with refused_by("OldDataNeeded", match="run-1"):
            cleanup("run-1")


@pytest.mark.lab_full
def test_finished_plan_has_nothing_left_to_do(world, plan):
    world.start(plan)

    found = {p.step.action: p.decision for p in world.preview(plan)}
    assert isinstance(found["member.remove"], Done)
    assert isinstance(found["member.add"], Done)


@pytest.mark.lab_full
def test_hint_for_a_removed_learner_leads_to_a_complete_replacement(world, plan, desk):
    site = world.site
    with suppress(Crash):
        world.start(plan, life=At(("member", "promote")))
    del site.listed[site.joined]
    with pytest.raises(Refused) as caught:
        world.resume()
    assert "/etc/kubernetes/orchestrator-replace-1/kube-*.yaml" in caught.value.remedy

    for manifest in site.at("/etc/kubernetes/orchestrator-replace-1").glob("kube-*.yaml"):
        manifest.rename(site.at("/etc/kubernetes/manifests") / manifest.name)
    site.pass_time(60)
    world.start(prepare(desk).plan, run="run-2")

    assert sorted(name for name, _, votes in site.listed.values() if votes) == ["cp-1", "cp-2", LOST]
