"""Upgrades of a simulated cluster that was edited by hand."""

import itertools
import json
import re
from dataclasses import replace

import pytest

from orchestrator.cluster.facts import queries
from orchestrator.commands.upgrade.known_flags import ASK_ABOUT_FLAGS
from orchestrator.commands.upgrade.trial.record import PATH as TRIAL_OPTIONS
from orchestrator.commands.upgrade.try_data.command import TRY_DATA
from orchestrator.engine import runs
from orchestrator.errors import CommandFailed
from orchestrator.kube.discovery import ResourceType
from orchestrator.maintenance.kubeadm.edits.patches import SAVED_PATCH_DIR
from tests.fakes.rollbacks import NEW_FLAG
from tests.fakes.services import section
from tests.fakes.simulation import Simulation, kubeadm_cluster
from tests.fakes.site_edits import SERVER_FLAGS, edit_addon, edit_by_hand, has_edits, kubeadms_addon

pytestmark = pytest.mark.slow
APPLY, REFUSED = "upgrade apply --to 1.37 --yes", 20
DAEMON_SETS = ResourceType("apps", "v1", "daemonsets", "DaemonSet", namespaced=True, verbs=frozenset())
MAX_PODS = "/etc/patches/kubeletconfiguration.yaml"


@pytest.fixture
def site():
    made = kubeadm_cluster(planes=1, workers=1)
    edit_by_hand(made)
    return made


@pytest.fixture
def run(site, tmp_path, monkeypatch):
    return Simulation(site, tmp_path / "home", monkeypatch)


def printed_after(label, text):
    return re.search(rf"{label}\s+(?:hint: )?orchestrator (.*)", text)[1]


def test_refusal_lists_the_edits_and_its_first_command_keeps_them(site, run, screen):
    plan = run("upgrade plan", code=REFUSED)
    refused = run(APPLY, code=REFUSED)
    kept = run("upgrade plan --keep-edits")

    done = run(printed_after("upgrade with this command:", refused.err))

    assert f"{plan.out}\n{kept.out}" == screen
    assert has_edits(site)
    assert f"--patches {SAVED_PATCH_DIR}" in done.out


def test_no_accept_drops_encryption(site, run):
    refused = run(f"{APPLY} --accept EditedManifests,EditedAddons,DataSettings,ManifestsNotCompared", code=REFUSED)

    assert "DataSettings" in refused.err
    assert site.changes == []


def test_other_edits_can_be_dropped_on_purpose(site, run):
    site.machines["cp-1"].edits.flags["kube-apiserver"] = SERVER_FLAGS[1:]

    run(f"{APPLY} --accept EditedManifests,EditedAddons,KubeletSettings")

    assert site.machines["cp-1"].edits.flags["kube-apiserver"] == ()


@pytest.mark.lab_full
def test_another_machine_finishes_a_trial_with_its_options(site, run, tmp_path, monkeypatch):
    for machine in site.machines.values():
        machine.files[MAX_PODS] = b"podsPerCore: 20\n"
    run("upgrade apply --trial --keep-edits --patches /etc/patches/ --no-certificate-renewal --yes")
    edit_addon(site, "coredns", during="trial")

    done = Simulation(site, tmp_path / "other", monkeypatch)("upgrade finish --yes")

    assert "--patches /etc/patches --keep-edits --no-certificate-renewal" in " ".join(done.err.split())
    assert site.machines["node-1"].edits.kubelet == {"maxPods": 200, "podsPerCore": 20}
    assert {"role", "during"} <= site.edited_addons["coredns"]["spec"]["template"]["spec"]["nodeSelector"].keys()
    assert TRIAL_OPTIONS not in site.machines["cp-1"].files


@pytest.mark.lab_full
def test_typed_option_overrides_the_trials(site, run):
    run("upgrade apply --trial --keep-edits --no-certificate-renewal --yes")

    preview = run("upgrade finish --certificate-renewal --dry-run", code=3)

    assert "Using the trial's options: --keep-edits\n" in preview.err


@pytest.mark.lab_full
def test_trial_of_an_earlier_release_is_not_finished_without_its_edits(site, run):
    run("upgrade apply --trial --keep-edits --yes")
    del site.machines["cp-1"].files[TRIAL_OPTIONS]

    refused = run("upgrade finish --yes", code=REFUSED)
    run(printed_after("upgrade with this command:", refused.err))

    assert "EditedAddons" in refused.err
    assert has_edits(site)


