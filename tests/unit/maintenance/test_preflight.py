"""The one function that collects findings, applies --accept, and refuses."""

import pytest

from orchestrator.errors import HostUnreachable, Interrupted
from orchestrator.maintenance.preflight import CLUSTER, Check, Severity, refuse_unaccepted
from tests.fakes.refusals import refused_by

NO_SPARE = Check("NoSpare", Severity.ERROR, "", also=(Severity.WARNING,))
SPLIT = Check("Split", Severity.FORBIDDEN, "")


def findings(*checks, then=None):
    for check in checks:
        yield check.finding(CLUSTER, "it is wrong", "fix it")
    if then:
        error = then("cp-2 does not answer", remedy="check cp-2")
        error.add_note("nor does cp-3")
        raise error


def test_refusal_lists_every_problem():
    with refused_by("NoSpare", "Split") as refusal:
        refuse_unaccepted(findings(NO_SPARE, SPLIT), (), "the run")

    assert refusal.with_flags == ()


def test_refusal_offers_the_flags_if_everything_can_be_accepted():
    with refused_by("NoSpare") as refusal:
        refuse_unaccepted(findings(NO_SPARE), (), "the run")

    assert refusal.with_flags == ("--accept NoSpare",)


def test_accepted_findings_are_returned():
    [found] = refuse_unaccepted(findings(NO_SPARE), ("NoSpare",), "the run")

    assert found.check == "NoSpare"


def test_forbidden_finding_cannot_be_accepted():
    with refused_by("Split"):
        refuse_unaccepted(findings(NO_SPARE, SPLIT), ("NoSpare", "Split"), "the run")


def test_error_of_a_later_check_does_not_hide_a_problem():
    with refused_by("NoSpare", "ChecksStopped", match=r"cp-2 does not answer \| nor does cp-3 hint: check cp-2"):
        refuse_unaccepted(findings(NO_SPARE, then=HostUnreachable), (), "the run")


def test_error_keeps_its_exit_code_if_nothing_blocks_the_run():
    with pytest.raises(HostUnreachable):
        refuse_unaccepted(findings(NO_SPARE, then=HostUnreachable), ("NoSpare",), "the run")


def test_interruption_is_not_a_refusal():
    with pytest.raises(Interrupted):
        refuse_unaccepted(findings(SPLIT, then=Interrupted), (), "the run")


def test_finding_may_only_have_a_declared_severity():
    assert NO_SPARE.finding(CLUSTER, "", "", severity=Severity.WARNING).severity is Severity.WARNING
    with pytest.raises(ValueError, match="NoSpare"):
        NO_SPARE.finding(CLUSTER, "", "", severity=Severity.NOTE)


def test_errors_and_checks_with_a_subject_can_be_accepted():
    at_risk = Check("AtRisk", Severity.FORBIDDEN, "", subject="NAME")

    assert [check.can_be_accepted for check in (NO_SPARE, SPLIT, at_risk)] == [True, False, True]


def test_stored_runs_may_have_the_old_spelling_of_a_name():
    assert NO_SPARE.is_accepted(("no-spare",))
    assert not SPLIT.is_accepted(("no-spare",))
