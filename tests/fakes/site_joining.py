"""How a host joins the simulated cluster, and leaves it: `node add`, `node remove`, and machines that replace nodes."""

import hashlib
import json
import posixpath

from orchestrator.maintenance.kubeadm.site.facts import PATHS, is_below
from orchestrator.maintenance.nodes.membership.add import steps as add
from orchestrator.maintenance.nodes.membership.add.facts import CLUSTER, ENDPOINT, KUBELET_FLAGS, MACHINE
from orchestrator.maintenance.nodes.membership.remove import steps as remove
from tests.fakes import scripts
from tests.fakes.joining import BARE, kubeconfig_of
from tests.fakes.services import section
from tests.fakes.site_parts import HostPart


class JoiningOnHost(HostPart):
    """kubeadm's `join` and `reset` on a host, and what a control plane node does for them.

    Attributes:
        progress: How far `node add` got: `own`, `prepared`, `joining` and `joined`.
        clean: The host has no files of a node.
        shared_files: The site's files that are on a network file system.
        files_of_others: What a reset leaves alone, by the name of its section.
        reset_error: Why `kubeadm reset` fails.
        site_files: Path -> content, for the operator's own files. A reset leaves them.
        joined_with: kubeadm's JoinConfiguration. `collected`: the paths that it last packed for a new node.
    """

    def __init__(self, machine):
        super().__init__(machine)
        self.progress, self.clean, self.reset_error = set(), False, ""
        self.site_files, self.joined_with, self.collected = {}, None, []
        self.shared_files, self.files_of_others = [], {}

    def answers(self):
        return {
            MACHINE: self._describe_machine,
            CLUSTER: self._describe_cluster,
            ENDPOINT: lambda *_: section("address", text=self.machine.address) + section("reached"),
            KUBELET_FLAGS: lambda *_: "",
            PATHS: self._describe_paths,
            remove.LEFTOVERS: self._list_left,
            remove.SERVER: lambda: section("server", text=self.site.endpoint) + section("end"),
        }

    def commands(self):
        return {
            add.CLAIM: self.claim,
            add.SETTINGS: self.collect_files,
            add.CERTIFICATES: self.collect_files,
            add.CREATE_TOKEN: self.create_token,
            add.DELETE_TOKEN: self.delete_token,
            add.UNDO: self.uninstall,
            scripts.whole("maintenance/nodes/membership/add/run_kubectl.sh"): self.label,
            remove.STOP_API_SERVER: self.stop_api_server,
            remove.DELETE_FILES: self.delete_files,
            remove.START_KUBELET: self.start_kubelet,
        }

    def jobs(self):
        return {add.PREPARE: self._prepare, add.JOIN: self._join, remove.RESET: self._reset}

    # ---- on a control plane node ------------------------------------------------------------------------------------

    def _describe_cluster(self, token_id, node):
        site = self.site
        facts = {
            "endpoint": kubeconfig_of(site.endpoint),
            "proxy": kubeconfig_of(self.machine.proxy_server),
            "authority": self.machine.files[f"{site.pki.directory}/ca.crt"].decode(),
            "kubelets": "",
        }
        if token_id in site.tokens:
            facts["token"] = f"secret/bootstrap-token-{token_id}"
        if node in site.nodes:
            facts["node"] = node
        return "".join(section(name, text=text) for name, text in facts.items()) + section("end")

    def _describe_paths(self, *paths):
        parts = []
        for path in paths:
            found = {name: text for name, text in self.site_files.items() if is_below(name, path)}
            if found:
                lines = (f"{hashlib.sha256(text).hexdigest()}  {name}" for name, text in found.items())
                parts.append(section("path", path, text="\n".join(lines)))
            if found and path not in found:
                parts.append(section("directory", path, text="\n".join(found)))
            parts += [section("shared", text=name) for name in found if name in self.shared_files]
        return "".join([*parts, section("end")])

    def delete_files(self, files, **_):
        self.site_files = {name: text for name, text in self.site_files.items() if name not in files}

    def collect_files(self, stdin, **_):
        self.collected = stdin.decode().splitlines()
        return b"archive"

    def create_token(self, token_id, delete_node, stdin):
        self.site.tokens[token_id] = stdin.decode().strip()
        self._delete_node(delete_node)

    def delete_token(self, token_id, delete_node, **_):
        self.site.tokens.pop(token_id, None)
        self._delete_node(delete_node)

    def _delete_node(self, name):
        if name in self.site.nodes:
            self.site.remove_node(name)

    def label(self, arguments, **_):
        _label, _overwrite, _node, name, *labels = arguments
        self.site.change_node(name, labels={**self.site.nodes[name].labels, **dict(w.split("=") for w in labels)})

    # ---- joining ----------------------------------------------------------------------------------------------------

    def _describe_machine(self, _plan, *_ports):
        facts = BARE | {"name": self.machine.name, "next_name": self.machine.name}
        parts = [section(name, text=text) for name, text in facts.items()]
        if not self.clean:
            parts.append(section("occupied", remove.KUBELET_KUBECONFIG))
        return "".join([*parts, *map(section, sorted(self.progress)), section("end")])

    def claim(self, **_):
        self.progress.add("own")

    def _prepare(self, version, **_):
        yield 20.0
        self.machine.install_kubernetes(version.removesuffix("-*"))
        self.progress.add("prepared")

    def _join(self, job, plan):
        settings = json.loads(self.machine.files.pop(f"/run/orchestrator-{plan}/join.yaml"))
        self.progress.add("joining")
        yield 5.0
        token_id, _, secret = settings["discovery"]["bootstrapToken"]["token"].partition(".")
        if self.site.tokens.get(token_id) != secret:
            job.say("error execution phase preflight: couldn't validate the identity of the API Server", error=True)
            return 1
        self.clean, self.joined_with = False, settings
        for path in [path for path in self.machine.files if path.startswith(f"/run/orchestrator-{plan}/pods/")]:
            self.machine.files[f"/etc/kubernetes/manifests/{posixpath.basename(path)}"] = self.machine.files.pop(path)
        self.site.register(self.machine, plane="controlPlane" in settings)
        for name, version in self.machine.manifests.items() if "patches" in settings else ():
            self.machine.edits.rewrite_manifest(name, version, [f"--patches={settings['patches']['directory']}"])
        yield 5.0
        self.progress.add("joined")
        return 0

    def uninstall(self, **_):
        self.machine.wipe()

    # ---- leaving ----------------------------------------------------------------------------------------------------

    def _list_left(self):
        machine = self.machine
        left = [] if self.clean else [remove.KUBELET_KUBECONFIG, "/etc/cni/net.d/10-net.conflist", *machine.components]
        parts = [section("left", each) for each in left]
        parts += [section(name, path) for name, path in self.files_of_others.items()]
        if not machine.units.runs("kubelet"):
            parts.append(section("halted"))
        if "kubeadm" in machine.missing_binaries:
            parts.append(section("lacks", "kubeadm"))
        return "".join([*parts, section("end")])

    def stop_api_server(self, **_):
        self.site.rules.api_server_stops_for_a_removal(self.machine)
        self.machine.units.stop("kubelet")
        self.machine.stop_component("kube-apiserver")

    def start_kubelet(self, **_):
        self.machine.units.start("kubelet")

    def _reset(self, job, **_):
        self.site.rules.resets(self.machine)
        yield 2.0
        if self.reset_error:
            job.say(self.reset_error, error=True)
            return 1
        self.machine.manifests, self.machine.components = {}, {}
        yield 3.0
        self.machine.wipe()
        return 0
