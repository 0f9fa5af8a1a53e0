"""Upgrades of Kubernetes."""

import base64
import hashlib

import pytest

from orchestrator.cluster.facts.openpgp import parse_keys
from orchestrator.cluster.facts.services import COMPONENTS
from orchestrator.errors import GoalNotReached, Paused
from tests.fakes import openpgp
from tests.fakes.crash import Crash, Life
from tests.fakes.neglected import chores_are_done, neglect
from tests.fakes.pki import DAY_S, NOW
from tests.fakes.rollbacks import keep_backups, keep_copies_of_manifests
from tests.fakes.site_edits import edit_by_hand, has_edits
from tests.fakes.site_probes import KubeProxy, add_dns
from tests.fakes.site_signing_keys import LEGACY_ENTRY
from tests.fakes.site_units import ELF
from tests.scenario.operations.operation import NEW, OLD, ONE, THREE, Operation, runs

UPGRADE, TRIAL = "upgrade apply --to 1.37 --yes", "upgrade apply --trial --yes"
KEYRING, PROXY_SERVER = "/etc/apt/keyrings/k.gpg", "https://127.0.0.1:6443"
DROP_IN = "/usr/lib/systemd/system/kubelet.service.d/10-kubeadm.conf"
NEW_KEY = openpgp.Signer("pkgs.k8s.io")


def versions(site):
    """Return the version of each API server, and the one that it emulates."""
    return {(machine.server, machine.behaves) for machine in site.planes()}


def is_upgraded(site):
    return site.addons == NEW


def let_the_key_expire_and_edit_kube_proxy(simulation):
    signer = openpgp.Signer("Kubernetes")
    expiring, renewed = signer.key(NOW + 5 * DAY_S), signer.key(NOW + 800 * DAY_S)
    for machine in simulation.site.machines.values():
        machine.files[KEYRING], machine.proxy_server = expiring, PROXY_SERVER
        machine.keys = openpgp.section(f"key {KEYRING}", expiring) + openpgp.section("published", renewed)


def has_a_renewed_key_and_its_edit(site):
    expiries = [parse_keys(machine.files[KEYRING])[0].expires for machine in site.machines.values()]
    return min(expiries) > NOW + 700 * DAY_S and site.machines["cp-1"].proxy_server == PROXY_SERVER


def use_the_legacy_repository(simulation):
    add_addons(simulation)
    published = NEW_KEY.key()
    for machine in simulation.site.machines.values():
        [path] = [path for path in machine.files if path.endswith((".list", ".sources"))]
        machine.files[path], machine.keys = LEGACY_ENTRY.encode(), openpgp.section("published", published)
        machine.needed_key = base64.b64encode(parse_keys(published)[0].packets).decode()


def neglect_containerd(simulation):
    for machine in simulation.site.machines.values():
        machine.containerd.neglect()


def has_a_new_containerd(site):
    runtimes = [machine.containerd for machine in site.machines.values()]
    image = "registry.k8s.io/pause:3.10.2"
    return {(each.running, each.sandbox_image, each.kubelet_image) for each in runtimes} == {("1.6.20", image, image)}


def edit_a_unit_and_more(simulation):
    edit_by_hand(simulation.site)
    simulation.site.machines["cp-1"].edits.edited_units = [DROP_IN]


def overwrite_a_kubelet_setting(simulation):
    plane = simulation.site.machines["cp-1"]
    plane.edits.kubelet = {"maxPods": 200}
    keep_copies_of_manifests(plane)
    simulation.run(f"{UPGRADE} cp-1 --accept KubeletSettings")


def has_its_kubelet_setting_back(site):
    return versions(site) == {(OLD, OLD)} and site.machines["cp-1"].edits.kubelet == {"maxPods": 200}


def upgrade_with_backups(simulation):
    keep_backups(*simulation.site.planes())
    simulation.run(UPGRADE)


def upgrade_and_let_a_guarded_pod_fail(simulation):
    site = simulation.site
    upgrade_with_backups(simulation)
    site.add_controller("StatefulSet", "shop", "db", 1, on=["node-1"])
    site.add_budget("shop", "db", max_unavailable=1, app="db")
    site.change_pod("shop/db-0", ready=False, waiting_reason="CrashLoopBackOff")
    site.pass_time(10)


def stop_at_a_broken_worker(simulation):
    keep_backups(*simulation.site.planes())
    simulation.site.machines["node-1"].units.fatal_errors[NEW] = "failed to run Kubelet"
    simulation.run(UPGRADE, code=GoalNotReached.exit_code)


def is_rolled_back(site):
    kubelets = {(machine.running, machine.settings) for machine in site.machines.values() if not machine.plane}
    return versions(site) == kubelets == {(OLD, OLD)}


def add_addons(simulation):
    add_dns(simulation.site)
    KubeProxy(simulation.site)


def pause_an_upgrade(simulation):
    simulation.run(f"{UPGRADE} --pause-after control-planes", code=Paused.exit_code)


