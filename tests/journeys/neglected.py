"""What a cluster that was installed in 2022 and then left alone has on its hosts."""

import tempfile

from lab import debs
from lab.processes import run
from tests.lab.upgrading import LIST

LEGACY_SOURCE = "deb https://apt.kubernetes.io/ kubernetes-xenial main"
DROP_IN = "/etc/systemd/system/kubelet.service.d/10-kubeadm.conf"
FLAGS_FILE = "/var/lib/kubelet/kubeadm-flags.env"
#: kubeadm 1.24 writes the first one itself. Kubelet 1.27 rejects it, and 1.26 rejects the second.
DEAD_FLAGS = ("--container-runtime=remote", "--logtostderr=true")
SOCKET_ANNOTATION = "kubeadm.alpha.kubernetes.io/cri-socket"
DOCKERSHIM = "/var/run/dockershim.sock"
#: What `leftovers` looks for.
TRAITS = {LEGACY_SOURCE, "-00\n", *DEAD_FLAGS, '"sandboxImage": "k8s.gcr.io/', DOCKERSHIM}
#: Repacks the installed packages as the legacy repository had them: revision 00, and the drop-in as a conffile in /etc.
_LEGACY_PACKAGES = rf"""
cd "$(mktemp -d -p /var/tmp)"
apt-get download -q kubeadm kubectl kubelet cri-tools
for deb in *.deb; do dpkg-deb --raw-extract "$deb" "${{deb%%_*}}"; rm "$deb"; done
sed -i '/^Version:/s/-1\.1$/-00/' */DEBIAN/control
install -D -m 644 kubeadm/usr/lib/systemd/system/kubelet.service.d/10-kubeadm.conf kubeadm{DROP_IN}
rm -r kubeadm/usr/lib
echo {DROP_IN} > kubeadm/DEBIAN/conffiles
for name in *; do dpkg-deb -Znone --build "$name"; done
dpkg --install *.deb
apt-mark hold kubeadm kubectl kubelet
rm -r "$PWD"
"""
#: The first line makes sure that apt's requests to the dead repository stay on the node.
_LEGACY_REPOSITORY = rf"""
grep -q '^127\.0\.0\.1\sapt\.kubernetes\.io$' /etc/hosts
echo '{LEGACY_SOURCE}' > {LIST}
rm /etc/apt/keyrings/{debs.KEYRING} /var/lib/apt/lists/*core*
"""
#: The kubelet is not restarted for it: 1.24 would then mark its pods as not Ready for a moment.
_LEFTOVER_FLAG = f"""sed -i 's/ARGS="/&{DEAD_FLAGS[1]} /' {FLAGS_FILE}\nsystemctl daemon-reload\n"""


def neglect(site):
    """Give every node the legacy packages, their dead repository and a leftover flag, and a worker a stale socket."""
    for node in site.nodes:
        site.access.ssh(node, _LEGACY_PACKAGES + _LEGACY_REPOSITORY + _LEFTOVER_FLAG)
    site.real.kubectl("annotate", "--overwrite", "node", site.workers[0], f"{SOCKET_ANNOTATION}={DOCKERSHIM}")


def leftovers(site, node):
    """Return the traits of an old node that this one has."""
    script = f"""
    cat /etc/apt/sources.list.d/*.list | grep -v '^#'
    dpkg-query -W kubeadm kubectl kubelet
    ps -ww -o args= -C kubelet
    cat {FLAGS_FILE}
    crictl info | grep sandboxImage
    """
    found = site.access.ssh(node, script) + site.real.node(node)["metadata"]["annotations"].get(SOCKET_ANNOTATION, "")
    return {trait for trait in TRAITS if trait in found}


def new_key():
    """Return the fingerprint of the key that signs the lab's repositories."""
    with tempfile.TemporaryDirectory() as home:
        listing = run(["gpg", "--homedir", home, "--with-colons", "--show-keys", f"{debs.signing_key()}/Release.key"])
    return next(line.split(":")[9] for line in listing.splitlines() if line.startswith("fpr:"))
