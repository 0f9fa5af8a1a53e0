"""The verdicts on pods."""

from dataclasses import fields, replace

import msgspec
import pytest

from orchestrator.kube.model import Budget, OwnerRef, Pod
from orchestrator.kube.selectors import Selector
from orchestrator.maintenance.drain.rules.filters import (
    DAEMON_SET,
    DAEMON_SET_IGNORED,
    EMPTY_DIR,
    EMPTY_DIR_DELETED,
    MIRROR,
    NO_CONTROLLER,
    TERMINATING_TOO_LONG,
    UNMANAGED_POD_DELETED,
    PodAction,
    Rules,
    classify_pod,
    daemon_sets,
)
from tests.fakes.world import FLAGS

REPLICA_SET = OwnerRef("ReplicaSet", "web", "apps/v1")
AGENT = OwnerRef("DaemonSet", "agent", "apps/v1")
NOW = 1_000_000.0


def pod(**fields):
    known = {"namespace": "default", "name": "web-1", "uid": "u1", "node": "n1", "phase": "Running", "ready": True}
    return Pod(**{**known, "controller": REPLICA_SET, **fields})


def budget(name, **labels):
    return Budget("default", name, Selector(labels), allowed=1, healthy=3, needed=2, expected=3)


def verdict(subject, *, missing="", budgets=(), now=NOW, **flags):
    return classify_pod(
        subject, Rules(**flags), daemon_set_errors={("default", "agent"): missing}, budgets=budgets, now=now
    )


def test_a_pod_of_a_replica_set_is_evicted_without_a_word():
    assert verdict(pod()) == (verdict(pod()).__class__)(pod(), PodAction.EVICT, ())


@pytest.mark.parametrize(
    ("subject", "flags", "outcome", "reasons"),
    [
        (pod(controller=None), {}, PodAction.REFUSE, (NO_CONTROLLER,)),
        (pod(controller=None), {"force": True}, PodAction.EVICT, (UNMANAGED_POD_DELETED,)),
        (pod(empty_dir=True), {}, PodAction.REFUSE, (EMPTY_DIR,)),
        (pod(empty_dir=True), {"delete_emptydir_data": True}, PodAction.EVICT, (EMPTY_DIR_DELETED,)),
        (pod(controller=None, empty_dir=True), {}, PodAction.REFUSE, (EMPTY_DIR, NO_CONTROLLER)),
        (pod(controller=None, empty_dir=True), {"force": True}, PodAction.REFUSE, (EMPTY_DIR,)),
        (pod(controller=None, empty_dir=True, phase="Succeeded"), {}, PodAction.EVICT, ()),
        (pod(controller=None, empty_dir=True, phase="Failed"), {}, PodAction.EVICT, ()),
        (pod(controller=AGENT), {}, PodAction.REFUSE, (DAEMON_SET,)),
        (pod(controller=AGENT, empty_dir=True), {"ignore_daemonsets": True}, PodAction.LEAVE, (DAEMON_SET_IGNORED,)),
        (pod(controller=AGENT, phase="Failed"), {}, PodAction.EVICT, ()),
        (pod(controller=OwnerRef("DaemonSet", "agent", "example.org/v1")), {}, PodAction.EVICT, ()),
        (pod(controller=OwnerRef("Widget", "w", "example.org/v1")), {}, PodAction.EVICT, ()),
        (pod(mirror=True, controller=None, empty_dir=True), {}, PodAction.LEAVE, (MIRROR,)),
    ],
)
def test_each_kind_of_pod_gets_kubectls_outcome_and_every_reason(subject, flags, outcome, reasons):
    found = verdict(subject, **flags)

    assert (found.outcome, found.reasons) == (outcome, reasons)


def test_a_pod_whose_daemon_set_is_missing_needs_force_and_says_what_the_api_said():
    refused = verdict(pod(controller=AGENT), missing='daemonsets.apps "agent" not found')
    forced = verdict(pod(controller=AGENT), missing='daemonsets.apps "agent" not found', force=True)

    assert (refused.outcome, forced.outcome) == (PodAction.REFUSE, PodAction.EVICT)
    assert 'daemonsets.apps "agent" not found' in refused.reasons[0].text
    assert refused.reasons[0].flag == "--force"


def test_an_orphan_with_local_data_is_refused_for_both_reasons():
    found = verdict(pod(controller=AGENT, empty_dir=True), missing="not found")

    assert [r.flag for r in found.reasons] == ["--force", "--delete-emptydir-data"]


@pytest.mark.parametrize(
    ("skip_s", "overdue_s", "outcome"),
    [(20, 21.5, PodAction.LEAVE), (20, 20.9, PodAction.EVICT), (20, 1, PodAction.EVICT), (0, 500, PodAction.EVICT)],
)
def test_a_pod_that_should_have_been_gone_is_skipped_after_whole_seconds(skip_s, overdue_s, outcome):
    leaving = pod(deleting_since=NOW - 30 - overdue_s, deletion_grace_s=30.0)

    found = verdict(leaving, skip_wait_for_delete_timeout_s=skip_s)

    assert found.outcome is outcome
    assert found.reasons == ((TERMINATING_TOO_LONG,) if outcome is PodAction.LEAVE else ())


def test_a_pod_under_two_pdbs_is_refused_before_the_api_refuses_it():
    both = (budget("a", app="web"), budget("b"))
    covered = pod(labels={"app": "web"})

    assert verdict(covered, budgets=both).outcome is PodAction.REFUSE
    assert "a, b" in verdict(covered, budgets=both).reasons[0].text
    assert verdict(covered, budgets=both[:1]).outcome is PodAction.EVICT
    assert verdict(covered, budgets=both, disable_eviction=True).outcome is PodAction.EVICT
    assert verdict(pod(labels={"app": "web"}, phase="Pending"), budgets=both).outcome is PodAction.EVICT


def test_daemon_sets_are_asked_about_once_each_and_not_for_finished_pods():
    pods = [pod(controller=AGENT), pod(controller=AGENT), pod(controller=AGENT, phase="Failed"), pod()]

    assert daemon_sets(pods) == (("default", "agent"),)
    assert daemon_sets(pods[2:]) == ()


@pytest.mark.parametrize("name", [rule.name for rule in fields(Rules)])
def test_a_flag_of_the_drain_that_decides_about_pods_reaches_the_rules(name):
    flags = msgspec.structs.replace(FLAGS, **{name: "as given"})

    assert getattr(flags.rules(), name) == "as given"


def test_only_what_somebody_can_solve_is_waited_for():
    shut = replace(budget("shut", app="web"), failed="found no controller")

    assert verdict(pod(labels={"app": "web"}), budgets=[shut]).is_fixable_blocker
    assert not verdict(pod(empty_dir=True)).is_fixable_blocker
    assert not verdict(pod()).is_fixable_blocker


def test_a_finished_pod_that_finalizers_keep_is_left():
    kept = pod(phase="Failed", deleting_since=NOW - 60, deletion_grace_s=0, finalizers=("example.com/a", "b.io/c"))

    [reason] = verdict(kept).reasons
    assert (verdict(kept).outcome, "example.com/a, b.io/c" in reason.text) == (PodAction.LEAVE, True)
