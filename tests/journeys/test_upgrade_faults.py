"""One upgrade meets each fault in turn. The only control plane node is rolled back twice on the way."""

import shlex
import tempfile
import time
from functools import partial
from pathlib import Path

import pytest

from lab.state import Shape
from tests.journeys import outcome, stages
from tests.journeys.apt_faults import ARCHIVES, DPKG_IS_PAUSED, FILL, FRONTEND, HOLDER, PAUSE_DPKG, stale_mirror
from tests.journeys.interruptions import (
    RESUME,
    cut_the_network,
    cut_the_power,
    disturb,
    in_step,
    kubeadm_replaces,
)
from tests.journeys.journey import Setup
from tests.lab.real import Place, controller, rather_on, serving, until
from tests.lab.upgrading import LIST, NEW, OLD

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]
SETUP = Setup(Shape(1, 2))
APPLY = "orchestrator upgrade apply --to 1.34 --no-try-data"
KUBEADM_BACKUPS = "/etc/kubernetes/tmp"
BREAK_THE_API_SERVER = (
    r"sed -i '/- kube-apiserver$/a\    - --no-such-flag' /etc/kubernetes/manifests/kube-apiserver.yaml"
)
#: It runs on the node, because it has to act before the kubelet reports the new etcd.
STOP_THE_API_SERVER_WHILE_KUBEADM_WAITS_FOR_ETCD = """
cat > /root/fault.sh <<'SCRIPT'
cd /etc/kubernetes/manifests
cp etcd.yaml /root/
while cmp -s etcd.yaml /root/etcd.yaml; do sleep 0.1; done
mv kube-apiserver.yaml /root/
pkill -KILL -x kube-apiserver
while pidof kubeadm; do sleep 1; done
mv /root/kube-apiserver.yaml .
SCRIPT
systemd-run -q --collect sh /root/fault.sh
"""


def _disturb_kubeadm(journey, command, component, script):
    """Run a script on the node while kubeadm replaces a component. The error must offer both ways out."""
    moment = kubeadm_replaces(journey, component)
    screen = disturb(journey, command, moment, partial(journey.ssh, script=script), codes=(11,))
    assert "orchestrator resume " in screen.text
    assert f"orchestrator upgrade rollback {journey.site.plane}" in screen.text
    return screen


def _before_node(script):
    """Flags that run a script on the node, after the preflight checks. Only once: a resume may repeat the hook."""
    once = f"[ ! -e /root/hook-ran ] || exit 0\ntouch /root/hook-ran\n{script}"
    return f"--hooks-on-node --before-node {shlex.quote(shlex.join(['sh', '-c', once]))}"


def find_host_problems_before_any_change(journey):
    stale, full = journey.site.workers
    with tempfile.TemporaryDirectory() as directory, stale_mirror(Path(directory)) as address:
        journey.ssh(stale, f"cp -a {LIST} /root/list; sed -i 's#http://[^/]*/#http://{address}/#' {LIST}")
        no_version = journey.run(APPLY, codes=(20,))
        journey.ssh(stale, f"cp -a /root/list {LIST}")
    journey.ssh(full, FILL)
    holder = journey.ssh(stale, HOLDER).strip()
    plan = journey.refused("orchestrator upgrade plan")
    journey.ssh(full, f"umount {ARCHIVES}")
    journey.ssh(stale, "touch /run/let-go")

    assert "PackageVersion" in no_version.text
    for finding in (f"DiskSpace ({full})", ARCHIVES, f"PackageLock ({stale})", holder, FRONTEND):
        assert finding in plan.unwrapped


def survive_a_full_disk_and_a_killed_kubeadm(journey):
    plane, started = journey.site.plane, time.time()
    journey.ssh(plane, f"mkdir -p {KUBEADM_BACKUPS}; mount -t tmpfs -o size=4m,mode=700 full {KUBEADM_BACKUPS}")
    refused = journey.run(f"{APPLY} {plane}", codes=(20,))
    failed = journey.run(f"{APPLY} {plane} --accept DiskSpace", codes=(11,))
    journey.ssh(plane, f"umount {KUBEADM_BACKUPS}")
    assert stages.control_plane_versions(journey) == {OLD}

    killed = _disturb_kubeadm(journey, RESUME, "kube-apiserver", "pkill -KILL -x kubeadm")
    journey.run(RESUME)
    journey.state.backup = (started, time.time())  # kubeadm has copied etcd's data

    assert f"DiskSpace ({plane})" in refused.unwrapped
    assert "No space left on device" in failed.unwrapped
    assert "etcd.yaml" in killed.text
    assert stages.control_plane_versions(journey) == {NEW}


def roll_back(journey):
    journey.restore(f"orchestrator upgrade rollback {journey.site.plane}")

    stages.assert_version(journey, OLD)
    stages.assert_packages(journey, journey.site.plane, OLD)


