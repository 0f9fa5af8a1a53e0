"""`etcd status` while the API server is down, and the other ways to find the control plane nodes."""

import dataclasses
import os
import re
from contextlib import chdir
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from orchestrator.cluster import topology
from orchestrator.commands.etcd import output as report
from orchestrator.commands.status import command as surveys
from orchestrator.commands.status.overview import NewestBackup
from orchestrator.engine import runs
from orchestrator.engine.journal import Journal
from orchestrator.engine.plan import Lane, Plan, Step, Wave
from orchestrator.errors import ApiNotFound, ApiUnreachable, BackupError, HostError, Refused
from orchestrator.kube.model import Node
from orchestrator.maintenance.backups import offline_etcd as offline
from orchestrator.maintenance.backups.drill.temporary_server import ServerLocation, resolve_location
from orchestrator.maintenance.backups.format.snapshot import Peer
from orchestrator.maintenance.etcd import status as etcds
from tests.fakes.site_world import Desk

SERVER = "https://api.example.org:6443"


@pytest.fixture
def three(tmp_path, monkeypatch):
    """Three control plane nodes whose API servers are all down."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    desk = Desk(tmp_path, planes=3, workers=1)
    desk.app.session = SimpleNamespace(server=SERVER, ca_sha256=desk.site.ca_sha256)
    desk.app.machines = desk.app.reader.machines
    for machine in desk.site.planes():
        down(machine, "kube-apiserver")
    return desk


def down(machine, component):
    """Stop etcd's process, but keep its manifest."""
    machine.components.pop(component)


def survey(desk, *named, library=None):
    return offline.read_status(desk.app, library or desk.library(), named, desk.said.append)


def hold(desk, *names, ago_s=3600.0, **changes):
    """Store a snapshot from when the members were on these control plane nodes."""
    return desk.world.hold(desk.world.destination("a"), ago_s, members=desk.peers(*names), **changes)


def ran(desk, run, *planes, hosts=("cp-1", "cp-2", "cp-3", "node-1"), noted=None, **meta):
    """A local run that recorded the hosts' addresses, and optionally which are control plane nodes."""
    params = {"control_planes": planes} if planes else {}
    plan = Plan("drain", "drain", (Wave((Lane(hosts[0], (Step("1", "cluster.gate", hosts[0], params, 1.0),)),)),))
    where = noted or {name: (desk.site.machines[name].address, "") for name in hosts}
    reported = {"server": SERVER, runs.HOSTS: where, **meta}
    desk.clock.sleep(1)
    Journal.create(runs.directory(run), run, plan, meta=reported, wall=desk.clock.wall).close()


# ---- where the names are from ---------------------------------------------------------------------------------------


def test_control_plane_nodes_are_those_of_the_newest_snapshot_of_the_cluster(three):
    hold(three, "cp-1", ago_s=7200.0, revision=2)
    record = hold(three, "cp-1", "cp-2", "cp-3")

    found = survey(three)

    assert [m.name for m in found.facts.members] == ["cp-1", "cp-2", "cp-3"]
    assert found.cluster == "kubernetes"
    [said] = three.said
    assert "(no answer)" in said
    assert said.endswith(f"snapshot {record.name}: cp-1, cp-2, cp-3")


@pytest.mark.parametrize("host", ["127.0.0.1", "localhost", "[::1]", "0.0.0.0"])
def test_member_on_loopback_is_not_used_as_an_address(three, host):
    hold(three, "cp-1", ago_s=7200.0, revision=2)
    app = Peer(id="a", name="app", peer_urls=(f"http://{host}:12380",), client_urls=())
    three.world.hold(three.world.destination("a"), 60.0, members=(app,))

    survey(three)

    assert three.said[0].endswith("-r2: cp-1")


def test_its_hosts_are_reached_as_a_run_noted_it_of_the_same_address(three):
    hold(three, "cp-1", "cp-2")
    at = {name: three.site.machines[name].address for name in ("cp-1", "cp-2")}
    noted = {"cp-1": (at["cp-1"], "kind://docker/lab/cp-1"), "cp-2": ("198.18.0.99", "kind://docker/lab/cp-2")}
    ran(three, "drain-1", noted=noted)

    survey(three)

    assert three.app.machines.locations() == {"cp-1": noted["cp-1"], "cp-2": (at["cp-2"], "")}


