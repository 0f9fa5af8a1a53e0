"""A lab cluster that tests inspect and change without going through the tool, and the lab's own command."""

import json
import os
import re
import shlex
import subprocess
import sys
import time
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from lab import images, programs, versions
from lab.processes import run, wait_for
from lab.state import Cluster
from lab.upgrades.application import manifest

ROOT = Path(__file__).parents[2]
#: Of the shared cluster. Some suites set another one.
VERSION = os.environ.get("LAB_VERSION", versions.DEFAULT)
ETCD = versions.KUBERNETES[VERSION].etcd
#: The shared cluster.
NAME = "test"
WORKER, WORKER2, CONTROL_PLANE = f"{NAME}-worker", f"{NAME}-worker2", f"{NAME}-control-plane"


def begin(*words, env=None, **streams):
    """The lab's command, running in the background in its own process group."""
    argv = [sys.executable, "-m", "lab", *words]
    return subprocess.Popen(argv, cwd=ROOT, env=env, start_new_session=True, **streams)


def lab(*words, code=0, stdin=b"", env=None, timeout_s=600):
    """Return the output of the lab's command. It must exit with `code`, if given, and print no traceback."""
    process = begin(*words, env=env, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
    out, err = process.communicate(stdin, timeout=timeout_s)
    assert code in (None, process.returncode), (
        f"{words}: ended with {process.returncode}\n{out.decode()}\n{err.decode()}"
    )
    assert b"Traceback" not in err
    return subprocess.CompletedProcess(words, code, out, err.decode())


def until(what, ready, timeout_s=300):
    """Wait until `ready` returns true."""
    wait_for(what, ready, timeout_s=timeout_s, pause_s=0.1, remedy="")


def guard():
    """The rules that keep packets in the lab's range."""
    return [rule for rule in run(["iptables", "-w", "-S"]).splitlines() if "ORCHESTRATOR-LAB" in rule]


def since(started):
    """Format seconds for display."""
    return round(time.monotonic() - started, 1)


@dataclass
class Real:
    """One cluster."""

    cluster: Cluster

    def argv(self, *words):
        """A kubectl command."""
        program = programs.kubectl(self.cluster.version)
        return [str(program), "--kubeconfig", str(self.cluster.kubeconfig), *words]

    def attempt(self, *words, stdin=None):
        """Run kubectl and return the result, even if it fails."""
        return subprocess.run(self.argv(*words), input=stdin, capture_output=True, text=True, timeout=300, check=False)

    def kubectl(self, *words, stdin=None):
        """Run kubectl, which must succeed, and return its output."""
        done = self.attempt(*words, stdin=stdin)
        assert done.returncode == 0, f"kubectl {words}: {done.stderr}"
        return done.stdout

    def read(self, *words):
        """Return the objects that kubectl finds."""
        return json.loads(self.kubectl("get", *words, "-o", "json"))

    def node(self, name):
        return self.read("node", name)

    def ready(self, name):
        """Return `True`, `False` or `Unknown` from the API server, or its error message if it gives no status.

        A restarted API server answers 403 until it has loaded its roles, and load balancers use it before then.
        """
        condition = 'jsonpath={.status.conditions[?(@.type=="Ready")].status}'
        done = self.attempt("get", "node", name, "-o", condition)
        return done.stderr or done.stdout

    def boot_id(self, name):
        return self.node(name)["status"]["nodeInfo"]["bootID"]

    def ssh(self, name, *words, code=0):
        """Run a command on a node, and return its output."""
        return lab("ssh", name, "--", *words, code=code).stdout.decode()

    @contextmanager
    def ahead_of(self, name, program, script):
        """On a node, wrap a system binary in a shell script. The binary runs afterwards unless the script exits."""
        over = f"/usr/local/bin/{program}"  # found first
        whole = shlex.quote(f'#!/bin/sh\n{script}\nexec /usr/bin/{program} "$@"')
        self.ssh(name, f"printf '%s\\n' {whole} > {over}; chmod 755 {over}")
        try:
            yield
        finally:
            self.ssh(name, f"rm {over}")

    def until_served(self, timeout_s=300):
        until("the API to answer", lambda: self.attempt("get", "nodes").returncode == 0, timeout_s)

    def until_ready(self, *names, timeout_s=300):
        until(f"{names} to be Ready", lambda: all(self.ready(name) == "True" for name in names), timeout_s)

    def reboot(self, name):
        """Reboot a node from within. Return the seconds until the API reports a new boot ID and a Ready node."""
        before, started = self.boot_id(name), time.monotonic()
        lab("ssh", name, "--", "systemctl reboot; true")
        until(f"{name} to boot", lambda: self.boot_id(name) != before)
        self.until_ready(name)
        return since(started)


@dataclass
class Place:
    """A test's own namespace."""

    real: Real
    name: str

    def kubectl(self, *words, stdin=None):
        return self.real.kubectl("--namespace", self.name, *words, stdin=stdin)

    def create(self, *objects):
        self.kubectl("apply", "-f", "-", stdin=manifest(objects))

    def read(self, *words):
        """Return the objects that kubectl finds in this namespace."""
        return json.loads(self.kubectl("get", *words, "-o", "json"))

    def pods(self):
        """Name -> pod."""
        return {pod["metadata"]["name"]: pod for pod in self.read("pods")["items"]}

    def until_ready(self, number):
        until(f"{number} pods of {self.name}", lambda: sum(map(ready, self.pods().values())) == number)

    def attempt(self, pod, *command):
        """Run a command in a pod and return the result, even if it fails."""
        return self.real.attempt("--namespace", self.name, "exec", pod, "--", "/bin/busybox", *command)

    def until_named(self, pod, *names):
        """Wait until every DNS server in the cluster knows these Services. Each has its own watch, and takes up to a
        minute to reconnect after API downtime."""
        found = self.real.read("pods", "--namespace=kube-system", "--selector=k8s-app=kube-dns")["items"]
        servers = [entry["status"]["podIP"] for entry in found]
        services = {name: self.read("service", name)["spec"]["clusterIP"] for name in names}

        def knows(server, name):
            return services[name] in self.said(pod, "nslookup", f"{name}.{self.name}.svc.cluster.local", server)

        until(f"DNS to know {names}", lambda: all(knows(server, name) for server in servers for name in names))

    def said(self, pod, *command):
        """Run a command in a pod, and return all of its output."""
        done = self.attempt(pod, *command)
        # Some versions of kubectl log about their connection, as in `E1227 09:42:10.922394 2913 websocket.go:297]`.
        return done.stdout + re.sub(r"(?m)^E\d{4} .*websocket\.go.*\n", "", done.stderr)

    def fetched(self, pod, address):
        """Fetch an address from a pod. Return the response, or the error."""
        done = self.attempt(pod, "timeout", "10", "/bin/busybox", "wget", "-q", "-O-", f"http://{address}:8080/")
        return done.stdout or done.stderr

    def clear(self):
        """Remove all pods, and anything that would recreate them."""
        self.kubectl("delete", "deployments,poddisruptionbudgets,pods", "--all", "--cascade=foreground")


def starts(pod):
    """How often the containers of a pod have restarted."""
    return sum(entry["restartCount"] for entry in pod["status"].get("containerStatuses", ()))


def ready(pod):
    conditions = pod["status"].get("conditions", ())
    return any(entry["type"] == "Ready" and entry["status"] == "True" for entry in conditions)


def serving(text, *, ending="", grace_s=1):
    """A pod spec that serves a text, and runs `ending` before it exits."""
    serve = f"echo {text} > /www/index.html; /bin/busybox httpd -p 8080 -h /www"
    waiting = f"trap '{ending} exit 0' TERM; while :; do /bin/busybox sleep 3600 & wait; done"
    container = {
        "name": "web",
        "image": images.TEST_IMAGE,
        "command": ["/bin/sh", "-c", f"{serve}; {waiting}"],
        "readinessProbe": {"tcpSocket": {"port": 8080}, "periodSeconds": 1},
    }
    return {"terminationGracePeriodSeconds": grace_s, "containers": [container]}


def pod(name, spec, *, node=None):
    pinned = {**spec, "nodeName": node} if node else spec
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": {"app": name}}, "spec": pinned}


def deployment(name, replicas, spec):
    labels = {"app": name}
    spread = {
        "maxSkew": 1,
        "topologyKey": "kubernetes.io/hostname",
        "whenUnsatisfiable": "ScheduleAnyway",
        "labelSelector": {"matchLabels": labels},
    }
    template = {"metadata": {"labels": labels}, "spec": {**spec, "topologySpreadConstraints": [spread]}}
    return {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": name},
        "spec": {"replicas": replicas, "selector": {"matchLabels": labels}, "template": template},
    }


def controller(kind, name, spec, **more):
    labels = {"app": name}
    template = {"metadata": {"labels": labels}, "spec": spec}
    wanted = {"selector": {"matchLabels": labels}, "template": template, **more}
    return {"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name}, "spec": wanted}


def claimed(namespace, name, source):
    """A ReadWriteOnce volume, and its PVC."""
    common = {"accessModes": ["ReadWriteOnce"], "storageClassName": ""}
    volume = {**common, "capacity": {"storage": "1Mi"}, "claimRef": {"namespace": namespace, "name": name}, **source}
    claim = {**common, "volumeName": name, "resources": {"requests": {"storage": "1Mi"}}}
    for kind, spec in (("PersistentVolume", volume), ("PersistentVolumeClaim", claim)):
        yield {"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, "spec": spec}


def on_node(node):
    """A term of a node affinity."""
    return {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [node]}]}


def rather_on(node):
    """An affinity that prefers this node."""
    wishes = [{"weight": 100, "preference": on_node(node)}]
    return {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": wishes}}


def disk_of(node):
    """The source of a volume on a node's own disk."""
    return {"local": {"path": "/var/tmp"}, "nodeAffinity": {"required": {"nodeSelectorTerms": [on_node(node)]}}}


def mounting(spec, claim):
    """A pod spec that mounts a PVC."""
    container = {**spec["containers"][0], "volumeMounts": [{"name": "data", "mountPath": "/data"}]}
    volume = {"name": "data", "persistentVolumeClaim": {"claimName": claim}}
    return {**spec, "containers": [container], "volumes": [volume]}


def job(name, spec, **more):
    template = {"metadata": {"labels": {"app": name}}, "spec": {**spec, "restartPolicy": "Never"}}
    return {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}, "spec": {"template": template, **more}}


def has_failed(found):
    """Whether a Job has failed, or will as soon as its pods have ended."""
    return any(each["type"] in ("Failed", "FailureTarget") for each in found["status"].get("conditions", ()))


def budget(name, needed):
    spec = {"minAvailable": needed, "selector": {"matchLabels": {"app": name}}}
    return {"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": name}, "spec": spec}


def service(name):
    spec = {"selector": {"app": name}, "ports": [{"port": 8080}]}
    return {"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec}
