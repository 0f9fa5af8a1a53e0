"""Upgrades of real clusters whose components are services of systemd."""

import json
import os
import random
import shutil
import subprocess
import time
from contextlib import ExitStack, contextmanager

import pytest

from lab import progress, releasefiles
from lab.scratch import etcdfiles
from lab.state import Shape
from lab.upgrades import application
from lab.upgrades.askers import ApiClient, ServiceClient
from lab.upgrades.budgets import BudgetWatch
from tests.lab.real import since, until
from tests.lab.upgrading import NEW, OLD, RESUME, ended, events, events_in, own_cluster, until_reported

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]
OLD_ETCD, NEW_ETCD = "3.5.21", "3.6.5"
RETRY_TIMEOUT_S = 2400
ORDER = ("etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubelet", "kube-proxy")
#: The kubelet of 1.33 has this flag, that of 1.34 does not.
GONE = "--register-schedulable=true"
KUBELET_FILES = "/etc/systemd/system/kubelet.service /etc/systemd/system/kubelet.service.d/* /etc/default/kubelet"
_RUNNING = """for unit in etcd kube-apiserver kube-controller-manager kube-scheduler kubelet kube-proxy; do
  pid=$(systemctl show --value -p MainPID $unit)
  [ "$pid" = 0 ] || echo $unit $pid $(/proc/$pid/exe --version | grep -o -m 1 '[0-9][0-9.]*$')
done"""


@contextmanager
def from_scratch(name, home, shape, form="services", **more):
    with own_cluster(name, home, shape=shape, scratch=form, **{"packages": "none", **more}) as site:
        site.command.extra["ORCHESTRATOR_SSH"] = "true"
        yield site


def etcd_files():
    return ("--files", str(etcdfiles.release(NEW_ETCD)))


def files():
    return ("--files", str(releasefiles.directory([NEW])), *etcd_files())


def apply(*more):
    return ("upgrade", "apply", "--yes", "--log-format", "json", *more)


def processes(site):
    """Host and component -> process and version, as the hosts report them."""
    hosts = [node.name for node in site.real.cluster.nodes() if node.role != "load-balancer"]
    lines = ((host, *line.split()) for host in hosts for line in site.access.ssh(host, _RUNNING).splitlines())
    return {(host, component): (pid, version) for host, component, pid, version in lines}


def versions(site):
    """Component -> the versions that run."""
    running = processes(site)
    return {name: {version for (_, of), (_, version) in running.items() if of == name} for _, name in running}


def upgraded(kubernetes=NEW, etcd=NEW_ETCD):
    return {"etcd": {etcd}} | {name: {kubernetes} for name in ORDER[1:]}


def switched(told):
    """Host and component of each switch that finished, in their order."""
    finished = (e for e in told if e["event"] == "step.finished" and e["action"] == "service.switch")
    return [(e["node"], e["step"].rpartition(":")[2]) for e in finished]


def change_kubelet(site, host, old, new):
    site.access.ssh(host, f"sed -i -s 's/{old}/{new}/' $(ls -d {KUBELET_FILES} 2> /dev/null); systemctl daemon-reload")


def with_a_damaged_program(directory, name):
    """The files of the release, of which one has a byte more than its checksum says."""
    shutil.copytree(releasefiles.directory([NEW]), directory, copy_function=os.symlink)
    [path] = directory.rglob(name)
    content = path.read_bytes()
    path.unlink()
    path.write_bytes(content + b"\0")
    return directory


def refusals(site, home):
    """A wrong checksum and a flag that is gone each stop the upgrade before anything is changed."""
    run, host, before = site.command, site.real.cluster.kubelets()[-1].name, processes(site)

    damaged = run(*apply("--files", str(with_a_damaged_program(home / "damaged", "kube-proxy"))), code=20)
    change_kubelet(site, host, "--v=2", f"{GONE} --v=2")
    site.access.ssh(site.plane, "echo ETCD_ROOT_PASSWORD=hunter2 >> /etc/etcd.env")
    gone = run(*apply(*files()), code=20, timeout_s=RETRY_TIMEOUT_S)
    change_kubelet(site, host, f"{GONE} ", "")

    assert "kube-proxy" in damaged.stderr
    assert "checksum" in damaged.stderr
    assert "unknown flag: --register-schedulable" in " ".join(gone.stderr.replace("\\n", " ").split())
    assert f"| -  {GONE}" in gone.stderr
    assert processes(site) == before
    assert site.access.ssh(host, "ls -A /usr/local/bin /var/tmp | grep orchestrator || true") == ""


