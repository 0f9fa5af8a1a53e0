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

import pytest
import yaml

from lab import network, podimage, ssh
from lab.api.client import Client
from lab.state import Shape
from tests.api.command import Command
from tests.api.fleets import NAMESPACE, PodRunner, secret, states, write_kubeconfig, write_yaml
from tests.conftest import control_plane
from tests.lab.real import Place, on_node, until
from tests.lab.upgrading import CUT_S, NEW, PATIENCE_S, as_wanted, own_cluster

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]


def as_job(directory, playbook, image):
    jobs = {"image": image, "storage-class": "local"}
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

        until("kubeadm to run", kubeadm_runs, PATIENCE_S)
        pods.runs[0].kill()
        until("the second pod", lambda: len(pods.runs) == 2)
        with pods.paused:
            management.stop("kube-apiserver")
            back_at = time.monotonic() + CUT_S
            until("the end of the outage", lambda: time.monotonic() > back_at)
            management.start()

        assert playing.wait(PATIENCE_S) == 0, command.stderr + pods.output()
        assert [process.returncode for process in pods.runs] == [-9, 0]
        assert site.kubelets() == dict.fromkeys(site.nodes, (f"v{NEW}", False))
        assert [site.host(node) for node in site.nodes] == [as_wanted()] * 2
        assert [site.installs(node, name) for node in site.nodes for name in ("kubeadm", "kubelet")] == [1] * 4
        # kubeadm makes one such directory each time that it replaces the static pods.
        assert len(site.access.ssh(site.plane, "ls -d /etc/kubernetes/tmp/kubeadm-backup-manifests-*").split()) == 1


@contextmanager
def reachable_from_pods(plane):
    """Forward a port of the lab's gateway to a control plane on loopback. Return a kubeconfig for it."""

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
        yield json.dumps(config)
        server.shutdown()


def test_real_pod_resumes_its_run_after_an_eviction(tmp_path):
    with (
        own_cluster("jobs-management", tmp_path, shape=Shape(1, 1), packages="none") as site,
        control_plane(tmp_path) as target,
        Client(target) as client,
        reachable_from_pods(target) as kubeconfig,
        ExitStack() as cleanup,
    ):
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
        jobs.create(
            secret(
                "orchestrator-target", kubeconfig=kubeconfig, **{"ca.crt": target.certificate_authority.read_text()}
            ),
            {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "runs"}, "spec": volume},
        )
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

        until("the second step", is_waiting, PATIENCE_S)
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
