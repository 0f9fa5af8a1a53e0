"""Restore plans: the order of steps, each step's decisions, and the undo."""

import json
from dataclasses import replace

import msgspec
import pytest

from orchestrator.cluster.facts.pod_logs import CRASHES
from orchestrator.commands.etcd.restore import plan as restore
from orchestrator.commands.etcd.restore.kubeadm_version_steps import KeepKubeadmVersion
from orchestrator.commands.etcd.restore.plan import ControlPlaneBuilder
from orchestrator.commands.etcd.restore.steps import (
    DeleteOldData,
    FetchOldData,
    PutOldDataBack,
    RaiseRevision,
    RequireKeptData,
    StageData,
    SwapData,
    WaitForQuorum,
)
from orchestrator.commands.etcd.steps import DisarmAlarms
from orchestrator.engine.actions import StepContext
from orchestrator.engine.host import Completed
from orchestrator.engine.plan import Blocked, Done, Lane, Needed, Plan, Wave
from orchestrator.errors import GoalNotReached, HostUnreachable
from orchestrator.maintenance.etcd.hosts import MovedManifest
from orchestrator.maintenance.kubeadm.components.static_pod_steps import ControlPlane, StartStaticPods, StopStaticPods
from tests.fakes import steps
from tests.fakes.restores import restore_plan
from tests.fakes.steps import decision_of
from tests.fakes.time import FakeClock

PLANES = [
    ControlPlane(
        f"cp-{n}", f"m{n}", f"https://198.18.0.{n}:2380", "/var/lib/etcd", f"198.18.0.{n}", f"kind://docker/x/cp-{n}"
    )
    for n in (1, 2, 3)
]


@pytest.fixture
def plan():
    return restore_plan(PLANES, source="cp-2")


def words(step):
    return f"{step.action} {' '.join(getattr(step.params, 'names', ()))}".strip()


def waves(plan):
    """Each barrier as what is done, and on which nodes."""
    return [
        (sorted({words(s) for lane in w.lanes for s in lane.steps}), [lane.node for lane in w.lanes])
        for w in plan.waves
    ]


def test_moved_manifests_are_collected_before_the_data_is_staged():
    moved = {"cp-1": (), "cp-2": (MovedManifest("etcd", "abc", "/root/etcd.yaml"),)}

    plan = restore_plan(PLANES, moved=moved)

    assert waves(plan)[:2] == [(["restore.collect"], ["cp-2"]), (["restore.stage"], ["cp-1", "cp-2", "cp-3"])]


def past_until(plan, wave):
    """As a journal has it when everything before that wave was begun."""
    return {s.id: {} for w in plan.waves[:wave] for lane in w.lanes for s in lane.steps}


ALL = ["cp-1", "cp-2", "cp-3"]
UP = [
    (["restore.start etcd"], ALL),
    (["restore.quorum"], ["cp-1"]),
    (["restore.start kube-apiserver"], ALL),
    (["cluster.gate"], ["cp-1"]),
    (["restore.start kube-controller-manager kube-scheduler"], ALL),
    (["cluster.gate"], ["cp-1"]),
]
CLEAR = [(["host.tidy"], ALL), (["etcd.unstage"], ["cp-1"])]


def test_moved_data_directory_is_written_to_kubeadm_config():
    moved = [replace(plane, data_dir="/var/lib/etcd-from-backup") for plane in PLANES]

    assert step(restore_plan(moved), "restore.datadir").params.path == "/var/lib/etcd-from-backup"


def test_all_nodes_finish_a_step_before_the_next_one_starts(plan):
    assert waves(plan) == [
        (["etcd.snapshot"], ["cp-2"]),
        (["restore.stage"], ALL),
        (["holds.note"], ["cp-1"]),
        (["restore.stop kube-apiserver kube-controller-manager kube-scheduler"], ALL),
        (["restore.stop etcd"], ALL),
        (["restore.swap"], ALL),
        *UP[:-2],
        (["holds.keep"], ["cp-1"]),
        *UP[-2:],
        (["restore.compare"], ["cp-1"]),
        *CLEAR,
    ]


