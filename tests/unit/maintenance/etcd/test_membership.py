"""Quorum checks for replacing an etcd member, and the manifest of a joining member."""

import json

import pytest

from orchestrator.cluster.facts.manifest import Manifest
from orchestrator.errors import Refused
from orchestrator.maintenance.etcd.members import (
    EtcdFacts,
    Member,
    MemberStatus,
    is_stray,
    main_cluster,
    serves_reads_despite,
)
from orchestrator.maintenance.etcd.membership import (
    initial_cluster,
    manifest_for_join,
    manifest_joins_cluster,
    members_of_node,
    obstacles_to_new_member,
    tolerates_new_member,
    why_removal_loses_quorum,
    why_restart_loses_quorum,
)

NAMES = {1: "cp-1", 2: "cp-2", 3: "cp-3"}


def peer(number):
    return f"https://198.18.0.{number}:2380"


def client(number):
    return f"https://198.18.0.{number}:2379"


def member(number, **changes):
    given = {"name": NAMES.get(number, ""), "peer_urls": (peer(number),), "client_urls": (client(number),), **changes}
    return Member(number, **given)


def status(number, *, leader=1, **changes):
    given = {
        "endpoint": client(number), "id": number, "version": "3.6.8", "storage_version": "3.6.0", "db_size_bytes": 1,
        "in_use_bytes": 1, "quota_bytes": 0, "leader": leader, "raft_term": 2, "raft_index": 9, "raft_applied": 9,
        "learner": False, "errors": (), "revision": 7, "cluster": 77,
    }  # fmt: skip
    return MemberStatus(**{**given, **changes})


THREE = (member(1), member(2), member(3))
WELL = {client(1): "", client(2): "", client(3): "context deadline exceeded"}


def test_member_is_matched_to_its_node_by_name_or_address():
    nameless = member(9, name="", peer_urls=(peer(3),), learner=True)
    moved = member(8, name="cp-3", peer_urls=("https://198.18.9.9:2380",))

    assert members_of_node((*THREE, nameless, moved), "cp-3", (peer(3),)) == (member(3), nameless, moved)
    assert members_of_node(THREE, "cp-4", (peer(4),)) == ()


@pytest.mark.parametrize(
    ("why", "does"),
    [
        ("", True),
        ("Active Alarm(s): NOSPACE", True),
        ("memberID:3 alarm:CORRUPT", True),
        ("context deadline exceeded", False),
    ],
)
def test_an_alarm_is_reported_by_every_member_whoever_raised_it(why, does):
    assert serves_reads_despite(why) is does


def test_third_member_may_be_removed_if_two_are_healthy():
    assert obstacles_to_new_member(EtcdFacts(THREE, [status(1), status(2)], WELL), ["3"]) == ()


@pytest.mark.parametrize(
    ("members", "statuses", "health", "said"),
    [
        (THREE, [status(1)], WELL, "member cp-2 does not respond"),
        (THREE, [status(1), status(2)], {**WELL, client(2): "timed out"}, "member cp-2 is not healthy: timed out"),
        (THREE, [status(1), status(2)], {client(1): ""}, "member cp-2 is not healthy: not responding"),
        (
            (*THREE, member(4)), [status(1), status(2)], WELL,
            "member 4 (https://198.18.0.4:2380) has never started",
        ),
        (
            (*THREE, member(4, name="cp-4", learner=True)), [status(1), status(2)], WELL,
            "member cp-4 is a learner: another membership change is in progress",
        ),
        (THREE, [status(1), status(2, leader=0)], WELL, "the other members do not agree on a leader"),
        (THREE, [status(1), status(2, leader=2)], WELL, "the other members do not agree on a leader"),
        ((member(3),), [], WELL, "there is no other voting member"),
    ],
)  # fmt: skip
def test_problems_of_the_other_members_are_reported(members, statuses, health, said):
    assert obstacles_to_new_member(EtcdFacts(members, statuses, health), ["3"]) == (said,)


def test_lost_members_status_is_ignored():
    strange = status(3, leader=3)  # wiped, and a cluster of its own

    assert obstacles_to_new_member(EtcdFacts(THREE, [status(1), status(2), strange], WELL), ["3"]) == ()


FIVE = tuple(member(n, name=f"cp-{n}") for n in range(1, 6))


