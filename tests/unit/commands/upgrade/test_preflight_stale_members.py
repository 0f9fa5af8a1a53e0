"""The check for a stale member list before etcd goes from 3.5 to 3.6."""

from dataclasses import replace
from types import SimpleNamespace

import pytest
from msgspec import structs

from orchestrator.commands.upgrade.facts import Membership, MembershipSurvey
from orchestrator.commands.upgrade.read_membership import survey_membership
from orchestrator.kube.versions import parse
from orchestrator.maintenance.etcd.members import Member
from orchestrator.maintenance.preflight import Severity
from tests.fakes.membership import membership_answer
from tests.fakes.mentions import Mentions
from tests.fakes.services import section
from tests.fakes.situations import at, etcd, found, plane, situation

MEMBERS = tuple(Member(number, f"cp{number}", (f"https://cp{number}:2380",)) for number in (1, 2, 3))
FIRST, SECOND, THIRD = MEMBERS
FORMER = Member(0xDEAD, "old", ("https://old:2380",))
LEARNER = structs.replace(THIRD, learner=True)
MOVED = structs.replace(THIRD, peer_urls=("https://before:2380",))
RESTORE = "orchestrator etcd backup && orchestrator etcd restore last"
UPDATE = "member update 3 --peer-urls=https://cp3:2380"


def survey(**second_member):
    """Three consistent members, except for the given fields of the second one."""
    by_host = {member.name: Membership(member.id, MEMBERS, MEMBERS) for member in MEMBERS}
    return MembershipSurvey(by_host | {"cp2": replace(by_host["cp2"], **second_member)})


def check(membership, *, version="3.5.21", to=("v1.34.1",), down=(), added=()):
    hosts = [at(plane(member.name), parse("v1.33.1")) for member in MEMBERS]
    facts = etcd(3, version=version, down=down)
    facts = replace(facts, members=(*facts.members, *added))
    return found(situation(*hosts, to=tuple(map(parse, to)), etcd=facts, membership=membership), "EtcdVersion")


@pytest.mark.parametrize("version", ["3.5.16", "3.5.21", "3.5.25"])
def test_consistent_members_pass(version):
    assert check(survey(), version=version) == []


def test_member_that_never_started_has_no_database_to_check():
    assert check(survey(), added=[Member(4, peer_urls=("https://cp4:2380",), learner=True)]) == []


@pytest.mark.parametrize(
    ("changes", "detail", "remedy"),
    [
        ({"stored": (*MEMBERS, FORMER)}, Mentions("dead", "https://old:2380"), RESTORE),
        ({"removed_ids": frozenset({3})}, Mentions("cp3", "removed"), RESTORE),
        ({"stored": (FIRST, SECOND)}, Mentions("cp3", "missing"), UPDATE),
        ({"stored": (FIRST, SECOND, LEARNER)}, Mentions("cp3", "learner"), UPDATE),
        ({"stored": (FIRST, SECOND, MOVED)}, Mentions("cp3", "https://before:2380"), UPDATE),
        ({"active": (FIRST, SECOND, LEARNER)}, Mentions("cp3", "voter"), RESTORE),
    ],
)
def test_difference_on_one_member_is_an_error_with_a_matching_fix(changes, detail, remedy):
    (finding,) = check(survey(**changes))

    assert (finding.severity, finding.where, finding.detail) == (Severity.ERROR, "cp2", detail)
    assert finding.remedy.endswith(remedy)


def test_properly_removed_member_is_not_a_difference():
    assert check(survey(removed_ids=frozenset({FORMER.id}))) == []


def test_restore_is_the_only_fix_if_one_difference_needs_it():
    (finding,) = check(survey(stored=(FIRST, SECOND, LEARNER, FORMER)))

    assert finding.remedy.endswith(RESTORE)


def test_etcd_that_cannot_overwrite_a_member_needs_a_patch_upgrade_first():
    (finding,) = check(survey(stored=(FIRST, SECOND, LEARNER)), version="3.5.19")

    assert finding.remedy.endswith("orchestrator upgrade apply --to 1.33")


@pytest.mark.parametrize("down", [(), (3,)])
def test_member_that_could_not_be_read_does_not_pass(down):
    readable = {host: membership for host, membership in survey().by_host.items() if host != "cp3"}

    (finding,) = check(MembershipSurvey(readable, {"cp3": "etcd is not running"}), down=down)

    assert (finding.severity, finding.detail) == (Severity.ERROR, "cp3: etcd is not running")
    assert "cp3" in finding.text


@pytest.mark.parametrize(
    "upgrade", [{"version": "3.5.26"}, {"version": "3.6.1"}, {"version": "main"}, {"to": ("v1.33.4",)}, {"to": ()}]
)
def test_other_upgrades_do_not_need_the_check(upgrade):
    assert check(MembershipSurvey(), **upgrade) == []


# ---- reading the hosts ----------------------------------------------------------------------------------------------

LISTED = [{"ID": 1, "name": "cp1", "peerURLs": ["https://cp1:2380"]}]
MEMBER_LIST = membership_answer(1, LISTED, LISTED).partition("@@page")[0]


def read(answer):
    """Survey one host. `answer` gets the numbers of the additional pages."""
    return survey_membership(SimpleNamespace(ask=lambda _host, _query, *pages: answer(pages)), ["cp1"])


@pytest.mark.parametrize("inline", [True, False])
def test_both_buckets_are_read_wherever_they_are_stored(inline):
    stored = [*LISTED, *({"ID": number, "isLearner": True} for number in range(2, 20))]

    result = read(lambda pages: membership_answer(1, LISTED, stored, pages, removed_ids=[0xAB], inline=inline))

    learners = tuple(Member(number, learner=True) for number in range(2, 20))
    assert result == MembershipSurvey({"cp1": Membership(1, (FIRST,), (FIRST, *learners), frozenset({0xAB}))})


@pytest.mark.parametrize(
    ("answer", "reason"),
    [
        (section("failed", text="etcd is not running"), "etcd is not running"),
        (section("members"), "`etcdctl member list` failed"),
        (section("members", text="{}"), "cannot parse"),
        (MEMBER_LIST + section("page", "0"), "cannot read member/snap/db"),
        (MEMBER_LIST + section("page", "0", text="AAAA"), "member/snap/db"),
        (membership_answer(1, LISTED, LISTED, inline=False), "incomplete"),
    ],
    ids=["script failed", "no member list", "bad member list", "empty page", "short page", "page never sent"],
)
def test_unusable_answer_is_reported_as_a_failure(answer, reason):
    result = read(lambda _pages: answer)

    assert result.by_host == {}
    assert reason in result.failures["cp1"]
