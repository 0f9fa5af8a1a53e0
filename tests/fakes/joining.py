"""A cluster with one control plane node and a fresh host, in memory. It simulates the scripts of `node add`."""

from pathlib import Path
from types import SimpleNamespace

from orchestrator.cluster.facts.host_manifests import HOST_MANIFESTS
from orchestrator.cluster.facts.layout import HostLayout
from orchestrator.cluster.facts.packages import KUBERNETES_BINARIES
from orchestrator.cluster.facts.queries import CLOCK, ETCD_DATA_MISMATCH, HOST_VERSIONS
from orchestrator.cluster.protocols import JobStatus
from orchestrator.cluster.unfinished.facts import STATES
from orchestrator.engine.host import Completed
from orchestrator.errors import ApiNotFound
from orchestrator.kube.model import Answer, Node, NodeAddress, PodList
from orchestrator.maintenance.etcd.queries import ETCD
from orchestrator.maintenance.kubeadm.api_address.facts import ADDRESS
from orchestrator.maintenance.kubeadm.edits.queries import READ_FILES, RENDER
from orchestrator.maintenance.kubeadm.packages.sources import DNF
from orchestrator.maintenance.kubeadm.site.facts import PATHS
from orchestrator.maintenance.nodes.membership.add import steps
from orchestrator.maintenance.nodes.membership.add.facts import CLUSTER, ENDPOINT, KUBELET_FLAGS, MACHINE
from tests.fakes.apt_scripts import OFFERS
from tests.fakes.openpgp import Signer, section
from tests.fakes.scripts import unchained
from tests.fakes.services import section as framed
from tests.fakes.static_pods import static_pod
from tests.fakes.time import FakeClock
from tests.fakes.unfinished import states_answer

BARE = {
    "name": "node-4", "system": "Debian GNU/Linux 12 (bookworm)", "family": "apt", "init": "systemd", "cpus": "2",
    "memory": "4000000", "free": "9000000000", "authority": "", "others": "",
    "boot": "running", "next_name": "node-4", "cgroup": "cgroup2fs",
}  # fmt: skip
SCRIPTS = {
    steps.CLAIM: "claim", steps.SETTINGS: "settings", steps.CERTIFICATES: "certificates",
    steps.CREATE_TOKEN: "open", steps.DELETE_TOKEN: "close",
    steps.UNDO: "undo", steps.PREPARE: "prepare", steps.JOIN: "join", steps.ETCDCTL: "etcdctl",
}  # fmt: skip
#: Of a single healthy member.
ETCD_ANSWER = (Path(__file__).parents[1] / "facts/hosts/etcd.txt").read_text()
SERVER_MANIFEST = "/etc/kubernetes/manifests/kube-apiserver.yaml"


def node(name, role="", **changes):
    addresses = (NodeAddress("InternalIP", f"10.0.0.{name[-1]}"),)
    facts = {"ready": True, "unschedulable": False, "container_runtime": "containerd://1.7.24", "addresses": addresses}
    return Node(name, "", "", roles=(role,) if role else (), **facts | changes)


def kubeconfig_of(server):
    return f'clusters: [{{cluster: {{server: "{server}"}}}}]'


def offers(version, *, update="@@update 0\n", key=""):
    """Return the output for a repository with one version. `key` is when its key expires, in seconds since 1970."""
    packages = "".join(f" {name} | {version}-1.1 | https://p ./ Packages\n" for name in KUBERNETES_BINARIES)
    return f"{update}@@madison\n{packages}" + (
        section("key /etc/apt/keyrings/k.gpg", Signer("k").key(key)) if key else ""
    )


