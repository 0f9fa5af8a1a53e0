"""A `KubeadmHost` whose kubeadm also writes its objects to a real API server, and the edits that operators make."""

import base64
import json
from collections.abc import Callable
from dataclasses import dataclass

import yaml

from tests.fakes.kubeadmhost import ADDRESS, MANIFESTS, NEW, NODE, KubeadmHost
from tests.fakes.pki import Pair

KUBELET_CONFIG = "/var/lib/kubelet/config.yaml"
_ADDRESS_ANNOTATION = "kubeadm.kubernetes.io/kube-apiserver.advertise-address.endpoint"
_PUBLIC = "rolebinding/kubeadm:bootstrap-signer-clusterinfo"


class KubeadmCluster(KubeadmHost):
    """What `kubeadm init` leaves, except that nothing runs on the host."""

    def __init__(self, root, plane):
        super().__init__(root)
        self.shares_network = True
        self.shared_directories += (plane.kubectl.resolve().parent, plane.kubeconfig.parent)
        self.path("/usr/bin/kubectl").symlink_to(plane.kubectl.resolve())
        self.program("systemctl", '[ "$1" != is-active ]')
        self.write("/etc/kubernetes/admin.conf", plane.kubeconfig.read_text())
        self.write("/etc/kubernetes/kubelet.conf", _as_kubelet(plane.kubeconfig.read_text()))
        [services] = json.loads(self.kubectl("get", "servicecidr/kubernetes", "-o", "json"))["spec"]["cidrs"]
        self.configuration |= {"networking": {"serviceSubnet": services}}
        self._register()
        self.write_manifests()
        for phase in ("upload-config all", "bootstrap-token", "kubelet-start", "addon all"):
            self.do(f"kubeadm init phase {phase} --config /root/kubeadm.yaml")

    def _register(self):
        """Create the Node and the API server's pod, from which an upgrade reads the node's settings."""
        node = {"name": NODE, "labels": {"kubernetes.io/hostname": NODE}}
        self.kubectl("create", "-f", "-", document={"apiVersion": "v1", "kind": "Node", "metadata": node})
        metadata = {
            "name": f"kube-apiserver-{NODE}",
            "labels": {"component": "kube-apiserver", "tier": "control-plane"},
            "annotations": {_ADDRESS_ANNOTATION: f"{ADDRESS}:6443"},
        }
        spec = {"nodeName": NODE, "containers": [{"name": "kube-apiserver", "image": "lab.invalid/api"}]}
        self.kubectl(
            "create", "-f", "-", document={"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}
        )

    def remove(self):
        workloads = ("deployment/coredns", "daemonset/kube-proxy", f"pod/kube-apiserver-{NODE}", f"node/{NODE}")
        config_maps = [f"configmap/{name}" for name in ("coredns", "kube-proxy", "kubelet-config", "kubeadm-config")]
        self.kubectl("delete", "--force", "--ignore-not-found", "service/kube-dns", *workloads, *config_maps)

    def upgrade(self, patches=""):
        """Run the phases of `kubeadm upgrade apply`. Its static pods would have to start, so `init` writes those."""
        self.install(NEW)
        self.configuration = yaml.safe_load(self.kubeadm_configuration())
        self.write_manifests(patches)
        apply = {"kubernetesVersion": f"v{NEW}"} | ({"patches": {"directory": patches}} if patches else {})
        upgrade = {"apiVersion": self.configuration["apiVersion"], "kind": "UpgradeConfiguration", "apply": apply}
        self.write("/root/upgrade.yaml", yaml.safe_dump(upgrade))
        # The kubelet comes first, because each phase reads the CRI socket, whose annotation the upload removes.
        for phase in ("kubelet-config", "upload-config all", "bootstrap-token", "addon all"):
            self.do(f"kubeadm upgrade apply phase {phase} --config /root/upgrade.yaml")

    def kubectl(self, *arguments, document=None):
        namespace = "kube-public" if _PUBLIC in arguments else "kube-system"
        command = f'kubectl --kubeconfig=/etc/kubernetes/admin.conf -n {namespace} "$@"'
        return self.do(command, *arguments, stdin=json.dumps(document) if document else "")

    def get(self, reference):
        found = json.loads(self.kubectl("get", reference, "--ignore-not-found", "-o", "json") or "{}")
        found.get("metadata", {}).pop("resourceVersion", None)
        return found

    def kubeadm_configuration(self):
        return self.get("configmap/kubeadm-config")["data"]["ClusterConfiguration"]

    def component_configuration(self, _component):
        return self.get("configmap/kubelet-config")["data"]["kubelet"]


def _as_kubelet(kubeconfig):
    """kubeadm takes the node's name from the certificate in kubelet.conf."""
    config = yaml.safe_load(kubeconfig)
    certificate = base64.b64encode(Pair(f"system:node:{NODE}").pem).decode()
    config["users"][0]["user"] = {"client-certificate-data": certificate}
    return yaml.safe_dump(config)


@dataclass(frozen=True)
class ManualEdit:
    make: Callable
    is_there: Callable
    shown_as: str  # a word by which a plan lists it
    is_manual: bool = True  # false for a change of kubeadm's configuration, which takes the present state away


def _replace(file, old, new, shown_as):
    """Edit a file as text."""

    def make(cluster):
        assert old in cluster.read(file), (file, old)
        cluster.write(file, cluster.read(file).replace(old, new, 1))

    marker = new.replace(old, "").strip()
    if not marker:
        return ManualEdit(make, lambda cluster: old.strip() not in cluster.read(file), shown_as)
    return ManualEdit(make, lambda cluster: _last_word(marker) in cluster.read(file), shown_as)


def _last_word(text):
    return text.split()[-1].strip("{}[]'\"")


def _pod(name, old, new, shown_as):
    return _replace(f"{MANIFESTS}/{name}.yaml", old, new, shown_as)


def _kubelet(key, value):
    def make(cluster):
        settings = yaml.safe_load(cluster.read(KUBELET_CONFIG)) | {key: value}
        cluster.write(
            KUBELET_CONFIG, yaml.safe_dump({name: each for name, each in settings.items() if each is not None})
        )

    return ManualEdit(make, lambda cluster: yaml.safe_load(cluster.read(KUBELET_CONFIG)).get(key) == value, key)


def _object(reference, path, value, shown_as):
    """Add a value with `kubectl patch`, or remove it for None."""
    operation = {"op": "remove" if value is None else "add", "path": path, "value": value}

    def is_there(cluster):
        found = cluster.get(reference)
        *parents, last = (key.replace("~1", "/") for key in path.split("/")[1:])
        for key in parents:
            found = found[int(key)] if isinstance(found, list) else found.get(key, {})
        return value in found if last == "-" else found.get(last) == value

    patch = ("patch", reference, "--type=json", "--patch", json.dumps([operation]))
    return ManualEdit(lambda cluster: cluster.kubectl(*patch), is_there, shown_as)


def _data(name, key, old, new, shown_as, *, is_there=None):
    """Edit the text in a ConfigMap."""

    def text(cluster):
        return cluster.get(f"configmap/{name}")["data"][key]

    def make(cluster):
        assert old in text(cluster), (name, old)
        patch = {"data": {key: text(cluster).replace(old, new, 1)}}
        cluster.kubectl("patch", f"configmap/{name}", "--patch", json.dumps(patch))

    if is_there:
        return ManualEdit(make, is_there, shown_as, is_manual=False)
    return ManualEdit(make, lambda cluster: new in text(cluster), shown_as)


def _older_corefile(cluster):
    """The default of Kubernetes 1.30 and earlier, with another upstream server."""
    corefile = cluster.get("configmap/coredns")["data"]["Corefile"].replace("/etc/resolv.conf", "198.18.0.53")
    before, _, rest = corefile.partition("cache 30 {")
    patch = {"data": {"Corefile": f"{before}cache 30{rest.partition('}')[2]}"}}
    cluster.kubectl("patch", "configmap/coredns", "--patch", json.dumps(patch))


_POD = "/spec/template/spec"
_READ_NODES = {"apiGroups": [""], "resources": ["nodes"], "verbs": ["get"]}
_AUDITORS = {"apiGroup": "rbac.authorization.k8s.io", "kind": "Group", "name": "auditors"}
EDITS = {
    "added flag": _pod("kube-apiserver", "    - kube-apiserver\n", "    - kube-apiserver\n    - --v=3\n", "--v"),
    "changed flag": _pod("kube-scheduler", "bind-address=127.0.0.1", "bind-address=0.0.0.0", "--bind-address"),
    "deleted flag": _pod("kube-apiserver", "    - --enable-bootstrap-token-auth=true\n", "", "bootstrap-token-auth"),
    "etcd flag": _pod("etcd", "--snapshot-count=10000", "--snapshot-count=4321", "--snapshot-count"),
    "memory": _pod("etcd", "memory: 100Mi", "memory: 321Mi", "requests.memory"),
    "proxy of one component": _pod(
        "kube-controller-manager",
        "    image: ",
        "    env: [{name: HTTPS_PROXY, value: 'http://127.0.0.1:3128'}]\n    image: ",
        "HTTPS_PROXY",
    ),
    "deleted mount": _pod(
        "kube-controller-manager",
        "    - mountPath: /etc/ssl/certs\n      name: ca-certs\n      readOnly: true\n",
        "",
        "/etc/ssl/certs",
    ),
    "zero as text": _kubelet("reservedSystemCPUs", "0"),
    "text like a duration": _kubelet("systemReserved", {"cpu": "60m", "memory": "0"}),
    "duration": _kubelet("shutdownGracePeriod", "90s"),
    "deleted kubelet setting": _kubelet("clusterDomain", None),
    "resolver": _kubelet("resolvConf", "/run/systemd/resolve/resolv.conf"),
    "CoreDNS's toleration": _object(
        "deployment/coredns", f"{_POD}/tolerations/-", {"key": "infra", "operator": "Exists"}, "key=infra"
    ),
    "CoreDNS's label": _object("deployment/coredns", "/metadata/labels/team", "net", "labels.team"),
    "CoreDNS's replicas": _object("deployment/coredns", "/spec/replicas", 5, "replicas"),
    "deleted probe": _object("deployment/coredns", f"{_POD}/containers/0/livenessProbe", None, "livenessProbe"),
    "upstream DNS server": ManualEdit(
        _older_corefile, lambda cluster: "198.18.0.53" in json.dumps(cluster.get("configmap/coredns")), "Corefile"
    ),
    "type of the Service": _object("service/kube-dns", "/spec/type", "NodePort", "type: NodePort"),
    "traffic": _object("service/kube-dns", "/spec/trafficDistribution", "PreferClose", "trafficDistribution"),
    "deleted annotation": _object("service/kube-dns", "/metadata/annotations/prometheus.io~1scrape", None, "scrape"),
    "rule": _object("clusterrole/system:coredns", "/rules/-", _READ_NODES, "'nodes'"),
    "pull secret": _object("serviceaccount/coredns", "/imagePullSecrets", [{"name": "mirror"}], "imagePullSecrets"),
    "kube-proxy's selector": _object("daemonset/kube-proxy", f"{_POD}/nodeSelector/cni", "legacy", "nodeSelector.cni"),
    "kube-proxy's flag": _object("daemonset/kube-proxy", f"{_POD}/containers/0/command/-", "--v=2", "command"),
    "kube-proxy's server": _data("kube-proxy", "kubeconfig.conf", ADDRESS, "198.18.0.100", "server: "),
    "kube-proxy's mode": _data("kube-proxy", "config.conf", 'mode: ""', "mode: nftables", "conf.mode"),
    "key of a ConfigMap": _object("configmap/kubelet-config", "/data/notes", "ask first", "data.notes"),
    "subject": _object("clusterrolebinding/kubeadm:get-nodes", "/subjects/-", _AUDITORS, "auditors"),
    "no anonymous access": ManualEdit(
        lambda cluster: cluster.kubectl("delete", _PUBLIC), lambda cluster: not cluster.get(_PUBLIC), _PUBLIC
    ),
    "stale address": _data(
        "kubeadm-config",
        "ClusterConfiguration",
        "apiServer: {}",
        "apiServer: {extraArgs: [{name: advertise-address, value: 198.18.0.13}]}",
        "--advertise-address",
        is_there=lambda cluster: f"--advertise-address={ADDRESS}" in cluster.read(f"{MANIFESTS}/kube-apiserver.yaml"),
    ),
}
