"""Replacing an etcd member: the order of steps, each step's decisions, and the undo."""

import pytest
from msgspec.structs import replace

from orchestrator.commands.etcd.replace_member import plan as planner
from orchestrator.commands.etcd.replace_member import steps as actions
from orchestrator.commands.etcd.steps import DisarmAlarms
from orchestrator.engine.plan import Blocked, Done, Needed
from orchestrator.errors import Refused
from orchestrator.maintenance.etcd.member_changes import MemberParams
from tests.fakes.static_pods import static_pod
from tests.fakes.steps import decision_of

MEMBER = MemberParams(
    plan="replace-1", member="cp-3", peers=("https://198.18.0.3:2380",), data_dir="/var/lib/etcd",
    others=("cp-1", "cp-2"), old_ids=("cc",),
)  # fmt: skip


def replaced(*, joined=False, **changes):
    return planner.replace("cp-3", replace(MEMBER, **changes), "cp-2", only_needs_promotion=joined)


@pytest.fixture
def plan():
    return replaced()


def steps(plan):
    """What is done on which node, in order; each is a barrier of its own."""
    assert all(len(wave.lanes) == len(wave.lanes[0].steps) == 1 for wave in plan.waves)
    return [f"{s.node} {s.action} {' '.join(getattr(s.params, 'names', ()))}".strip() for s in plan.steps()]


UP = [
    "cp-3 member.promote",
    "cp-1 member.quorum",
    "cp-3 member.start kube-apiserver",
    "cp-3 cluster.gate",
    "cp-3 member.start kube-controller-manager kube-scheduler",
    "cp-3 cluster.gate",
    "cp-2 host.tidy",
]
STOPS = ["cp-3 member.stop kube-apiserver kube-controller-manager kube-scheduler", "cp-3 member.stop etcd"]


def test_old_member_stops_before_its_removal_and_the_new_one_votes_before_the_api_starts(plan):
    assert steps(plan) == [
        "cp-2 etcd.snapshot",
        *STOPS,
        "cp-3 member.aside",
        "cp-3 member.remove",
        "cp-3 member.add",
        "cp-3 member.manifest",
        "cp-3 member.start etcd",
        *UP,
    ]
    assert len({s.id for s in plan.steps()}) == len(steps(plan))


def test_alarm_is_cleared_right_after_its_member_is_removed():
    made = planner.replace("cp-3", replace(MEMBER, without_api=True), "cp-2", has_alarms=True)
    order = steps(made)

    assert order[order.index("cp-3 member.remove") + 1] == "cp-2 etcd.disarm"
    assert any(s.params.without_api for s in made.steps())  # its lock is not a Lease


def test_learner_in_sync_is_only_promoted():
    assert steps(replaced(joined=True, old_ids=())) == ["cp-2 etcd.snapshot", *UP]


def test_every_member_step_knows_the_other_members_and_the_old_one(plan):
    reported = [s.params for s in plan.steps() if s.action.startswith("member.") and s.action != "member.quorum"]

    assert {p.others for p in reported} == {("cp-1", "cp-2")}
    assert {p.old_ids for p in reported} == {("cc",)}
    assert {(p.plan, p.data_dir, p.member, *p.peers) for p in reported} == {
        ("replace-1", "/var/lib/etcd", "cp-3", "https://198.18.0.3:2380")
    }


def past_until(plan, number):
    """As a journal has it when so many steps were begun."""
    return {s.id: {} for s in list(plan.steps())[:number]}


@pytest.mark.parametrize("number", [0, 1])
def test_undo_is_empty_before_anything_was_stopped(plan, number):
    assert planner.undo("run-1", plan, past_until(plan, number)).waves == ()


