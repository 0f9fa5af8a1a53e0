"""Parse what hosts report about their etcd members."""

import re
from dataclasses import replace

import pytest
from msgspec import structs

from lab.installation import CHECKOUT
from orchestrator.cluster.facts.host import Disk
from orchestrator.errors import FactUnreadable
from orchestrator.maintenance.etcd.hosts import (
    OLD_ADDRESS_HINT,
    DataDirectory,
    Etcd,
    EtcdHost,
    foreign_data_findings,
    parse_hash,
    parse_host,
)
from orchestrator.maintenance.etcd.members import EtcdFacts, Member, parse_etcd
from orchestrator.maintenance.preflight import refuse_unaccepted
from tests.fakes.refusals import refused_by

FACTS = CHECKOUT / "tests/facts/hosts"
PLANES = ("dev-control-plane", "dev-control-plane2")
PKI = "/etc/kubernetes/pki/etcd"

#: An etcd service that is configured only through its environment.
SERVICE = """\
@@servers
 https://127.0.0.1:2379
@@authority
 aa  /etc/kubernetes/pki/ca.crt
@@process 812
 name=etcd-1
 data-dir=/srv/etcd
 wal-dir=/srv/wal
 cert-file=/etc/etcd/server.crt
 listen-client-urls=https://10.0.0.1:2379
 initial-advertise-peer-urls=https://10.0.0.1:2380,https://[fd00::1]:2380
@@cgroup
 0::/system.slice/etcd.service
@@version
 etcd Version: 3.5.21
@@tool etcdctl /usr/local/bin/etcdctl
@@status
 [{"Endpoint":"https://10.0.0.1:2379","Status":{"header":{"member_id":7,"revision":5},"version":"3.5.21","leader":7}}]
@@health
 [{"endpoint":"https://10.0.0.1:2379","health":true,"took":"850µs"}]
@@metrics
@@data /srv/etcd
 998 998 750 system_u:object_r:var_lib_t:s0
 yes
 /dev/sdb1 1000 400 600 40% /srv/etcd
 123
 lost+found
 member
@@defragmented
 1800000000
@@end
"""
MANIFEST = f"""\
@@manifest /etc/kubernetes/manifests/etcd.yaml
 spec:
   containers:
   - command:
     - etcd
     - --name=cp-1
     - --initial-advertise-peer-urls=https://10.0.0.1:2380
     - --cert-file={PKI}/server.crt
     image: registry.k8s.io/etcd:3.6.8-0
@@servers
 https://127.0.0.1:2379
@@authority
 aa  /etc/kubernetes/pki/ca.crt
"""
PLACE = """\
@@data /var/lib/etcd
 0 0 700 ?
 no
 /dev/sda1 1000 400 600 40% /
 123
 member
@@end
"""
RUNS = MANIFEST + "@@process 9\n name=cp-1\n data-dir=/var/lib/etcd\n@@cgroup\n 0::/\n@@version\n etcd Version: 3.6.8\n"


def captured(node):
    return parse_host(node, (FACTS / f"etcd-host.{node}.txt").read_text())


# ---- hosts as they answered -----------------------------------------------------------------------------------


@pytest.mark.parametrize("node", PLANES)
def test_a_control_plane_of_kubeadm_reports_how_its_member_runs_and_where_its_files_are(node):
    found = captured(node)

    assert (found.node, found.start_method, found.version, found.member_name) == (node, "static pod", "3.6.8", node)
    assert found.flags["cert-file"] == f"{PKI}/server.crt"
    assert found.flags["peer-trusted-ca-file"] == f"{PKI}/ca.crt"
    assert sorted(found.tools) == ["etcdctl", "etcdutl"]
    assert found.manifest.image == "registry.k8s.io/etcd:3.6.8-0"
    assert len(found.ca_sha256) == 64
    assert (found.is_running, found.uses_external_etcd) == (True, False)


def test_data_directory_and_free_space_are_parsed():
    place = captured("dev-control-plane").data_directory

    assert (place.path, place.owner, place.mode, place.is_mount_point) == ("/var/lib/etcd", "0:0", "700", False)
    assert place.disk == Disk("/var", 270553174016, 43838808064)
    assert place.size_bytes == 129916928


def test_latencies_are_in_seconds():
    found = captured("dev-control-plane")

    assert (found.problem, found.health_check_s) == ("", pytest.approx(0.007902542))
    assert found.sync_s == pytest.approx(1.9409306750000004 / 1800)
    assert found.commit_s == pytest.approx(1.7647397019999986 / 1011)
    assert (found.defrag_count, found.defragmented_at) == (0, None)


