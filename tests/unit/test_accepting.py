import pytest

from orchestrator.accepting import accept_flag, accepted_names, accepted_subjects
from orchestrator.errors import BadUsage

KNOWN = ("other-cluster", "DiskSpace")
AT_RISK = "ApplicationsAtRisk"


@pytest.mark.parametrize("typed", ["OtherCluster", "other-cluster", "othercluster", " OtherCluster,"])
def test_case_and_dashes_of_a_name_are_ignored(typed):
    assert accepted_names([typed], KNOWN) == ("other-cluster",)


def test_names_can_be_repeated_or_separated_by_commas():
    assert accepted_names(["disk-space,OtherCluster", "DiskSpace"], KNOWN) == ("DiskSpace", "other-cluster")
    assert accepted_names(None, KNOWN) == ()


@pytest.mark.parametrize(
    ("typed", "hint"), [("DiskSpaec", "DiskSpace?"), ("x", "DiskSpace, OtherCluster"), ("DiskSpace=n1", "DiskSpace")]
)
def test_unknown_name_is_refused_with_the_known_ones(typed, hint):
    with pytest.raises(BadUsage, match=typed) as refused:
        accepted_names([typed], KNOWN)

    assert hint in refused.value.remedy


def test_subjects_follow_their_name_also_after_a_comma():
    values = [f"{AT_RISK}=shop/db,shop/web,DiskSpace", "applications-at-risk=blocked"]

    assert accepted_subjects(values, AT_RISK) == ("shop/db", "shop/web", "blocked")
    assert accepted_names(values, KNOWN, with_subject=[AT_RISK]) == ("DiskSpace",)


def test_subject_without_a_name_is_refused():
    with pytest.raises(BadUsage, match="shop/db"):
        accepted_names(["shop/db"], KNOWN, with_subject=[AT_RISK])


def test_flag_shows_the_name_in_camel_case():
    assert accept_flag("no-spare") == "--accept NoSpare"
    assert accept_flag(AT_RISK, "shop/db") == "--accept ApplicationsAtRisk=shop/db"


@pytest.mark.parametrize("typed", [f"{AT_RISK}=", f"{AT_RISK}= ,DiskSpace"])
def test_empty_subject_does_not_accept_everything(typed):
    with pytest.raises(BadUsage, match="needs a name"):
        accepted_names([typed], KNOWN, with_subject=[AT_RISK])


def test_unknown_names_can_be_kept_for_kubeadm():
    values = ["disk-space,Port-6443", "at-risk=shop/db,shop/web"]

    names = accepted_names(values, ["DiskSpace"], with_subject=["AtRisk"], keep_unknown=True)

    assert names == ("DiskSpace", "Port-6443")
