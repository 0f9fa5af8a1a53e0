"""A `ShellHost` with the real kubeadm, which can stand in for a cluster's reader and writer."""

from types import SimpleNamespace

import yaml

from lab import programs, versions
from orchestrator.cluster.facts.layout import HostLayout
from orchestrator.maintenance.kubeadm.edits import archive, patches, queries, survey
from orchestrator.maintenance.kubeadm.edits.steps import SAVE_PATCHES
from orchestrator.shell import command_line, invocation
from tests.fakes.shellhost import ShellHost

OLD, NEW = versions.USUAL
NODE, ADDRESS = "cp-1", "198.18.0.11"
MANIFESTS = "/etc/kubernetes/manifests"


class KubeadmHost(ShellHost):
    """A control plane node whose files kubeadm has written, but on which nothing runs."""

    def __init__(self, root):
        super().__init__(root)
        self.configuration = {"apiVersion": "kubeadm.k8s.io/v1beta4", "kind": "ClusterConfiguration"}
        self.install(OLD)

    def install(self, version):
        self.version = version
        self.shared_directories = (*self.shared_directories, programs.node(version).resolve())
        self.path("/usr/bin/kubeadm").unlink(missing_ok=True)
        self.path("/usr/bin/kubeadm").symlink_to(programs.node(version).resolve() / "kubeadm")

    def write_manifests(self, directory=""):
        """Have kubeadm write the static pods, with the same code as in an upgrade."""
        node = {
            "apiVersion": self.configuration["apiVersion"],
            "kind": "InitConfiguration",
            "localAPIEndpoint": {"advertiseAddress": ADDRESS},
            "nodeRegistration": {"name": NODE},
        }
        node |= {"patches": {"directory": directory}} if directory else {}
        cluster = {**self.configuration, "kubernetesVersion": f"v{self.version}"}
        self.write("/root/kubeadm.yaml", yaml.safe_dump_all([cluster, node]))
        self.do("for phase in 'control-plane all' 'etcd local'; do kubeadm init phase $phase --config $1; done",
                "/root/kubeadm.yaml")  # fmt: skip

    def pod(self, name):
        return yaml.safe_load(self.read(f"{MANIFESTS}/{name}.yaml"))

    def edit(self, name, change):
        """Change a manifest. `change` gets the pod and its container."""
        pod = self.pod(name)
        change(SimpleNamespace(pod=pod, spec=pod["spec"], container=pod["spec"]["containers"][0]))
        self.write(f"{MANIFESTS}/{name}.yaml", yaml.safe_dump(pod, sort_keys=False))

    def kubeadm(self, directory=""):
        """Return the program's view of this kubeadm, and of the host's files."""
        files = queries.read_files(self, NODE, directory)
        return survey.kubeadm_of(self, NODE, f"v{self.version}", files), files

    def compare(self, directory=""):
        return survey.compare_static_pods(*self.kubeadm(directory))

    def save(self, files):
        done = self.execute(invocation(SAVE_PATCHES, directory=patches.SAVED_PATCH_DIR), stdin=archive.pack(files))
        assert done.returncode == 0, done.stderr

    # ---- as a ClusterReader -----------------------------------------------------------------------------------------

    def ask(self, _node, query, *words, stdin=None):
        done = self.execute(command_line(query.script, words), stdin=stdin.read_bytes() if stdin else b"")
        assert done.returncode == 0, done.stderr
        return done.stdout.decode()

    def layout(self, _node):
        return HostLayout()

    def kubeadm_configuration(self):
        return yaml.safe_dump(self.configuration)

    def component_configuration(self, _component):
        return ""
