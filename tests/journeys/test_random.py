"""A seed orders the operations, and picks a fault for each, the journal record that triggers it, and resume or undo."""

import os
import random
import time

import pytest

from lab import systempackages
from lab.state import Shape
from tests.journeys import faults, stages
from tests.journeys.incident import Incident
from tests.journeys.journals import Trigger
from tests.journeys.journey import Setup
from tests.lab.etcd_database import fragment, is_fragmented
from tests.lab.real import lab

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]
SETUP = Setup(Shape(3, 1), customized=True)
SEED = os.environ.get("JOURNEY_SEED", "1")


def drain(journey, incident, host):
    run = incident.interrupt(journey, f"orchestrator drain {host} --ignore-daemonsets")

    if incident.resume_or_undo(journey, run):
        incident.wait_for_the_host(journey)
        pods = journey.site.real.read("pods", "-A", f"--field-selector=spec.nodeName={host}")["items"]
        assert {pod["metadata"]["ownerReferences"][0]["kind"] for pod in pods} <= {"DaemonSet", "Node"}
        journey.run(f"orchestrator uncordon {host}")


def reboot(journey, incident, host):
    boot_id = journey.site.real.boot_id(host)

    run = incident.interrupt(journey, f"orchestrator reboot {host}")

    if incident.resume_or_undo(journey, run):
        incident.wait_for_the_host(journey)
        assert journey.site.real.boot_id(host) != boot_id


def update_packages(journey, incident, host):
    lab("packages", host, "older")

    run = incident.interrupt(journey, f"orchestrator os-upgrade {host}")

    if incident.resume_or_undo(journey, run):
        assert journey.site.access.ssh(host, "dpkg-query -W -f '${Version}' lab-plain") == systempackages.NEWER
    assert {"kubeadm", "kubelet"} <= set(journey.site.access.ssh(host, "apt-mark showhold").split())


def run_a_script(journey, incident, host):
    journey.site.access.ssh(host, ": > /root/executions")

    run = incident.interrupt(journey, f"orchestrator node run {host} --command 'echo once >> /root/executions'")

    if incident.resume_or_undo(journey, run):
        assert journey.site.access.ssh(host, "cat /root/executions") == "once\n"


def back_up(journey, incident, _host):
    directory = f"./backups-{time.time_ns()}"

    run = incident.interrupt(journey, f"orchestrator etcd backup --to {directory}")

    if incident.resume_or_undo(journey, run):
        journey.run(f"orchestrator etcd verify last --from {directory}")


def restore(journey, incident, _host):
    journey.back_up("orchestrator etcd backup --to ./backups")
    started = time.time()

    run = incident.interrupt(journey, "orchestrator etcd restore last --from ./backups")

    if incident.resume_or_undo(journey, run):
        journey.expect_rewind(to=journey.state.backup, during=(started, time.time()))
        incident.recover_with(journey, f"orchestrator etcd cleanup {run.id}")
    else:  # only writes to the restored data are lost
        journey.expect_rewind(to=(started, time.time()), during=(started, time.time()))


def defragment(journey, incident, _host):
    fragment(journey.site.access, journey.etcd_hosts)

    run = incident.interrupt(journey, "orchestrator etcd defrag --above 0 --at-least 0")

    if incident.resume_or_undo(journey, run):
        incident.wait_for_the_host(journey)
        assert not [host for host in journey.etcd_hosts if is_fragmented(journey.site.access, host)]


def renew_certificates(journey, incident, _host):
    before = stages.served_expiries(journey)

    incident.resume(journey, incident.interrupt(journey, "orchestrator certificates renew"))  # it has no undo

    incident.wait_for_the_host(journey)
    stages.assert_renewed(journey, before)


def replace_a_member(journey, incident, host):
    host = host if host in journey.site.planes else journey.site.planes[-1]

    run = incident.interrupt(journey, f"orchestrator etcd replace-member {host} --accept HealthyMember")

    if incident.prefers_undo and not run.has_started("member.remove"):
        incident.undo(journey, run)
    else:
        incident.resume(journey, run)
        incident.recover_with(journey, f"orchestrator etcd cleanup {run.id}")


def stop_and_start(journey, incident, _host):
    run = incident.interrupt(journey, "orchestrator cluster stop")

    if incident.resume_or_undo(journey, run):
        incident.recover_with(journey, "orchestrator cluster start")


OPERATIONS = (
    drain, reboot, update_packages, run_a_script, back_up,
    restore, defragment, renew_certificates, replace_a_member, stop_and_start,
)  # fmt: skip
FAULTS = (faults.kill, faults.power_cut, faults.network_cut, faults.full_host_disk, faults.full_local_disk)
#: A drain uses no host's disk, and a reboot would erase the small disk, which is in memory.
WITHOUT_HOST_DISK = (drain, reboot, update_packages)
HOSTS = 4


def stage_for(operation):
    dice = random.Random(f"{SEED}/{operation.__name__}")
    possible = [each for each in FAULTS if each is not faults.full_host_disk or operation not in WITHOUT_HOST_DISK]
    incident = Incident(
        fault=dice.choice(possible),
        trigger=Trigger(dice.random(), dice.choice(("started", "finished"))),
        host_number=dice.choice((None, None, dice.randrange(HOSTS))),
        prefers_undo=dice.choice((False, True)),
    )
    target = dice.randrange(HOSTS)

    def stage(journey):
        operation(journey, incident, journey.hosts[target])
        incident.wait_for_the_host(journey)

    stage.__name__ = f"{operation.__name__}-{incident.fault.__name__}-seed-{SEED}"
    return stage


STAGES = tuple(map(stage_for, random.Random(SEED).sample(OPERATIONS, len(OPERATIONS))))


def test_stage(travel, stage):
    travel(stage)
