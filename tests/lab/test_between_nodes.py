"""Rolls on real nodes, with and without what they wait for: storage, alerts, load balancers and a database."""

import json
import shutil
import threading
import time
import urllib.request
from datetime import datetime

import pytest

from lab import debianprograms, progress, ssh
from orchestrator.kube.model import EXCLUDE_FROM_BALANCERS
from orchestrator.maintenance.health.custom.alerts import REFILL_S
from tests.fakes.manifests import custom_resource
from tests.lab import between_nodes as around
from tests.lab.between_nodes import POSTGRES, UNPACKED, repeated
from tests.lab.real import (
    CONTROL_PLANE,
    WORKER,
    WORKER2,
    budget,
    claimed,
    controller,
    disk_of,
    pod,
    ready,
    service,
    serving,
    until,
)
from tests.lab.upgrading import ended

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]
REBOOT = ("reboot", WORKER, WORKER2, "--yes", "--ssh")
ALERTS_PORT = 9093


@pytest.fixture
def run(real, orchestrator):
    """The command, for nodes that may reboot."""
    (orchestrator.home / ".ssh").mkdir(mode=0o700)
    shutil.copy(ssh.config(real.cluster), orchestrator.home / ".ssh" / "config")
    return orchestrator


def configure(run, **settings):
    path = run.home / "settings.yaml"
    path.write_text(json.dumps({key.replace("_", "-"): value for key, value in settings.items()}))
    run.extra["ORCHESTRATOR_CONFIG"] = str(path)


def exposed(place, name, port, kind):
    """Create a Service with a node port, and return that port."""
    manifest = service(name)
    manifest["spec"] |= {"type": kind, "ports": [{"port": port}]}
    place.create(manifest)
    return place.read("service", name)["spec"]["ports"][0]["nodePort"]


def until_ready(place, name):
    until(f"{name} to be Ready", lambda: any(map(ready, place.read("pods", "-l", f"app={name}")["items"])), 120)


def is_cordoned(real, node):
    return bool(real.node(node)["spec"].get("unschedulable"))


@pytest.fixture(scope="module", autouse=True)
def alertmanager(real, place):
    """Debian's Alertmanager, in a pod. It starts first, because a new one is not trusted for two minutes."""
    around.copy_to_node(real, CONTROL_PLANE, debianprograms.unpacked(debianprograms.MONITORING))
    settings = json.dumps({"route": {"receiver": "nobody"}, "receivers": [{"name": "nobody"}]})
    flags = "--config.file=/tmp/settings --storage.path=/tmp/data --cluster.listen-address="
    script = (
        f"echo '{settings}' > /tmp/settings; /bin/busybox ln -s {UNPACKED}/usr /usr;"
        f" exec /usr/bin/prometheus-alertmanager {flags}"
    )
    spec = around.debian_pod(script, ALERTS_PORT, hostNetwork=True, terminationGracePeriodSeconds=1)
    place.create(
        controller("DaemonSet", "alerts", {**spec, "nodeName": CONTROL_PLANE, "tolerations": [{"operator": "Exists"}]})
    )
    exposed(place, "alerts", ALERTS_PORT, "NodePort")
    until_ready(place, "alerts")
    yield f"{around.address_of(real.node(CONTROL_PLANE))}:{ALERTS_PORT}"
    place.kubectl("delete", "daemonset/alerts")


def test_replicas_never_fall_below_two_unless_the_check_is_off(real, place, run):
    real.kubectl("apply", "-f", "-", stdin=json.dumps(custom_resource("longhorn.io", "Volume")))
    real.kubectl("wait", "--for=condition=Established", "crd/volumes.longhorn.io")

    def fewest_copies():
        volume = around.ReplicatedVolume(place, rebuild_s=15)
        volume.reconcile()
        with repeated(volume.reconcile, 0.5):
            progress.say(run(*REBOOT).stderr)
        return volume.fewest

    try:
        assert fewest_copies() == 2
        assert "passed: longhorn" in run("runs", "show", "last", "-o", "json").stdout
        configure(run, health_checks=[{"name": "longhorn", "enabled": False}])
        assert fewest_copies() == 1
        configure(run)
        refused = run(*REBOOT, code=20).stderr
        progress.say(refused)
        assert "--accept StorageDegraded" in refused
        assert "health check failing (longhorn)" in run("status", "--check", code=20).stderr
    finally:
        real.kubectl("delete", "crd", "volumes.longhorn.io")


