"""The next API server on a copy of the data: what it finds, how long it takes, and what others notice of it."""

import http.client
import json
import shlex
import subprocess
import threading
import time
from contextlib import contextmanager
from pathlib import Path

import pytest

from lab import programs, progress, ssh
from lab.bench.measure import at_rest, percentile, probing
from lab.state import Shape
from orchestrator.commands.upgrade.try_data.command import TRY_DATA
from orchestrator.commands.upgrade.try_data.facts import parse_data_check
from orchestrator.shell import command_line
from tests.lab import planted_data as planted
from tests.lab.planted_data import described, pod_spec, workload
from tests.lab.real import until
from tests.lab.upgrading import NEW, OLD, own_cluster

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]

PLAN = ("upgrade", "plan", "--try-data", "--ssh")
APPLY = ("upgrade", "apply", "--yes", "--ssh")
IMAGE = f"registry.k8s.io/kube-apiserver:v{NEW}"
RETRY_TIMEOUT_S = 900
#: A registry on the node's loopback with the node's own images, which it has only while /run/registry-open exists.
REGISTRY = r"""
cat > /run/registry.py << 'PROGRAM'
import os, socket, subprocess
listed = subprocess.check_output("ctr --namespace k8s.io images ls".split(), text=True).splitlines()
images = {words[0].rpartition("/")[2]: words[1:3] for words in map(str.split, listed)}
def answer(request):
    verb, path = request.decode().split()[:2]
    name, _, wanted = path.partition("?")[0].split("/")[-3:]
    kind, digest = images.get(f"{name}:{wanted}", ("application/octet-stream", wanted))
    os.stat("/run/registry-open")
    blob = open("/var/lib/containerd/io.containerd.content.v1.content/blobs/" + digest.replace(":", "/"), "rb").read()
    head = f"Content-Type: {kind}\r\nContent-Length: {len(blob)}\r\nDocker-Content-Digest: {digest}\r\n"
    return f"HTTP/1.0 200 OK\r\n{head}\r\n".encode() + (blob if verb == "GET" else b"")
server = socket.create_server(("127.0.0.1", 5000))
open("/run/registry-up", "w")
while True:
    with server.accept()[0] as client:
        try:
            said = answer(client.recv(65536))
        except (OSError, ValueError):
            said = b"HTTP/1.0 404 Not Found\r\n\r\n"
        client.sendall(said)
PROGRAM
systemd-run -q --collect --unit=lab-registry python3 /run/registry.py
timeout 60 sh -c 'until [ -e /run/registry-up ]; do sleep 0.1; done'
"""
OBJECTS, ROUNDS = 5000, 3


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    with own_cluster("try-data", tmp_path_factory.mktemp("try-data"), shape=Shape(1, 0)) as made:
        define(made, "Widget", "v1")
        yield made


def tried(site, *words, code=0):
    """What the new version said."""
    done = site.command(*PLAN, *words, "-o", "json", code=code, timeout_s=RETRY_TIMEOUT_S)
    assert planted.PASSWORD not in done.stdout + done.stderr
    assert site.access.ssh(site.plane, planted.LEFT) == ""
    [result] = json.loads(done.stdout)["triedData"]
    return result


def create(site, *objects):
    site.real.kubectl("create", "-f", "-", stdin=json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}))


def define(site, kind, stored, others=(), **spec):
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    versions = [
        {"name": name, "served": True, "storage": name == stored, "schema": schema} for name in (stored, *others)
    ]
    names = {"plural": f"{kind.lower()}s", "kind": kind}
    spec |= {"group": "example.com", "scope": "Namespaced", "names": names, "versions": versions}
    name = f"{names['plural']}.example.com"
    create(site, described("apiextensions.k8s.io/v1", "CustomResourceDefinition", name, "", spec=spec))
    site.real.kubectl("wait", "--for=condition=Established", f"crd/{name}")


def test_a_new_cluster_raises_no_alarm(site):
    result = tried(site)

    assert (result["version"], result["failure"], result["problems"]) == (f"v{NEW}", "", [])
    assert result["objects"] > 250


def test_objects_of_every_kind_raise_no_alarm(site):
    text = (Path(__file__).parents[1] / "api" / "every_kind.yaml").read_text()
    # 1.33 does not serve the newest of these kinds.
    created = site.real.attempt("create", "-f", "-", stdin=text.replace("TRUST_BUNDLE", "none")).stdout.splitlines()
    create(site, described("example.com/v1", "Widget", "good", "default", size=3))

    result = tried(site, "--accept", "ApplicationsAtRisk", "--force")

    site.real.attempt("delete", "--wait=false", "-f", "-", stdin=text.replace("TRUST_BUNDLE", "none"))
    until("them to go", lambda: not site.real.kubectl("get", "pods", "-n", "restored", "-o", "name"))
    progress.say(f"{len(created)} objects of every_kind.yaml, {result['objects']} in all")
    assert len(created) > 40
    assert (result["failure"], result["problems"]) == ("", [])