@pytest.mark.parametrize(
    ("number", "wanted"),
    [
        (2, ["cp-3 member.return kube-apiserver kube-controller-manager kube-scheduler"]),
        (3, ["cp-3 member.return kube-apiserver kube-controller-manager kube-scheduler etcd"]),
        (4, ["cp-3 member.back", "cp-3 member.return kube-apiserver kube-controller-manager kube-scheduler etcd"]),
        (5, ["cp-3 member.back", "cp-3 member.return kube-apiserver kube-controller-manager kube-scheduler etcd"]),
    ],
)
def test_undo_checks_the_member_list_first_and_then_puts_back_what_was_moved(plan, number, wanted):
    back = planner.undo("run-1", plan, past_until(plan, number))

    assert steps(back) == ["cp-3 member.listed", *wanted, "cp-2 host.tidy"]
    assert back.undone_run == "run-1"


@pytest.mark.parametrize("number", [6, 9])
def test_undo_is_refused_once_the_old_member_was_removed(plan, number):
    with pytest.raises(Refused) as caught:
        planner.undo("run-1", plan, past_until(plan, number))

    assert "orchestrator resume run-1" in caught.value.remedy


def test_cleanup_deletes_the_old_data_only_on_that_node(plan):
    assert steps(planner.cleanup("run-1", plan)) == ["cp-3 member.forget"]
    assert steps(planner.cleanup("run-1", replaced(joined=True, old_ids=()))) == []


# ---- what steps decide by -------------------------------------------------------------------------------------------

BEGUN = {"0/cp-2/etcd.snapshot": {}}
MANIFEST = static_pod("etcd", "--initial-cluster=cp-3=https://198.18.0.3:2380")
ALL = "cp-1=https://198.18.0.1:2380,cp-3=https://198.18.0.3:2380"
JOINING = static_pod("etcd", f"--initial-cluster={ALL}", "--initial-cluster-state=existing")


def step(plan, action, more=""):
    return next(s for s in plan.steps() if s.action == action and (not more or more in s.params.names))


def host(**changes):
    known = {
        "manifests": ["kube-apiserver", "etcd"], "aside": [], "halted": False, "processes": ["etcd"], "staged": False,
        "before": False,
        "before_bytes": 0, "member": True, "there": True, "manifest": MANIFEST,
        "place": ["/etc/kubernetes/manifests/etcd.yaml", "600", "root:root"], "lacks": [],
    }  # fmt: skip
    return {**known, **changes}


def listed(**changes):
    known = {
        "speaker": "cp-1", "old": ["cc"], "new": "", "votes": False, "behind": None, "lacking": [], "cluster": ALL,
        "runs": False,
    }  # fmt: skip
    return {**known, **changes}


STOPPED = {"manifests": ["kube-apiserver"], "aside": ["etcd"], "processes": []}


@pytest.mark.parametrize(
    ("now", "kind"),
    [
        (host(), Needed),
        (host(**STOPPED), Done),
        (host(processes=[]), Needed),  # it would be started again
    ],
)
def test_stopped_means_no_manifest_and_no_process(plan, now, kind):
    assert isinstance(decision_of(actions.StopComponents(), now, step(plan, "member.stop", "etcd"), BEGUN), kind)


def test_stopping_other_static_pods_ignores_etcd(plan):
    now = host(manifests=["etcd"], processes=["etcd"])

    assert isinstance(
        decision_of(actions.StopComponents(), now, step(plan, "member.stop", "kube-apiserver"), BEGUN), Done
    )


@pytest.mark.parametrize(
    ("now", "kind"),
    [
        (host(), Blocked),
        (host(processes=[]), Needed),
        (host(processes=[], member=False, there=False, before=True), Needed),  # killed between two renames
        (host(processes=[], member=False, before=True), Done),
        (host(processes=[], member=False), Done),  # there never were any
        (host(processes=[], before=True), Needed),  # somebody started etcd meanwhile
    ],
)
def test_data_is_aside_once_an_empty_directory_is_in_its_place(plan, now, kind):
    aside = step(plan, "member.aside")
    decision = decision_of(actions.SetDataAside(), now, aside, BEGUN)

    assert isinstance(decision, kind)
    if kind is Blocked:
        assert decision.unblocked_by == aside.params.stop_step_id