def test_every_member_is_restored_from_the_same_file_with_one_token_under_its_own_name(plan):
    stages = [s.params for s in plan.steps() if s.action == "restore.stage"]

    assert {(p.file, p.token, p.bump) for p in stages} == {("staging/x.db", "t", 1000)}
    assert {p.initial_cluster for p in stages} == {",".join(f"m{n}=https://198.18.0.{n}:2380" for n in (1, 2, 3))}
    assert [(p.member_name, p.peer_url) for p in stages] == [(f"m{n}", f"https://198.18.0.{n}:2380") for n in (1, 2, 3)]
    assert {p.cluster_name for p in stages} == {"prod"}  # what an operator types


def test_no_backup_is_taken_if_no_member_responds():
    made = restore_plan(PLANES)

    assert "etcd.snapshot" not in {s.action for s in made.steps()}


def facts(**changes):
    known = {
        "manifests": ["etcd", "kube-apiserver"], "aside": [], "processes": ["etcd", "kube-apiserver"],
        "halted": False, "staged": False,
        "beside": False, "before": False, "before_bytes": 0, "member": True, "pointed": True, "raised": False,
        "old": "", "here": False, "released": False, "forgotten": False,
    }  # fmt: skip
    return {**known, **changes}


def step(plan, action, more=""):
    return next(s for s in plan.steps() if words(s) == f"{action} {more}".strip())


BEGUN = {"0/cp-2/etcd.snapshot": {}}


# ---- a new data directory ---------------------------------------------------------------------------------------


def test_new_path_is_in_every_step_and_written_to_kubeadm_config_once_the_api_is_up():
    made = restore_plan(PLANES, source="cp-2", target="/var/lib/new")

    assert waves(made)[-4:] == [(["restore.datadir"], ["cp-1"]), (["restore.compare"], ["cp-1"]), *CLEAR]
    of_hosts = [s for s in made.steps() if s.action.startswith("restore.") and s.action != "restore.quorum"]
    assert {s.params.new_data_dir for s in of_hosts} == {"/var/lib/new"}
    assert step(made, "restore.datadir").params.path == "/var/lib/new"
    assert step(restore.cleanup("run-1", made), "restore.forget").params.new_data_dir == "/var/lib/new"


def test_undo_writes_the_old_path_to_kubeadm_config():
    made = restore_plan(PLANES, source="cp-2", target="/var/lib/new")

    back = restore.undo("run-1", made, past_until(made, 7))

    assert waves(back)[-3:] == [(["restore.datadir"], ["cp-1"]), *CLEAR]
    assert step(back, "restore.datadir").params.path == "/var/lib/etcd"
    assert step(back, "restore.back").params.new_data_dir == "/var/lib/new"


def _without(params, name):
    """As a journal of an earlier version has them."""
    return {key: value for key, value in msgspec.to_builtins(params).items() if key != name}


def test_plan_of_an_older_version_without_a_target_can_be_undone_and_cleaned_up(plan):
    old = [replace(s, params=_without(s.params, "target")) for s in plan.steps()]
    waves_ = tuple(Wave((Lane(s.node, (s,)),)) for s in old)
    older = Plan(plan.kind, plan.title, waves_)

    assert step(restore.cleanup("run-1", older), "restore.forget").params.new_data_dir == ""
    assert step(restore.undo("run-1", older, {s.id: {} for s in old}), "restore.back").params.new_data_dir == ""


