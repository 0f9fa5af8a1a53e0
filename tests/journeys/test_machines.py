"""Bare machines join and leave, and replace the worker in an OS update and in an upgrade."""

import pytest

from lab.state import Shape
from tests.journeys import stages
from tests.journeys.interruptions import (
    disturb,
    kill_in_each_step,
    shows,
)
from tests.journeys.journey import Setup
from tests.lab.real import lab
from tests.lab.upgrading import NEW

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]
SETUP = Setup(Shape(1, 1))
FIRST, FLATCAR = "journey-first", "journey-flatcar"
ADD = f"orchestrator node add --role worker {stages.CGROUP_V1}"
#: Source: the unit in Flatcar's containerd system extension. With these settings, no kubelet could work.
LIKE_FLATCAR = r"""
set -e
{ apt-get update -q && DEBIAN_FRONTEND=noninteractive apt-get install -y -q containerd; } >&2
mkdir -p /usr/share/containerd /etc/systemd/system/containerd.service.d
echo 'disabled_plugins = ["cri"]' > /usr/share/containerd/config.toml
cat > /etc/systemd/system/containerd.service.d/10-flatcar.conf <<'END'
[Service]
Environment=CONTAINERD_CONFIG=/usr/share/containerd/config.toml
ExecStart=
ExecStart=/usr/bin/containerd --config ${CONTAINERD_CONFIG}
END
systemctl daemon-reload
systemctl restart containerd
"""
COMMAND_LINE = r"tr '\0' ' ' < /proc/$(systemctl show containerd -p MainPID --value)/cmdline"


def change_nothing_in_dry_runs_and_refusals(journey):
    [worker] = journey.state.workers
    journey.add_machine(FIRST)
    before = journey.ssh(FIRST, stages.MACHINE_STATE)

    assert worker in journey.refused(f"{ADD} {FIRST} {worker}").text
    assert "--role control-plane" in journey.run(f"orchestrator node remove {journey.site.plane}", codes=(20,)).text
    journey.run(f"{ADD} {FIRST} --dry-run", codes=(3,))
    journey.run(f"orchestrator node remove {worker} --dry-run", codes=(3,))

    assert journey.ssh(FIRST, stages.MACHINE_STATE) == before


def undo_adding_a_worker(journey):
    stages.add_a_worker_and_undo_that(journey, FIRST)


def add_a_worker_with_its_own_containerd_behind_a_firewall(journey):
    """Its kubelet connects outwards, so the node is Ready despite the firewall."""
    rule = "INPUT -p tcp --dport 10250 ! -i lo -j REJECT --reject-with icmp-host-prohibited"
    journey.add_machine(FLATCAR)
    journey.site.real.ssh(FLATCAR, f"{LIKE_FLATCAR}\niptables -A {rule}")

    disturb(journey, f"{ADD} {FLATCAR}", shows(journey, "10250"), lambda _: journey.ssh(FLATCAR, f"iptables -D {rule}"))
    journey.state.workers.append(FLATCAR)

    assert journey.ssh(FLATCAR, COMMAND_LINE).split()[1:] == ["--config", "/etc/containerd/config.toml"]


def remove_that_worker(journey):
    journey.run(f"orchestrator node remove {FLATCAR}")
    journey.state.workers.remove(FLATCAR)

    stages.assert_removed(journey, FLATCAR)


def replace_the_worker_in_an_os_update(journey):
    [worker] = journey.state.workers
    for host in (worker, FIRST):
        lab("packages", host, "older")

    journey.run(f"orchestrator os-upgrade {worker} --strategy replace --machines {FIRST}")
    journey.state.workers = [FIRST]

    stages.assert_removed(journey, worker)
    stages.assert_updated(journey, FIRST)


def replace_the_worker_in_an_upgrade_despite_a_kill_in_each_step(journey):
    """The new machine is the one that was removed earlier."""
    kill_in_each_step(journey, f"orchestrator upgrade apply --strategy replace --machines {FLATCAR}")
    journey.state.workers = [FLATCAR]

    stages.assert_version(journey, NEW)
    stages.assert_removed(journey, FIRST)


STAGES = (
    change_nothing_in_dry_runs_and_refusals,
    undo_adding_a_worker,
    add_a_worker_with_its_own_containerd_behind_a_firewall,
    remove_that_worker,
    replace_the_worker_in_an_os_update,
    replace_the_worker_in_an_upgrade_despite_a_kill_in_each_step,
)


def test_stage(travel, stage):
    travel(stage)