def test_snapshots_of_another_cluster_are_ignored(three):
    hold(three, "cp-1", ago_s=60.0, ca_sha256="0" * 64)
    hold(three, "cp-2", "cp-3")

    survey(three)

    assert three.said[0].endswith("cp-2, cp-3")


def test_a_snapshot_is_the_cluster_s_too_when_a_run_on_its_server_took_it(three):
    three.app.session.ca_sha256 = ""
    ran(three, "backup-1")
    hold(three, "cp-2", "cp-3", run="backup-1")

    survey(three)

    assert three.said[0].endswith("cp-2, cp-3")


def test_a_destination_that_cannot_be_read_is_reported(three):
    hold(three, "cp-1")
    library = three.library()
    library.catalogues = lambda: ((), (("s3://b", BackupError("no answer", remedy="wait")),))
    ran(three, "upgrade-1", "cp-1")

    survey(three, library=library)

    assert three.said[0].endswith("s3://b: no answer")


def test_without_a_snapshot_they_are_those_that_a_run_from_here_named(three):
    ran(three, "upgrade-1", "cp-1", "cp-2", "cp-3")
    ran(three, "drain-2")

    found = survey(three)

    assert three.said[0].endswith("run upgrade-1: cp-1, cp-2, cp-3")
    assert len(found.facts.members) == 3
    assert report.document(found).cluster == ""
    assert report.table(found).startswith("etcd: ")


def test_a_run_that_named_none_has_all_hosts_asked_which_it_knew(three):
    ran(three, "drain-1", ssh=True)

    found = survey(three)

    assert three.said[0].endswith("run drain-1: cp-1, cp-2, cp-3, node-1")
    assert [host.node for host in report.document(found).hosts] == ["cp-1", "cp-2", "cp-3"]
    assert three.app.settings.ssh


def test_runs_on_another_server_are_ignored_and_the_error_says_how_to_name_them(three):
    ran(three, "upgrade-1", "cp-1", server="https://elsewhere:6443")

    with pytest.raises(ApiUnreachable, match="no answer") as caught:
        survey(three)

    assert "orchestrator etcd status --via HOST" in caught.value.remedy


def test_via_hosts_are_queried_without_the_api(three):
    found = survey(three, "cp-1", "cp-2")

    assert [host.node for host in report.document(found).hosts] == ["cp-1", "cp-2"]
    [said] = three.said
    assert said.endswith(": cp-1, cp-2")


def test_via_hosts_use_a_recorded_address_or_their_name(three):
    ran(three, "drain-1", hosts=("cp-1",))

    survey(three, "cp-1", "cp-2")

    places = three.app.machines.locations()
    assert [places[name] for name in ("cp-1", "cp-2")] == [
        (three.site.machines["cp-1"].address, ""),
        ("", "ssh://cp-2"),
    ]


def test_runs_of_unknown_clusters_are_ignored_without_a_kubeconfig(three):
    three.app.session.server = ""
    ran(three, "backup-1", hosts=("cp-1",), server="")

    survey(three, "cp-1")

    assert three.app.machines.locations() == {"cp-1": ("", "ssh://cp-1")}


# ---- one host, for drills and extracts -----------------------------------------------------------------


def reached(desk, node, record=None, *, chosen=False):
    """Return the address of a node's host, and the messages about it."""
    desk.app.host = lambda name: desk.app.machines.machine(desk.app.reader, name)
    offline.ensure_address_known(desk.app, node, record, desk.said.append, from_via=chosen)
    return desk.app.machines.locations()[node]


def test_a_host_is_where_the_snapshot_of_the_cluster_has_its_member(three):
    ran(three, "drain-1", noted={"cp-2": ("198.18.0.99", "")})
    record = hold(three, "cp-1", "cp-2")

    assert reached(three, "cp-2", record) == (three.site.machines["cp-2"].address, "")
    assert record.name in three.said[0]


def test_a_host_without_a_member_is_where_a_run_from_here_noted_it(three):
    ran(three, "drain-1")

    assert reached(three, "node-1", hold(three, "cp-1")) == (three.site.machines["node-1"].address, "")
    assert three.said[0].endswith(topology.EARLIER_RUN)