def test_plan_contains_what_a_resume_needs_for_the_report():
    made = restore_plan(PLANES, source="cp-2", skipped_nodes=("cp-9",), diff_args=("prod-1", "--from", "s3://b"))

    params = step(made, "restore.compare").params
    assert (params.backup_file, params.restored_file) == ("restore-1-before.db", "staging/x.db")
    assert (params.snapshot_name, params.diff_args) == ("prod-1", ("prod-1", "--from", "s3://b"))
    assert params.skipped_nodes == ("cp-9",)
    assert step(restore_plan(PLANES), "restore.compare").params.backup_file == ""


# ---- undo -------------------------------------------------------------------------------------------------------


def test_undo_only_deletes_local_files_before_anything_changed(plan):
    assert [step.action for step in restore.undo("run-1", plan, {}).steps()] == ["etcd.unstage"]
    after_snapshot = restore.undo("run-1", plan, past_until(plan, 1))
    assert [step.action for step in after_snapshot.steps()] == ["etcd.unstage"]


@pytest.mark.parametrize("wave", [2, 4, 5, 6])
def test_undo_before_etcd_started_puts_the_old_data_back_and_starts_everything(plan, wave):
    previous = past_until(plan, wave)

    assert not restore.has_started_etcd(plan, previous)
    assert waves(restore.undo("run-1", plan, previous)) == [(["restore.back"], ALL), *UP, *CLEAR]


def test_undo_after_etcd_started_stops_everything_first(plan):
    previous = past_until(plan, 7)

    assert restore.has_started_etcd(plan, previous)
    assert waves(restore.undo("run-1", plan, previous)) == [
        (["restore.kept"], ALL),
        (["restore.fetch"], ["cp-2"]),
        (["restore.raise"], ALL),
        (["holds.note"], ["cp-1"]),
        (["restore.stop kube-apiserver kube-controller-manager kube-scheduler"], ALL),
        (["restore.stop etcd"], ALL),
        (["restore.back"], ALL),
        *UP[:-2],
        (["holds.keep"], ["cp-1"]),
        *UP[-2:],
        *CLEAR,
    ]


def test_undo_uses_one_database_for_all_members_with_a_raised_revision(plan):
    back = restore.undo("run-1", plan, past_until(plan, 7))

    raises = [s.params for s in back.steps() if s.action == "restore.raise"]
    assert {(p.file, p.bump, p.trailer) for p in raises} == {("staging/restore-1.old.db", 1_000_000_000, False)}
    assert {p.token for p in raises} == {"t-back"}  # neither the ids of the restored members nor the first ones
    assert [(p.member_name, p.peer_url) for p in raises] == [(p.member, p.peer_url) for p in PLANES]
    assert step(back, "restore.fetch").params.file == "staging/restore-1.old.db"
    assert all(s.params.use_bumped_copy for s in back.steps() if s.action == "restore.back")


def test_undo_doubles_the_bump_if_the_last_revision_was_unknown():
    """One member did not respond before the restore, so the restored data started far above the snapshot."""
    made = restore_plan(PLANES, source="cp-2", bump=restore.LARGE_REVISION_BUMP)
    back = restore.undo("run-1", made, past_until(made, 7))

    assert {s.params.bump for s in back.steps() if s.action == "restore.raise"} == {2 * restore.LARGE_REVISION_BUMP}


def test_old_data_that_was_unresponsive_is_put_back_unchanged():
    made = restore_plan(PLANES)
    back = restore.undo("run-1", made, past_until(made, 6))

    assert [each for each, _ in waves(back)][:3] == [
        ["restore.kept"], ["holds.note"], ["restore.stop kube-apiserver kube-controller-manager kube-scheduler"],
    ]  # fmt: skip
    assert not any(s.params.use_bumped_copy for s in back.steps() if s.action == "restore.back")


@pytest.mark.parametrize(
    ("now", "fetch", "raised"),
    [
        (facts(before=True), Needed, Needed),
        (facts(before=True, here=True), Done, Needed),
        (facts(before=True, here=True, raised=True), Done, Done),
        (facts(), Done, Done),  # they are in place again
    ],
)
def test_the_old_database_is_fetched_and_raised_once(plan, now, fetch, raised):
    back = restore.undo("run-1", plan, past_until(plan, 7))

    assert isinstance(decision_of(FetchOldData(), now, step(back, "restore.fetch"), BEGUN), fetch)
    assert isinstance(decision_of(RaiseRevision(), now, step(back, "restore.raise"), BEGUN), raised)


