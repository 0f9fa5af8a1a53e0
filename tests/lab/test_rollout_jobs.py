"""Rollouts with `--on`. Only one cluster has real nodes at a time: first the target, then the management cluster."""

import json
import os
import re
import socket
import socketserver
import subprocess
import threading
import time
from contextlib import ExitStack, contextmanager, suppress
from datetime import UTC, datetime

import pytest
import yaml
from pyrage import x25519

from lab import machine, network, podimage, ssh
from lab.api.client import Client
from lab.state import Shape
from tests.api.command import Command
from tests.api.fleets import NAMESPACE, PodRunner, secret, states, write_default_settings, write_kubeconfig, write_yaml
from tests.conftest import control_plane
from tests.lab.real import Place, on_node, until
from tests.lab.upgrading import CUT_S, NEW, RETRY_TIMEOUT_S, as_wanted, own_cluster

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]


def as_job(directory, playbook, image, env_secrets=()):
    jobs = {"image": image, "storage-class": "local", "env-secrets": list(env_secrets)}
    fleet = {"clusters": {"target": None}, "stages": [{"clusters": "target"}], "jobs": jobs}
    return "play", playbook, "--fleet", write_yaml(directory / "fleet.yaml", **fleet), "--on", "management", "--yes"


def test_job_upgrades_real_nodes_despite_a_kill_and_an_outage_of_the_management_api(tmp_path):
    with (
        own_cluster("jobs-target", tmp_path, shape=Shape(1, 1)) as site,
        control_plane(tmp_path) as management,
        Client(management) as client,
        PodRunner(client, tmp_path / "pods", os.environ["PATH"]) as pods,
    ):
        target, command = site.real.cluster.kubeconfig, site.command
        files = {"kubeconfig": target.read_text(), "config": ssh.config(site.real.cluster).read_text()}
        client.create(secret("orchestrator-target", **files))
        command.kubeconfig = write_kubeconfig(tmp_path / "kubeconfig", target=target, management=management.kubeconfig)
        playing = command.start(
            *as_job(tmp_path, "rolling-upgrade", "unused"), "-e", "version=1.34", "-e", f"backups={tmp_path}/backups"
        )

        def kubeadm_runs():
            assert playing.poll() is None, command.stderr + pods.output()
            if not re.search(rf"{site.plane}: step \S+ kubeadm upgrade", pods.output()):
                return False
            return site.access.ssh(site.plane, "pgrep -f '[k]ubeadm upgrade apply' || true").strip()

        until("kubeadm to run", kubeadm_runs, RETRY_TIMEOUT_S)
        pods.runs[0].kill()
        until("the second pod", lambda: len(pods.runs) == 2)
        with pods.paused:
            management.stop("kube-apiserver")
            back_at = time.monotonic() + CUT_S
            until("the end of the outage", lambda: time.monotonic() > back_at)
            management.start()

        assert playing.wait(RETRY_TIMEOUT_S) == 0, command.stderr + pods.output()
        assert [process.returncode for process in pods.runs] == [-9, 0]
        assert site.kubelets() == dict.fromkeys(site.nodes, (f"v{NEW}", False))
        assert [site.host(node) for node in site.nodes] == [as_wanted()] * 2
        assert [site.installs(node, name) for node in site.nodes for name in ("kubeadm", "kubelet")] == [1] * 4
        # kubeadm makes one such directory each time that it replaces the static pods.
        assert len(site.access.ssh(site.plane, "ls -d /etc/kubernetes/tmp/kubeadm-backup-manifests-*").split()) == 1


@contextmanager
def reachable_from_pods(plane):
    """Forward a port of the lab's gateway to a control plane on loopback. Return the files for its Secret."""

    def copy(source, sink):
        with suppress(OSError):
            while chunk := source.recv(65536):
                sink.sendall(chunk)
        with suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)

    class Forward(socketserver.BaseRequestHandler):
        def handle(self):
            with socket.create_connection(("127.0.0.1", plane.ports.api)) as api:
                threading.Thread(target=copy, args=(api, self.request), daemon=True).start()
                copy(self.request, api)

    with socketserver.ThreadingTCPServer((network.GATEWAY, 0), Forward) as server:
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever, daemon=True).start()
        config = yaml.safe_load(plane.kubeconfig.read_text())
        config["clusters"][0]["cluster"] = {
            "server": f"https://{network.GATEWAY}:{server.server_address[1]}",
            "tls-server-name": "127.0.0.1",
            "certificate-authority": "ca.crt",
        }
        yield {"kubeconfig": json.dumps(config), "ca.crt": plane.certificate_authority.read_text()}
        server.shutdown()