def test_saved_patches_work_for_the_next_upgrade(site, run):
    run(f"{APPLY} --keep-edits")

    run(f"upgrade apply --to 1.38 --patches {SAVED_PATCH_DIR} --yes")

    assert has_edits(site)


def test_lost_edit_stops_the_run_before_the_drain(site, run):
    plane = site.machines["cp-1"]
    plane.edits.ignores_patches = True

    stopped = run(f"{APPLY} --keep-edits", code=REFUSED)
    cordons = [name for name, owner in site.cordons().items() if owner]
    edit_by_hand(site)
    run("resume last")

    assert ("--encryption-provider-config" in stopped.err, cordons) == (True, [])
    assert has_edits(site)


def test_edit_that_changes_after_the_confirmation_stops_the_run_before_kubeadm(site, run):
    run(f"{APPLY} --keep-edits --pause-after control-planes", code=4)
    site.machines["node-1"].edits.kubelet = {"maxPods": 300}

    stopped = run("resume last", code=REFUSED)
    run(printed_after("upgrade again:", stopped.err))
    run(f"{APPLY} --keep-edits")

    assert site.machines["node-1"].edits.kubelet == {"maxPods": 300}


def test_missing_directory_of_patches_is_found_before_any_change(site, run):
    site.machines["cp-1"].files[MAX_PODS] = b"maxPods: 200\n"

    refused = run(f"{APPLY} --keep-edits --patches /etc/patches", code=REFUSED)

    assert "node-1 has no directory /etc/patches" in " ".join(refused.err.split())


def test_addon_that_kubeadm_leaves_alone_is_not_compared(site, run):
    site.stored += "dns: {disabled: true}\n"

    assert "EditedAddons" not in run("upgrade plan", code=REFUSED).out


def test_values_of_edits_stay_off_this_machine(site, run):
    site.machines["cp-1"].edits.flags["kube-scheduler"] = ("--some-token=hunter2",)

    done = run(f"{APPLY} --keep-edits -v")

    stored = [path for path in runs.directory(runs.resolve("last")).rglob("*") if path.is_file()]
    assert [path.name for path in stored if b"hunter2" in path.read_bytes()] == []
    assert "hunter2" not in done.out + done.err + " ".join(site.arguments)
    assert site.machines["cp-1"].edits.flags["kube-scheduler"] == ("--some-token=hunter2",)


def test_upgraded_member_of_several_never_starts_a_new_cluster(tmp_path, monkeypatch):
    site = kubeadm_cluster(planes=3, workers=0)

    Simulation(site, tmp_path / "home", monkeypatch)(APPLY)

    assert {machine.edits.flags["etcd"] for machine in site.planes()} == {("--initial-cluster-state=existing",)}


def test_kept_flag_that_the_new_binary_does_not_know_is_found_before_any_change(site, run):
    site.machines["cp-1"].edits.flags["kube-apiserver"] += (f"{NEW_FLAG}=1",)

    refused = run(f"{APPLY} --keep-edits", code=REFUSED)

    assert f"v1.37.2 does not know {NEW_FLAG}" in " ".join(refused.err.split())
    assert site.changes == []


@pytest.mark.lab_full
def test_outdated_addons_are_upgraded_with_their_edits_and_without_a_drain(site, run):
    run(f"{APPLY} --keep-edits")
    site.addons, site.edited_addons, site.changes[:] = "1.36.3", {}, []  # as after the restore of an old snapshot
    edit_addon(site, "coredns", role="infra")
    site.custom[DAEMON_SETS] = lambda: [kubeadms_addon("kube-proxy", site.addons)]

    refused = run(APPLY, code=REFUSED)
    done = run(printed_after("upgrade with this command:", refused.err))

    assert (site.addons, has_edits(site)) == ("1.37.2", True)
    assert "Upgraded the add-ons" in done.out
    assert [change for change in site.changes if change[0] == "cordon"] == []
    assert "Nothing to do" in run(APPLY).out