def test_no_request_fails_behind_a_balancer_unless_the_label_is_off(real, place, run):
    place.create(pod("web", serving("hello"), node=CONTROL_PLANE))
    port = exposed(place, "web", 8080, "LoadBalancer")
    until_ready(place, "web")

    def failures(*nodes, delay):
        configure(run, load_balancer_delay=delay)

        def all_answer():
            trial = around.Balancer(real, port, lag_s=0)
            for _ in range(4):
                trial.request()
            return not trial.failed

        until("the node ports to answer", all_answer)
        balancer = around.Balancer(real, port, lag_s=3)
        with repeated(balancer.watch, 0.5), repeated(balancer.request, 0.05):
            progress.say(run("reboot", *nodes, "--yes", "--ssh").stderr)
        progress.say(f"delay {delay}: {balancer.failed} requests failed, {balancer.answered} were answered")
        assert balancer.answered
        return balancer.failed

    try:
        assert failures(WORKER, WORKER2, delay="8s") == 0
        labeled = real.read("nodes", "-l", EXCLUDE_FROM_BALANCERS)["items"]
        assert [node["metadata"]["name"] for node in labeled] == [CONTROL_PLANE]  # by kubeadm
        assert failures(WORKER, delay="0") > 0
    finally:
        place.kubectl("delete", "service/web", "pod/web")


def test_node_run_replaces_a_binary_once_on_each_node_despite_a_kill(real, run):
    nodes = (WORKER, WORKER2, CONTROL_PLANE)
    shutil.copy("/usr/bin/true", run.home / "tool")
    script = run.home / "replace.sh"
    script.write_text(
        f"""#!/bin/sh -e
        echo "$1" >> /var/tmp/replaced
        if [ "$ORCHESTRATOR_NODE" = {WORKER2} ]; then until [ -e /run/go ]; do sleep 0.1; done; fi
        install tool /usr/local/bin/lab-tool
        """
    )
    for node in nodes:
        real.ssh(node, "rm -f /var/tmp/replaced /run/go; cp /usr/bin/false /usr/local/bin/lab-tool")
    words = ("node", "run", "--all", "--yes", "--ssh", "--file", "tool", "--", "./replace.sh", "two words; $HOME")
    process = run.start(*words, cwd=run.home)

    def is_halfway():
        assert process.poll() is None, run.stderr
        return real.ssh(WORKER2, "cat /var/tmp/replaced 2> /dev/null; true")

    until("the command to start on the second node", is_halfway)
    process.kill()
    progress.say(ended(run, process, code=-9))
    assert "still running" in run("undo", "last", "--yes", code=20).stderr
    real.ssh(WORKER2, "touch /run/go")
    progress.say(run("resume", "last").stderr)

    for node in nodes:
        assert real.ssh(node, "lab-tool && cat /var/tmp/replaced") == "two words; $HOME\n"
        assert real.ssh(node, "ls -d /var/lib/orchestrator/node-run* 2> /dev/null; true") == ""
        assert not is_cordoned(real, node)


def test_node_run_repeats_a_failed_command_on_resume_but_not_one_that_vanished(real, run):
    real.ssh(WORKER, "rm -f /var/tmp/tries")
    text = "echo x >> /var/tmp/tries; [ $(wc -l < /var/tmp/tries) != 1 ] || { echo not yet >&2; exit 7; }"
    text += "; systemctl kill -s KILL $(ps -o unit= -p $$)"

    failed = run("node", "run", WORKER, "--yes", "--ssh", "--command", text, code=11).stderr
    run("resume", "last", code=11)
    vanished = run("resume", "last", code=11).stderr

    progress.say(failed + vanished)
    assert "exited with code 7\n  | not yet" in failed
    assert real.ssh(WORKER, "cat /var/tmp/tries") == "x\nx\n"
    real.ssh(WORKER, vanished.partition("if it did its work: ")[2].splitlines()[0])
    run("resume", "last")
    assert real.ssh(WORKER, "cat /var/tmp/tries") == "x\nx\n"
    assert not is_cordoned(real, WORKER)


