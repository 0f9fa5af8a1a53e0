"""Hosts like today's Ubuntu: sudo-rs, Rust coreutils, needrestart and unattended-upgrades."""

import json
from functools import partial
from itertools import pairwise

import pytest

from lab import cluster
from lab.like import ubuntu
from lab.state import Shape
from tests.journeys import customized, stages
from tests.journeys.apt_faults import DPKG_IS_PAUSED, PAUSE_DPKG
from tests.journeys.interruptions import (
    RESUME,
    cut_the_power,
    disturb,
    in_step,
    kill,
    shows,
)
from tests.journeys.journey import Setup
from tests.lab.real import lab, until
from tests.lab.upgrading import NEW

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]
SETUP = Setup(Shape(1, 2))
SETTINGS = "/etc/lab-plain.conf"
#: As an update of the C library does. Every service then uses a deleted file, and needrestart would restart it.
REPLACE_LIBC = "cd /usr/lib/x86_64-linux-gnu; cp -a libc.so.6 libc.new; mv libc.new libc.so.6"
APT_HOOK = "/etc/apt/apt.conf.d/99network"


def _boot_ids(journey):
    return {node: journey.site.real.boot_id(node) for node in journey.nodes}


def install_ubuntus_programs(journey):
    for host in journey.hosts:
        lab("packages", host, "older")
        customized.add_login(journey.site, host)
        ubuntu.install(journey.site.real.cluster, host)
    journey.state.login = customized.LOGIN
    journey.update_ssh_config()

    for host in journey.hosts:
        assert "sudo-rs" in journey.ssh(host, "sudo --version 2>&1")
        assert "uutils" in journey.ssh(host, "timeout --version")
    stages.check_the_setup(journey)


def refuse_hosts_that_would_not_come_back(journey):
    first, second = journey.state.workers
    journey.ssh(first, "systemctl disable kubelet")
    journey.ssh(second, "sed -i '/^Package: kubectl$/,/^$/ s/ok installed/ok half-configured/' /var/lib/dpkg/status")

    screen = journey.refused(f"orchestrator reboot {first} {second}")
    journey.ssh(first, "systemctl enable kubelet")
    journey.ssh(second, "dpkg --configure kubectl")

    assert f"NotEnabled ({first})" in screen.unwrapped
    assert f"UnfinishedPackages ({second})" in screen.unwrapped


def keep_needrestart_from_restarting_services(journey):
    worker, pids = journey.state.workers[0], "pidof containerd kubelet"
    journey.ssh(worker, f"{REPLACE_LIBC}; echo mine > {SETTINGS}")
    before = journey.ssh(worker, pids)

    screen = journey.run(f"orchestrator os-upgrade {worker} --packages lab-plain --reboot never")

    assert journey.ssh(worker, pids) == before
    assert "containerd.service" in screen.unwrapped.partition("use old files")[2]
    assert journey.ssh(worker, f"cat {SETTINGS}") == "mine\n"
    journey.ssh(worker, "DEBIAN_FRONTEND=noninteractive apt-get install -y -q lab-security < /dev/null")
    assert journey.ssh(worker, pids) != before, "needrestart does nothing after a plain apt-get either"


def wait_for_unattended_upgrades(journey):
    worker = journey.state.workers[1]
    journey.ssh(worker, f"{PAUSE_DPKG}\nsystemd-run -q --collect unattended-upgrade")
    until("unattended-upgrades to hold the lock", lambda: journey.ssh(worker, DPKG_IS_PAUSED))

    command = f"orchestrator os-upgrade {worker}"
    disturb(journey, command, shows(journey, "unattended-upgr"), lambda _: journey.ssh(worker, "rm /run/paused"))

    stages.assert_updated(journey, worker)


def notice_an_update_that_breaks_the_pod_network(journey):
    """When an update restarts networkd, it deletes the routes that it did not set."""
    worker = journey.state.workers[1]
    lab("packages", worker, "older")
    journey.expect_downtime()
    journey.ssh(worker, f"""echo 'DPkg::Post-Invoke {{"ip route flush root 198.19.0.0/16 dev eth0";}};' > {APT_HOOK}""")

    def repair(_):
        journey.ssh(worker, f"rm {APT_HOOK}; systemctl restart pod-routes")

    command = f"orchestrator os-upgrade {worker} --packages lab-plain --reboot never"
    disturb(journey, command, shows(journey, "routes"), repair)


def stop_at_a_worker_that_does_not_come_back(journey):
    (first, second), before = journey.state.workers, _boot_ids(journey)
    cluster.daemon().run("update", "--restart=no", first)

    # The timeout also applies to the reboots that succeed, which are slow on a busy machine.
    stopped = journey.run(f"orchestrator os-upgrade {first} {second} --reboot-timeout 3m", codes=(30,))
    cordoned = [cordon.node for cordon in journey.cordons]
    cluster.daemon().run("update", "--restart=unless-stopped", first)
    lab("power", first, "on")
    journey.run(stopped.command_after("To continue:"))

    assert cordoned == [first]
    assert [node for node, boot_id in _boot_ids(journey).items() if boot_id != before[node]] == [first, second]
    assert all(earlier.until <= later.since for earlier, later in pairwise(journey.cordons))
    for worker in (first, second):
        stages.assert_updated(journey, worker)


def update_a_cordoned_control_plane_node_despite_a_power_cut(journey):
    plane = journey.site.plane
    journey.site.real.kubectl("cordon", plane)
    journey.ssh(plane, PAUSE_DPKG)

    command, moment = "orchestrator os-upgrade --all", partial(journey.ssh, plane, DPKG_IS_PAUSED)
    disturb(journey, command, moment, lambda _: cut_the_power(journey, plane), codes=(11, 21))
    journey.site.real.until_served()
    journey.run(RESUME)

    stages.assert_updated(journey, plane)
    assert journey.site.real.kubectl("uncordon", plane).strip() == f"node/{plane} uncordoned"
    assert "Nothing to do" in journey.run(command).text


def upgrade_with_a_playbook_that_is_killed_in_each_step(journey):
    backup = {"etcd backup": {"to": ["./played"], "drill": True}}
    (journey.home / "upgrade.yaml").write_text(json.dumps({"steps": [backup, {"upgrade apply": {"to": NEW}}, backup]}))

    kill(journey, "orchestrator play upgrade.yaml", in_step(journey, "etcd.snapshot"))
    kill(journey, RESUME, in_step(journey, "kubeadm.upgrade"))
    kill(journey, RESUME, in_step(journey, "etcd.drill"))
    journey.run(RESUME)

    stages.assert_version(journey, NEW)
    assert len(journey.read(f"orchestrator etcd list --from {journey.home}/played")["snapshots"]) == 2


STAGES = (
    install_ubuntus_programs,
    refuse_hosts_that_would_not_come_back,
    keep_needrestart_from_restarting_services,
    wait_for_unattended_upgrades,
    notice_an_update_that_breaks_the_pod_network,
    stop_at_a_worker_that_does_not_come_back,
    update_a_cordoned_control_plane_node_despite_a_power_cut,
    upgrade_with_a_playbook_that_is_killed_in_each_step,
    stages.take_an_encrypted_backup,
    stages.restore_the_backup,
    stages.delete_the_old_data,
    stages.renew_the_certificates,
    stages.power_the_cluster_off_and_on,
)


def test_stage(travel, stage):
    travel(stage)