def test_preview_shows_that_the_data_will_be_moved_aside(plan):
    assert isinstance(
        decision_of(actions.SetDataAside(), host(member=False, processes=[]), step(plan, "member.aside"), {}), Needed
    )


@pytest.mark.parametrize(
    ("now", "kind"),
    [
        (listed(), Needed),
        (listed(old=[]), Done),
        (listed(lacking=["member cp-2 does not answer"]), Blocked),
        (listed(old=[], lacking=["member cp-2 does not answer"]), Done),
        (listed(runs=True), Blocked),
        (listed(speaker=""), Blocked),
    ],
)
def test_member_is_removed_only_while_it_is_stopped_and_the_others_are_healthy(plan, now, kind):
    assert isinstance(decision_of(actions.RemoveMember(), now, step(plan, "member.remove"), BEGUN), kind)


def test_member_that_was_already_removed_needs_no_removal(plan):
    made = replaced(old_ids=())

    decision = decision_of(actions.RemoveMember(), listed(old=[], runs=True), step(made, "member.remove"), BEGUN)

    assert isinstance(decision, Done)


@pytest.mark.parametrize(
    ("now", "kind"),
    [
        (listed(old=[]), Needed),
        (listed(old=[], new="dd"), Done),
        (listed(), Blocked),  # two of one address
        (listed(speaker=""), Blocked),
    ],
)
def test_learner_is_added_once_and_only_after_the_old_member_is_gone(plan, now, kind):
    assert isinstance(decision_of(actions.AddLearner(), now, step(plan, "member.add"), BEGUN), kind)


@pytest.mark.parametrize(
    ("now", "kind"),
    [
        (host(**STOPPED, listed=listed(old=[], new="dd")), Needed),
        (host(**STOPPED, listed=listed(old=[], new="dd"), manifest=JOINING), Done),
        (host(listed=listed(old=[], new="dd"), manifest=JOINING), Done),
        (host(listed=listed(old=[], new="dd")), Blocked),  # the kubelet would take it while it is written
        (host(**STOPPED, listed=listed(old=[])), Blocked),  # nobody knows yet who is listed
        (host(**STOPPED, listed=listed(old=[], new="dd"), manifest=""), Blocked),
        (host(**STOPPED, listed=listed(speaker="")), Blocked),
    ],
)
def test_manifest_is_updated_outside_the_kubelets_directory_once_the_member_is_listed(plan, now, kind):
    assert isinstance(decision_of(actions.UpdateManifest(), now, step(plan, "member.manifest"), BEGUN), kind)


@pytest.mark.parametrize(
    ("now", "kind"),
    [
        (host(**STOPPED, member=False), Needed),
        (host(), Done),
        (host(**STOPPED), Blocked),  # data that are not its own
        (host(manifests=[], processes=[], member=False), Blocked),
    ],
)
def test_a_new_member_starts_on_an_empty_directory(plan, now, kind):
    start = step(plan, "member.start", "etcd")
    decision = decision_of(actions.StartComponents(), now, start, BEGUN)

    assert isinstance(decision, kind)
    assert isinstance(decision_of(actions.StartComponents(), now, start, {}), Needed)  # what will be done


def test_api_server_starts_regardless_of_etcds_data(plan):
    now = host(manifests=["etcd"], aside=["kube-apiserver"])

    assert isinstance(
        decision_of(actions.StartComponents(), now, step(plan, "member.start", "kube-apiserver"), BEGUN), Needed
    )