def test_no_webhook_is_called_and_what_needs_one_is_reported(site):
    hook = {"url": "https://127.0.0.1:9443/"}
    conversion = {"strategy": "Webhook", "webhook": {"clientConfig": hook, "conversionReviewVersions": ["v1"]}}
    define(site, "Gadget", "v1beta1", ["v1"])
    create(site, described("example.com/v1beta1", "Gadget", "old", "default"))
    stored = [{"op": "replace", "path": f"/spec/versions/{n}/storage", "value": n == 1} for n in (0, 1)]
    site.real.kubectl("patch", "crd/gadgets.example.com", "--type=json", "-p", json.dumps(stored))
    until("the new storage", lambda: "v1" in site.real.read("crd/gadgets.example.com")["status"]["storedVersions"])
    create(site, described("example.com/v1", "Gadget", "new", "default"))
    site.real.kubectl("replace", "-f", "-", stdin=site.real.kubectl("get", "gadget/new", "-o", "json"))
    site.real.kubectl(
        "patch", "crd/gadgets.example.com", "--type=merge", "-p", json.dumps({"spec": {"conversion": conversion}})
    )
    rule = {"apiGroups": ["example.com"], "apiVersions": ["*"], "operations": ["*"], "resources": ["widgets"]}
    webhook = {"name": "no.example.com", "clientConfig": {"url": "https://127.0.0.1:9444/"}, "rules": [rule]}
    webhook |= {"sideEffects": "None", "admissionReviewVersions": ["v1"]}
    create(
        site,
        described("admissionregistration.k8s.io/v1", "ValidatingWebhookConfiguration", "no", "", webhooks=[webhook]),
    )

    result = tried(site)

    assert [(p["check"], p["name"], p["message"]) for p in result["problems"]] == [
        ("DataNotTried", "old", "it needs a conversion webhook, which the copy does not call")
    ]
    site.real.kubectl(
        "patch", "crd/gadgets.example.com", "-p", '{"spec": {"conversion": {"strategy": "None", "webhook": null}}}'
    )
    site.real.kubectl("delete", "validatingwebhookconfiguration/no", "crd/gadgets.example.com")


def test_twenty_planted_objects_are_reported_and_stop_the_upgrade(site):
    objects = (*planted.DIFFERENCES, *planted.DAMAGE)

    with planted.planting(site.real, site.plane, objects):
        result = tried(site, code=20)
        refused = site.command(*APPLY, code=20, timeout_s=RETRY_TIMEOUT_S)
        rewritten = site.real.kubectl("get", "ipaddress/198.19.200.7", "ipaddress/2001:db8::7", "-o", "json")
        site.real.kubectl("replace", "-f", "-", stdin=rewritten)
        mended = tried(site, "--accept", "DataUnreadable,DataRefused")

    assert len(objects) == 20
    # A server that cannot read an IPAddress gives no Service an address.
    planted.check_named(result, objects, untried=["Service"])
    planted.check_named(mended, [each for each in objects if not each.key.startswith("ipaddresses")])
    assert "DeviceClass planted-gpu" in refused.stderr
    assert site.running()["kube-apiserver"] == f"v{OLD}"
    assert not site.command.runs.exists() or not list(site.command.runs.glob("*/journal*"))


@pytest.mark.parametrize("version", ["1.36.3", "1.37.2"])
def test_the_servers_of_later_versions_start_on_the_copy_too(site, version):
    argv = [
        "ssh",
        "-F",
        str(ssh.config(site.real.cluster)),
        site.plane,
        shlex.join(command_line(TRY_DATA.script, ["", "", ""])),
    ]

    with (programs.control_plane(version) / "kube-apiserver").open("rb") as program:
        answer = subprocess.run(argv, stdin=program, capture_output=True, text=True, check=True).stdout

    result = parse_data_check(version, site.plane, answer)
    assert (result.failure, result.problems, "@@unready" in answer) == ("", [], False)


def server_of_copy(site):
    found = []
    until("the new server", lambda: found.append(site.access.ssh(site.plane, "pidof next-server || true")) or found[-1])
    return found[-1].split()[-1]


def test_the_copy_has_no_network_and_is_removed_when_the_command_is_killed(site):
    process = site.command.start(*PLAN)
    server = server_of_copy(site)
    until(
        "its own network",
        lambda: "eth0" not in site.access.ssh(site.plane, "cat /proc/$(pidof -s next-server)/net/dev || echo eth0"),
    )
    listening = site.access.ssh(site.plane, "ss -ltnp")

    process.kill()

    assert server
    assert "next-server" not in listening
    until("the host to be tidy", lambda: site.access.ssh(site.plane, planted.LEFT) == "", 60)