def test_refusals_change_nothing_and_a_killed_upgrade_of_etcd_is_resumed(tmp_path):
    with from_scratch("sv-short", tmp_path, Shape(1, 0)) as site:
        run = site.command
        refusals(site, tmp_path)

        process = run.start(*apply(*etcd_files()))
        until_reported(run, process, "service.switch")
        until(
            "the switch to begin", lambda: site.access.ssh(site.plane, "find /var/lib -path '*switch*' -name started")
        )
        process.kill()
        process.wait()
        run(*RESUME, timeout_s=RETRY_TIMEOUT_S)

        assert versions(site) == upgraded(OLD)
        assert site.access.ssh(site.plane, "etcdctl version").split()[2] == NEW_ETCD
        assert not [path for path in run.runs.rglob("*") if path.is_file() and b"hunter2" in path.read_bytes()]


@contextmanager
def in_use(site):
    """Poll the API and the application, and watch the application's PDB."""
    app = application.deploy(site.access, replicas=4, needed=3)
    with ExitStack() as stack:
        api = stack.enter_context(ApiClient(site.access, timeout_s=15.0))
        client = stack.enter_context(ServiceClient(site.access, app, node=site.real.cluster.kubelets()[0].name))
        watch = stack.enter_context(BudgetWatch(site.access))
        began = time.monotonic()
        yield
        asked, served, held = api.stop(), client.stop(), watch.stop()
    progress.say(f"{since(began)} s; API: {asked}; application: {served}; shortages: {held.shortages}")
    assert served.failures == (), str(served)
    assert held.shortages == ()
    # The load balancer needs a moment to notice that an API server has stopped.
    assert asked.longest_outage_s < 5, str(asked)
    assert len(asked.failures) < asked.asked / 50, str(asked)


def test_three_control_planes_are_upgraded_in_order_while_api_and_application_answer(tmp_path):
    with from_scratch("sv-whole", tmp_path, Shape(3, 2)) as site:
        run = site.command
        refusals(site, tmp_path)
        plan = json.loads(run("upgrade", "plan", *files(), "-o", "json", timeout_s=RETRY_TIMEOUT_S).stdout)
        metrics = "etcdctl endpoint status --cluster"
        settings = f"set -a; . /etc/etcd.env; {metrics} | grep ', true, false,' | cut -d / -f 3 | cut -d : -f 1"

        with in_use(site):
            leader = site.access.ssh(site.plane, settings).strip()
            done = run(*apply(*files()), timeout_s=RETRY_TIMEOUT_S)

        order = switched(events_in(done.stderr))
        addresses = {node.name: node.address for node in site.real.cluster.nodes()}
        assert [
            s["flags"]["name"] for s in sorted(plan["services"], key=lambda s: s["host"]) if s["component"] == "etcd"
        ] == ["etcd1", "etcd2", "etcd3"]
        assert plan["etcdHops"] == [f"v{NEW_ETCD}"]
        assert [component for _, component in order] == [
            *[ORDER[0]] * 3,
            *[ORDER[1]] * 3,
            *ORDER[2:4] * 3,
            *ORDER[4:] * 5,
        ]
        assert addresses[order[2][0]] == leader
        assert versions(site) == upgraded()
        assert set(site.kubelets().values()) == {(f"v{NEW}", False)}
        assert (
            json.loads(run("upgrade", "plan", *files(), "-o", "json", timeout_s=RETRY_TIMEOUT_S).stdout)["steps"] == []
        )