@pytest.mark.parametrize(
    ("now", "says"),
    [
        (listed(old=[], new="dd"), "crictl logs"),
        (listed(old=[], new="dd", behind=5000), "5000"),
        (listed(old=[], new="dd", behind=3), "promote"),
        (listed(old=[], new="dd", votes=True), "dd"),
        (listed(old=[]), "member list"),
        (listed(old=[], speaker=""), "quorum"),
    ],
)
def test_learner_is_promoted_once_it_responds_and_is_in_sync(plan, now, says):
    decision = decision_of(actions.PromoteLearner(), now, step(plan, "member.promote"), BEGUN)

    assert says in decision.why
    assert isinstance(decision, Done) is now["votes"]


def test_preview_shows_the_promotion_as_needed(plan):
    assert isinstance(decision_of(actions.PromoteLearner(), listed(), step(plan, "member.promote"), {}), Needed)


@pytest.mark.parametrize(
    ("now", "says"),
    [
        (listed(), None),
        (listed(old=[]), "member cc"),
        (listed(new="dd"), "member dd"),
        (listed(speaker=""), "quorum"),
    ],
)
def test_old_member_restarts_only_while_it_is_still_listed(plan, now, says):
    first = step(planner.undo("run-1", plan, past_until(plan, 5)), "member.listed")
    decision = decision_of(actions.RequireListedMember(), now, first, {})

    assert isinstance(decision, Blocked if says else Done)
    if says:
        assert says in decision.why
    if says and now["speaker"]:
        assert "orchestrator resume run-1" in decision.remedy


@pytest.mark.parametrize(
    ("now", "kind"), [(host(), Done), (host(before=True), Blocked), (host(before=True, processes=[]), Needed)]
)
def test_old_data_is_put_back_only_while_etcd_is_stopped(plan, now, kind):
    back = step(planner.undo("run-1", plan, past_until(plan, 5)), "member.back")

    assert isinstance(decision_of(actions.PutMemberDataBack(), now, back, {}), kind)


@pytest.mark.parametrize(("aside", "kind"), [(["etcd"], Needed), (["kube-proxy"], Done), ([], Done)])
def test_undo_puts_manifests_back_without_waiting_for_the_pods(plan, aside, kind):
    back = step(planner.undo("run-1", plan, past_until(plan, 5)), "member.return")

    assert isinstance(decision_of(actions.ReturnStaticPods(), host(aside=aside, processes=[]), back, {}), kind)
    assert isinstance(decision_of(actions.ReturnStaticPods(), host(aside=aside, halted=True), back, {}), Needed)


@pytest.mark.parametrize(
    ("now", "kind"), [(host(), Done), (host(before=True), Needed), (host(before=True, processes=[]), Blocked)]
)
def test_old_data_is_deleted_only_while_etcd_is_running(plan, now, kind):
    assert isinstance(
        decision_of(actions.ForgetMemberData(), now, step(planner.cleanup("r", plan), "member.forget"), {}), kind
    )


def test_member_of_another_cluster_stops_before_the_backup():
    assert steps(planner.replace("cp-3", MEMBER, "cp-2", is_stray=True))[:4] == [
        *STOPS,
        "cp-2 etcd.snapshot",
        "cp-3 member.aside",
    ]


def test_hint_for_a_removed_learner_is_a_new_replacement(plan):
    decision = decision_of(actions.PromoteLearner(), listed(old=[]), step(plan, "member.promote"), BEGUN)

    assert "etcd replace-member cp-3" in decision.remedy


def test_replacement_does_not_label_its_alarms_nospace():
    plan = planner.replace("cp-3", MEMBER, "cp-2", has_alarms=True)

    assert any(plan.steps_of(DisarmAlarms.Params))
    assert "NOSPACE" not in DisarmAlarms.label


@pytest.mark.parametrize(("number", "actions"), [(1, []), (3, ["member.return"]), (5, [])])
def test_cleanup_never_starts_a_member_whose_data_was_set_aside(plan, number, actions):
    cleanup = planner.restart_components("run-1", plan, past_until(plan, number))

    assert [each.action for each in cleanup.steps()] == actions
