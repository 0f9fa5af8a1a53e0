"""An operator's manual edits of a production cluster: how to apply them, and how to see that they are in effect."""

import base64
import json
import shlex
import tempfile
from dataclasses import dataclass
from pathlib import Path

import yaml

from lab import images, keepalived, systempackages
from tests.lab.real import lab, until

MANIFESTS = "/etc/kubernetes/manifests"
PATCHES = "/etc/kubernetes/patches"
ENCRYPTION, AUDIT_POLICY = "/etc/kubernetes/enc/enc.yaml", "/etc/kubernetes/audit-policy.yaml"
LOGIN = "ops"
MAX_PODS = 200
COREDNS_PATCH = {"spec": {"template": {"spec": {"nodeSelector": {"node-role.kubernetes.io/control-plane": ""}}}}}
#: The longer leases keep leaders in office on a machine that runs three control plane nodes on two cores.
_CONTROLLER_FLAGS = {
    "bind-address": "0.0.0.0",
    "leader-elect-lease-duration": "30s",
    "leader-elect-renew-deadline": "25s",
}
FLAGS = {
    "etcd": {"listen-metrics-urls": "http://0.0.0.0:2381"},
    "kube-apiserver": {
        "encryption-provider-config": ENCRYPTION,
        "audit-policy-file": AUDIT_POLICY,
        "audit-log-path": "/var/log/kubernetes/audit.log",
    },
    "kube-controller-manager": _CONTROLLER_FLAGS,
    "kube-scheduler": _CONTROLLER_FLAGS,
}


@dataclass(frozen=True)
class Volume:
    name: str
    path: str
    kind: str
    read_only: bool


API_SERVER_VOLUMES = (
    Volume("enc", "/etc/kubernetes/enc", "DirectoryOrCreate", read_only=True),
    Volume("audit", AUDIT_POLICY, "File", read_only=True),
    Volume("audit-log", "/var/log/kubernetes", "DirectoryOrCreate", read_only=False),
)
_KEY = {"name": "key1", "secret": base64.b64encode(bytes(range(32))).decode()}
_FILES = {
    ENCRYPTION: {
        "apiVersion": "apiserver.config.k8s.io/v1",
        "kind": "EncryptionConfiguration",
        "resources": [{"resources": ["secrets"], "providers": [{"aescbc": {"keys": [_KEY]}}, {"identity": {}}]}],
    },
    AUDIT_POLICY: {
        "apiVersion": "audit.k8s.io/v1",
        "kind": "Policy",
        "rules": [{"level": "Metadata", "resources": [{"group": "", "resources": ["secrets"]}]}],
    },
}
#: Like kube-vip, a static pod of the site that mounts admin.conf. Its metadata is on one line, as people write it.
OWN_POD = "kube-vip"
_OWN_MANIFEST = f"""\
apiVersion: v1
kind: Pod
metadata: {{name: {OWN_POD}, namespace: kube-system}}
spec:
  hostNetwork: true
  containers:
  - name: {OWN_POD}
    image: {images.TEST_IMAGE}
    command: [/bin/sh, -c, "trap 'exit 0' TERM; /bin/busybox sleep 86400 & wait"]
    volumeMounts: [{{name: kubeconfig, mountPath: /etc/kubernetes/admin.conf}}]
  volumes: [{{name: kubeconfig, hostPath: {{path: /etc/kubernetes/admin.conf}}}}]
"""
_ADD_LOGIN = f"""
dpkg -i /root/sudo.deb
useradd --create-home --shell /bin/bash --password '*' {LOGIN}
install -d -m 700 -o {LOGIN} /home/{LOGIN}/.ssh
install -m 600 -o {LOGIN} /root/.ssh/authorized_keys /home/{LOGIN}/.ssh/
echo '{LOGIN} ALL=(ALL) NOPASSWD: ALL' > /etc/sudoers.d/{LOGIN}
"""
_MOVE_ETCD_TO_A_DISK = f"""
mv {MANIFESTS}/etcd.yaml /root/
timeout 300 sh -c 'while pidof -q etcd; do sleep 0.2; done'
mv /var/lib/etcd /var/etcd-disk
mkdir -m 700 /var/lib/etcd /var/etcd-disk/lost+found
echo '/var/etcd-disk /var/lib/etcd none bind 0 0' >> /etc/fstab
systemctl daemon-reload
mount /var/lib/etcd
mv /root/etcd.yaml {MANIFESTS}/
"""


def add_login(site, *hosts):
    """Let the operator log in as a user who is not root, and has sudo."""
    with tempfile.TemporaryDirectory() as directory:
        systempackages.download(Path(directory), "sudo")
        [package] = Path(directory).glob("sudo_*.deb")
        for host in hosts:
            lab("ssh", host, "--", "cat > /root/sudo.deb", stdin=package.read_bytes())
            site.access.ssh(host, _ADD_LOGIN)


