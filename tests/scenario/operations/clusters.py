"""Adding and removing nodes, certificates, power, playbooks and resources."""

import pytest

from orchestrator.commands.cluster.facts import RECORD_FILE
from tests.fakes.crash import Crash, Death, Life
from tests.fakes.pki import DAY_S, PKI
from tests.fakes.resources import CONFIG_MAPS, NAMESPACES, WritableApi, item
from tests.fakes.site_address import holders, use_virtual_ip
from tests.fakes.static_pods import static_pod
from tests.scenario.operations.nodes import is_drained, is_in_service
from tests.scenario.operations.operation import THREE, Operation, killed

ADD, UNDO = "node add new-1 --yes", "undo {run} --yes"
STOP = "cluster stop --poweroff --yes"
ENCRYPTION = "/etc/kubernetes/enc/enc.yaml"
RESTORE = "resources restore export --yes"


def provide_a_host(simulation):
    simulation.site.add_spare("new-1")
    simulation.site.stored += "controlPlaneEndpoint: api.example.org:6443\n"


def has_left(name):
    return lambda site: name not in site.nodes and site.spares[name].joining.clean


def encrypt_secrets(simulation):
    for machine in simulation.site.planes():
        machine.joining.site_files[ENCRYPTION] = b"key"
        machine.files["/etc/kubernetes/manifests/kms.yaml"] = static_pod("kms", mounts=[ENCRYPTION]).encode()


def use_keepalived(simulation):
    use_virtual_ip(simulation.site, "keepalived")


def runs_keepalived_on_the_control_plane_only(site):
    running = [name for name, machine in (site.machines | site.spares).items() if machine.virtual_ip.runs]
    [holder] = holders(site)
    return running == [machine.name for machine in site.planes()] and holder in running


def has_new_certificates(site):
    expiries = [machine.pki.certificates(f"{PKI}/apiserver.crt")[0].expires for machine in site.planes()]
    return min(expiries) > site.wall() + 364 * DAY_S and not any(m.pki.pending for m in site.machines.values())


def add_a_deployment(simulation):
    simulation.site.add_deployment("shop", "cart", 1, on=("node-1",))
    simulation.site.pass_time(5)


def has_a_new_ca(site):
    cas = {machine.files[f"{PKI}/ca.crt"] for machine in site.machines.values()}
    return cas == {site.pki.published} and site.pki.ca.pem not in site.pki.published and not site.pki.broken_links()


def mount_a_volume(simulation):
    simulation.site.machines["node-1"].power.mounts = ["/var/lib/kubelet/pods/1/volumes/kubernetes.io~csi/one/mount"]


def is_off(site):
    return not any(machine.on or machine.components or machine.power.mounts for machine in site.machines.values())


def has_powered_off_its_lock(site):
    return not site.machines["cp-1"].on


def power_on(site):
    site.pass_time(3600)
    for machine in site.machines.values():
        machine.power_on()


def stop_and_power_on(simulation):
    simulation.run(STOP)
    power_on(simulation.site)


def has_no_trace_of_a_stop(site):
    return is_in_service(site) and not any(RECORD_FILE in m.files or m.units.holds for m in site.machines.values())


def write_a_playbook(simulation):
    (simulation.home / "drain.yaml").write_text(PLAYBOOK)


def export_and_delete_the_settings(simulation):
    objects = {
        "/api/v1/namespaces": [item("kube-system"), item("shop")],
        "/api/v1/configmaps": [item("settings", "shop", data={"color": "green"})],
    }
    simulation.serve_objects(WritableApi({"v1": [CONFIG_MAPS, NAMESPACES]}, objects))
    simulation.run("resources export export")
    objects["/api/v1/configmaps"].clear()
    simulation.site.objects = objects


def has_no_local_copies(site):
    return not any(b"green" in path.read_bytes() for path in site.kept.rglob("*") if path.is_file())


def has_its_settings(site):
    return [each["data"] for each in site.objects["/api/v1/configmaps"]] == [
        {"color": "green"}
    ] and has_no_local_copies(site)


def kill_a_restore(simulation):
    export_and_delete_the_settings(simulation)
    with pytest.raises(Crash):
        simulation.run(RESTORE, life=Life(Death("write", 3, "after")))


PLAYBOOK = """
steps:
  - run: "true"
  - drain: {nodes: [node-1], ignore-daemonsets: true}
"""
OPERATIONS = {
    "new worker": Operation(
        f"{ADD} --role worker --label disk=ssd",
        lambda site: site.nodes["new-1"].labels["disk"] == "ssd",
        provide_a_host,
    ),
    "new control plane node": Operation(
        f"{ADD} --role control-plane", lambda site: "new-1" in site.members.names(), provide_a_host
    ),
    "undo of a new node": Operation(
        UNDO, has_left("new-1"), killed(f"{ADD} --role worker", after="delete_token", first=provide_a_host)
    ),
    "removal of a control plane node": Operation(
        "node remove cp-1 --yes",
        lambda site: has_left("cp-1")(site) and not site.spares["cp-1"].joining.site_files,
        encrypt_secrets,
        site=THREE,
    ),
    "undo of a removal": Operation(
        UNDO,
        lambda site: "cp-1" in site.members.names(),
        killed("node remove cp-1 --yes", after="stop_api_server"),
        site=THREE,
    ),
    "removal of the node with the virtual IP": Operation(
        "node remove cp-1 --yes", runs_keepalived_on_the_control_plane_only, use_keepalived, site=THREE
    ),
    "reboot of the node with the virtual IP": Operation(
        "reboot cp-1 --yes", runs_keepalived_on_the_control_plane_only, use_keepalived, site=THREE
    ),
    "renewal": Operation("certificates renew --yes", has_new_certificates, site=THREE),
    "new CAs": Operation("certificates replace-ca --yes", has_a_new_ca, add_a_deployment, site={"workers": 1}),
    "stop": Operation(
        STOP, is_off, mount_a_volume, site=THREE, healthy=False, is_past_resuming=has_powered_off_its_lock
    ),
    "start": Operation("cluster start --yes", has_no_trace_of_a_stop, stop_and_power_on, site=THREE),
    "playbook": Operation("play drain.yaml --yes", is_drained, write_a_playbook, cordoned=("node-1",)),
    "undo of a playbook": Operation(
        "undo play --yes", is_in_service, killed("play drain.yaml --yes", after="cordon", first=write_a_playbook)
    ),
    "restore of resources": Operation(RESTORE, has_its_settings, export_and_delete_the_settings),
    "undo of a restore of resources": Operation(UNDO, has_no_local_copies, kill_a_restore),
}