@pytest.mark.parametrize(
    ("now", "kind"),
    [
        (facts(before=True), Done),
        (facts(released=True), Done),  # they are in place again
        (facts(), Blocked),  # somebody has deleted them, from wherever
        (facts(before=True, forgotten=True), Blocked),  # that was cut short: half of them may be gone
    ],
)
def test_undo_needs_the_old_data(plan, now, kind):
    kept = step(restore.undo("run-1", plan, past_until(plan, 7)), "restore.kept")

    assert isinstance(decision_of(RequireKeptData(), now, kept, {}), kind)


@pytest.mark.parametrize(("source", "remedy"), [("cp-2", "pre-restore"), ("", "another")])
def test_undo_without_old_data_suggests_another_restore(plan, source, remedy):
    made = restore_plan(PLANES, source=source)
    kept = step(restore.undo("run-1", made, past_until(made, 7)), "restore.kept")

    decision = decision_of(RequireKeptData(), facts(), kept, {})

    assert all(word in decision.why for word in ("cp-1", "run-1"))
    assert remedy in decision.remedy
    assert "orchestrator etcd list" in decision.remedy


def test_nothing_is_stopped_where_the_old_data_is_already_back(plan):
    back = restore.undo("run-1", plan, past_until(plan, 7))
    for names in ("kube-apiserver kube-controller-manager kube-scheduler", "etcd"):
        stop = step(back, "restore.stop", names)

        assert isinstance(decision_of(StopStaticPods(), facts(before=True), stop, {}), Needed)
        assert isinstance(decision_of(StopStaticPods(), facts(released=True), stop, {}), Done)


def test_undo_knows_its_run_and_the_host_addresses(plan):
    back = restore.undo("run-1", plan, past_until(plan, 7))

    assert back.undone_run == "run-1"
    hosts = {(s.node, s.params.address, s.params.provider) for s in back.steps() if s.action.startswith("restore.b")}
    assert hosts == {(p.name, p.address, p.provider_id) for p in PLANES}


def test_cleanup_only_deletes_the_old_data_on_every_node(plan):
    assert waves(restore.cleanup("run-1", plan)) == [(["restore.forget"], ALL)]


# ---- what steps decide by ---------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("now", "kind"),
    [
        (facts(), Needed),
        (facts(staged=True), Done),
        (facts(before=True), Done),
        (facts(before=True, member=False), Needed),
    ],
)
def test_a_copy_is_restored_once(plan, now, kind):
    assert isinstance(decision_of(StageData(), now, step(plan, "restore.stage"), BEGUN), kind)


@pytest.mark.parametrize(
    ("now", "kind"),
    [
        (facts(), Needed),
        (facts(manifests=["kube-apiserver"], aside=["etcd"]), Needed),  # its process is there yet
        (facts(processes=["kube-apiserver"]), Needed),  # it would be started again
        (facts(manifests=["kube-apiserver"], processes=["kube-apiserver"], aside=["etcd"]), Done),
    ],
)
def test_stopped_means_no_manifest_and_no_process(plan, now, kind):
    assert isinstance(decision_of(StopStaticPods(), now, step(plan, "restore.stop", "etcd"), BEGUN), kind)