def test_member_status_is_parsed():
    status = captured("dev-control-plane").status

    assert (status.id, status.leader == status.id, status.revision) == (12928076962249821583, True, 1366)
    assert (status.db_size_bytes, status.in_use_bytes, status.quota_bytes) == (1900544, 1888256, 2147483648)


@pytest.mark.parametrize(("quota_bytes", "share"), [(2147483648, 0.5), (8589934592, 0.125), (0, 0.5)])
def test_usage_is_relative_to_the_quota_or_2_gib(quota_bytes, share):
    status = structs.replace(captured("dev-control-plane").status, in_use_bytes=1073741824, quota_bytes=quota_bytes)

    assert status.quota_usage == share


def test_a_worker_has_no_etcd():
    found = captured("dev-worker")

    assert (found.start_method, found.is_running, found.manifest, found.data_directory, found.status) == (
        "",
        False,
        None,
        None,
        None,
    )
    assert not found.uses_external_etcd


# ---- hosts of other kinds -------------------------------------------------------------------------------------


def test_a_member_that_systemd_runs_is_a_service():
    found = parse_host("n1", SERVICE)

    assert (found.start_method, found.is_running, found.manifest, found.version) == ("service", True, None, "3.5.21")
    assert found.peer_urls == ("https://10.0.0.1:2380", "https://[fd00::1]:2380")
    assert found.tools == {"etcdctl": "/usr/local/bin/etcdctl"}
    assert found.health_check_s == pytest.approx(0.00085)
    assert found.defragmented_at == 1800000000.0


def test_a_data_directory_that_is_a_mount_point_is_reported_as_one():
    """It cannot be renamed, which a restore would do with it."""
    place = parse_host("n1", SERVICE).data_directory

    assert (place.is_mount_point, place.owner, place.disk.mount) == (True, "998:998", "/srv/etcd")


def test_latencies_are_unknown_without_metrics():
    found = parse_host("n1", SERVICE)

    assert (found.sync_s, found.commit_s, found.defrag_count) == (None, None, 0)


def test_latency_is_unknown_before_the_first_write():
    metrics = "".join(f" etcd_disk_wal_fsync_duration_seconds_{end} 0\n" for end in ("sum", "count"))

    assert parse_host("n1", SERVICE.replace("@@metrics\n", f"@@metrics\n{metrics}")).sync_s is None


def test_metrics_with_labels_and_exponents_are_read():
    metrics = " etcd_disk_wal_fsync_duration_seconds_sum 5e-03\n etcd_disk_wal_fsync_duration_seconds_count{} 10\n"

    found = parse_host("n1", SERVICE.replace("@@metrics\n", f"@@metrics\n{metrics}"))

    assert found.sync_s == pytest.approx(0.0005)


def test_a_manifest_without_a_process_is_a_member_that_is_stopped():
    found = parse_host("cp-1", MANIFEST + PLACE)

    assert (found.start_method, found.is_running, found.uses_external_etcd) == ("stopped", False, False)
    assert (found.member_name, found.peer_urls) == ("cp-1", ("https://10.0.0.1:2380",))
    assert found.flags["cert-file"] == f"{PKI}/server.crt"
    assert (found.problem, found.data_directory.path) == ("not running", "/var/lib/etcd")


@pytest.mark.parametrize(
    ("servers", "external"),
    [
        ("https://10.9.0.1:2379,https://10.9.0.2:2379", True),
        ("https://127.0.0.1:2379", False),
        ("https://localhost:2379", False),
        ("https://[::1]:2379", False),
        ("", False),
    ],
)
def test_external_etcd_is_detected(servers, external):
    assert parse_host("cp-1", f"@@servers\n {servers}\n@@end\n").uses_external_etcd is external


def test_a_member_that_does_not_respond_is_unhealthy():
    found = parse_host("cp-1", f"{RUNS}@@status\n@@health\n@@metrics\n{PLACE}")

    assert (found.start_method, found.is_running) == ("static pod", True)
    assert (found.problem, found.health_check_s, found.status) == ("not responding", None, None)


def test_a_member_that_says_why_it_is_unhealthy_is_quoted():
    health = (
        '[{"endpoint":"https://127.0.0.1:2379","health":false,"took":"5.0012s","error":"context deadline exceeded"}]'
    )

    found = parse_host("cp-1", f"{RUNS}@@health\n {health}\n{PLACE}")

    assert (found.problem, found.health_check_s) == ("context deadline exceeded", 5.0012)


