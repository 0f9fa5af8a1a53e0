"""An update breaks each worker that gets it, and leaves it Ready at first. It must never reach the second one."""

import json
import re
import shlex

import pytest

from lab import faults, images, systempackages
from lab.state import Shape
from tests.journeys.interruptions import kill, shows
from tests.journeys.journey import Setup
from tests.lab.real import lab, until

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]
SETUP = Setup(Shape(1, 2), customized=True)
STATIC_POD = {
    "apiVersion": "v1",
    "kind": "Pod",
    "metadata": {"name": "edge", "namespace": "kube-system"},
    "spec": {"hostNetwork": True, "containers": [{"name": "edge", "image": "lab/missing", "imagePullPolicy": "Never"}]},
}
MANIFEST = "/etc/kubernetes/manifests/edge.json"
DEVICE = "/run/lab-device"
APT_HOOK = "/etc/apt/apt.conf.d/99fault"
FAULTS = {
    **faults.FAULTS,
    "static_pod_without_image": faults.NodeFault(
        f"echo {shlex.quote(json.dumps(STATIC_POD))} > {MANIFEST}\n"
        "until kubectl --kubeconfig=/etc/kubernetes/kubelet.conf -n kube-system get pod edge-$(hostname) |\n"
        "  grep -q ErrImageNeverPull; do sleep 1; done",
        f"rm {MANIFEST}",
    ),
}
#: Fault -> what the error must say about it.
CAUSES = {
    "no_new_sandboxes": "a new pod does not start .*failed to start shim",
    "no_pod_addresses": "a new pod does not start .*no IP addresses available",
    "no_route_to_other_nodes": "check its routes",
    "udp_dropped": "cannot resolve names .*no response over UDP",
    "stale_service_rules": "Service rules may be stale",
    "crashing_daemon": r"agent-\w+ (is not Ready|keeps restarting)",
    "full_disk": "no space left on device",
    "no_serving_certificate": "kubectl logs.*pending CSR",
    "low_mtu": "an MTU is wrong .*no response to a packet",
    "node_port_dropped": "a NodePort no longer responds .*port 30080",
    "too_much_reserved": "allocatable",
    "kubelet_dies_later": "during the soak .*(not Ready|its lease|port 10250|its kubelet)",
    "static_pod_without_image": "kube-system/edge-.*ErrImageNeverPull",
}


def probe_the_healthy_cluster(journey):
    faults.deploy_agent(journey.site.access)
    faults.expose_application(journey.site.access)
    (journey.home / ".config/orchestrator/orchestrator.yaml").write_text("ssh: true\nrecovery-timeout: 20s\n")

    assert "pod network, UDP, new Service" in journey.run("orchestrator status --probe").text


def undo_a_run_that_was_killed_in_a_probe(journey):
    kill(journey, f"orchestrator node run {journey.site.workers[0]} --command true", shows(journey, "probe pod"))
    journey.run("orchestrator undo last")


def stage_for(name):
    def stage(journey):
        access, fault = journey.site.access, FAULTS[name]
        first, second = journey.site.workers
        for host in (first, second):
            access.ssh(host, f"rm -f /root/updated; printf %s {shlex.quote(fault.cause)} > /root/update")
        soak = "--canary 1 --soak 30s" if name == "kubelet_dies_later" else ""
        update = "'touch /root/updated; sh -e /root/update'"

        stopped = journey.run(f"orchestrator node run {first} {second} {soak} --command {update}", codes=(30,))

        is_untouched = not access.ssh(second, "ls /root/updated 2> /dev/null || true")
        is_in_service = not journey.site.real.node(second)["spec"].get("unschedulable")
        access.ssh(first, fault.repair)
        access.ssh(second, ": > /root/update")
        if name == "crashing_daemon":  # do not wait for the kubelet's back-off
            journey.site.real.kubectl("delete", "pods", "-l", "app=agent", f"--field-selector=spec.nodeName={first}")
        finished = journey.run(stopped.command_after("To continue:"))

        error = stopped.error
        assert (is_untouched, is_in_service) == (True, True), "the run reached the second worker"
        assert re.search(CAUSES[name], error), error
        assert (first in error, second in error) == (True, False), error
        assert "Not checked" not in finished.text
        assert "outbound MTU, new Service, inbound MTU, NodePort" in finished.unwrapped

    stage.__name__ = name
    return stage