def install_kubeadm_halfway(simulation):
    """The installation is killed after apt has removed the hold."""
    simulation.kill(UPGRADE, after="start cp-1", time=2)
    simulation.site.pass_time(60)
    simulation.site.machines["cp-1"].packages["kubeadm"].held = False


def holds_its_packages(site):
    return all(package.held for package in site.machines["cp-1"].packages.values())


def start_a_rollback(simulation):
    simulation.run(TRIAL)
    simulation.site.pass_time(60)

    def die_once_the_manifests_are_back():
        life.dead = bool(simulation.site.machines["cp-1"].replaced_manifests)

    life = Life(each=die_once_the_manifests_are_back)
    with pytest.raises(Crash):
        simulation.run("upgrade rollback --yes", life=life)
    simulation.site.machines["cp-1"].left.clear()  # `undo` keeps the output of the interrupted run's commands


def use_services(simulation):
    for machine in simulation.site.machines.values():
        machine.units.replace_static_pods(*machine.manifests, "kube-proxy")
    directory = simulation.home / f"files/v{NEW}"
    directory.mkdir(parents=True)
    binary = ELF + f"v{NEW}".encode()
    for name in COMPONENTS[1:]:
        (directory / name).write_bytes(binary)
        (directory / f"{name}.sha256").write_text(hashlib.sha256(binary).hexdigest())


def has_new_services(site):
    running = {version for m in site.machines.values() for name, version in m.components.items() if name != "etcd"}
    return running | {machine.running for machine in site.machines.values()} == {NEW}


def has_a_new_worker(site):
    return list(site.machines) == ["cp-1", "node-1-v1-37-2"] and not site.spares["node-1"].on


REPLACE = f"{UPGRADE} --strategy replace --create-machine create-machine --destroy-machine destroy-machine"
OPERATIONS = {
    "upgrade that keeps edits": Operation(f"{UPGRADE} --keep-edits", has_edits, edit_a_unit_and_more, NEW, ONE),
    "upgrade": Operation(UPGRADE, is_upgraded, add_addons, NEW, ONE),
    "upgrade of an edited cluster": Operation(
        UPGRADE, has_a_renewed_key_and_its_edit, let_the_key_expire_and_edit_kube_proxy, NEW, ONE
    ),
    "upgrade of a neglected cluster": Operation(
        "upgrade apply --to 1.27 --yes",
        chores_are_done,
        lambda simulation: neglect(simulation.site),
        "1.27.16",
        {**ONE, "version": "1.26.15"},
    ),
    "upgrade from the legacy repository": Operation(
        f"{UPGRADE} --trust-key {NEW_KEY.fingerprint}", is_upgraded, use_the_legacy_repository, NEW, ONE
    ),
    "upgrade with an old containerd": Operation(UPGRADE, has_a_new_containerd, neglect_containerd, NEW, ONE),
    "upgrade after a pause": Operation("resume {run}", is_upgraded, pause_an_upgrade, NEW, ONE),
    "undo of an upgrade": Operation(
        "undo {run} --yes", holds_its_packages, install_kubeadm_halfway, None, ONE, healthy=False
    ),
    "upgrade with new machines": Operation(REPLACE, has_a_new_worker, lambda s: s.provide_machines(), NEW, ONE),
    "upgrade of services": Operation(
        f"{UPGRADE} --files files --no-try-data", has_new_services, use_services, None, ONE
    ),
    "upgrade of services on three hosts": Operation(
        f"{UPGRADE} --files files --no-try-data", has_new_services, use_services, None, THREE
    ),
    "trial": Operation(TRIAL, lambda site: versions(site) == {(NEW, "1.36")}, version=None, site=ONE),
    "rollback of a trial": Operation(
        "upgrade rollback --yes", lambda site: versions(site) == {(OLD, OLD)}, runs(TRIAL), None, ONE
    ),
    "rollback of a node": Operation(
        "upgrade rollback cp-1 --yes", has_its_kubelet_setting_back, overwrite_a_kubelet_setting, None, ONE
    ),
    "rollback of a stopped upgrade": Operation("upgrade rollback --yes", is_rolled_back, stop_at_a_broken_worker, None),
    "rollback of a finished upgrade": Operation(
        "upgrade rollback --yes --accept FinishedUpgrade", is_rolled_back, upgrade_with_backups, None, THREE
    ),
    "rollback of a worker with a failing pod": Operation(
        "upgrade rollback node-1 --yes",
        lambda site: site.machines["node-1"].running == OLD,
        upgrade_and_let_a_guarded_pod_fail,
        None,
    ),
    "undo of a rollback": Operation(
        "undo {run} --yes", lambda site: versions(site) == {(NEW, "1.36")}, start_a_rollback, None, ONE
    ),
    "end of a trial": Operation("upgrade finish --yes", lambda s: versions(s) == {(NEW, NEW)}, runs(TRIAL), NEW, ONE),
}
