"""What kubeadm writes on a simulated host, and the manual edits that it overwrites unless patches repeat them."""

import copy
import io
import json
import tarfile

import yaml

from orchestrator.maintenance.edits import patches, queries
from orchestrator.maintenance.edits.steps import SAVE_PATCHES
from tests.fakes.services import section
from tests.fakes.site_parts import HostPart

KUBELET_CONFIGURATION = {"kind": "KubeletConfiguration", "cgroupDriver": "systemd"}
_PATCH_TARGETS = {"coredns": "corednsdeployment"}  # this kubeadm cannot patch kube-proxy


def kubeadms_addon(name, version):
    container = {"name": name, "image": f"registry.k8s.io/{name}:v{version}"}
    template = {"spec": {"containers": [container], "nodeSelector": {"kubernetes.io/os": "linux"}}}
    kind = "Deployment" if name == "coredns" else "DaemonSet"
    fields = {"f:spec": {"f:template": {"f:spec": {"f:containers": {f'k:{{"name":"{name}"}}': {"f:image": {}}}}}}}
    metadata = {"name": name, "managedFields": [{"manager": "kubeadm", "fieldsV1": fields}]}
    return {"kind": kind, "metadata": metadata, "spec": {"template": template}}


def _unpack(content):
    with tarfile.open(fileobj=io.BytesIO(content)) as tar:
        return {entry.name: tar.extractfile(entry).read().decode() for entry in tar}


def _patched(target, document, files):
    """Only JSON patches are simulated."""
    for name in sorted(files):
        if name.startswith(_PATCH_TARGETS.get(target, target)) and target != "kube-proxy":
            document = patches.apply_json_patch(document, yaml.safe_load(files[name]))
    return document


def _command(pod):
    return pod["spec"]["containers"][0]["command"]