@pytest.mark.parametrize(("option", "gates"), [("--keep-edits", ["--feature-gates=Old=true"]), ("", [])])
def test_data_is_checked_with_the_flags_that_the_new_server_will_have(site, run, option, gates):
    plane, asked = site.machines["cp-1"], []
    plane.edits.flags["kube-apiserver"] = ("--feature-gates=Old=true", "--oidc-client-secret=hunter2")
    plane.part_answers[TRY_DATA] = lambda _image, _keys, _sockets, *flags: (
        asked.append(list(flags)) or "@@missing curl\n"
    )

    run(f"upgrade plan --try-data {option} --accept EditedManifests,EditedAddons,KubeletSettings,RemovedFlags")

    assert asked == [gates]


def test_command_that_plans_the_rest_again_has_the_users_patches(site, run):
    for machine in site.machines.values():
        machine.files[MAX_PODS] = b"podsPerCore: 20\n"
    run(f"{APPLY} --keep-edits --patches /etc/patches --pause-after control-planes", code=4)
    site.machines["node-1"].edits.kubelet = {"maxPods": 300}

    stopped = run("resume last", code=REFUSED)

    assert "--patches /etc/patches" in printed_after("upgrade again:", stopped.err)


def findings(output, check):
    return [json.dumps(each) for each in json.loads(output.out)["findings"] if each["check"] == check]


def fail():
    raise CommandFailed("cp-1: no space left on device", remedy="")


@pytest.mark.parametrize(
    ("component", "answer"),
    [("kube-apiserver", lambda: ""), ("kube-apiserver", fail), ("kube-scheduler", None)],
    ids=["binary does not run", "query fails", "image is missing"],
)
def test_kept_flags_that_cannot_be_checked_get_a_warning(site, run, component, answer):
    site.machines["cp-1"].edits.flags[component] = ("--v=3",)
    if answer:
        site.machines["cp-1"].answers[ASK_ABOUT_FLAGS] = answer

    [warning] = findings(run("upgrade plan --keep-edits --try-data -o json"), "FlagsNotChecked")

    assert component in warning


def test_edit_that_kubeadm_rejects_does_not_take_the_others_with_it(site, run):
    plane = site.machines["cp-1"]
    plane.edits.flags["kube-apiserver"] += ("--odd=1",)
    plane.edits.rejects = lambda files: "--odd" in "".join(files.values())

    run(f"{APPLY} --keep-edits --accept EditedManifests")

    assert has_edits(site)


def test_kubeadm_that_stops_working_is_not_blamed_on_the_edits(site, run):
    calls = itertools.count()
    site.machines["cp-1"].edits.rejects = lambda _: next(calls) > 0

    plan = run("upgrade plan --keep-edits -o json", code=REFUSED)

    assert findings(plan, "EditedManifests") == []
    assert findings(plan, "ManifestsNotCompared")


@pytest.mark.lab_full
def test_etcd_gets_no_flag_that_it_has_as_a_variable(tmp_path, monkeypatch):
    site = kubeadm_cluster(planes=3, workers=0)
    site.machines["cp-1"].edits.etcd_variables = {"ETCD_INITIAL_CLUSTER_STATE": "existing"}

    Simulation(site, tmp_path / "home", monkeypatch)(APPLY)

    assert [len(machine.edits.flags["etcd"]) for machine in site.planes()] == [0, 1, 1]
    assert SAVED_PATCH_DIR in site.machines["cp-1"].edits.directories, "kubeadm fails without it, even if it is empty"


@pytest.mark.lab_full
def test_outdated_coredns_is_upgraded_without_kube_proxy(site, run):
    run(f"{APPLY} --keep-edits")
    site.addons = "1.36.3"
    site.stored += "proxy: {disabled: true}\n"
    coredns = kubeadms_addon("coredns", "1.14.2")
    site.custom[replace(DAEMON_SETS, name="deployments")] = lambda: [coredns]

    done = run(f"{APPLY} --keep-edits")

    assert ("CoreDNS v1.14.2" in done.err, site.addons) == (True, "1.37.2")


def test_no_drain_starts_while_the_new_api_server_fails_readyz(site, run):
    plane = site.machines["cp-1"]

    def readyz():
        if plane.server == "1.37.2":
            return section("broken", "readyz", text="[-]informer-sync failed")
        return section("version", text=json.dumps({"gitVersion": f"v{plane.server}"}, indent=2))

    plane.answers[queries.API] = readyz

    stopped = run(f"{APPLY} --keep-edits", code=30)

    assert "informer-sync" in stopped.err
    assert [change for change in site.changes if change[0] == "cordon"] == []