@pytest.mark.parametrize(
    ("version", "by_quorum"),
    [
        ("3.4.40", False), ("3.5.29", False), ("3.5.30", True), ("3.6.10", False), ("3.6.11", True), ("3.7.0", True),
        ("4.0.0", True), ("", False),
    ],
)  # fmt: skip
def test_of_five_with_two_dead_either_is_replaced_where_etcd_adds_members_with_a_quorum(version, by_quorum):
    reported = [status(n, version=version) for n in (1, 2, 3)]
    health = {client(n): "" for n in (1, 2, 3)}

    assert (obstacles_to_new_member(EtcdFacts(FIVE, reported, health), ["4"]) == ()) is by_quorum
    assert (obstacles_to_new_member(EtcdFacts(FIVE, reported, health), ["5"]) == ()) is by_quorum
    assert obstacles_to_new_member(EtcdFacts(FIVE, reported[:2], health), ["4"])


@pytest.mark.parametrize(("voters", "enough"), [(1, False), (2, True), (3, True), (4, True)])
def test_new_member_is_tolerated_if_the_others_keep_quorum(voters, enough):
    assert tolerates_new_member(voters) is enough


def test_initial_cluster_lists_all_members():
    listed = (
        member(2),
        member(1, peer_urls=(peer(1), "https://[fd00::1]:2380")),
        member(9, name="", peer_urls=(peer(3),)),
    )

    assert initial_cluster(listed, "cp-3", (peer(3),)) == (
        f"cp-1={peer(1)},cp-1=https://[fd00::1]:2380,cp-2={peer(2)},cp-3={peer(3)}"
    )


HEAD = """apiVersion: v1
kind: Pod
spec:
  containers:
  - command:
    - etcd
    - --initial-advertise-peer-urls=https://198.18.0.3:2380
"""
TAIL = """    - --name=cp-3
    image: registry.k8s.io/etcd:3.6.8-0   # ours
  volumes:
  - hostPath:
      path: /etc/kubernetes/pki/etcd
      type: DirectoryOrCreate
    name: etcd-certs
  - hostPath:
      path: /var/lib/etcd
      type: DirectoryOrCreate
    name: etcd-data
status: {}
"""
ALL = "cp-1=https://198.18.0.1:2380,cp-3=https://198.18.0.3:2380"


@pytest.mark.parametrize(
    "lines",
    [
        "    - --initial-cluster=cp-3=https://198.18.0.3:2380\n",
        "    - --initial-cluster=\n    - --initial-cluster-state=new\n",
        "    - --initial-cluster=x\n    - --initial-cluster-state=existing\n",
    ],
)
def test_only_two_flags_of_a_manifest_change_and_the_rest_stays_to_the_byte(lines):
    wanted = f"{HEAD}    - --initial-cluster={ALL}\n    - --initial-cluster-state=existing\n{TAIL}"

    assert manifest_for_join(HEAD + lines + TAIL, ALL) == wanted
    assert manifest_for_join(wanted, ALL) == wanted
    assert manifest_joins_cluster(wanted, ALL)
    assert not manifest_joins_cluster(HEAD + lines + TAIL, ALL)


def test_quotes_and_line_ends_stay_as_they_were():
    def manifest(lines):
        return (HEAD + lines + TAIL).replace("\n", "\r\n")

    assert manifest_for_join(manifest('    - "--initial-cluster=x"\n'), ALL) == manifest(
        f'    - "--initial-cluster={ALL}"\n    - "--initial-cluster-state=existing"\n'
    )


@pytest.mark.parametrize(
    "container",
    [
        {"command": ["etcd", "--initial-cluster", "x", "--name", "initial-cluster"]},
        {"command": ["etcd"], "args": ["-initial-cluster=x", "--initial-cluster-state=new", "--name=initial-cluster"]},
        {"args": ["--initial-cluster=x", "--name=initial-cluster"]},
    ],
)
def test_manifest_in_any_other_layout_is_rewritten_with_the_same_settings(container):
    text = json.dumps({"spec": {"containers": [{"name": "sidecar"}, {"name": "etcd", **container}]}})

    joining = manifest_for_join(text, ALL)

    flags = (("name", "initial-cluster"), ("initial-cluster", ALL), ("initial-cluster-state", "existing"))
    assert Manifest("etcd", joining).flags == flags
    assert ("command" in Manifest("etcd", joining).container) == ("command" in container)
    assert manifest_joins_cluster(joining, ALL)