@pytest.mark.parametrize("section", ["status", "health"])
def test_a_response_in_another_form_is_an_error_and_not_a_member_without_one(section):
    with pytest.raises(FactUnreadable, match="etcdctl"):
        parse_host("cp-1", f"{RUNS}@@{section}\n Error: unknown flag\n{PLACE}")


def test_plain_process_is_detected():
    answer = SERVICE.replace("0::/system.slice/etcd.service", "0::/user.slice/session-2.scope")

    assert parse_host("n1", answer).start_method == "process"


def test_vanished_data_directory_is_unknown():
    assert parse_host("n1", SERVICE.partition(" yes\n")[0]).data_directory is None


# ---- hashes ---------------------------------------------------------------------------------------------------


def test_the_hash_of_a_member_is_read_with_its_revision():
    found = parse_hash(
        '@@hash\n [{"Endpoint":"x","HashKV":{"hash":77,"hash_revision":5,"compact_revision":2}}]\n@@end\n'
    )

    assert (found.hash, found.revision, found.compact_revision) == (77, 5, 2)


@pytest.mark.parametrize("answer", ["", "@@end\n", "@@hash\n@@end\n"])
def test_a_member_that_does_not_report_its_hash_has_none(answer):
    assert parse_hash(answer) is None


# ---- a cluster ------------------------------------------------------------------------------------------------


def member(number, *, name=None, client=None):
    host = f"https://10.0.0.{number}"
    return Member(number, f"m{number}" if name is None else name, (f"{host}:2380",), (client or f"{host}:2379",))


def host(node, **flags):
    return EtcdHost(node, "static pod", flags={key.replace("_", "-"): value for key, value in flags.items()})


def cluster(hosts, members, health=None):
    facts = EtcdFacts(tuple(members), (), health or {})
    return Etcd("prod", 0.0, {each.node: each for each in hosts}, facts)


def test_the_member_of_a_real_cluster_is_on_the_node_that_it_is_named_after_and_is_healthy():
    facts = parse_etcd((FACTS / "etcd.txt").read_text())
    found = Etcd("dev", 0.0, {node: captured(node) for node in reversed(PLANES)}, facts)

    [only] = facts.members
    assert found.node_of(only) == "dev-control-plane"
    assert found.facts.status_by_id[only.id].id == only.id
    assert (found.facts.problem_of(only), found.problems) == ("", ())


def test_member_is_matched_by_peer_url():
    found = cluster([host("cp-1", name="other", initial_advertise_peer_urls="https://10.0.0.1:2380")], [])

    assert found.node_of(member(1)) == "cp-1"


def test_member_is_matched_by_name_after_an_address_change():
    found = cluster([host("cp-1", name="m1", initial_advertise_peer_urls="https://10.9.9.9:2380")], [])

    assert found.node_of(member(1)) == "cp-1"


def test_unstarted_member_matches_no_host_by_its_empty_name():
    found = cluster([host("cp-1"), host("cp-2", name="")], [])

    assert found.node_of(member(1, name="")) == ""


def test_a_member_that_gave_no_answer_is_unhealthy():
    found = cluster(
        [], [member(1), member(2), member(3)], {"https://10.0.0.1:2379": "", "https://10.0.0.2:2379": "slow"}
    )

    assert [found.facts.problem_of(member(n)) for n in (1, 2, 3)] == ["", "slow", "not responding"]
    assert found.facts.status_by_id == {}


def test_problems_list_each_missing_member_and_unhealthy_endpoint():
    found = cluster([], [member(1), member(2, name="")], {"https://10.0.0.1:2379": "slow"})

    reported = found.problems

    assert "member 2 has never started" in reported
    assert "member m1 does not respond" in reported
    assert "https://10.0.0.1:2379 is not healthy: slow" in reported


def test_problems_except_strays_keep_the_other_members_problems():
    health = {"https://10.0.0.1:2379": "slow", "https://10.0.0.2:2379": "serves a different cluster"}
    found = cluster([], [member(1), member(2)], health)
    found = replace(found, facts=replace(found.facts, stray_urls=("https://10.0.0.2:2379",)))

    assert "https://10.0.0.1:2379 is not healthy: slow" in found.problems_except_strays
    assert "different cluster" in " ".join(found.problems)
    assert "different cluster" not in " ".join(found.problems_except_strays)


def test_no_members_means_no_member_problems():
    """The report already says that no member responds."""
    assert cluster([], []).problems == ()


def test_a_manifest_names_the_members_that_there_were_when_it_was_written():
    first, second = captured("dev-control-plane"), captured("dev-control-plane2")

    assert first.initial_cluster == ((first.member_name, first.peer_urls[0]),)
    assert second.initial_cluster == (*first.initial_cluster, (second.member_name, second.peer_urls[0]))
    assert captured("dev-worker").initial_cluster == ()


