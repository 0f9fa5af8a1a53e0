"""A `ShellHost` with the static pods of a control plane node, etcd's data, and a kubelet that takes no time."""

import shutil

from orchestrator.cluster.client import NodeHosts, WriteClient
from orchestrator.cluster.facts.kubeadm import STATIC_PODS
from orchestrator.kube.model import Node
from tests.fakes.matrix import WHOLE
from tests.fakes.shellhost import MACHINE, PID_MAX, ShellHost
from tests.fakes.sink import Recorder
from tests.fakes.time import FakeClock

MANIFEST = """apiVersion: v1
kind: Pod
metadata:
  name: etcd
spec:
  containers:
  - command:
    - etcd
    - --advertise-client-urls=https://198.18.0.1:2379
    - --data-dir={data}
    - --wal=x{data}
    image: registry.k8s.io/etcd:3.6.8-0
    livenessProbe:
      httpGet:
        path: /livez
    volumeMounts:
    - mountPath: {data}
      name: etcd-data
    - mountPath: {pki}/etcd
      name: etcd-certs
  volumes:
  - hostPath:
      path: {pki}/etcd
      type: DirectoryOrCreate
    name: etcd-certs
  - hostPath:
      path: {data}
      type: DirectoryOrCreate
    name: etcd-data
status: {{}}
"""
DATA = "/var/lib/etcd"
#: More calls than any script makes.
MAX_CALLS = 60
#: Starts the static pods that have a manifest, and stops the others. It acts before each command, and while a script
#: sleeps. While it is stopped, processes keep running. A test can keep a pod from starting with the program `/starts`.
_KUBELET = f"""#!/bin/sh
PATH={MACHINE}/bin process={PID_MAX + 100}
[ ! -e /run/halted ] || exit 0
for name in {" ".join(STATIC_PODS)}; do
  process=$((process + 1)) place=/proc/$process
  if [ ! -f /etc/kubernetes/manifests/$name.yaml ]; then
    [ ! -e $place ] || [ -e $place/stubborn ] || rm -r $place
  elif [ ! -e $place ] && {{ [ ! -x /starts ] || /starts $name; }}; then
    mkdir $place; ln -s /usr/local/bin/$name $place/exe; ln -s / $place/root
    echo 0::/kubepods/burstable/pod{"0" * 32}/1 > $place/cgroup
  fi
done
"""
_SYSTEMCTL = """
case $1 in
  is-active) [ ! -e /run/halted ] ;;
  stop) : > /run/halted ;;
  start) PATH=MACHINE/bin rm -f /run/halted; /kubelet ;;
  restart) PATH=MACHINE/bin rm -f /run/backs-off; /kubelet ;;
esac
""".replace("MACHINE", MACHINE)
#: Arguments: snapshot restore FILE --data-dir DIRECTORY …
ETCDUTL = """
[ ! -e "$5" ] || exit 1
mkdir -p "$5/member/snap"
[ ! -e /run/corrupt ] || { echo "snapshot file is corrupt" >&2; exit 1; }
cat "$3" > "$5/member/snap/db"
"""


class ControlPlaneHost(ShellHost):
    """The host `cp-1` in `directory`. With `mount`, etcd's data directory is a mount point.

    Attributes:
        data: etcd's data directory, as this machine sees it. So is `manifests`.
        manifest: The text of etcd's manifest.
        kept: The directory in which the program keeps files on the operator's machine.
        writer: What actions receive to work on the host.
    """

    def __init__(self, directory, *, mount=False):
        super().__init__(directory / "host", "sync", "journalctl")
        self._directory = directory
        self.data, self.manifests = self.path(DATA), self.path("/etc/kubernetes/manifests")
        self.write(f"{DATA}/member/snap/db", "old")
        self.data.chmod(0o700)
        self.manifest = MANIFEST.format(data=DATA, pki="/etc/kubernetes/pki")
        for name in STATIC_PODS:
            self.write(f"/etc/kubernetes/manifests/{name}.yaml", self.manifest if name == "etcd" else name, 0o600)
        self.write("/kubelet", _KUBELET, 0o755)
        self.write("/usr/bin/sleep", _KUBELET, 0o755)
        self.program("systemctl", _SYSTEMCTL)
        self.program("mountpoint", "true" if mount else "false")
        self.kept = directory / "kept"
        machines = NodeHosts(lambda node: self.machine(node.name), FakeClock(), self.kept)
        machines.add_nodes([Node("cp-1", "", "", unschedulable=False, ready=True)])
        self.writer = WriteClient(None, FakeClock(), Recorder(), machines=machines)

    def enter(self, argv):
        return super().enter(["/bin/sh", "-c", '/kubelet; exec "$@"', "sh", *argv])

    def bring_etcdutl(self, plan):
        """Put etcdutl where an earlier step would have left it."""
        self.program(f"/var/lib/orchestrator/{plan}/etcdutl", ETCDUTL)

    def stubborn(self, name):
        """Make the process of a static pod run until it is killed."""
        self.do("true")
        self.write(f"/proc/{PID_MAX + 101 + STATIC_PODS.index(name)}/stubborn")

    @property
    def told(self):
        """The commands that changed a unit."""
        commands = [line.removeprefix("systemctl ") for line in self.calls("systemctl")]
        return [command for command in commands if not command.startswith(("is-active", "show", "list-units"))]

    def backs_off(self, name):
        """The kubelet starts nothing until it is restarted, and logs that for this pod."""
        self.write("/run/backs-off", f'err="back-off 2m40s restarting failed container={name} pod={name}-cp-1"\n')
        self.program("journalctl", "cat /run/backs-off")
        self.write("/starts", "#!/bin/sh\n[ ! -e /run/backs-off ]\n", 0o755)

    def spoil(self):
        """Make etcdutl fail on the snapshot."""
        self.write("/run/corrupt")

    def again_and_again(self):
        """Yield all or some call numbers to kill at. The host is reset to its current state before each."""
        saved = self._directory.with_name(f"{self._directory.name}-saved")
        shutil.copytree(self._directory, saved, symlinks=True)
        for call in range(1, MAX_CALLS, 1 if WHOLE else 4):
            shutil.rmtree(self._directory)
            shutil.copytree(saved, self._directory, symlinks=True)
            yield call
