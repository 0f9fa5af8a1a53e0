"""Certificates on real nodes: clients that poll continuously, expired certificates, and what the hosts contain."""

import base64
import json
import re
import shutil
import ssl
import time
from contextlib import contextmanager
from pathlib import Path

import yaml

from lab import images, progress, ssh
from lab.processes import attempt
from lab.upgrades import asking
from lab.upgrades.access import Api
from lab.upgrades.answers import Answers, parse
from lab.upgrades.askers import ApiClient
from tests.lab.real import lab, until
from tests.lab.upgrading import RETRY_TIMEOUT_S, ended, events, seen

RENEW = ("certificates", "renew", "--yes", "--ssh", "--log-format", "json")
REPLACE = ("certificates", "replace-ca", "--yes", "--ssh", "--log-format", "json")
_INSIDE = "/var/tmp/lab-inside"

_SHORT = """
KUBECONFIG=/etc/kubernetes/admin.conf kubectl -n kube-system get configmap kubeadm-config \
  -o 'jsonpath={.data.ClusterConfiguration}' | sed 's/^certificateValidityPeriod:.*/certificateValidityPeriod: 1s/'
"""
_KUBELET = """
kubeadm kubeconfig user --config /root/short.yaml --org system:nodes --client-name system:node:{node} \
  --validity-period 1s 2> /dev/null |
  sed -n 's/.*client-.*-data: //p' | while read -r part; do echo "$part" | base64 -d; done
"""
_SELF_SIGNED = """
cd /var/lib/kubelet/pki
openssl x509 -in kubelet.crt -signkey kubelet.key -subj /CN=node-ca@1 -days 0 -out ended.crt
mv ended.crt kubelet.crt
"""


def with_own_kubeconfig(command):
    """The command gets a copy of its kubeconfig, which it may change."""
    command.home.mkdir(exist_ok=True)
    command.kubeconfig = Path(shutil.copy(command.kubeconfig, command.home / "config"))
    return command


def renew_and_check(site):
    """Renew the certificates. The API server's must expire later, and the user's kubeconfig must work."""
    command, server = with_own_kubeconfig(site.command), (site.plane, "/etc/kubernetes/pki/apiserver.crt")
    before = by_file(command)

    command("certificates", "renew", "--yes", timeout_s=RETRY_TIMEOUT_S)

    assert by_file(command)[server]["ends"] > before[server]["ends"]
    assert status_for(command.kubeconfig) == 200


def share_kubeconfig(site):
    """Give the lab's kubectl the user's current kubeconfig."""
    shutil.copy(site.command.kubeconfig, site.real.cluster.kubeconfig)


def run(site, *words):
    """Run a command to completion, and return its output."""
    try:
        return ended(site.command, site.command.start(*words))
    finally:
        seen(site.command)
        share_kubeconfig(site)


def by_file(command):
    """Node and path -> its entry in the output of `certificates`."""
    return {(each["node"], each["path"]): each for each in command.json("certificates", "--ssh")["certificates"]}


def expire_all_certificates(site):
    """Expire every certificate that kubeadm issued, and those of the kubelets and the user."""
    short = site.access.ssh(site.plane, _SHORT)
    for node in site.planes:
        site.access.ssh(node, f"cat > /root/short.yaml <<'END'\n{short}\nEND\n")
    for node in (*site.planes, *site.workers):
        pair = site.access.ssh(site.plane, _KUBELET.format(node=node))
        site.access.ssh(node, f"cat > /var/lib/kubelet/pki/kubelet-client-current.pem <<'END'\n{pair}\nEND\n")
        site.access.ssh(node, _SELF_SIGNED)
    for node in site.planes:
        site.access.ssh(node, "kubeadm certs renew all --config /root/short.yaml")
    [server] = re.findall("server: .*", site.command.kubeconfig.read_text())
    admin = site.access.ssh(site.plane, "cat /etc/kubernetes/admin.conf")
    site.command.kubeconfig.write_text(re.sub("server: .*", server, admin))


def power_cycle(site):
    """Reboot all hosts, so that no process keeps a certificate in memory."""
    for node in (*site.planes, *site.workers):
        lab("power", node, "cycle")
    for node in (*site.planes, *site.workers):
        argv = ssh.command(site.real.cluster, node, ("true",))
        until(f"SSH on {node}", lambda argv=argv: attempt(argv, timeout_s=30).returncode == 0)


def runs_a_new_pod(site):
    """Whether the controller manager, the scheduler, a worker's kubelet and the API server's route to it work."""
    name = f"job-{time.time_ns()}"
    site.real.kubectl("create", "job", name, f"--image={images.TEST_IMAGE}", "--", "/bin/busybox", "echo", "works")
    site.real.kubectl("wait", "--for=condition=Complete", f"job/{name}", "--timeout=120s")
    return site.real.kubectl("logs", f"job/{name}").strip() == "works"


