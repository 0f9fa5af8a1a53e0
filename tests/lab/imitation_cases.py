"""What a user does on an imitation, and what must be true afterwards. lab/support.py lists these operations."""

import io
import json
import tarfile
from pathlib import Path

import pyrage
from pyrage import x25519

from lab import cluster, releasefiles
from lab.like import kind
from lab.upgrades import application
from orchestrator.formats.compression import import_zstd
from tests.lab.real import until
from tests.lab.upgrading import COMPONENTS, NEW, RETRY_TIMEOUT_S

REFUSED = 20
REPLICAS = 2
MANIFESTS = "/etc/kubernetes/manifests"
_HOST_STATE = """
for directory in /etc/kubernetes /etc/systemd/system /etc/ssl/etcd /var/lib/minikube/certs; do
  [ ! -d "$directory" ] || find "$directory" -type f -exec sha256sum {} +
done | sort
ls -lL /usr/bin/kube* /usr/local/bin/kube* /var/lib/minikube/binaries/* 2> /dev/null || true
for process in containerd kubelet etcd kube-apiserver; do pidof "$process" || true; done
"""


class RefusedUpFrontError(Exception):
    """A command exited with code 20, and the hosts and the cluster are as they were."""


def state_of(site):
    """The files and processes of the hosts, the nodes' cordons and taints, and the application's pods."""
    fields = "jsonpath={range .items[*]}{.metadata.uid} {.spec.unschedulable} {.spec.taints} {end}"
    objects = site.real.attempt("get", "nodes,pods", "-n", application.NAMESPACE, "-o", fields, "--request-timeout=5s")
    return {node: site.access.ssh(node, _HOST_STATE) for node in site.nodes}, objects.stdout


def run(site, *words):
    """The JSON result of a command that succeeds. A refusal must have changed nothing; other errors fail the test."""
    before = state_of(site)
    process = site.command.start(*words, "-o", "json")
    process.wait(RETRY_TIMEOUT_S)
    stdout = (site.command.home / "stdout").read_text()
    output = f"{' '.join(words)}: exit code {process.returncode}\n{stdout}\n{site.command.stderr}"
    if process.returncode == REFUSED:
        assert state_of(site) == before, output
        raise RefusedUpFrontError(output)
    assert process.returncode == 0, output
    return json.loads(stdout)


def deploy_application(site):
    site.app = application.deploy(site.access, replicas=REPLICAS, needed=1, anywhere=True, hook=False)


def assert_working(site):
    """The controllers and the scheduler replace a pod, the application answers, and no node is cordoned."""
    pod = site.real.read("pods", "-n", application.NAMESPACE)["items"][0]["metadata"]["name"]
    site.real.kubectl("delete", "pod", "-n", application.NAMESPACE, pod)
    application.settle(site.access, replicas=REPLICAS)
    fetch = f"curl -s -m 5 http://{site.app.address}:{application.PORT}/ || true"
    until("the application to answer", lambda: application.CONTENT in site.access.ssh(site.workers[0], fetch))
    assert [node for node, (_, cordoned) in site.kubelets().items() if cordoned] == []


def status(site):
    nodes = run(site, "status")["nodes"]
    etcd = run(site, "etcd", "status")

    assert sorted(node["name"] for node in nodes) == site.nodes
    assert (len(etcd["members"]), etcd["troubles"]) == (1, [])


def drain(site):
    [worker] = site.workers

    run(site, "drain", worker, "--ignore-daemonsets")
    pods = site.real.read("pods", "-n", application.NAMESPACE)["items"]
    run(site, "uncordon", worker)

    assert {pod["spec"]["nodeName"] for pod in pods} == {site.plane}
    assert_working(site)


def backup(site):
    run(site, "etcd", "backup")

    assert len(run(site, "etcd", "verify", "last")["copies"]) == 1


def encrypted_backup(site):
    identity, key = x25519.Identity.generate(), site.command.home / "key.txt"
    key.touch(mode=0o600)
    key.write_text(f"{identity}\n")

    run(site, "etcd", "backup", "--recipient", str(identity.to_public()))

    [copy] = run(site, "etcd", "verify", "last", "-i", str(key))["copies"]
    [recovery_set] = Path(copy["url"]).glob("*.recovery.tar.zst.age")
    content = import_zstd().decompress(pyrage.decrypt(recovery_set.read_bytes(), [identity]))
    with tarfile.open(fileobj=io.BytesIO(content)) as archive:
        stored = {Path(member.name).name for member in archive if member.isfile() and member.size}
    assert stored >= {"ca.key", "sa.key", "front-proxy-ca.key", "kube-apiserver.yaml"}