def test_postgres_with_a_closed_pdb_loses_no_confirmed_write(real, place, run):
    around.copy_to_node(real, WORKER, debianprograms.unpacked(debianprograms.POSTGRES))
    real.ssh(WORKER, "rm -rf /var/tmp/pg")
    # The official image stops with SIGINT, a fast shutdown.
    script = f"""
        [ -d /data/pg ] || {UNPACKED}/{POSTGRES}/initdb -D /data/pg -A trust --no-locale
        echo 'host all all all trust' > /data/pg/pg_hba.conf
        {UNPACKED}/{POSTGRES}/postgres -D /data/pg -h '*' -k '' -c jit=off &
        trap 'kill -INT $!; wait $!; exit' TERM
        wait
    """
    spec = around.debian_pod(script, 5432, securityContext={"runAsUser": 65534})
    spec["volumes"].append({"name": "data", "persistentVolumeClaim": {"claimName": "db"}})
    spec["containers"][0]["volumeMounts"].append({"name": "data", "mountPath": "/data"})
    database = controller("StatefulSet", "db", spec, replicas=1, serviceName="db")
    place.create(*claimed(place.name, "db", disk_of(WORKER)), database, budget("db", 1))
    writer = around.Writer(around.address_of(real.node(CONTROL_PLANE)), exposed(place, "db", 5432, "NodePort"))
    reboot = ("reboot", WORKER, "--yes", "--ssh")
    try:
        until("PostgreSQL to answer", lambda: writer.sql("create table numbers (n int)").returncode == 0, 120)
        refused = run(*reboot, code=20).stderr
        progress.say(refused)
        assert f"--interrupt {place.name}/db" in refused
        assert not is_cordoned(real, WORKER)

        with repeated(writer.write, 0.05):
            progress.say(run(*reboot, "--interrupt", f"{place.name}/db").stderr)
            assert ready(place.pods()["db-0"])
            before = len(writer.confirmed)
            until("writes to continue", lambda: len(writer.confirmed) > before + 5, 60)

        progress.say(f"{len(writer.confirmed)} writes were confirmed, and {writer.failed} failed")
        assert writer.failed
        assert writer.confirmed <= set(map(int, writer.sql("select n from numbers").stdout.split()))
        assert "database system was shut down at" in place.kubectl("logs", "db-0")
    finally:
        place.kubectl("delete", "statefulset/db", "pdb/db", "pvc/db", "pv/db", "service/db")


def test_a_new_alert_stops_the_roll_and_a_silence_lets_it_continue(real, place, run, alertmanager, tmp_path):
    broken = threading.Event()

    def ask(path, body=None):
        request = urllib.request.Request(f"http://{alertmanager}/api/v2/{path}", body and json.dumps(body).encode())
        request.add_header("Content-Type", "application/json")
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=10) as answer:
            return json.load(answer)

    def firing():
        return {alert["labels"]["alertname"] for alert in ask("alerts?silenced=false")}

    def break_with_the_first_node():
        if is_cordoned(real, WORKER):
            broken.set()

    with around.prometheus(tmp_path, alertmanager, broken.is_set), repeated(break_with_the_first_node, 0.5):
        until("the Watchdog", lambda: firing() == {"Watchdog"})
        boot = real.boot_id(WORKER2)
        run(*REBOOT)
        assert (firing(), real.boot_id(WORKER2) != boot) == ({"Watchdog", "Broken"}, True)

        broken.clear()
        until("the alert to resolve", lambda: firing() == {"Watchdog"})
        checks = [
            {"name": "by-url", "alertmanager": f"http://{alertmanager}"},
            {
                "name": "by-proxy",
                "alertmanager": f"{place.name}/alerts:{ALERTS_PORT}",
                "matchers": 'severity=~"crit.*"',
            },
        ]
        configure(run, health_checks=checks, health_timeout="10s")
        started = datetime.fromisoformat(ask("status")["uptime"]).timestamp()
        until("Alertmanager to be trusted", lambda: time.time() - started > REFILL_S + 1)
        boot = real.boot_id(WORKER2)
        stopped = run(*REBOOT, code=30).stderr
        progress.say(stopped)
        assert "by-url: Broken" in stopped
        assert "by-proxy: Broken" in stopped
        assert (real.boot_id(WORKER2), is_cordoned(real, WORKER2)) == (boot, False)

        matchers = [{"name": "alertname", "value": "Broken", "isRegex": False}]
        period = {"startsAt": "2020-01-01T00:00:00Z", "endsAt": "2099-01-01T00:00:00Z"}
        ask("silences", {"matchers": matchers, **period, "createdBy": "test", "comment": "known"})
        progress.say(run("resume", "last").stderr)
        assert real.boot_id(WORKER2) != boot