def os_update_breaks_subpath_mounts(journey):
    """The update needs no reboot, so no node is drained, and no real pod starts."""
    workers, fault = journey.site.workers, faults.NO_SUBPATH_MOUNTS
    first, second = workers
    for host in workers:
        lab("packages", host, "older")
        journey.ssh(host, f"printf %s {shlex.quote(fault.cause)} > /root/update")
        journey.ssh(host, f"""echo 'DPkg::Post-Invoke {{"sh -e /root/update";}};' > {APT_HOOK}""")

    stopped = journey.run(f"orchestrator os-upgrade {first} {second} --packages lab-plain", codes=(30,))

    versions = [journey.ssh(host, "dpkg-query -W -f '${Version}' lab-plain") for host in workers]
    for host in workers:
        journey.ssh(host, f"rm {APT_HOOK}")
    journey.ssh(first, fault.repair)
    finished = journey.run(stopped.command_after("To continue:"))

    error = stopped.error
    assert versions == [systempackages.NEWER, systempackages.OLDER]
    assert not journey.cordons
    assert re.search(f"{first}: a new pod cannot mount .*failed to prepare subPath", error), error
    assert second not in error
    assert "Not checked: probe" not in finished.text


def deploy_device_user(journey):
    """Deploy a StatefulSet whose pod needs a directory of its host. The probe pod needs none."""
    labels = {"app": "db"}
    container = {
        "name": "db",
        "image": images.TEST_IMAGE,
        "command": ["/bin/busybox", "sleep", "86400"],
        "volumeMounts": [{"name": "device", "mountPath": "/device"}],
    }
    volume = {"name": "device", "hostPath": {"path": DEVICE, "type": "Directory"}}
    pod = {"terminationGracePeriodSeconds": 1, "containers": [container], "volumes": [volume]}
    spec = {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}}
    manifest = {"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "db"}, "spec": spec}
    journey.site.access.kubectl("apply", "-f", "-", stdin=json.dumps(manifest))


def node_of_ready_db(journey):
    def node():
        pods = journey.site.real.read("pods", "-l", "app=db")["items"]
        ready = [pod for pod in pods if any(each["ready"] for each in pod["status"].get("containerStatuses", ()))]
        return ready and ready[0]["spec"]["nodeName"]

    until("a Ready pod of db", node)
    return node()


def update_only_breaks_real_pods(journey):
    for host in journey.site.workers:
        journey.ssh(host, f"mkdir -p {DEVICE}")
    deploy_device_user(journey)
    second = node_of_ready_db(journey)
    [first] = set(journey.site.workers) - {second}

    stopped = journey.run(f"orchestrator node run {first} {second} --command 'rm -rf {DEVICE}'", codes=(30,))

    is_untouched = DEVICE in journey.ssh(second, f"ls -d {DEVICE} 2> /dev/null || true")
    journey.run(stopped.command_after("to bring the pods back:"))
    good_node = node_of_ready_db(journey)
    journey.ssh(first, f"mkdir {DEVICE}")
    journey.run(stopped.command_after("repair and uncordon:"))
    finished = journey.run(stopped.command_after("To continue:"))
    journey.site.real.kubectl("delete", "statefulset/db")

    error = stopped.error
    assert (is_untouched, good_node) == (True, second), "the run reached the second worker"
    assert re.search(f"default/db-0 on {first}: .*{DEVICE} is not a directory", error), error
    assert f"new pods of applications on {first}" in finished.text


STAGES = (
    probe_the_healthy_cluster,
    undo_a_run_that_was_killed_in_a_probe,
    *map(stage_for, FAULTS),
    os_update_breaks_subpath_mounts,
    update_only_breaks_real_pods,
)


def test_stage(travel, stage):
    travel(stage)