def test_data_is_swapped_only_while_etcd_and_the_api_server_are_stopped(plan):
    swap = step(plan, "restore.swap")
    for running in (["etcd"], ["kube-apiserver"]):
        decision = decision_of(SwapData(), facts(staged=True, processes=running), swap, BEGUN)
        assert isinstance(decision, Blocked)
        assert decision.unblocked_by == swap.params.stop_step_id

    assert isinstance(decision_of(SwapData(), facts(staged=True, processes=[]), swap, BEGUN), Needed)
    assert isinstance(decision_of(SwapData(), facts(before=True, staged=True, processes=[]), swap, BEGUN), Needed)
    assert isinstance(decision_of(SwapData(), facts(before=True, processes=["etcd"]), swap, BEGUN), Done)
    elsewhere = facts(before=True, processes=[], pointed=False)  # its manifest has the old data yet
    assert isinstance(decision_of(SwapData(), elsewhere, swap, BEGUN), Needed)


@pytest.mark.parametrize(
    ("now", "kind"),
    [
        (facts(manifests=[], aside=["etcd"], processes=[]), Needed),
        (facts(processes=[]), Needed),
        (facts(), Done),
        (facts(halted=True), Needed),  # what stopped the kubelet was cut short
        (facts(manifests=[], processes=[]), Blocked),  # there is none to start
    ],
)
def test_started_means_its_manifest_and_its_process(plan, now, kind):
    assert isinstance(decision_of(StartStaticPods(), now, step(plan, "restore.start", "etcd"), BEGUN), kind)


def test_preview_shows_the_start_as_needed(plan):
    assert isinstance(decision_of(StartStaticPods(), facts(), step(plan, "restore.start", "etcd"), {}), Needed)


@pytest.mark.parametrize(
    ("now", "kind"),
    [
        (facts(), Done),
        (facts(beside=True, staged=True), Needed),  # a copy that was never put in place
        (facts(beside=True), Needed),  # half of one
        (facts(before=True), Blocked),  # etcd runs on the restored data
        (facts(before=True, processes=[]), Needed),
    ],
)
def test_old_data_is_put_back_only_while_etcd_is_stopped(plan, now, kind):
    back = step(restore.undo("run-1", plan, past_until(plan, 7)), "restore.back")

    assert isinstance(decision_of(PutOldDataBack(), now, back, BEGUN), kind)


@pytest.mark.parametrize(
    ("now", "kind"),
    [
        (facts(), Done),
        (facts(before=True), Needed),
        (facts(before=True, processes=[]), Blocked),
        (facts(forgotten=True), Needed),  # what deletes them was cut short
    ],
)
def test_old_data_is_deleted_only_while_etcd_runs_on_the_restored_data(plan, now, kind):
    assert isinstance(
        decision_of(DeleteOldData(), now, step(restore.cleanup("run-1", plan), "restore.forget"), BEGUN), kind
    )


@pytest.mark.parametrize(
    ("wrong", "alarms", "kind"), [([], [], Done), (["no leader"], [], Needed), ([], ["NOSPACE on member 1"], Needed)]
)
def test_all_members_agree_and_no_alarm_is_raised_before_an_api_server_starts(plan, wrong, alarms, kind):
    now = {"wrong": wrong, "alarms": alarms, "share": 0.1}

    assert isinstance(decision_of(WaitForQuorum(), now, step(plan, "restore.quorum"), BEGUN), kind)


# ---- the quorum -------------------------------------------------------------------------------------------------


ALARMS = {1: "NOSPACE", 2: "CORRUPT"}