def test_the_next_check_removes_what_a_killed_script_left(site):
    process = site.command.start(*PLAN)
    server_of_copy(site)
    # The oldest process in the directory is the script's shell.
    shell = "$(find /proc/[0-9]*/cwd -maxdepth 0 -lname '*/try-data' 2> /dev/null | cut -d / -f 3 | sort -n | sed 1q)"
    site.access.ssh(site.plane, f"kill -9 {shell}")

    assert process.wait(RETRY_TIMEOUT_S) == 0
    assert "DataNotTried" in (site.command.home / "stdout").read_text()
    until("its servers to end", lambda: "/cwd" not in site.access.ssh(site.plane, planted.LEFT), 30)
    assert tried(site)["failure"] == ""


def test_the_image_is_pulled_but_not_by_a_dry_run_and_a_failed_pull_is_a_warning(site):
    def use(old, new):
        settings = site.real.kubectl("get", "-n", "kube-system", "configmap/kubeadm-config", "-o", "json")
        site.real.kubectl("replace", "-f", "-", stdin=settings.replace(f"Repository: {old}", f"Repository: {new}"))

    site.access.ssh(site.plane, REGISTRY)
    use("registry.k8s.io", "127.0.0.1:5000")
    accepted = ("--accept", "EditedManifests,EditedAddons")
    try:
        unfetched = tried(site, *accepted)
        site.access.ssh(site.plane, "touch /run/registry-open")
        dry = site.command(*APPLY, *accepted, "--dry-run", code=3, timeout_s=RETRY_TIMEOUT_S)
        images = site.access.ssh(site.plane, "ctr --namespace k8s.io images ls -q")
        fetched = tried(site, *accepted)
    finally:
        use("127.0.0.1:5000", "registry.k8s.io")

    assert "pull" in unfetched["failure"]
    assert "127.0.0.1:5000/kube-apiserver" in unfetched["failure"]
    assert "upgrade plan --try-data" in " ".join(dry.stderr.split())
    assert "127.0.0.1:5000" not in images
    assert (fetched["failure"], fetched["problems"]) == ("", [])


def fill(site, number):
    """Add objects of six kinds; each Deployment brings a ReplicaSet."""
    create(site, described("v1", "Namespace", "many", ""))
    until("its account", lambda: site.real.attempt("get", "-n", "many", "serviceaccount/default").returncode == 0)
    for start in range(0, number // 10, 50):
        create(site, *(each for n in range(start, start + 50) for each in (
            *(described("v1", "ConfigMap", f"map-{n}-{m}", "many", data={"text": "x" * 2000}) for m in range(3)),
            *(described("v1", "Secret", f"secret-{n}-{m}", "many", stringData={"text": "x" * 2000}) for m in range(2)),
            *(described("v1", "Pod", f"pod-{n}-{m}", "many", spec=pod_spec()) for m in range(2)),
            workload("Deployment", f"app-{n}", pod_spec(), "many"),
            described("example.com/v1", "Widget", f"widget-{n}", "many", size=n),
        )))  # fmt: skip
    until(
        "ReplicaSets", lambda: len(site.real.kubectl("get", "rs", "-n", "many", "-o", "name").split()) == number // 10
    )


@contextmanager
def other_client(site):
    """A small request through a connection that stays open."""
    api = site.access.api()
    connection = http.client.HTTPSConnection(api.host, api.port, context=api.tls, timeout=30.0)

    def ask():
        connection.request("GET", "/api/v1/namespaces/kube-system/configmaps/kubeadm-config")
        answer = connection.getresponse()
        assert (answer.status, bool(answer.read())) == (200, True)

    try:
        yield ask
    finally:
        connection.close()


def beside(ask, work):
    """The other client's waits in milliseconds while something is done, and the seconds that it takes."""
    waits, over, began = [], threading.Event(), time.monotonic()
    thread = threading.Thread(target=probing, args=(ask, waits, over))
    thread.start()
    try:
        work()
    finally:
        over.set()
        thread.join()
    return waits, time.monotonic() - began


def test_five_thousand_objects_are_checked_while_the_api_keeps_responding(site, tmp_path):
    """`pytest -s` prints the duration, and another client's latency at rest and during a backup for comparison."""
    fill(site, OBJECTS)
    results, waits, times = [], {"rest": [], "backup": [], "try": []}, []

    with other_client(site) as ask:
        for _ in range(ROUNDS):
            waits["rest"] += at_rest(ask, 5.0)
            for _ in range(3):  # a backup is short
                waits["backup"] += beside(ask, lambda: site.command("etcd", "backup", "--ssh", "--to", str(tmp_path)))[
                    0
                ]
            during, took_s = beside(ask, lambda: results.append(tried(site)))
            waits["try"] += during
            times.append(round(took_s))

    figures = {name: [round(percentile(sorted(each), p), 1) for p in (50, 99, 100)] for name, each in waits.items()}
    progress.say(f"{results[0]['objects']} objects: whole plans took {times} s; waits in ms, p50, p99, most: {figures}")
    assert [(r["objects"] > OBJECTS, r["failure"], r["problems"]) for r in results] == [(True, "", [])] * ROUNDS