class EditsOnHost(HostPart):
    """A host's manual edits, and its kubeadm's patches.

    Attributes:
        flags: Component -> flags that its manifest has in addition to kubeadm's.
        kubelet: Settings that its kubelet has in addition to the cluster's.
        ignores_patches: Its kubeadm shows the effect of patches in a dry run, but does not apply them.
        rejects: Gets the patches, and returns whether its kubeadm fails.
        etcd_variables: The `extraEnvs` of etcd in kubeadm's configuration.
        directories: Those that patches were saved in, which may be empty.
    """

    def __init__(self, machine):
        super().__init__(machine)
        self.flags, self.kubelet = {}, {}
        self.ignores_patches = False
        self.rejects = lambda _: False
        self.etcd_variables, self.directories = {}, set()

    def answers(self):
        return {
            queries.READ_FILES: self._read_files,
            queries.READ_ADDONS: self._read_addons,
            queries.RENDER: self._render,
            queries.DRY_RUN: lambda *_, stdin: section("object", text=stdin.read_text()),
        }

    def commands(self):
        return {SAVE_PATCHES: self.save_patches}

    def save_patches(self, directory, stdin):
        self.directories.add(directory)
        others = {path: text for path, text in self.machine.files.items() if not path.startswith(f"{directory}/")}
        self.machine.files = others | {f"{directory}/{name}": text.encode() for name, text in _unpack(stdin).items()}

    # ---- what `kubeadm upgrade` does, given its arguments -----------------------------------------------------------

    def rewrite_manifest(self, name, version, arguments):
        pod = self._kubeadms_pod(name, version)
        self.flags[name] = tuple(_command(_patched(name, pod, self._patches(arguments)))[len(_command(pod)) :])

    def rewrite_kubelet(self, arguments):
        self.kubelet = patches.patched_kubelet({}, self._patches(arguments))

    def rewrite_addons(self, version, arguments):
        files = self._patches(arguments)
        for name, addon in self.site.edited_addons.items():
            addon["spec"] = _patched(name, kubeadms_addon(name, version), files)["spec"]

    def _patches(self, arguments):
        directories = [word.removeprefix("--patches=") for word in arguments if word.startswith("--patches=")]
        prefix = f"{directories[-1]}/" if directories and not self.ignores_patches else None
        files = self.machine.files.items()
        return {path.removeprefix(prefix): text.decode() for path, text in files if prefix and path.startswith(prefix)}

    def _kubeadms_pod(self, name, version):
        pod = yaml.safe_load(self.machine.manifest(name, version))
        _command(pod)[:] = [word for word in _command(pod) if word not in self.flags.get(name, ())]
        if name == "etcd" and self.etcd_variables:
            pod["spec"]["containers"][0]["env"] = [{"name": n, "value": v} for n, v in self.etcd_variables.items()]
        return pod

    # ---- queries ----------------------------------------------------------------------------------------------------

    def _read_files(self, *paths):
        machine = self.machine
        files = {path: text.decode() for path, text in machine.files.items() if path.endswith((".yaml", ".json"))}
        files |= {f"/etc/kubernetes/manifests/{name}.yaml": machine.manifest(name) for name in machine.manifests}
        if self.etcd_variables:
            files["/etc/kubernetes/manifests/etcd.yaml"] = json.dumps(self._kubeadms_pod("etcd", None))
        files[queries.KUBELET_CONFIG] = yaml.safe_dump(KUBELET_CONFIGURATION | self.kubelet)
        parts = []
        for wanted in paths:
            found = [path for path in files if f"{path}/".startswith(f"{wanted}/")]
            parts += [section("file", text=f"{path}\n{files[path]}".rstrip("\n")) for path in found]
            parts += [] if found or wanted in self.directories else [section("missing", wanted)]
        return "".join(parts)

    def _read_addons(self):
        addons = {name: kubeadms_addon(name, self.site.addons) for name in ("coredns", "kube-proxy")}
        addons |= self.site.edited_addons
        return "".join(section("addon", name, text=json.dumps(addon)) for name, addon in addons.items())

    def _render(self, *targets, stdin):
        inputs = _unpack(stdin.read_bytes())
        files = {name.removeprefix("patches/"): text for name, text in inputs.items() if name.startswith("patches/")}
        if self.rejects(files):
            return section("failed", targets[0], text="error execution phase")
        version = self.machine.packages["kubeadm"].version
        parts = []
        for name in (target for target in targets if target in ("coredns", "kube-proxy")):
            addon = _patched(name, kubeadms_addon(name, version), files)
            parts.append(section("addon", name, text=f"---{yaml.safe_dump(addon)}"))
        for name, running in self.machine.manifests.items():
            if ("etcd" if name == "etcd" else "control-plane") in targets:
                pod = _patched(name, self._kubeadms_pod(name, running), files)
                parts.append(section("manifest", f"written/{name}.yaml", text=json.dumps(pod)))
        return "".join(parts)


def edit_addon(site, name, **selector):
    """Add to an addon's node selector, as `kubectl patch` does."""
    addon = copy.deepcopy(site.edited_addons.get(name) or kubeadms_addon(name, site.addons))
    addon["spec"]["template"]["spec"]["nodeSelector"] |= selector
    fields = {"f:spec": {"f:template": {"f:spec": {"f:nodeSelector": {}}}}}
    addon["metadata"]["managedFields"] = [{"manager": "kubectl-patch", "fieldsV1": fields}]
    site.edited_addons[name] = addon


SERVER_FLAGS = ("--encryption-provider-config=/etc/enc.yaml", "--audit-log-path=/var/log/audit.log")


def edit_by_hand(site):
    """Edit every API server, the kubelet of node-1, and CoreDNS."""
    for machine in site.planes():
        machine.edits.flags["kube-apiserver"] = SERVER_FLAGS
    site.machines["node-1"].edits.kubelet = {"maxPods": 200}
    edit_addon(site, "coredns", role="infra")


def has_edits(site):
    return (
        all(machine.edits.flags["kube-apiserver"] == SERVER_FLAGS for machine in site.planes())
        and site.machines["node-1"].edits.kubelet == {"maxPods": 200}
        and "role" in site.edited_addons["coredns"]["spec"]["template"]["spec"]["nodeSelector"]
    )