class Members:
    """Hosts that report the state of their etcd members."""

    def __init__(self, *, revisions=(1500, 1500), hashes=(7, 7), compacted=(9, 9), alarm=0, silent=False, dead=()):
        self.revisions, self.hashes, self.compacted = revisions, hashes, compacted
        self.alarm, self.silent, self.dead = alarm, silent, dead
        self.ran = []
        self.name = "cp-1"

    crash_log = ""

    def ask(self, node, query, *words):
        if query is CRASHES:
            return f"@@crashed etcd\n {self.crash_log}\n" if node == "cp-2" else ""
        place = ["cp-1", "cp-2"].index(node)
        if query.name == "etcd-hash":
            assert words == (str(min(self.revisions)),)
            value = {"Endpoint": "x", "HashKV": {"header": {}, "hash": self.hashes[place], "hash_revision": 1}}
            value["HashKV"]["compact_revision"] = self.compacted[place]
            return f"@@hash\n {json.dumps([value])}\n@@end\n" if self.hashes[place] else "@@hash\n@@end\n"
        if self.silent:
            raise HostUnreachable(f"{node}: no connection", remedy="see")
        url = "https://198.18.0.{}:2379"
        header = {"header": {"member_id": 1}}
        members = [
            {"ID": n, "name": f"m{n}", "peerURLs": ["p"], "clientURLs": [url.format(n)]}
            for n in (*range(1, len(self.revisions) + 1), *self.dead)
        ]
        said = f"Active Alarm(s): {ALARMS[self.alarm]} " if self.alarm else ""
        status = [
            {
                "Endpoint": url.format(n),
                "Status": {
                    "header": {"member_id": n, "revision": revision, "raft_term": 2}, "version": "3.6.8", "leader": 1,
                    "raftIndex": 9, "raftTerm": 2, "raftAppliedIndex": 9, "dbSize": 10, "dbSizeInUse": 5,
                },
            }
            for n, revision in enumerate(self.revisions, 1)
        ]  # fmt: skip
        health = [{"endpoint": url.format(n), "health": not said, "error": said} for n in range(1, len(status) + 1)]
        health += [{"endpoint": url.format(n), "health": False, "error": "no answer"} for n in self.dead]
        alarms = {"alarms": [{"memberID": 1, "alarm": self.alarm}]} if self.alarm else {}
        parts = {"members": {**header, "members": members}, "status": status, "health": health, "alarms": alarms}
        return "".join(f"@@{name}\n {json.dumps(value)}\n" for name, value in parts.items())

    def host(self, node):
        del node
        return self

    def run(self, argv, **how):
        del how
        self.ran.append(" ".join(argv[4:]))
        return Completed(tuple(argv), 0, b"", b"", 0.1)


QUORUM = steps.step("restore.quorum", members=["cp-1", "cp-2"], revision=1500)


@pytest.mark.parametrize(
    ("members", "wrong"),
    [
        (Members(), []),
        (Members(revisions=(1500, 1499)), ["1499"]),
        (Members(revisions=(1500,)), ["1 of 2"]),
        (Members(hashes=(7, 8)), ["keys"]),
        (Members(hashes=(7, 8), alarm=2), ["keys"]),
        (Members(hashes=(7, 8), compacted=(9, 10)), []),  # one was compacted between the two answers
        (Members(alarm=1), []),
        (Members(alarm=2), []),
        (Members(dead=(3,)), ["m3", "https://198.18.0.3:2379"]),
        (Members(hashes=(7, 0)), ["cp-2"]),
        (Members(silent=True), ["cp-1: no connection"]),
    ],
)
def test_quorum_needs_the_revision_and_equal_hashes(members, wrong):
    problems = WaitForQuorum().probe(members, QUORUM).problems

    assert all(word in problem for word, problem in zip(wrong, problems, strict=True))


def test_a_member_that_was_lost_before_is_not_waited_for():
    step = replace(QUORUM, params=msgspec.structs.replace(QUORUM.params, lost=("3",)))

    assert WaitForQuorum().probe(Members(dead=(3,)), step).problems == []


@pytest.mark.parametrize(
    ("alarms", "share", "cleared"),
    [(["NOSPACE"], 0.1, 1), (["NOSPACE"], 0.99, 0), ([], 0.1, 0), (["CORRUPT on member 1"], 0.99, 1)],
)
def test_an_alarm_that_came_with_the_snapshot_is_cleared_where_there_is_room(alarms, share, cleared):
    members = Members()
    guarded = StepContext("run-1", QUORUM, None, FakeClock(), lambda *_: None, lambda: None)

    WaitForQuorum().apply(members, QUORUM, WaitForQuorum.Facts(problems=[], alarms=alarms, quota_used=share), guarded)

    assert len(members.ran) == cleared
    assert all("alarm disarm" in script for script in members.ran)