@pytest.mark.parametrize("seed", [int(os.environ.get("LAB_SEED", "30"))])
def test_an_upgrade_of_hosts_that_are_not_nodes_is_killed_at_random_moments(tmp_path, seed):
    chance, kills = random.Random(seed), []
    with from_scratch("sv-killed", tmp_path, Shape(3, 2), "hard-way") as site:
        run, before = site.command, processes(site)

        with in_use(site):
            process = run.start(*apply(*files()))
            while process.returncode is None:
                # Some steps after its start, so that each process gets further than the one before.
                steps = chance.randint(1, 5)
                until("steps to start", lambda p=process, n=steps: p.poll() is not None or len(started(run)) >= n, 900)
                try:
                    process.wait(chance.uniform(0, 4))
                except subprocess.TimeoutExpired:
                    process.kill()
                    process.wait()
                    kills.append(started(run)[-1])
                    process = run.start(*RESUME)
            ended(run, process)

        progress.say(f"seed {seed}: killed {len(kills)} times, after the start of: {', '.join(kills)}")
        assert len(kills) >= 5
        assert versions(site) == upgraded()
        assert processes(site).keys() == before.keys()
        assert set(site.kubelets().values()) == {(f"v{NEW}", False)}
        assert all(site.access.ssh(host, "ls /var/lib/orchestrator 2> /dev/null || true") == "" for host, _ in before)


def started(command):
    return [event["step"] for event in events(command) if event["event"] == "step.started"]


def test_failed_service_is_switched_back_and_rollback_works_without_the_api(tmp_path):
    with from_scratch("sv-back", tmp_path, Shape(1, 1), "hard-way") as site:
        run, [worker] = site.command, site.workers
        kubernetes = ("--files", str(releasefiles.directory([NEW])))
        change_kubelet(site, worker, "--v=2", f"{GONE} --v=2")

        failed = run(
            "upgrade", "apply", "--yes", *kubernetes, "--accept", "FlagsRefused", code=11, timeout_s=RETRY_TIMEOUT_S
        )

        assert f"v{OLD}" in failed.stderr.partition("unknown flag: --register-schedulable")[2]
        assert processes(site)[worker, "kubelet"][1] == OLD

        change_kubelet(site, worker, f"{GONE} ", "")
        run(*RESUME, timeout_s=RETRY_TIMEOUT_S)
        assert versions(site) == upgraded(etcd=OLD_ETCD)

        partly = run("upgrade", "rollback", site.plane, "--yes", timeout_s=RETRY_TIMEOUT_S)
        assert f"components on {worker}" in " ".join(partly.stderr.split())
        assert versions(site)["kube-apiserver"] == {NEW}

        run("upgrade", "rollback", worker, "--yes", timeout_s=RETRY_TIMEOUT_S)
        site.access.ssh(site.plane, "systemctl kill -s KILL kube-apiserver; systemctl stop kube-apiserver")
        run("upgrade", "rollback", site.plane, "--yes", timeout_s=RETRY_TIMEOUT_S)
        assert versions(site) == upgraded(OLD, OLD_ETCD)
        assert set(site.kubelets().values()) == {(f"v{OLD}", False)}
        assert "older binaries" in run("upgrade", "rollback", site.plane, "--yes", code=20).stderr


def test_etcd_on_a_host_of_its_own_is_upgraded_before_kubeadm_upgrades_the_rest(tmp_path):
    with from_scratch("sv-mixed", tmp_path, Shape(1, 0), "mixed", packages="apt", own_etcd_hosts=1) as site:
        done = site.command(*apply(*etcd_files(), "--to", "1.34"), timeout_s=RETRY_TIMEOUT_S)

        finished = [e["action"] for e in events_in(done.stderr) if e["event"] == "step.finished"]
        changes = [action for action in finished if action in ("etcd.snapshot", "service.switch", "kubeadm.upgrade")]
        assert changes == ["etcd.snapshot", "service.switch", "etcd.snapshot", "kubeadm.upgrade"]
        assert versions(site) == {"etcd": {NEW_ETCD}, "kubelet": {NEW}}
        assert set(site.running().values()) == {f"v{NEW}"}
