"""Helpers for journeys in which control plane nodes lose their disks."""

#: Leaves a machine as its installer does: with packages, images and a container runtime. The lab's CNI configuration
#: stays, because no DaemonSet would write it again. So does an empty disk for etcd.
_ERASE = r"""
systemctl stop kubelet
for task in $(ctr -n k8s.io tasks ls -q); do
  ctr -n k8s.io tasks kill -s KILL "$task" > /dev/null 2>&1 || true
done
rm -rf /etc/kubernetes
cp -a /etc/cni/net.d/10-lab.conflist /root/
kubeadm reset --force > /dev/null 2>&1
rm -rf /var/lib/orchestrator /etc/cni/net.d
find /var/lib/kubelet -mindepth 1 -delete
if mountpoint -q /var/lib/etcd; then
  find /var/lib/etcd -mindepth 1 -delete
  mkdir /var/lib/etcd/lost+found
else
  rm -rf /var/lib/etcd
fi
mkdir -p /etc/kubernetes/manifests /etc/cni/net.d
cp -a /root/10-lab.conflist /etc/cni/net.d/
systemctl restart containerd
"""
_BOLT_MAGIC = b"\xed\xda\x0c\xed"


def lose_the_control_plane(journey):
    journey.expect_downtime()
    for host in journey.control_plane_nodes:
        journey.ssh(host, _ERASE)


def rebuild(*hosts):
    """Return the command line."""
    return "orchestrator etcd restore last --from ./backups -i key.txt " + " ".join(f"--onto {host}" for host in hosts)


def unencrypted_files(journey):
    """Return the private keys and etcd databases that the program has left on the operator's machine."""
    files = {path: path.read_bytes() for path in journey.home.rglob("*") if path.is_file()}
    return [path for path, content in files.items() if b"PRIVATE KEY-----" in content or content[16:20] == _BOLT_MAGIC]
