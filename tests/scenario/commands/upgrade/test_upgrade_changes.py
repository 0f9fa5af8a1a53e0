"""An upgrade of the simulated cluster changes nothing that its plan has not shown."""

import json

import pytest

from orchestrator.maintenance.kubeadm.edits.comparison_steps import DIRECTORY
from orchestrator.maintenance.kubeadm.edits.objects import kubeadm_rbac
from tests.fakes.rollbacks import keep_copies_of_manifests
from tests.fakes.simulation import Simulation, kubeadm_cluster
from tests.fakes.site_edits import kubeadms_objects

pytestmark = pytest.mark.slow
APPLY, REFUSED, PAUSED = "upgrade apply --to 1.37 --yes", 20, 4
DROP_IN = "/usr/lib/systemd/system/kubelet.service.d/10-kubeadm.conf"
ANONYMOUS = "rolebinding/kubeadm:bootstrap-signer-clusterinfo"
BALANCER = "https://198.18.0.100:6443"


@pytest.fixture
def site():
    return kubeadm_cluster(planes=1, workers=1)


@pytest.fixture
def run(site, tmp_path, monkeypatch):
    return Simulation(site, tmp_path / "home", monkeypatch)


def edit_objects_and_units(site):
    [service] = kubeadms_objects("coredns")
    site.edited_addons |= {
        "service/kube-dns": service | {"spec": service["spec"] | {"type": "NodePort"}},
        ANONYMOUS: {},
    }
    site.machines["cp-1"].proxy_server = BALANCER
    site.machines["node-1"].edits.edited_units = [DROP_IN]


def errors(run, flags=""):
    findings = json.loads(run(f"upgrade plan -o json {flags}", code=None).out)["findings"]
    return {finding["check"] for finding in findings if finding["severity"] in ("error", "forbidden")}


def test_edits_that_no_patch_can_keep_are_refused_or_put_back(site, run, screen):
    edit_objects_and_units(site)
    plan = run("upgrade plan --diff", code=REFUSED)

    run(f"{APPLY} --keep-edits")

    assert plan.out == screen
    assert (site.edited_addons["service/kube-dns"]["spec"]["type"], site.edited_addons[ANONYMOUS]) == ("NodePort", {})
    assert (site.machines["cp-1"].proxy_server, site.machines["cp-1"].proxy_restarts) == (BALANCER, 1)
    assert DROP_IN.replace("/usr/lib", "/etc") in site.machines["node-1"].files


def test_accepted_losses_do_not_stop_the_run_and_have_a_copy(site, run):
    edit_objects_and_units(site)

    run(f"{APPLY} --accept EditedAddons,EditedUnits")

    [copy] = [text for path, text in site.machines["cp-1"].files.items() if path.endswith("/objects.json")]
    assert b"NodePort" in copy
    assert "service/kube-dns" not in site.edited_addons


def test_edit_after_the_plan_stops_the_run_before_the_drain(site, run):
    worker = site.machines["node-1"]
    run(f"{APPLY} --pause-after control-planes", code=PAUSED)
    worker.edits.kubelet = {"reservedSystemCPUs": "0"}

    stopped = " ".join(run("resume last", code=REFUSED).err.split())

    assert "kubelet reservedSystemCPUs: removed (was 0)" in stopped
    assert DIRECTORY in stopped
    assert not site.nodes["node-1"].unschedulable
    worker.edits.kubelet = {"reservedSystemCPUs": "0"}
    run("resume last")


def test_starting_again_accepts_an_unplanned_change(site, run):
    run(f"{APPLY} --pause-after control-planes", code=PAUSED)
    site.machines["node-1"].edits.kubelet = {"maxPods": 200}
    run("resume last", code=REFUSED)

    run(APPLY)