def drill(site):
    run(site, "etcd", "backup")
    before = state_of(site)

    run(site, "etcd", "drill", "last", "--api-server")

    assert state_of(site) == before


def _lose_a_config_map(site, name):
    """Create a ConfigMap, take a backup, and delete the ConfigMap. Return its UID."""
    site.real.kubectl("create", "configmap", name)
    uid = site.real.read("configmap", name)["metadata"]["uid"]
    site.command("etcd", "backup")
    site.real.kubectl("delete", "configmap", name)
    return uid


def restore_with_the_api_up(site):
    uid = _lose_a_config_map(site, "api-up")

    run(site, "etcd", "restore", "last", "--yes")

    assert site.real.read("configmap", "api-up")["metadata"]["uid"] == uid
    assert_working(site)


def restore_with_the_api_down(site):
    uid = _lose_a_config_map(site, "api-down")
    site.access.ssh(site.plane, f"mv {MANIFESTS}/kube-apiserver.yaml /root/")
    until("the API server to stop", lambda: not site.access.ssh(site.plane, "pidof kube-apiserver || true"))

    run(site, "etcd", "restore", "last", "--yes")

    assert site.real.read("configmap", "api-down")["metadata"]["uid"] == uid
    assert_working(site)


def _expiry_by_file_name(site):
    listed = run(site, "certificates")["certificates"]
    return {(each["node"], each["path"].rpartition("/")[2]): each["ends"] for each in listed if not each["authority"]}


def certificates(site):
    found = _expiry_by_file_name(site)

    of_the_plane = {(site.plane, name) for name in ("apiserver.crt", "admin.conf", "apiserver-kubelet-client.crt")}
    assert found.keys() >= of_the_plane | {(node, "kubelet-client-current.pem") for node in site.nodes}


def renew(site):
    before = _expiry_by_file_name(site)

    run(site, "certificates", "renew", "--yes")

    after = _expiry_by_file_name(site)
    for name in ("apiserver.crt", "admin.conf", "apiserver-kubelet-client.crt"):
        assert after[site.plane, name] > before[site.plane, name]
    assert_working(site)


def reboot(site):
    [worker] = site.workers
    before = site.real.boot_id(worker)

    run(site, "reboot", worker, "--yes")

    assert site.real.boot_id(worker) != before
    assert_working(site)


def stop_and_start(site):
    run(site, "cluster", "stop", "--yes")
    while_stopped = site.real.attempt("get", "nodes", "--request-timeout=1s")
    started = run(site, "cluster", "start", "--yes")

    assert while_stopped.returncode != 0
    assert application.NAME in [each["name"] for each in started["applications"]]
    assert [each for each in started["applications"] if each["ready"] < each["readyBefore"]] == []
    assert_working(site)


def files_flag(site):
    """Users of kind have a newer node image. The others download the files of the release."""
    if site.real.cluster.like == "kind":
        return f"--files=image:{cluster.daemon().load(kind.node_image(NEW))}"
    return f"--files={releasefiles.directory([NEW])}"


def _installer_settings(site):
    """What Kubespray sets, and kubeadm's addon phases would replace: CoreDNS's container, and kube-proxy's server."""
    [coredns] = site.real.read("deployment", "-n", "kube-system", "coredns")["spec"]["template"]["spec"]["containers"]
    proxy = site.real.read("configmap", "-n", "kube-system", "kube-proxy")["data"]["kubeconfig.conf"]
    return coredns["volumeMounts"], [line.strip() for line in proxy.splitlines() if "server:" in line]


def upgrade(site):
    before = _installer_settings(site)

    run(site, "upgrade", "apply", "--to", NEW, files_flag(site), "--yes")

    assert _installer_settings(site) == before
    assert site.kubelets() == dict.fromkeys(site.nodes, (f"v{NEW}", False))
    assert {site.running()[name] for name in COMPONENTS} == {f"v{NEW}"}
    assert_working(site)


#: `rehearse` is not here, because it needs a cluster of its own.
CASES = {
    "status": status,
    "drain": drain,
    "backup": backup,
    "encrypted-backup": encrypted_backup,
    "drill": drill,
    "restore-api-up": restore_with_the_api_up,
    "restore-api-down": restore_with_the_api_down,
    "certificates": certificates,
    "renew": renew,
    "reboot": reboot,
    "stop-and-start": stop_and_start,
    "upgrade": upgrade,
}