class Joining:
    """The cluster and its hosts, as both reader and writer.

    Args:
        pem: The cluster's CA certificate.

    Attributes:
        marks: Host -> how far a plan got there.
        ran: Each script, with its host and its arguments.
        files: What was written to hosts.
        tokens: Ids of tokens that exist.
        fails: Script -> its error message.
        etcd: What etcd answers.
        offers: What apt reports about the package repository of the control plane nodes.
        own_offers: What dnf reports about the repository of a new host.
        kubelets: The settings that new kubelets get.
        clocks: Host -> how many seconds its clock is ahead.
        flags: Flags that the kubelet needs on the host, as the host answers.
        booting: Host -> how many more answers it gives before its first boot has ended.
        layout_of_hosts: Where things are on the control plane nodes.
        states: The arguments of `states_answer`.
        proxy: The URL of the API server for kube-proxy.
        listening: The addresses on loopback at which something listens on a new host.
    """

    def __init__(self, pem):
        self.pem = pem
        self.nodes_there = {"cp-1": node("cp-1", "control-plane"), "node-2": node("node-2")}
        self.hosts, self.marks, self.unreached = {"node-4": BARE}, {}, set()
        self.ran, self.files, self.tokens, self.fails, self.pods, self.known = [], {}, set(), {}, (), []
        self.endpoint, self.configuration, self.server_flags = (
            "https://api.example:6443",
            "controlPlaneEndpoint: api.example",
            (),
        )
        self.data_dir, self.kubelet_flag = "/var/lib/etcd", "--v=2"
        self.own_offers = "@@update 1\n There are no enabled repositories\n@@madison\n"
        self.etcd, self.versions, self.jobs = ETCD_ANSWER, {}, {}
        self.offers, self.kubelets, self.booting, self.clocks, self.flags = offers("1.36.3"), "", {}, {}, ""
        self.layout_of_hosts, self.states = HostLayout(kubectl="/usr/bin/kubectl"), {}
        self.proxy, self.listening = self.endpoint, set()

    # ---- reading ----

    def layout(self, name):
        return self.layout_of_hosts

    def nodes(self):
        return tuple(self.nodes_there.values())

    def node(self, name):
        if name not in self.nodes_there:
            raise ApiNotFound(f"there is no node {name}", remedy="")
        return self.nodes_there[name]

    def pods_on(self, name):
        return PodList(self.pods, "1")

    def kubeadm_configuration(self):
        return self.configuration

    def add_nodes(self, nodes):
        self.known += nodes

    def job_status(self, name, job):
        return self.jobs.get(job.step, JobStatus("absent"))

    def ask_whether_up(self, name):
        return Answer(alive=True, text="")

    def ask(self, name, query, *words, stdin=None):
        if query is HOST_VERSIONS:
            manifest = static_pod("etcd", f"--data-dir={self.data_dir}", mounts=[self.data_dir])
            etcd = "".join(f" {line}\n" for line in manifest.splitlines())
            return (
                f"@@component kube-apiserver 1\n Kubernetes {self.versions.get(name, 'v1.36.3')}\n"
                f"@@manifest /etc/kubernetes/manifests/etcd.yaml\n{etcd}@@arguments\n kubelet\n {self.kubelet_flag}\n"
            ) + framed(f"manifest {SERVER_MANIFEST}", text=static_pod("kube-apiserver", *self.server_flags))
        fixed = {
            ETCD_DATA_MISMATCH: f"@@other {''.join(words[1:])}\n",
            CLOCK: f"@@clock\n {FakeClock().wall() + self.clocks.get(name, 0.0)}\n",
            READ_FILES: framed("file", text=f"{SERVER_MANIFEST}\n{static_pod('kube-apiserver', *self.server_flags)}"),
            RENDER: "@@failed\n no kubeadm\n",
            STATES: states_answer(**self.states),
            ETCD: self.etcd,
            OFFERS: self.offers,
            DNF.offers: self.own_offers,
            KUBELET_FLAGS: self.flags,
            HOST_MANIFESTS: "",
            PATHS: "@@end\n",
            ADDRESS: "@@end\n",
        }
        if query in fixed:
            return fixed[query]
        if query is ENDPOINT:
            reached = words[0] in self.listening if words[0].startswith("127.") else name not in self.unreached
            return "@@address\n 10.0.0.4\n" + ("@@reached\n" if reached else "")
        if query is CLUSTER:
            found = {"authority": self.pem, "kubelets": self.kubelets}
            found |= {"endpoint": kubeconfig_of(self.endpoint), "proxy": kubeconfig_of(self.proxy)}
            found |= {"token": "secret/x"} if words[0] in self.tokens else {}
            found |= {"node": words[1]} if words[1] in self.nodes_there else {}
            return _answer(found)
        assert query is MACHINE
        found = self.hosts[name.rpartition("@")[2]]
        if self.booting.get(name):
            self.booting[name] -= 1
            found = {**found, "name": "debian", "boot": "starting"}
        return _answer(found, *self.marks.get(name, ()))

    # ---- changing ----

    def host(self, name):
        def run(argv, *, stdin=b"", **_):
            return self._ran(name, argv, stdin)

        def write(path, content, *, mode, owner, timeout_s):
            assert (mode, owner) == (0o600, "root:root")
            self.files[path] = content

        return SimpleNamespace(name=name, run=run, write=write)

    def run_to_completion(self, name, argv, job, **_):
        done = self._ran(name, argv, b"")
        self.jobs[job.step] = JobStatus("ended", done.rc)
        return done

    def _ran(self, name, argv, stdin):
        argv = unchained(argv)
        what = SCRIPTS.get(argv[2], "kubectl")
        self.ran.append((name, what, *argv[4:]))
        if what in self.fails:
            return Completed(tuple(argv), 1, b"", self.fails[what].encode(), 0.1)
        marks = self.marks.setdefault(name, [])
        if what == "open":
            self.tokens.add(argv[4])
            self.files["stdin"] = stdin
        elif what == "close":
            self.tokens.discard(argv[4])
            self.nodes_there.pop(argv[5], None)
        elif what == "undo":
            marks.clear()
        elif what in ("claim", "prepare", "join"):
            marks += {"claim": ["own"], "prepare": ["prepared"], "join": ["joining", "joined"]}[what]
            if what == "join":
                self.nodes_there[name] = node(name)
        elif what == "kubectl":
            old = self.nodes_there["node-4"]
            self.nodes_there["node-4"] = node(old.name, labels=dict(word.split("=") for word in argv[8:]))
        return Completed(tuple(argv), 0, b"archive", b"", 0.1)


def _answer(found, *heads):
    sections = [f"@@{name}\n" + "".join(f" {line}\n" for line in text.splitlines()) for name, text in found.items()]
    return "".join((*sections, *(f"@@{head}\n" for head in heads), "@@end\n"))
