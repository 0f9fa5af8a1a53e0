"""Parse captured etcdctl output, and decide whether a member may be stopped."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from lab.installation import CHECKOUT
from orchestrator.errors import FactUnreadable
from orchestrator.maintenance.etcd import members as etcd
from orchestrator.maintenance.etcd.members import (
    EtcdFacts,
    Member,
    absent_members,
    find_problems,
    quorum,
    why_stopping_one_loses_quorum,
    without_absent,
)

FACTS = CHECKOUT / "tests/facts/etcd"
THREE = [
    "https://198.18.0.4:2379",
    "https://198.18.0.5:2379",
    "https://198.18.0.6:2379",
]


def captured(name):
    return (FACTS / f"{name}.json").read_text()


@pytest.mark.parametrize(
    ("why", "only_alarms"),
    [
        ("", True), ("Active Alarm(s): NOSPACE ", True), ("Active Alarm(s): CORRUPT ", True),
        ("memberID:3 alarm:CORRUPT", True), ("context deadline exceeded", False),
    ],
)  # fmt: skip
def test_member_with_only_an_alarm_still_serves(why, only_alarms):
    assert etcd.serves_reads_despite(why) is only_alarms


@pytest.mark.parametrize(("flag", "quota"), [("8589934592", 8 * 2**30), ("", 2 * 2**30), ("0", 2 * 2**30)])
def test_the_quota_of_etcd_before_3_6_is_that_of_its_flag(statuses, flag, quota):
    silent = [replace(s, quota_bytes=0) for s in statuses]

    assert {s.limit_bytes for s in etcd.with_quota(silent, etcd.quota_of(flag))} == {quota}
    assert etcd.with_quota(statuses, 5)[0].limit_bytes == (statuses[0].quota_bytes or 5)


def test_the_member_whose_data_differs_is_known_by_its_id(statuses):
    mine, other = (f"memberID:{s.id} alarm:CORRUPT" for s in statuses[:2])

    assert etcd.is_corrupt(replace(statuses[0], errors=(other, mine)))
    assert not etcd.is_corrupt(replace(statuses[0], errors=(other, f"memberID:{statuses[0].id} alarm:NOSPACE")))


def test_hashes_are_compared_only_at_equal_compact_revisions():
    first, later = etcd.MemberHash(1, 9, 5), etcd.MemberHash(2, 9, 6)

    assert not etcd.keys_differ([first, later])
    assert etcd.keys_differ([first, later, replace(first, hash=3)])


@pytest.fixture
def members():
    return etcd.parse_members(captured("members.three"))


@pytest.fixture
def statuses():
    return etcd.parse_status(captured("status.three"))


@pytest.fixture
def health():
    return etcd.parse_health(captured("health.three"))


# ---- reading ----------------------------------------------------------------------------------------------------


def test_members_come_by_name_whatever_order_etcd_lists_them_in(members):
    restored = etcd.parse_members(captured("members.after-restore"))

    assert [m.name for m in members] == ["ha-control-plane", "ha-control-plane2", "ha-control-plane3"]
    assert [m.name for m in restored] == [m.name for m in members]
    assert {m.id for m in restored}.isdisjoint(m.id for m in members)


def test_a_member_has_its_urls_and_votes_unless_it_says_otherwise(members):
    assert members[0].client_urls == ("https://198.18.0.6:2379",)
    assert members[0].peer_urls == ("https://198.18.0.6:2380",)
    assert not any(m.learner for m in members)


def test_member_ids_keep_all_64_bits(members):
    assert max(m.id for m in members) > 2**63


def test_a_member_that_was_added_and_has_not_joined_has_no_name():
    (member,) = etcd.parse_members('{"members":[{"ID":7,"peerURLs":["https://a:2380"],"isLearner":true}]}')

    assert not member.started
    assert member.learner


def test_a_status_reports_version_size_and_place_in_the_log(statuses):
    one = statuses[0]

    assert one.version == "3.6.8"
    assert one.storage_version == "3.6.0"
    assert one.db_size_bytes >= one.in_use_bytes > 0
    assert one.raft_index == one.raft_applied > 0
    assert {s.leader for s in statuses} <= {s.id for s in statuses}


def test_statuses_are_read_although_one_member_is_down():
    found = etcd.parse_status(captured("status.one-down"))

    assert [s.endpoint for s in found] == ["https://198.18.0.6:2379", "https://198.18.0.4:2379"]
    assert {s.version for s in found} == {"3.7.0"}


def test_health_has_the_reason(health):
    down = etcd.parse_health(captured("health.one-down"))

    assert sorted(health) == THREE
    assert set(health.values()) == {""}
    assert down["https://198.18.0.5:2379"] == "context deadline exceeded"


def test_hashes_are_those_of_a_revision():
    found = etcd.parse_hashes(captured("hashes.three"))

    assert len(found) == 3
    assert len({(h.hash, h.revision) for h in found}) == 1


@pytest.mark.parametrize(
    ("answer", "alarms"),
    [
        ('{"header":{"member_id":7}}', ()),
        ('{"alarms":[]}', ()),
        ('{"alarms":[{"memberID":12928076962249821583,"alarm":1}]}', ("NOSPACE on member b369c18053cfcd8f",)),
        ('{"alarms":[{"memberID":1,"alarm":2},{"alarm":9}]}', ("CORRUPT on member 1", "9 on member 0")),
    ],
)
def test_alarms_are_reported_in_words_with_their_member(answer, alarms):
    assert etcd.parse_alarms(answer) == alarms


@pytest.mark.parametrize("text", ["", "[", "null", '{"alarms":{}}', "Error: context deadline exceeded"])
def test_alarms_that_cannot_be_read_are_an_error_and_not_none(text):
    with pytest.raises(FactUnreadable, match="alarm list"):
        etcd.parse_alarms(text)


@pytest.mark.parametrize("parse", [etcd.parse_status, etcd.parse_hashes])
def test_null_means_that_no_member_responded(parse):
    assert parse("null\n") == ()


@pytest.mark.parametrize("parse", [etcd.parse_members, etcd.parse_status, etcd.parse_health, etcd.parse_hashes])
@pytest.mark.parametrize("text", ["", "[", '{"error":"x"}', '[{"Endpoint":"x"}]', "Error: context deadline exceeded"])
def test_a_response_of_another_form_is_an_error_and_not_an_empty_cluster(parse, text):
    with pytest.raises(FactUnreadable, match="`etcdctl") as caught:
        parse(text)

    assert caught.value.exit_code == 10


@pytest.mark.parametrize("parse", [etcd.parse_members, etcd.parse_health])
def test_null_is_invalid_for_members_and_health(parse):
    with pytest.raises(FactUnreadable, match="`etcdctl"):
        parse("null")


def test_a_list_without_members_is_an_error_and_not_an_empty_cluster():
    with pytest.raises(FactUnreadable, match="lists no member"):
        etcd.parse_members('{"members":[]}')


# ---- judging ----------------------------------------------------------------------------------------------------


def test_healthy_cluster_has_no_problems(members, statuses, health):
    assert find_problems(EtcdFacts(members, statuses, health)) == ()


def test_dead_member_is_reported_by_name_and_endpoint():
    found = find_problems(
        EtcdFacts(
            etcd.parse_members(captured("members.one-down")),
            etcd.parse_status(captured("status.one-down")),
            etcd.parse_health(captured("health.one-down")),
        ),
    )

    assert found == (
        "member ha-control-plane3 does not respond",
        "https://198.18.0.5:2379 is not healthy: context deadline exceeded",
    )


@pytest.mark.parametrize(
    ("change", "why"),
    [
        ({"leader": 0}, "no leader"),
        ({"leader": 5}, "different leaders: 5, "),
        ({"raft_term": 999}, "terms: "),
        ({"raft_applied": 1}, "entries behind"),
        ({"errors": ("memberID:1 alarm:NOSPACE",)}, "reports: memberID:1 alarm:NOSPACE"),
    ],
)
def test_disagreeing_members_are_reported(members, statuses, health, change, why):
    statuses = (replace(statuses[0], **change), *statuses[1:])

    (found,) = find_problems(EtcdFacts(members, statuses, health))

    assert why in found


def test_member_that_never_started_is_reported(members, statuses, health):
    (found,) = find_problems(EtcdFacts([*members, Member(255, "", (), ())], statuses, health))

    assert found == "member ff has never started"


def test_the_learner_of_a_failed_join_is_absent_and_says_nothing_of_the_others(members, statuses, health):
    facts = EtcdFacts((*members, Member(255, "", ("https://lost:2380",), (), learner=True)), statuses, health)

    assert absent_members(facts) == {"ff": "member ff has never started"}
    assert find_problems(without_absent(facts)) == ()


def test_without_responses_every_member_is_reported(members):
    assert len(find_problems(EtcdFacts(members, (), {}))) == 3


@pytest.mark.parametrize(
    ("voters", "learners", "healthy", "allowed"),
    [
        (1, 0, 1, False),
        (3, 0, 3, True),
        (3, 0, 2, False),
        (5, 0, 4, True),
        (5, 0, 3, False),
        (3, 1, 3, True),
        (2, 0, 2, False),
    ],
)
def test_member_may_stop_only_if_quorum_remains(voters, learners, healthy, allowed):
    members = [Member(i, f"m{i}", (), (), learner=i >= voters) for i in range(voters + learners)]

    found = why_stopping_one_loses_quorum(members, range(healthy))

    assert (found == "") is allowed


def test_refusal_has_the_member_counts():
    members = [Member(i, f"m{i}", (), ()) for i in range(3)]

    assert why_stopping_one_loses_quorum(members, [0, 1]) == (
        "2 of 3 etcd members healthy; stopping one more would lose quorum (needs 2)"
    )
    assert "the only member" in why_stopping_one_loses_quorum(members[:1], [0])


@given(st.integers(1, 9))
def test_two_majorities_always_share_a_member(voters):
    assert 2 * quorum(voters) > voters
    assert quorum(voters) <= voters