@pytest.mark.parametrize("theirs", ["", "1" * 64])
def test_snapshot_of_an_uncertain_cluster_is_the_last_resort(three, theirs):
    three.app.session.ca_sha256 = ""
    for machine in three.site.planes():
        machine.ca_sha256 = theirs
    record = hold(three, "cp-1", "cp-2", ca_sha256=theirs)
    ran(three, "drain-1", hosts=("cp-1",))

    reached(three, "cp-1", record)
    reached(three, "cp-2", record)

    where, *_ = (each for each in three.said if "of cp-1" in each)
    assert where.endswith(topology.EARLIER_RUN)
    where, *_ = (each for each in three.said if "of cp-2" in each)
    assert where.endswith(record.name)
    assert ("cp-1: cannot determine which cluster it belongs to" in three.said) == (not theirs)


def test_local_runs_identify_the_cluster_behind_a_tls_load_balancer(three):
    three.app.session.ca_sha256 = "2" * 64
    ran(three, "backup-1", noted={"cp-1": ("198.18.0.99", "")})
    record = hold(three, "cp-1", run="backup-1")

    assert reached(three, "cp-1", record) == (three.site.machines["cp-1"].address, "")
    assert three.said[0].endswith(record.name)


def test_a_snapshot_of_another_cluster_is_ignored_of_hosts(three):
    ran(three, "drain-1", noted={"cp-1": ("198.18.0.99", "")})
    record = hold(three, "cp-1", "cp-2", ca_sha256="0" * 64)

    assert reached(three, "cp-1", record) == ("198.18.0.99", "")
    with pytest.raises(ApiUnreachable) as caught:
        reached(three, "cp-2", record)

    assert "--via HOST" in caught.value.remedy
    assert "--here" in caught.value.remedy


def test_unknown_requested_host_is_reached_by_its_name(three):
    assert reached(three, "node-1", chosen=True) == ("", "ssh://node-1")
    assert three.said[0].endswith("its name")


@pytest.mark.parametrize("known", ["kubeconfig", "record"])
def test_host_of_a_different_cluster_is_refused(three, known):
    record = hold(three, "cp-1")
    if known == "record":
        three.app.session.ca_sha256 = ""
    three.site.machines["cp-1"].ca_sha256 = "1" * 64

    with pytest.raises(Refused, match=r"cp-1 .*1111111111111111…"):
        reached(three, "cp-1", record)


def test_while_the_api_answers_it_reports_where_a_host_is(three):
    three.site.machines["cp-1"].components["kube-apiserver"] = "1.36.3"

    assert reached(three, "cp-2", hold(three, "cp-2")) == ("198.18.0.12", "")
    assert three.said == []


def test_host_unknown_to_a_working_api_is_an_error(three):
    three.site.machines["cp-1"].components["kube-apiserver"] = "1.36.3"
    ran(three, "drain-1", noted={"gone": ("198.18.0.99", "")})

    with pytest.raises(ApiNotFound):
        reached(three, "gone", chosen=True)


def test_drill_finds_the_host_that_the_snapshot_came_from(three):
    record = hold(three, "cp-1", "cp-2", node="cp-2")
    copy = SimpleNamespace(stored=SimpleNamespace(record=record), record=record)
    three.app.host = lambda name: three.app.machines.machine(three.app.reader, name)

    place = resolve_location(three.app, ServerLocation(), copy, three.said.append)

    assert place == ServerLocation("cp-2")
    assert three.said[0].endswith(record.name)


# ---- what it looks at ----------------------------------------------------------------------------------------------


def test_while_the_api_answers_nothing_else_is_looked_for(three):
    three.site.machines["cp-1"].components["kube-apiserver"] = "1.36.3"
    library = three.library()
    library.catalogues = None

    assert len(survey(three, library=library).facts.members) == 3
    assert three.said == []


# ---- what is seen -----------------------------------------------------------------------------------------------


def test_a_control_plane_that_is_off_is_reported_and_the_others_are_shown(three):
    hold(three, "cp-1", "cp-2", "cp-3")
    three.site.machines["cp-3"].power_off()

    text = report.table(survey(three), verbose=True)

    assert re.search("cp-3 .*: no connection", text)
    assert "cp-1  (static pod" in text


def test_all_control_plane_nodes_down_is_still_a_result(three):
    hold(three, "cp-1", "cp-2")
    for name in ("cp-1", "cp-2"):
        three.site.machines[name].power_off()

    found = survey(three)

    text = report.table(found)
    assert "no host" in text
    assert "cp-1" in text
    assert "cp-2" in text
    assert [each.partition(" ")[0] for each in report.document(found).troubles] == ["cp-1", "cp-2"]