def prepare_for_jobs(site, tmp_path):
    """Give a management cluster the image and a volume, in /var/runs of its worker. Return the namespace."""
    [worker], jobs = site.workers, Place(site.real, NAMESPACE)
    with podimage.build(tmp_path / "image").open("rb") as archive:
        load = ssh.command(site.real.cluster, worker, ["ctr --namespace k8s.io images import -"])
        subprocess.run(load, stdin=archive, check=True, capture_output=True)
    site.real.kubectl("create", "namespace", NAMESPACE)
    site.real.kubectl("label", "namespace", NAMESPACE, "pod-security.kubernetes.io/enforce=restricted")
    site.access.ssh(worker, "mkdir /var/runs")
    # This machine has no route to pods.
    site.access.ssh(worker, f"iptables -t nat -A POSTROUTING -d {network.GATEWAY} -j MASQUERADE")
    volume = {"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "10Gi"}, "local": {"path": "/var/runs"}}
    volume["storageClassName"] = "local"
    volume["nodeAffinity"] = {"required": {"nodeSelectorTerms": [on_node(worker)]}}
    jobs.create({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "runs"}, "spec": volume})
    return jobs


def test_real_pod_resumes_its_run_after_an_eviction(tmp_path):
    with (
        own_cluster("jobs-management", tmp_path, shape=Shape(1, 1), packages="none") as site,
        control_plane(tmp_path) as target,
        Client(target) as client,
        reachable_from_pods(target) as credentials,
        ExitStack() as cleanup,
    ):
        [worker], jobs = site.workers, prepare_for_jobs(site, tmp_path)
        jobs.create(secret("orchestrator-target", **credentials))
        go = "/var/lib/orchestrator/go"
        steps = [{"cordon": "n1"}, {"run": f"echo waiting; until [ -e {go} ]; do sleep 0.2; done"}, {"cordon": "n2"}]
        contexts = {"target": target.kubeconfig, "management": site.real.cluster.kubeconfig}
        command = Command(write_kubeconfig(tmp_path / "kubeconfig", **contexts), tmp_path / "home")
        play = as_job(tmp_path, write_yaml(tmp_path / "book.yaml", steps=steps), podimage.TAG)
        cleanup.callback(command.end)
        playing = command.start(*play)

        def is_waiting():
            assert playing.poll() is None, command.stderr
            return "target | waiting\n" in command.stderr

        until("the second step", is_waiting, RETRY_TIMEOUT_S)
        playing.kill()  # the Job does not depend on it
        playing.wait()
        site.real.kubectl("drain", worker, "--delete-emptydir-data", "--pod-selector=batch.kubernetes.io/job-name")
        site.access.ssh(worker, "touch /var/runs/runs/go")
        site.real.kubectl("uncordon", worker)
        [job] = jobs.read("jobs")["items"]
        followed = command("runs", "follow", f"job/{job['metadata']['name']}", "--context", "management")

        assert "Resuming run play-" in followed.stdout
        assert states(command.json(*play)) == {"target": "finished"}
        assert not jobs.read("jobs")["items"][0]["status"].get("failed")
        assert all(node["spec"].get("unschedulable") for node in client.get("/api/v1/nodes")["items"])