def roll_back_a_hanging_kubeadm_without_the_api(journey):
    plane = journey.site.plane
    rollback = f"orchestrator upgrade rollback {plane}"
    with journey.discarding_writes():
        script = f"pkill -STOP -x kubeadm; {BREAK_THE_API_SERVER}"
        hung = _disturb_kubeadm(journey, f"{APPLY} {plane} --kubeadm-timeout 3m", "kube-apiserver", script)
        assert not journey.ssh(plane, "pidof kubeadm || true")
        journey.run(rollback, codes=(20,))  # it would keep the flag
        done = journey.run(f"{rollback} --old-settings")

    assert "timed out after 3m" in hung.unwrapped
    assert "already down" in done.confirmation
    stages.assert_version(journey, OLD)
    journey.run(rollback, codes=(20,))


def survive_kubeadms_own_rollback_and_a_network_cut(journey):
    """Without an API server or a kubelet, kubeadm waits for five minutes, and then restores the manifests."""
    plane = journey.site.plane
    journey.ssh(plane, STOP_THE_API_SERVER_WHILE_KUBEADM_WAITS_FOR_ETCD)
    at_etcd = journey.run(f"{APPLY} {plane}", codes=(11,))
    assert "the old etcd cannot read the upgraded data" in at_etcd.unwrapped
    journey.site.real.until_ready(plane)  # so etcd and the API server are back
    journey.ssh(plane, "systemctl restart kubelet")  # ends the other components' backoff of up to five minutes
    outcome.wait_for_hosts(journey)

    failed = _disturb_kubeadm(journey, RESUME, "kube-controller-manager", "systemctl stop kubelet")
    journey.ssh(plane, "systemctl start kubelet")
    until("the old API server", lambda: journey.site.running().get("kube-apiserver") == f"v{OLD}")
    outcome.wait_for_hosts(journey)

    disturb(journey, RESUME, kubeadm_replaces(journey, "kube-apiserver"), partial(cut_the_network, journey))

    assert "restored" in failed.text
    assert stages.control_plane_versions(journey) == {NEW}
    stages.assert_packages(journey, plane, NEW)


def upgrade_a_worker_despite_a_full_disk_and_colleagues(journey):
    worker, other = journey.site.workers
    kubectl, colleague = journey.site.real.kubectl, journey.site.operator(Path(tempfile.mkdtemp(dir=journey.directory)))
    # The drain lasts until this pod's grace period has ended.
    slow = serving("slow", ending="/bin/busybox sleep 60;", grace_s=40) | {"affinity": rather_on(worker)}
    Place(journey.site.real, "default").create(controller("Deployment", "slow", slow))
    kubectl("rollout", "status", "deployment/slow")

    def interfere(_host):
        assert "the-first" in colleague("upgrade", "apply", "--to", "1.34", other, "--yes", "--ssh", code=21).stderr
        kubectl("uncordon", worker)

    full = journey.run(f"{APPLY} {worker} --owner the-first {_before_node(FILL)}", codes=(11,))
    journey.ssh(worker, f"umount {ARCHIVES}")
    assert journey.site.kubelets()[worker] == (f"v{OLD}", False)
    assert journey.site.host(worker)["held"] == ["kubeadm", "kubectl", "kubelet"]
    uncordoned = disturb(journey, RESUME, in_step(journey, "node.drain"), interfere, codes=(20,))
    assert journey.site.host(worker)["kubelet"] == [f"v{OLD}"]
    journey.run(RESUME)
    kubectl("delete", "deployment/slow")

    assert "space" in full.text
    assert "cordon" in uncordoned.text
    assert [cordon.node for cordon in journey.cordons] == [worker, worker]
    stages.assert_packages(journey, worker, NEW)


def upgrade_a_worker_despite_a_lock_a_network_cut_and_a_power_cut(journey):
    worker = journey.site.workers[1]
    has_kubeadm = in_step(journey, "packages.install", kind="finished")
    is_draining = in_step(journey, "node.drain")

    def apt_waits():
        return "lock" in journey.ssh(worker, "cat /var/lib/orchestrator/*/*packages.install*/std* 2>&- || true")

    def cause_the_faults(_):
        journey.ssh(worker, "touch /run/let-go")
        until("the new kubeadm", has_kubeadm)
        journey.ssh(worker, PAUSE_DPKG)
        until("the drain", is_draining)
        cut_the_network(journey, worker)
        until("dpkg to pause", lambda: journey.ssh(worker, DPKG_IS_PAUSED))
        cut_the_power(journey, worker)

    stopped = disturb(journey, f"{APPLY} {worker} {_before_node(HOLDER)}", apt_waits, cause_the_faults, codes=(11,))
    journey.run(stopped.command_after("To continue:"))

    stages.assert_version(journey, NEW)
    stages.assert_packages(journey, worker, NEW)


STAGES = (
    find_host_problems_before_any_change,
    survive_a_full_disk_and_a_killed_kubeadm,
    roll_back,
    roll_back_a_hanging_kubeadm_without_the_api,
    survive_kubeadms_own_rollback_and_a_network_cut,
    upgrade_a_worker_despite_a_full_disk_and_colleagues,
    upgrade_a_worker_despite_a_lock_a_network_cut_and_a_power_cut,
)


def test_stage(travel, stage):
    travel(stage)
