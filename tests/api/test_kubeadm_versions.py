"""One plan, made on 1.24, through the real `kubeadm upgrade` of every version up to 1.34."""

import json

import pytest

from lab import programs, versions
from orchestrator.cluster.facts.kubeadm import parse_preflight, parse_required_images
from orchestrator.commands.upgrade.edits import read_edits, with_edits
from orchestrator.commands.upgrade.kubeadm.plan import UpgradeNode
from orchestrator.kube.versions import Stage, minor, parse
from orchestrator.maintenance.kubeadm.edits import patches, queries, survey
from orchestrator.maintenance.kubeadm.edits.comparison_steps import read_state
from orchestrator.maintenance.kubeadm.edits.put_back_steps import WRITE_OBJECTS
from orchestrator.maintenance.kubeadm.edits.settings import KUBELET, describe, describe_change, setting_in
from orchestrator.maintenance.kubeadm.edits.unplanned import find_unplanned
from orchestrator.maintenance.kubeadm.packages.sources import FILES
from tests.fakes import situations
from tests.fakes.kubeadm_cluster import EDITS
from tests.fakes.kubeadmhost import NODE
from tests.fakes.old_cluster import IGNORED, old_cluster

pytestmark = [pytest.mark.api, pytest.mark.lab_full]
FIRST, *HOPS = (each for each in versions.KUBERNETES if not versions.before(each, 24) and versions.before(each, 35))
#: The versions that the worker gets. It skips the others.
WORKER_HOPS = ("1.25", "1.26", "1.27", "1.30", "1.33", "1.34")
FILE_EDITS = ("added flag", "changed flag", "deleted flag", "etcd flag", "memory", "duration")
OBJECT_EDITS = ("CoreDNS's toleration", "CoreDNS's label", "kube-proxy's selector", "subject")


@pytest.fixture
def cluster(tmp_path):
    with old_cluster(tmp_path, FIRST) as made:
        yield made


def plan(host, *, control_plane=True, hops=HOPS):
    facts = situations.at(situations.plane(NODE) if control_plane else situations.worker(NODE), parse(host.version))
    configuration = host.kubeadm_configuration() if control_plane else ""
    found = read_edits(host, [facts], configuration, [Stage(parse(hop), workers=True) for hop in hops], "")
    everything = found.nodes[NODE] | found.addons
    assert (everything.problem, found.rejected_addons, everything.changes) == ("", {}, ())
    return with_edits(UpgradeNode(NODE, control_plane), found, keeps_edits=True), everything


def upgrade(host, node, version, run_kubeadm):
    """Do what the steps of one node do, and return the changes at which the run would stop."""
    before = read_state(host, NODE, f"v{host.version}", node.announced)
    assert [str(edit) for edit in node.edits if not edit.is_in(before.documents[edit.target])] == []
    edits = [setting_in(edit.target, edit.path, before.documents[edit.target]) for edit in node.edits]
    host.install(version)
    if node.control_plane:
        kubeadm, _ = host.kubeadm()
        files = patches.patch_files(edits, kubeadm.render({edit.target for edit in edits}, {}), {})
        assert survey.render_with_patches(kubeadm, edits, files)[1] == []
        host.save(files)
        host.write_next_manifests(patches.SAVED_PATCH_DIR)
    else:
        host.save(patches.patch_files(edits, {}, {}))
    run_kubeadm(patches.SAVED_PATCH_DIR)
    if put_back := [edit for edit in edits if patches.is_put_back(edit.target, parse(version).major_minor)]:
        for verb, document in patches.objects_to_put_back(put_back, queries.read_all_objects(host, NODE)):
            host.do(WRITE_OBJECTS, verb, stdin=json.dumps(document))
    unplanned = find_unplanned(before, read_state(host, NODE, f"v{version}", node.announced), node.announced)
    return [f"{version} {target} {describe_change(each)}" for target, changes in unplanned.items() for each in changes]


def test_edits_survive_every_version_and_nothing_stops_the_run(cluster):
    first, second, worker = cluster.first, cluster.second, cluster.worker
    assert describe(plan(first)[1].edits) == []
    edits = [*((first, name) for name in (*FILE_EDITS, *OBJECT_EDITS)), (worker, "duration")]
    for host, name in edits:
        EDITS[name].make(host)
    nodes = {host: plan(host, control_plane=host is not worker)[0] for host in (first, second, worker)}

    stops, lost = [], []
    for version in HOPS:
        cluster.restart_api_server(version)
        stops += upgrade(first, nodes[first], version, first.upgrade_apply)
        stops += upgrade(second, nodes[second], version, second.upgrade_node)
        if minor(parse(version)) in WORKER_HOPS:
            stops += upgrade(worker, nodes[worker], version, worker.upgrade_node)
        lost += [f"{version} {name}" for host, name in edits if not EDITS[name].is_there(host)]

    assert (stops, lost) == ([], [])
    assert len(plan(second)[1].edits) == len(OBJECT_EDITS)


def test_plan_changes_nothing_and_lists_the_images_of_the_new_registry(cluster):
    host, version = cluster.first, HOPS[0]
    before = (host.tree(), host.kubeadm_configuration())
    binary = programs.node(version) / "kubeadm"

    plan(host)
    answer = host.ask(NODE, FILES.preflight, minor(parse(version)), version, f"v{version}", "", IGNORED, stdin=binary)

    failed_checks, problem = parse_preflight(answer)
    assert (problem, [check for check in failed_checks if check.fatal]) == ("", [])
    assert "imageRepository: k8s.gcr.io" in host.kubeadm_configuration()
    assert "registry.k8s.io/coredns/coredns:v1.9.3" in parse_required_images(answer)
    assert (host.tree(), host.kubeadm_configuration()) == before


@pytest.mark.parametrize(("version", "next_version"), [("1.20.3", "1.21.2"), ("1.23.6", FIRST)])
def test_kubelet_edits_are_found_but_cannot_be_kept_before_1_25(tmp_path, version, next_version):
    with old_cluster(tmp_path, version) as cluster:
        for name in ("added flag", "CoreDNS's label", "text like a duration"):
            EDITS[name].make(cluster.first)

        _, found = plan(cluster.first, hops=[next_version])

    assert [edit.name for edit in found.keepable] == ["--v", "metadata.labels.team"]
    assert {(edit.target, edit.path[0]) for edit in found.unkeepable} == {(KUBELET, "systemReserved")}


def test_upgrade_to_1_24_is_not_stopped(tmp_path):
    with old_cluster(tmp_path, "1.23.6") as cluster:
        node, found = plan(cluster.first, hops=[FIRST])
        cluster.restart_api_server(FIRST)

        stops = upgrade(cluster.first, node, FIRST, cluster.first.upgrade_apply)

    assert (found.edits, stops) == ((), [])
