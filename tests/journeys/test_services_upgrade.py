"""An upgrade of systemd services is refused, fails on a worker, and is resumed. etcd follows."""

import os
import shutil
import time

import pytest

from lab import releasefiles
from lab.state import Shape
from tests.journeys import etcd, journals, services
from tests.journeys.interruptions import (
    RESUME,
    kill_in_each_step,
)
from tests.journeys.journey import Setup
from tests.journeys.services import NEW_ETCD, OLD_ETCD
from tests.lab.upgrading import NEW, OLD

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]
SETUP = Setup(Shape(3, 1), form={"scratch": "services", "packages": "none"})
ORDER = ("etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubelet", "kube-proxy")
#: The kubelet of 1.33 has this flag, that of 1.34 does not.
REMOVED_FLAG = "--register-schedulable=true"
KUBELET_FILES = "/etc/systemd/system/kubelet.service /etc/systemd/system/kubelet.service.d/* /etc/default/kubelet"


def _apply():
    return f"orchestrator upgrade apply --files {releasefiles.directory([NEW])}"


def _edit_the_workers_kubelet(journey, old, new):
    script = f"sed -i -s 's/{old}/{new}/' $(ls -d {KUBELET_FILES} 2>&-); systemctl daemon-reload"
    journey.ssh(journey.state.workers[0], script)


def _assert_versions(journey, kubernetes, etcd_version):
    assert services.running_versions(journey) == {name: {kubernetes} for name in ORDER} | {"etcd": {etcd_version}}


def _switches(journey, since):
    """Return (host, component) of each binary that was replaced, in order."""
    steps = dict.fromkeys(journals.steps_since(journey, since))
    return [(step.split("/")[1], step.rpartition(":")[2]) for step in steps if "service.switch" in step]


def _with_a_damaged_binary(directory, name):
    """The files of the release, of which one has a byte more than its checksum says."""
    shutil.copytree(releasefiles.directory([NEW]), directory, copy_function=os.symlink)
    [path] = directory.rglob(name)
    content = path.read_bytes()
    path.unlink()
    path.write_bytes(content + b"\0")
    return directory


def refuse_a_wrong_checksum_and_a_removed_flag(journey):
    _edit_the_workers_kubelet(journey, "--v=2", f"{REMOVED_FLAG} --v=2")
    journey.ssh(journey.site.plane, "echo ETCD_ROOT_PASSWORD=hunter2 >> /etc/etcd.env")
    files = _with_a_damaged_binary(journey.home / "damaged", "kube-proxy")

    damaged = journey.refused(f"orchestrator upgrade apply --files {files}")
    removed = journey.run(_apply(), codes=(20,))

    assert "kube-proxy" in damaged.text
    assert "checksum" in damaged.text
    assert "unknown flag: --register-schedulable" in removed.unwrapped
    assert not journey.ssh(journey.state.workers[0], "ls -A /usr/local/bin /var/tmp | grep orchestrator || true")


def switch_a_failing_kubelet_back_and_resume(journey):
    started = time.time()

    failed = journey.run(f"{_apply()} --accept FlagsRefused", codes=(11,))
    assert services.processes(journey)[journey.state.workers[0], "kubelet"][1] == OLD
    _edit_the_workers_kubelet(journey, f"{REMOVED_FLAG} ", "")
    journey.run(RESUME)

    assert "unknown flag: --register-schedulable" in failed.unwrapped
    assert [component for _, component in _switches(journey, started)] == [
        *ORDER[1:2] * 3,
        *ORDER[2:4] * 3,
        *ORDER[4:] * 4,
    ]
    _assert_versions(journey, NEW, OLD_ETCD)


def upgrade_etcd_despite_a_kill_in_each_step(journey):
    started, leader = time.time(), etcd.leader(journey)

    kill_in_each_step(journey, f"orchestrator upgrade apply {services.etcd_files()}")

    _assert_versions(journey, NEW, NEW_ETCD)
    assert _switches(journey, started)[-1] == (leader, "etcd")
    assert journey.ssh(leader, "etcdctl version").split()[2] == NEW_ETCD
    assert not [
        path for path in journey.site.command.runs.rglob("*") if path.is_file() and b"hunter2" in path.read_bytes()
    ]
    assert "Nothing to do" in journey.run(f"{_apply()} {services.etcd_files()}").text


STAGES = (
    refuse_a_wrong_checksum_and_a_removed_flag,
    switch_a_failing_kubelet_back_and_resume,
    upgrade_etcd_despite_a_kill_in_each_step,
)


def test_stage(travel, stage):
    travel(stage)