@contextmanager
def real_hosts(client, site, nodes):
    """Give each simulated node a machine with systemd and sshd. Return the files of `~/.ssh` that lead to them."""
    cluster, over = site.real.cluster, threading.Event()
    leases = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases"
    for node in nodes:
        addresses = [{"type": "InternalIP", "address": machine.add(node, cluster.name).address}]
        # The health checks need an answer on the kubelet's port, and a Lease that is renewed.
        site.access.ssh(node, "systemd-run systemd-socket-activate -l 10250 --accept --inetd sh -c 'echo kubelet; cat'")
        client.patch(f"/api/v1/nodes/{node}/status", {"status": {"addresses": addresses}})
        client.ask("POST", leases, {"metadata": {"name": node}})

    def renew_leases():
        while not over.wait(2):
            for node in nodes:
                client.patch(f"{leases}/{node}", {"spec": {"renewTime": f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%S.%fZ}"}})

    renewing = threading.Thread(target=renew_leases)
    renewing.start()
    try:
        keys = {"id_ed25519": ssh.client_key().read_text(), "known_hosts": ssh.known_hosts(cluster).read_text()}
        yield {**keys, "config": "User root\n"}
    finally:
        over.set()
        renewing.join()


def test_real_pod_runs_a_host_command_over_ssh_and_obeys_a_hold(tmp_path):
    """The pod, the hosts and both API servers are real. Only the kubelets of the target are simulated."""
    nodes, key = ("n1", "n2"), x25519.Identity.generate()
    with (
        own_cluster("jobs-management", tmp_path, shape=Shape(1, 1), packages="none") as site,
        control_plane(tmp_path) as target,
        Client(target) as client,
        reachable_from_pods(target) as credentials,
        real_hosts(client, site, nodes) as ssh_files,
        ExitStack() as cleanup,
    ):
        [worker], jobs = site.workers, prepare_for_jobs(site, tmp_path)
        jobs.create(secret("orchestrator-target", **credentials, **ssh_files, **{"backup.key": str(key)}))
        client.ask("POST", "/api/v1/namespaces/default/configmaps", {"metadata": {"name": "shop"}})
        contexts = {"target": target.kubeconfig, "management": site.real.cluster.kubeconfig}
        command = Command(write_kubeconfig(tmp_path / "kubeconfig", **contexts), tmp_path / "home")
        cleanup.callback(command.end)
        hook = "sh -c 'umask 077; echo %s $ORCHESTRATOR_NODE $TOKEN >> $XDG_CACHE_HOME/hooks'"
        (tmp_path / "team").write_text(str(key.to_public()))
        backup = {"to": ["/var/backups"], "recipients": [f"@{tmp_path}/team"]}
        write_default_settings(command, {"probe-pods": False, "before-node": hook % "before", "backup": backup})
        command.extra["ORCHESTRATOR_AFTER_NODE"] = hook % "after"
        script = "id -un >> /root/ran; until [ -e /root/go ]; do sleep 0.2; done"
        steps = [
            {"resources export": {"namespace": "default", "kind": "configmaps"}},
            {"node run": {"all": True, "command": script}},
        ]
        play = as_job(tmp_path, write_yaml(tmp_path / "book.yaml", steps=steps), podimage.TAG, ["store"])

        def ran():
            return [site.access.ssh(node, "cat /root/ran 2> /dev/null || true").split() for node in nodes]

        def is_cordoned():
            return any(node["spec"].get("unschedulable") for node in client.get("/api/v1/nodes")["items"])

        def has_started():
            assert playing.poll() is None, command.stderr
            return is_cordoned() and any(ran())

        playing = command.start(*play)
        until("the note about the Secret", lambda: 'secret "store" not found' in command.stderr)
        jobs.create(secret("store", TOKEN="from-secret"))
        until("the command on the first host", has_started, RETRY_TIMEOUT_S)
        command("hold", "--reason", "incident")
        for node in nodes:
            site.access.ssh(node, "touch /root/go")

        assert playing.wait(RETRY_TIMEOUT_S) == 4, command.stderr
        [first_pod] = jobs.pods().values()
        assert states(command.json(*play, code=4)) == {"target": "paused"}
        assert (ran(), is_cordoned()) == ([["root"], []], False)
        assert f"publickey for root from {first_pod['status']['podIP']} " in site.access.ssh("n1", "journalctl -u ssh")

        command("continue")

        assert states(command.json(*play)) == {"target": "finished"}
        assert (ran(), is_cordoned()) == ([["root"], ["root"]], False)
        hooks = site.access.ssh(worker, "cat /var/runs/cache/hooks").splitlines()
        assert hooks == [f"{when} {node} from-secret" for node in nodes for when in ("before", "after")]
        assert site.access.ssh(worker, "stat -c %a /var/runs/cache/hooks").strip() == "600"
        assert site.access.ssh(worker, "find /var/runs/backups -name '*.age'").strip()

        client.delete(["/api/v1/namespaces/default/configmaps/shop"])
        restore = {"resources restore": {"source": "last", "identity": "/home/orchestrator/.ssh/backup.key"}}
        command(*as_job(tmp_path, write_yaml(tmp_path / "restore.yaml", steps=[restore]), podimage.TAG))

        assert client.get("/api/v1/namespaces/default/configmaps/shop")