@pytest.mark.parametrize(("wrong", "alarms"), [(["1 of 2 members respond"], []), ([], ["NOSPACE on member 1"])])
def test_alarm_is_cleared_whichever_probe_first_finds_all_members(wrong, alarms):
    decision = decision_of(WaitForQuorum(), {"wrong": wrong, "alarms": alarms, "share": 0.1}, QUORUM, BEGUN)

    assert decision.again


def test_disarm_does_not_take_silence_for_no_alarm():
    disarm = steps.step("etcd.disarm", members=["cp-1"], after="")

    decision = decision_of(DisarmAlarms(), {"alarms": None, "share": 0.0}, disarm, BEGUN)

    assert isinstance(decision, Needed)
    assert decision.again


def test_wait_for_quorum_quotes_an_etcd_that_has_exited():
    members = Members(dead=(3,))
    members.crash_log = "panic: no space left on device"

    first, *_ = WaitForQuorum().probe(members, QUORUM).problems

    assert first.startswith("cp-2: ")
    assert "no space left on device" in first


def test_running_version_is_written_after_everything_has_started():
    made = restore_plan(PLANES, version=KeepKubeadmVersion.Params(version="v1.36.3"))

    assert waves(made)[-4:] == [(["restore.version"], ["cp-1"]), (["restore.compare"], ["cp-1"]), *CLEAR]


def test_fetch_without_old_data_reports_no_download(plan):
    fetch = step(restore.undo("run-1", plan, past_until(plan, 7)), "restore.fetch")

    assert decision_of(FetchOldData(), facts(), fetch, BEGUN) == Done("no old database to download")


def test_hosts_that_only_run_etcd_have_no_clients_to_stop():
    build = ControlPlaneBuilder("restore-1", [replace(host, components=("etcd",)) for host in PLANES])

    build.stop_all()
    plan = build.plan("restore", "stop etcd")

    assert {step.params.names for step in plan.steps_of(StopStaticPods.Params)} == {("etcd",)}


def test_components_that_no_host_has_are_not_started():
    plan = restore_plan([replace(host, components=("etcd", "kube-apiserver")) for host in PLANES])

    assert {step.params.names for step in plan.steps_of(StartStaticPods.Params)} == {("etcd",), ("kube-apiserver",)}


@pytest.mark.parametrize(
    ("has_other_ca", "is_restored", "error", "has_hint"),
    [
        (True, True, GoalNotReached, True),
        (False, True, GoalNotReached, False),
        (True, False, GoalNotReached, False),
        (True, True, HostUnreachable, False),
    ],
)
def test_new_ca_is_suggested_for_an_unhealthy_cluster_with_old_data(has_other_ca, is_restored, error, has_hint):
    plan = restore_plan(PLANES, has_other_ca=has_other_ca)
    history = {step.id: {} for step in plan.steps()} if is_restored else {}

    hint = restore.old_ca_hint(plan, history, error("failed", remedy="look"))

    assert hint.endswith("orchestrator certificates replace-ca") == has_hint


@pytest.mark.parametrize(
    ("wave", "expected"),
    [
        (1, []),
        (2, ["restore.discard"]),
        (
            5,
            [
                "restore.discard",
                "restore.start etcd",
                "restore.start kube-apiserver kube-controller-manager kube-scheduler",
            ],
        ),
        (6, []),
        (10, ["restore.start kube-controller-manager kube-scheduler"]),
        (13, []),
    ],
)
def test_cleanup_of_a_superseded_restore_never_changes_the_data_in_use(plan, wave, expected):
    cleanup = restore.discard("run-1", plan, past_until(plan, wave))

    assert list(dict.fromkeys(map(words, cleanup.steps()))) == [*expected, "etcd.unstage"]