def test_manifest_without_the_flag_is_refused():
    with pytest.raises(Refused, match="--initial-cluster"):
        manifest_for_join(HEAD + "    - --config-file=/etc/etcd.yaml\n" + TAIL, ALL)


FIVE = tuple(member(number, name=f"cp-{number}") for number in range(1, 6))


@pytest.mark.parametrize(
    ("members", "well", "mine", "may"),
    [
        (THREE, [1, 2, 3], [1], True),
        (THREE, [1, 2], [1], False),
        (THREE, [1], [1], False),
        (THREE, [1, 2], [], False),  # which one is the node's is not known
        (THREE, [1, 2], [3], True),  # it does not run: nothing is lost
        (FIVE, [1, 2, 3, 4], [1], True),
        (FIVE, [1, 2, 3], [1], False),
        ((*THREE, member(9, learner=True)), [1, 2, 9], [1], False),  # a learner has no vote
        (THREE[:2], [1, 2], [1], True),  # can never keep quorum; the plan says so
        (THREE[:1], [1], [1], True),
    ],
)
def test_the_member_that_a_quorum_needs_must_not_restart(members, well, mine, may):
    health = {client(m.id): "" if m.id in well else "context deadline exceeded" for m in members}

    why = why_restart_loses_quorum(EtcdFacts(members, [status(number) for number in well], health), mine)

    assert (why == "") is may
    if why and members == THREE and mine == [1]:
        assert f"{len(well) - 1} of 3 " in why
        assert "cp-3" in why


def test_unhealthy_member_does_not_count_toward_quorum():
    health = {client(1): "", client(2): "", client(3): "context deadline exceeded"}

    why = why_restart_loses_quorum(EtcdFacts(THREE, [status(number) for number in (1, 2, 3)], health), [1])

    assert why.startswith("member cp-3 is not healthy: context deadline exceeded: 1 of 3 ")


FIVE = (*THREE, member(4, name="cp-4"), member(5, name="cp-5"))


@pytest.mark.parametrize(
    ("members", "well", "removed", "said"),
    [
        (THREE, (1, 2, 3), ["3"], ""),
        (THREE, (1, 2), ["3"], ""),  # the lost one itself
        (THREE[:2], (1, 2), ["2"], ""),
        (FIVE, (1, 2, 3, 5), ["5"], ""),
        (
            THREE, (1, 3), ["3"],
            "member cp-2 does not respond: 1 of the 2 remaining etcd members would be healthy, but quorum needs 2",
        ),
        (
            (member(1), member(2, learner=True)), (1, 2), ["1"],
            "there is no other voting member: 0 of the 0 remaining etcd members would be healthy, but quorum needs 1",
        ),
    ],
)  # fmt: skip
def test_a_member_leaves_only_if_the_others_have_a_healthy_majority(members, well, removed, said):
    facts = EtcdFacts(members, [status(n) for n in well], {client(n): "" for n in well})

    assert why_removal_loses_quorum(facts, removed) == said


def status_of(cluster, revision):
    return MemberStatus("https://198.18.0.1:2379", 1, "3.6.5", cluster=cluster, revision=revision)


@pytest.mark.parametrize(
    ("statuses", "main"),
    [
        ([], 0),
        ([status_of(0, 900)], 0),
        ([status_of(7, 900), status_of(8, 50), status_of(8, 50)], 8),
        ([status_of(7, 3), status_of(8, 900), status_of(9, 5)], 8),
    ],
)
def test_main_cluster_has_the_most_members_or_else_the_most_writes(statuses, main):
    assert main_cluster(statuses) == main


@pytest.mark.parametrize(("own", "cluster", "stray"), [(7, 8, True), (8, 8, False), (0, 8, False), (7, 0, False)])
def test_unknown_cluster_id_is_not_a_different_one(own, cluster, stray):
    assert is_stray(status_of(own, 1), cluster) is stray


def test_joining_member_does_not_get_its_state_as_both_a_flag_and_a_variable():
    variables = "[{name: ETCD_INITIAL_CLUSTER_STATE, value: new}, {name: GOGC, value: '50'}]"
    text = f"spec:\n  containers:\n  - env: {variables}\n    command:\n    - etcd\n    - --initial-cluster=a=b\n"

    joining = Manifest("etcd", manifest_for_join(text, "a=b,c=d"))

    assert (joining.flag("initial-cluster-state"), joining.variables) == ("existing", {"GOGC": "50"})