def customize(site):
    """Edit the control plane nodes, give them a virtual IP, then edit a worker's kubelet and CoreDNS."""
    add_login(site, *site.planes, *site.workers)
    site.access.ssh(site.planes[-1], _MOVE_ETCD_TO_A_DISK)
    for host in site.planes:
        for path, document in _FILES.items():
            _write(site, host, path, yaml.safe_dump(document))
        _write(site, host, f"{MANIFESTS}/{OWN_POD}.yaml", _OWN_MANIFEST)
        for component in FLAGS:
            _edit_manifest(site, host, component)
    for host in site.planes:
        until(f"the edits on {host}", lambda host=host: not _missing_flags(site, host) and _is_ready(site, host), 600)

    if holders := _address_holders(site):
        keepalived.install(site.real.cluster, holders)
    until("the API on its address", lambda: site.real.attempt("get", "--raw=/readyz").returncode == 0)

    worker = site.workers[0]
    site.access.ssh(worker, f"echo 'maxPods: {MAX_PODS}' >> /var/lib/kubelet/config.yaml; systemctl restart kubelet")
    site.real.kubectl("-n", "kube-system", "patch", "deployment/coredns", "-p", json.dumps(COREDNS_PATCH))
    site.real.kubectl("-n", "kube-system", "rollout", "status", "deployment/coredns")
    until("all edits to be in effect", lambda: not list(lost_settings(site, site.planes)))
    # A kubelet that could not create a mirror pod while its API server restarted tries again a minute or more later.
    own_pods = [f"pod/{OWN_POD}-{host}" for host in site.planes]
    are_ready = ("-n", "kube-system", "wait", *own_pods, "--for=condition=Ready", "--timeout=0")
    until(f"the {OWN_POD} pods to be ready", lambda: site.real.attempt(*are_ready).returncode == 0)


def _address_holders(site):
    """The second node holds the address, because that is the one that a journey reboots. A single node needs none."""
    return [site.planes[1], site.planes[0], *site.planes[2:]] if len(site.planes) > 1 else []


def move_some_edits_to_kubeadm(site):
    """Put the controller manager's flags into kubeadm's configuration, and the scheduler's into a patch."""
    configmap = site.real.read("-n", "kube-system", "configmap/kubeadm-config")
    configuration = yaml.safe_load(configmap["data"]["ClusterConfiguration"])
    section, flags = configuration["controllerManager"], _CONTROLLER_FLAGS
    others = [flag for flag in section.get("extraArgs", ()) if flag["name"] not in flags]
    section["extraArgs"] = others + [{"name": name, "value": value} for name, value in flags.items()]
    configmap["data"]["ClusterConfiguration"] = yaml.safe_dump(configuration)
    site.real.kubectl("replace", "-f", "-", stdin=json.dumps(configmap))

    leases = [flag for flag in _own_flags("kube-scheduler") if flag.startswith("--leader-elect")]
    patch = [{"op": "add", "path": "/spec/containers/0/command/-", "value": flag} for flag in leases]
    for host in (*site.planes, *site.workers):
        _write(site, host, f"{PATCHES}/kube-scheduler+json.yaml", yaml.safe_dump(patch))


def lost_settings(site, control_plane_nodes):
    """Yield each edit that is no longer in effect. Flags are read from the running processes."""
    for host in control_plane_nodes:
        yield from (f"{host}: {flag} is gone" for flag in _missing_flags(site, host))
        if not site.access.ssh(host, "pgrep -f 'busybox slee[p] 86400' || true"):
            yield f"{host}: the static pod {OWN_POD} is not running"
    for host in _address_holders(site):
        if site.access.ssh(host, "systemctl is-active keepalived || true").strip() != "active":
            yield f"{host}: keepalived is not running"
        if site.access.ssh(host, "systemctl list-timers --no-legend 'orchestrator-*'").strip():
            yield f"{host}: a timer of the handover is left"
    if not site.access.ssh(site.planes[-1], "mountpoint -q /var/lib/etcd && ls /var/etcd-disk/member || true"):
        yield f"{site.planes[-1]}: etcd's data is not on its own disk"

    max_pods = int(site.real.node(site.workers[0])["status"]["capacity"]["pods"])
    if max_pods != MAX_PODS:
        yield f"{site.workers[0]}: maxPods is {max_pods}, not {MAX_PODS}"
    selector = site.real.read("-n", "kube-system", "deployment/coredns")["spec"]["template"]["spec"]["nodeSelector"]
    if not COREDNS_PATCH["spec"]["template"]["spec"]["nodeSelector"].items() <= selector.items():
        yield "CoreDNS has lost its nodeSelector"


def _write(site, host, path, text):
    """Replace a file in one step, so that the kubelet never reads half a manifest."""
    site.access.ssh(
        host, f"printf %s {shlex.quote(text)} > /etc/edited; mkdir -p $(dirname {path}); mv /etc/edited {path}"
    )


def _edit_manifest(site, host, component):
    path = f"{MANIFESTS}/{component}.yaml"
    pod = yaml.safe_load(site.access.ssh(host, f"cat {path}"))
    [container] = pod["spec"]["containers"]
    binary, *flags = container["command"]
    others = [flag for flag in flags if flag.removeprefix("--").partition("=")[0] not in FLAGS[component]]
    container["command"] = [binary, *_own_flags(component), *others]
    for volume in API_SERVER_VOLUMES if component == "kube-apiserver" else ():
        container["volumeMounts"].append({"name": volume.name, "mountPath": volume.path, "readOnly": volume.read_only})
        pod["spec"]["volumes"].append({"name": volume.name, "hostPath": {"path": volume.path, "type": volume.kind}})
    _write(site, host, path, yaml.safe_dump(pod, width=1000))


def _own_flags(component):
    return [f"--{name}={value}" for name, value in FLAGS[component].items()]


def _missing_flags(site, host):
    commands = [line.split() for line in site.access.ssh(host, "ps -eww -o args=").splitlines()]
    running = {argv[0]: argv for argv in commands if argv}
    return [f"{name} {flag}" for name in FLAGS for flag in _own_flags(name) if flag not in running.get(name, ())]


def _is_ready(site, host):
    return site.access.ssh(host, "curl -sk -m 5 https://127.0.0.1:6443/readyz || true") == "ok"
