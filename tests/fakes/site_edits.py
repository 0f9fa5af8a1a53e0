"""What kubeadm writes on a simulated host, and the manual edits that it overwrites unless patches repeat them."""

import copy
import io
import json
import tarfile

import yaml

from orchestrator.commands.upgrade.rollback import kubelet_steps
from orchestrator.formats.yaml_loader import SAFE_LOADER
from orchestrator.maintenance.kubeadm.edits import comparison_steps, objects, patches, put_back_steps, queries
from orchestrator.maintenance.kubeadm.edits.steps import SAVE_PATCHES
from tests.fakes.services import section
from tests.fakes.site_parts import HostPart, ScriptFailed

ENDPOINT = "https://api.example.org:6443"
KUBELET_CONFIGURATION = {"kind": "KubeletConfiguration", "cgroupDriver": "systemd"}
_ADDONS = ("coredns", "kube-proxy")
_PATCH_TARGETS = {"coredns": "corednsdeployment"}  # this kubeadm cannot patch kube-proxy


def kubeadms_addon(name, version):
    container = {"name": name, "image": f"registry.k8s.io/{name}:v{version}"}
    template = {"spec": {"containers": [container], "nodeSelector": {"kubernetes.io/os": "linux"}}}
    kind = "Deployment" if name == "coredns" else "DaemonSet"
    fields = {"f:spec": {"f:template": {"f:spec": {"f:containers": {f'k:{{"name":"{name}"}}': {"f:image": {}}}}}}}
    metadata = {"name": name, "managedFields": [{"manager": "kubeadm", "fieldsV1": fields}]}
    return {"kind": kind, "metadata": metadata, "spec": {"template": template}}