def test_unit_that_was_edited_after_the_plan_is_not_overwritten(site, run):
    worker = site.machines["node-1"]
    run(f"{APPLY} --pause-after control-planes", code=PAUSED)
    worker.edits.edited_units = [DROP_IN]

    assert DROP_IN in run("resume last", code=REFUSED).err

    assert worker.packages["kubeadm"].version == worker.running


def test_new_run_does_not_forget_the_edits_that_a_killed_one_has_yet_to_put_back(site, run):
    edit_objects_and_units(site)
    run.kill(f"{APPLY} --keep-edits", after="write_objects")
    site.pass_time(120)

    assert "EditsNotPutBack" in errors(run, "--keep-edits")
    run("resume last")
    assert site.machines["cp-1"].proxy_server == BALANCER


def test_rollback_restores_what_the_upgrade_was_allowed_to_overwrite(site, run):
    plane = site.machines["cp-1"]
    edit_objects_and_units(site)
    plane.edits.edited_units, plane.edits.kubelet = [DROP_IN], {"maxPods": 200}
    keep_copies_of_manifests(plane)
    run("upgrade apply cp-1 --to 1.37 --yes --accept EditedAddons,EditedUnits,KubeletSettings")
    assert (plane.edits.kubelet, ANONYMOUS in site.edited_addons) == ({}, False)

    run("upgrade rollback cp-1 --yes")

    assert plane.edits.kubelet == {"maxPods": 200}
    assert DROP_IN.replace("/usr/lib", "/etc") in plane.files
    assert (site.edited_addons[ANONYMOUS], plane.proxy_server) == ({}, BALANCER)


def test_objects_that_the_plan_could_not_read_do_not_stop_the_accepted_run(site, run):
    plane = site.machines["cp-1"]
    plane.edits.reads_objects = False
    assert errors(run) == {"ManifestsNotCompared"}

    run(f"{APPLY} --accept ManifestsNotCompared")

    assert plane.running == "1.37.2"


def test_rollback_does_not_restore_the_edits_of_an_earlier_upgrade(site, run):
    plane = site.machines["cp-1"]
    plane.edits.kubelet = {"maxPods": 200}
    keep_copies_of_manifests(plane)
    run("upgrade apply cp-1 --to 1.37 --yes --accept KubeletSettings")
    run("upgrade rollback cp-1 --yes")
    plane.edits.kubelet = {}
    run("upgrade apply cp-1 --to 1.37 --yes")

    run("upgrade rollback cp-1 --yes")

    assert plane.edits.kubelet == {}


def test_rollback_restarts_kube_proxy_even_if_its_address_is_already_back(site, run):
    plane = site.machines["cp-1"]
    plane.proxy_server = BALANCER
    keep_copies_of_manifests(plane)
    run("upgrade apply cp-1 --to 1.37 --yes --accept EditedAddons")
    plane.proxy_server = BALANCER  # as restored data brings it back

    run("upgrade rollback cp-1 --yes")

    assert plane.proxy_restarts == 1


def test_rollback_of_a_later_node_keeps_the_rbac_edit_that_an_earlier_one_has_restored(tmp_path, monkeypatch):
    site = kubeadm_cluster(planes=3, workers=1)
    run = Simulation(site, tmp_path / "home", monkeypatch)
    subjects = [{"kind": "Group", "name": "system:authenticated"}]
    site.edited_addons[ANONYMOUS] = kubeadm_rbac()[ANONYMOUS] | {"subjects": subjects}
    for plane in site.planes():
        keep_copies_of_manifests(plane)
    run("upgrade apply cp-1 cp-2 cp-3 --to 1.37 --yes --accept EditedAddons")
    assert ANONYMOUS not in site.edited_addons

    has_edit = []
    for plane in ("cp-1", "cp-2", "cp-3"):
        run(f"upgrade rollback {plane} --yes")
        has_edit.append(site.edited_addons.get(ANONYMOUS, {}).get("subjects") == subjects)

    assert has_edit == [False, True, True]  # kubeadm overwrote it on cp-2, which was upgraded first