def status_for(kubeconfig, *, token=""):
    """The HTTP status for these credentials. The server's certificate is not verified."""
    api = Api(kubeconfig)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT) if token else api.tls
    tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
    headers = f"Authorization: Bearer {token}\r\n" if token else ""
    return asking.fetch(api.host, api.port, "/api", timeout_s=20, wrap=tls.wrap_socket, headers=headers)[0]


def token_secret(site):
    """Create a Secret with a token, if it is not there, and return the token."""
    account = {"kubernetes.io/service-account.name": "default"}
    secret = {"apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/service-account-token"}
    site.real.kubectl("apply", "-f-", stdin=json.dumps(secret | {"metadata": {"name": "old", "annotations": account}}))
    until("a token", lambda: "token" in site.real.read("secret", "old").get("data", {}))
    return base64.b64decode(site.real.read("secret", "old")["data"]["token"]).decode()


class Person(ApiClient):
    """Polls the API from outside, and reads the kubeconfig for each request, as kubectl does."""

    def __init__(self, site):
        super().__init__(site.access, every_s=0.1, timeout_s=10.0)
        self._path, self._text = site.command.kubeconfig, ""

    def _ask(self):
        if (text := self._path.read_text()) != self._text:
            self._api, self._text = Api(self._path), text
        return super()._ask()


def start_pods(site):
    """A pod on a worker and one on a control plane node poll the API through the `kubernetes` Service."""
    here = Path(asking.__file__).parent
    files = "".join(
        f"cat > {_INSIDE}/{name} <<'PROGRAM'\n{(here / name).read_text()}PROGRAM\n"
        for name in ("asking.py", "asking_api.py")
    )
    site.real.kubectl(
        "create", "clusterrolebinding", "inside", "--clusterrole=view", "--serviceaccount=default:default"
    )
    mounts = {"/usr": "/usr", "/lib": "/usr/lib", "/lib64": "/usr/lib64", "/inside": _INSIDE}
    for node in (site.plane, site.workers[0]):
        site.access.ssh(node, f"mkdir -p {_INSIDE}\n{files}")
        container = {
            "name": "ask",
            "image": images.TEST_IMAGE,
            "command": ["/usr/bin/python3", "/inside/asking_api.py", "/inside/log"],
            "resources": {"requests": {"cpu": "100m"}},
            "volumeMounts": [{"name": f"v{n}", "mountPath": path} for n, path in enumerate(mounts)],
        }
        volumes = [{"name": f"v{n}", "hostPath": {"path": path}} for n, path in enumerate(mounts.values())]
        labels = {"asks": node}
        template = {
            "metadata": {"labels": labels},
            "spec": {"nodeName": node, "containers": [container], "volumes": volumes},
        }
        spec = {"selector": {"matchLabels": labels}, "template": template}
        deployment = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": f"on-{node}"}, "spec": spec}
        site.real.kubectl("apply", "-f-", stdin=json.dumps(deployment))
    for node in (site.plane, site.workers[0]):
        until(f"answers on {node}", lambda node=node: any(one.right for one in pod_answers(site, node).each[-5:]))


def start_static_pod(site):
    """One that has admin.conf, as kube-vip does. Return its name."""
    container = {
        "name": "vip",
        "image": images.TEST_IMAGE,
        "command": ["/bin/busybox", "httpd", "-f"],
        "volumeMounts": [{"name": "admin", "mountPath": "/admin.conf"}],
    }
    spec = {
        "containers": [container],
        "volumes": [{"name": "admin", "hostPath": {"path": "/etc/kubernetes/admin.conf"}}],
    }
    manifest = yaml.safe_dump({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "vip"}, "spec": spec})
    site.access.ssh(site.plane, f"cat > /etc/kubernetes/manifests/vip.yaml <<'END'\n{manifest}END\n")
    until("the static pod", lambda: "Running" in site.real.attempt("get", "pod", f"vip-{site.plane}").stdout)
    return f"vip-{site.plane}"


def pod_answers(site, node):
    return parse(site.access.ssh(node, f"cat {_INSIDE}/log 2> /dev/null || true")).get("api", Answers(()))


@contextmanager
def asked(site, what):
    """Client -> its responses during the block, filled in at the end. The pods have to be running."""
    found, began = {}, time.time()
    with Person(site) as person:
        yield found
    found["outside"] = person.stop()
    found |= {f"pod on {node}": pod_answers(site, node).after(began) for node in (site.plane, site.workers[0])}
    progress.say(f"{what}: {time.time() - began:.0f} s")
    for client, answers in found.items():
        progress.say(f"{client}: {answers}; slowest {max(one.took_s for one in answers.each):.1f} s")


def killed_at_each_step(command, words):
    """Kill the command in each of its steps, and resume it. Return the steps in which it was killed."""
    killed = []
    process = command.start(*words)

    def new_steps():
        return [e["step"] for e in events(command) if e["event"] == "step.started" and e["step"] not in killed]

    while True:
        until("a step, or the end", lambda: new_steps() or process.poll() is not None, 900)  # noqa: B023
        if process.poll() is not None:
            assert process.returncode == 0, command.stderr
            return killed
        process.kill()
        process.wait()
        killed += new_steps()
        process = command.start("resume", "last", "--log-format", "json")