def test_no_reachable_host_is_an_error_while_the_api_is_up(three):
    nodes = tuple(three.site.nodes.values())
    for machine in three.site.planes():
        machine.power_off()
    three.app.machines.add_nodes([Node.at(m.name, m.address) for m in three.site.planes()])

    with pytest.raises(HostError, match="no connection"):
        etcds.read_hosts(three.app.reader, [node.name for node in nodes if node.control_plane])


def test_providers_api_servers_are_not_contacted_over_ssh(three):
    def addresses():
        raise AssertionError("the addresses were asked for")

    nodes = (dataclasses.replace(Node.at("pool-1", "198.18.0.50"), kubelet_version="v1.34.1-eks-113cf36"),)
    three.app.reader = SimpleNamespace(nodes=lambda: nodes, api_server_addresses=addresses)
    three.app.machines = SimpleNamespace(add_nodes=lambda _: None)

    with pytest.raises(Refused, match="control-plane") as caught:
        etcds.survey(three.app)

    assert "orchestrator resources export" in caught.value.remedy


def test_etcd_that_is_stopped_everywhere_is_shown_with_its_manifest(three):
    hold(three, "cp-1", "cp-2")
    for name in ("cp-1", "cp-2"):
        down(three.site.machines[name], "etcd")

    text = report.table(survey(three))

    assert "stopped on cp-1, cp-2" in text
    assert "manifest exists" in text
    assert "image         registry.k8s.io/etcd:3.6.8" in text


def test_members_without_a_quorum_are_reported_each_with_what_it_says(three):
    hold(three, "cp-1", "cp-2", "cp-3")
    three.site.machines["cp-1"].faults["etcd"] = "mute"
    for name in ("cp-2", "cp-3"):
        down(three.site.machines[name], "etcd")

    found = survey(three)

    assert "running on cp-1; stopped on cp-2, cp-3" in report.table(found)
    [problem] = found.problems
    assert re.match("cp-1: .*no members", problem)
    [ill] = replace(found, hosts={"cp-1": replace(found.hosts["cp-1"], problem="no leader")}).problems
    assert re.match("cp-1: .*no leader", ill)


def test_a_host_that_is_named_and_has_nothing_of_etcd_is_reported(three):
    found = survey(three, "node-1")

    [problem] = found.problems
    assert re.match("node-1: .*manifest", problem)
    assert "no member found" in report.table(found)


def test_node_without_etcd_does_not_make_the_others_external(three):
    hold(three, "cp-1", "cp-2", "cp-3")
    cp3 = three.site.machines["cp-3"]
    down(cp3, "etcd")
    cp3.manifests.pop("etcd")
    three.site.external = "https://198.18.0.11:2379,https://198.18.0.12:2379"

    assert survey(three).external == ""


# ---- the last backup, in `status` -------------------------------------------------------------------------------


def test_the_newest_whole_snapshot_of_the_cluster_here_is_the_last_backup(three):
    def held(ago_s, **changes):
        return three.world.hold(runs.snapshots(), ago_s, **changes)

    held(7200.0)
    wanted = held(3600.0)
    held(1800.0, ca_sha256="0" * 64)
    held(-60.0)
    broken = held(60.0)
    (runs.snapshots() / broken.data.file).unlink()

    assert surveys.last_backup(three.app) == NewestBackup(wanted.name, wanted.at)


def test_without_a_directory_of_snapshots_there_is_none_and_nothing_is_loaded(three):
    three.app = None

    assert surveys.last_backup(three.app) == NewestBackup()


def test_directory_without_this_clusters_snapshots_has_no_last_backup(three):
    three.world.hold(runs.snapshots(), 60.0, ca_sha256="0" * 64)

    assert surveys.last_backup(three.app) == NewestBackup()


def test_a_directory_that_cannot_be_read_is_reported(three, tmp_path, monkeypatch):
    # Permissions do not stop root. A file whose path is longer than PATH_MAX stops everybody.
    levels = (os.pathconf(tmp_path, "PC_PATH_MAX") - 100 - len(str(tmp_path))) // 100
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path.joinpath(*["d" * 99] * levels)))
    runs.snapshots().mkdir(parents=True)
    with chdir(runs.snapshots()):
        Path("f" * 255).touch()

    assert re.fullmatch(f"{runs.snapshots()}: .*File name too long", surveys.last_backup(three.app).why_unreadable)