def test_version_comes_from_the_manifest_if_etcd_is_stopped():
    assert str(parse_host("cp-1", MANIFEST).binary_version) == "v3.6.8-0"
    assert parse_host("cp-1", "@@end\n").binary_version is None


def test_the_version_of_the_api_server_is_that_of_its_manifest():
    answer = "@@manifest /etc/kubernetes/manifests/kube-apiserver.yaml\n spec: {containers: [image: server:v1.36.3]}\n"

    assert str(parse_host("cp-1", answer).api_server_version) == "v1.36.3"
    assert parse_host("cp-1", "@@end\n").api_server_version is None


MOVED = """\
@@addresses
 1: lo    inet 127.0.0.1/8 scope host lo\\       valid_lft forever preferred_lft forever
 2: eth0    inet 10.0.0.7/24 brd 10.0.0.255 scope global eth0\\       valid_lft forever
 2: eth0    inet6 fd00::7/64 scope global \\       valid_lft forever preferred_lft forever
 2: eth0    inet6 fe80::1/64 scope link \\       valid_lft forever preferred_lft forever
"""


def listening(*urls):
    answer = MANIFEST.replace("--name=cp-1", f"--name=cp-1\n     - --listen-client-urls={','.join(urls)}")
    return parse_host("cp-1", f"{answer}{MOVED}@@end\n")


def test_a_control_plane_that_lost_its_address_is_reported_with_the_ones_that_it_has():
    host = listening("https://127.0.0.1:2379", "https://10.0.0.1:2379")

    assert re.search(r"10\.0\.0\.1.*cp-1.* 10\.0\.0\.7, fd00::7$", host.address_problem)
    assert OLD_ADDRESS_HINT in Etcd("dev", 0.0, {"cp-1": host}, EtcdFacts()).problems[0]


@pytest.mark.parametrize(
    "urls",
    [
        ("https://127.0.0.1:2379", "https://10.0.0.7:2379"),
        ("https://[fd00::7]:2379",),
        ("https://[FD00:0::0007]:2379",),
        ("https://127.0.1.1:2379",),
        ("unix://etcd.sock:0",),
        ("https://0.0.0.0:2379", "http://localhost:2379", "https://[::]:2379"),
        (),
    ],
)
def test_configured_addresses_that_exist_are_fine(urls):
    assert listening(*urls).address_problem == ""


def test_without_its_addresses_a_host_is_not_suspected():
    assert parse_host("cp-1", SERVICE).address_problem == ""


def test_expired_certificates_share_one_hint():
    hosts = {name: EtcdHost(name, "static pod", certificate_expires=100.0) for name in ("cp-1", "cp-2")}

    [ended, *_] = Etcd("dev", 200.0, hosts, EtcdFacts()).problems

    assert re.search("cp-1, cp-2 .*expired.*orchestrator certificates renew", ended)
    assert not [text for text in Etcd("dev", 50.0, hosts, EtcdFacts()).problems if "certificates" in text]


def test_a_host_of_another_cluster_is_known_by_its_ca():
    host = EtcdHost("cp-1", ca_sha256="aa")

    assert (host.is_foreign(()), host.is_foreign(["aa"]), host.is_foreign(["bb"])) == (False, False, True)


def with_entries(*entries):
    return EtcdHost(
        "cp-1",
        data_directory=DataDirectory(
            "/data", "0:0", "700", is_mount_point=False, disk=Disk("/", 1, 1), size_bytes=0, entries=entries
        ),
    )


@pytest.mark.parametrize("entries", [(), ("lost+found",), ("member", "notes.txt")])
def test_empty_directory_and_etcds_data_may_be_moved(entries):
    assert with_entries(*entries).data_directory.foreign_entries == ()
    assert list(foreign_data_findings(with_entries(*entries))) == []


def test_directory_with_other_files_is_not_moved():
    with refused_by("ForeignData", match=r"/data .* ca\.key"):
        refuse_unaccepted(foreign_data_findings(with_entries("ca.key", "lost+found")), (), "the restore")


@pytest.mark.parametrize(
    ("external", "problems"), [("", ("cp-1: no etcd process or manifest found",)), ("https://198.18.0.7:2379", ())]
)
def test_host_without_etcd_is_a_problem_unless_etcd_is_external(external, problems):
    etcd = Etcd("prod", 0.0, {"cp-1": parse_host("cp-1", "")}, EtcdFacts(), external=external)

    assert etcd.problems == problems