def kubeadms_objects(addon, server=ENDPOINT):
    """Return some of the objects that come with an addon."""
    if addon == "coredns":
        spec = {"type": "ClusterIP", "ports": [{"name": "dns", "port": 53}]}
        return [{"kind": "Service", "metadata": {"name": "kube-dns"}, "spec": spec}]
    kubeconfig = yaml.safe_dump({"clusters": [{"name": "default", "cluster": {"server": server}}]})
    data = {"config.conf": "mode: iptables", "kubeconfig.conf": kubeconfig}
    return [{"kind": "ConfigMap", "metadata": {"name": "kube-proxy"}, "data": data}]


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
        edited_units: The packages' systemd files that were edited, and have no copy in /etc.
        kubelet_flags: Those in kubeadm-flags.env.
        reads_objects: Its kubectl works.
    """

    def __init__(self, machine):
        super().__init__(machine)
        self.flags, self.kubelet = {}, {}
        self.ignores_patches = False
        self.rejects = lambda _: False
        self.etcd_variables, self.directories = {}, set()
        self.edited_units, self.kubelet_flags = [], []
        self.reads_objects = True
        self._copies = {}  # directory -> the kubelet's configuration in it

    def answers(self):
        return {
            queries.READ_FILES: self._read_files,
            queries.READ_OBJECTS: self._read_objects,
            queries.READ_HOST_SETTINGS: self._read_host_settings,
            queries.RENDER: self._render,
            kubelet_steps.COMPARE_FILES: self._compare_files,
            queries.DRY_RUN: lambda *_, stdin: section("object", text=stdin.read_text()),
        }

    def commands(self):
        return {
            SAVE_PATCHES: self.save_patches,
            comparison_steps.SAVE_ORIGINALS: self.save_originals,
            put_back_steps.OVERRIDE_UNITS: self.override_units,
            put_back_steps.WRITE_OBJECTS: self.write_objects,
            kubelet_steps.RESTORE_FILES: self.restore_files,
        }

    def save_originals(self, directory, pki, stdin):
        self.machine.files |= {f"{directory}/{name}": text.encode() for name, text in _unpack(stdin).items()}
        self._copies[f"{directory}/files"] = self._kubelet_config()

    def _kubelet_config(self):
        return self.machine.settings, dict(self.kubelet)

    def _compare_files(self, copies, *_files):
        current = self._kubelet_config()
        return "" if self._copies.get(copies, current) == current else queries.KUBELET_CONFIG

    def restore_files(self, copies, replaced, files, stdin):
        self._copies.setdefault(replaced, self._kubelet_config())
        self.machine.settings, self.kubelet = self._copies[copies]

    def override_units(self, files, stdin):
        self.edited_units = [file for file in self.edited_units if file not in files]
        self.machine.files |= {f"/etc/systemd/{file.partition('/systemd/')[2]}": b"edited" for file in files}

    def write_objects(self, verb, stdin):
        document = json.loads(stdin)
        target = objects.target_of(document)
        if target == objects.PROXY_CONFIG_MAP:
            [cluster] = yaml.safe_load(document["data"]["kubeconfig.conf"])["clusters"]
            for machine in self.site.machines.values():
                machine.proxy_server = cluster["cluster"]["server"]
            return
        if target == "kube-proxy" and "restartedAt" in stdin.decode():
            if error := self.machine.faults.get("proxy_restart"):
                raise ScriptFailed(error)
            self.machine.proxy_restarts += 1
        self.site.edited_addons[target] = document if verb == "replace" else {}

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

    def rewrite_rbac(self):
        """The first control plane node does this, whereas the last one rewrites the addons."""
        for target in objects.kubeadm_rbac():
            self.site.edited_addons.pop(target, None)

    def rewrite_addons(self, version, arguments):
        files = self._patches(arguments)
        for name, addon in list(self.site.edited_addons.items()):
            if name in _ADDONS:
                addon["spec"] = _patched(name, kubeadms_addon(name, version), files)["spec"]
            elif name not in objects.kubeadm_rbac():
                del self.site.edited_addons[name]

    def _patches(self, arguments):
        directories = [word.removeprefix("--patches=") for word in arguments if word.startswith("--patches=")]
        prefix = f"{directories[-1]}/" if directories and not self.ignores_patches else None
        files = self.machine.files.items()
        return {path.removeprefix(prefix): text.decode() for path, text in files if prefix and path.startswith(prefix)}

    def _kubeadms_pod(self, name, version):
        pod = yaml.load(self.machine.manifest(name, version), SAFE_LOADER)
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
        if written := machine.files.pop(queries.KUBELET_CONFIG, None):
            self.kubelet = {
                key: value for key, value in yaml.safe_load(written).items() if key not in KUBELET_CONFIGURATION
            }
        files[queries.KUBELET_CONFIG] = yaml.safe_dump(KUBELET_CONFIGURATION | self.kubelet)
        parts = []
        for wanted in paths:
            found = [path for path in files if f"{path}/".startswith(f"{wanted}/")]
            parts += [section("file", text=f"{path}\n{files[path]}".rstrip("\n")) for path in found]
            parts += [] if found or wanted in (*self.directories, *machine.files) else [section("missing", wanted)]
        return "".join(parts)

    def _read_objects(self, _namespace, *references):
        if not self.reads_objects:
            return ""
        listed = [kubeadms_addon(name, self.site.addons) for name in _ADDONS]
        listed += [each for name in _ADDONS for each in kubeadms_objects(name, self.machine.proxy_server)]
        found = {objects.target_of(each): each for each in listed} | objects.kubeadm_rbac() | self.site.edited_addons
        items = [each for target, each in found.items() if each and objects.reference_of(target) in references]
        return section("objects", text=json.dumps({"kind": "List", "items": items}))

    def _read_host_settings(self):
        flags = section("flags", text=f'KUBELET_KUBEADM_ARGS="{" ".join(self.kubelet_flags)}"')
        return flags + "".join(section("edited", file, text="0123  -") for file in self.edited_units)

    def _render(self, *targets, stdin):
        inputs = _unpack(stdin.read_bytes())
        files = {name.removeprefix("patches/"): text for name, text in inputs.items() if name.startswith("patches/")}
        if self.rejects(files):
            return section("failed", targets[0], text="error execution phase")
        version = self.machine.packages["kubeadm"].version
        parts = []
        for name in (target for target in targets if target in _ADDONS):
            addon = _patched(name, kubeadms_addon(name, version), files)
            parts.append(
                section("addon", name, text=yaml.safe_dump_all([addon, *kubeadms_objects(name)], explicit_start=True))
            )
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
