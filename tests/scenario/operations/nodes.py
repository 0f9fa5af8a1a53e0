"""Drains, and the maintenance of hosts."""

from orchestrator.kube.model import EXCLUDE_FROM_BALANCERS, LoadBalancer, OwnerRef, PersistentVolume, Taint
from tests.scenario.operations.operation import Operation, killed, runs

DRAIN = "drain node-1 --ignore-daemonsets --yes"


def is_drained(site):
    return not site.evictable("node-1")


def is_in_service(site):
    node = site.nodes["node-1"]
    return not node.unschedulable and not node.taints and EXCLUDE_FROM_BALANCERS not in node.labels


def rebooted(*names):
    return lambda site: all(site.machines[name].boots == 2 for name in names)


def add_job(simulation):
    site = simulation.site
    site.add_pod("batch", "report-1", "node-1", controller=OwnerRef("Job", "report", "batch/v1", "uid-report"))
    site.after(90, lambda: site.change_pod("batch/report-1", phase="Succeeded", ready=False))


def add_single_pod_with_a_pdb(simulation):
    simulation.site.add_controller("StatefulSet", "mail", "spool", 1, on=("node-1",))
    simulation.site.add_budget("mail", "spool", min_available=1, app="spool")


def add_deployment_that_moves(simulation):
    simulation.site.add_deployment("shop", "cart", 1, on=("node-1",))


def has_no_moving_pod(site):
    return is_in_service(site) and not any(pod.move_record for pod in site.pods.values())


def serve_eviction_requests(simulation):
    simulation.site.lifecycle.served = simulation.site.lifecycle.controlled = True
    add_single_pod_with_a_pdb(simulation)
    simulation.site.add_pod("vms", "guest", "node-1", responders=("vms.example/migrate",))


def use_load_balancers_and_volumes(simulation):
    (simulation.home / "settings.yaml").write_text("load-balancer-delay: 20s\n")
    simulation.site.balancers.append(LoadBalancer("default/web", local=False))
    simulation.site.volumes.append(PersistentVolume("pv-a", "default/a", attached_as="csi^a"))
    simulation.site.change_node("node-1", attached_volumes=("csi^a",))
    simulation.site.after(100, lambda: simulation.site.change_node("node-1", attached_volumes=()))


def offer_updates(simulation):
    simulation.site.machines["node-1"].system.offered = {"curl": "8.1"}


def offer_updates_under_a_deployment(simulation):
    simulation.site.add_deployment("shop", "worker", 2, on=["node-1", "node-2"])
    for node in ("node-1", "node-2"):
        simulation.site.machines[node].system.offered = {"curl": "8.1"}


def offer_updates_and_machines(simulation):
    offer_updates(simulation)
    simulation.provide_machines()


def has_a_new_updated_worker(site):
    [new] = [machine for name, machine in site.machines.items() if name.startswith("node-1-")]
    return new.system.installed["curl"] == "8.1" and not site.spares["node-1"].on


def offer_updates_everywhere_and_two_spares(simulation):
    site = simulation.site
    for machine in (*site.machines.values(), site.add_spare("new-1"), site.add_spare("new-2")):
        machine.system.offered = {"curl": "8.1"}


def is_updated_with_both_spares(site):
    installed = {name: machine.system.installed["curl"] for name, machine in site.machines.items()}
    return installed == dict.fromkeys(("cp-1", "new-1", "new-2"), "8.1")


def install_flash(simulation):
    machine = simulation.site.machines["node-1"]
    machine.flashed = 0

    def flash(_job):
        yield 30.0
        machine.flashed += 1
        machine.packages["kubelet"].version = "1.36.4"
        machine.restart_kubelet()

    machine.programs["flash"] = flash
    machine.programs["unpack"] = lambda _job: iter([10.0])
    machine.harmless_programs.add("unpack")
    (simulation.home / "firmware.bin").write_bytes(b"firmware")


def has_no_files_of_a_command(site):
    return not any(path.endswith("firmware.bin") for path in site.machines["node-1"].files)


def lose_node(simulation):
    simulation.site.machines["node-1"].power_off()
    simulation.site.change_node("node-1", taints=(Taint("node.kubernetes.io/unreachable", "", "NoExecute"),))
    simulation.site.pass_time(300)


def bring_lost_node_back(simulation):
    lose_node(simulation)
    simulation.run("node lost node-1 --fenced --yes")
    simulation.site.machines["node-1"].power_on()
    simulation.site.change_node("node-1", taints=simulation.site.nodes["node-1"].taints[1:])


FLASH = "node run node-1 --yes --file firmware.bin --prepare unpack --kubelet-version 1.36.4 -- flash"
OPERATIONS = {
    "drain": Operation(DRAIN, is_drained, cordoned=("node-1",)),
    "drain after a Job": Operation(f"{DRAIN} --wait-for-jobs 10m", is_drained, add_job, cordoned=("node-1",)),
    "drain that interrupts a workload": Operation(
        f"{DRAIN} --interrupt mail/spool", is_drained, add_single_pod_with_a_pdb, cordoned=("node-1",)
    ),
    "undo of a move": Operation(
        "undo {run} --yes", has_no_moving_pod, killed(DRAIN, after="relabel", first=add_deployment_that_moves)
    ),
    "undo of eviction requests": Operation(
        "undo {run} --yes",
        lambda site: is_in_service(site) and not site.lifecycle.requests,
        killed(
            f"{DRAIN} --force --eviction-requests auto --accept ApplicationsAtRisk=blocked,mail/spool,vms/guest",
            after="request_eviction",
            first=serve_eviction_requests,
        ),
    ),
    "uncordon": Operation("uncordon node-1", is_in_service, runs("cordon node-1")),
    "reboot": Operation(
        "reboot node-1 --yes --config settings.yaml",
        lambda site: rebooted("node-1")(site) and is_in_service(site),
        use_load_balancers_and_volumes,
    ),
    "reboot with a canary and hooks": Operation(
        "reboot node-1 node-2 --canary 1 --soak 2m --after-node notify --yes",
        lambda site: rebooted("node-1", "node-2")(site) and len(site.hooks) >= 2,
    ),
    "OS updates": Operation(
        "os-upgrade node-1 --yes", lambda site: site.machines["node-1"].system.installed["curl"] == "8.1", offer_updates
    ),
    "OS updates without a drain": Operation(
        "os-upgrade node-1 node-2 --reboot never --yes",
        lambda site: site.machines["node-2"].system.installed["curl"] == "8.1",
        offer_updates_under_a_deployment,
    ),
    "OS updates on a new machine": Operation(
        "os-upgrade node-1 --strategy replace --create-machine create-machine --destroy-machine destroy-machine --yes",
        has_a_new_updated_worker,
        offer_updates_and_machines,
    ),
    "OS updates of all nodes with spares": Operation(
        "os-upgrade --all --strategy replace --machines new-1,new-2 --yes",
        is_updated_with_both_spares,
        offer_updates_everywhere_and_two_spares,
    ),
    "script": Operation(FLASH, lambda site: site.machines["node-1"].flashed == 1, install_flash, None),
    "undo of a script": Operation(
        "undo {run} --yes", has_no_files_of_a_command, killed(FLASH, after="cordon", first=install_flash)
    ),
    "undo of a probe": Operation("undo {run} --yes", is_in_service, killed("reboot node-1 --yes", after="probe")),
    "lost node": Operation("node lost node-1 --fenced --yes", is_drained, lose_node, healthy=False),
    "return of a lost node": Operation("node found node-1", is_in_service, bring_lost_node_back),
}
