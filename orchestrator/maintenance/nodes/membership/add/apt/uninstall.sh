# Remove the packages that the plan has installed.
# `$added` is the directory where the plan records its changes to this host. `repair` finishes an interrupted dpkg run.
. ./maintenance/kubeadm/packages/apt/update.sh
. ./maintenance/nodes/membership/add/paths.sh
uninstall_with_apt() {
  export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1
  repair >&2
  installed=$(sort -u "$added/packages" | while read -r name; do
    ! dpkg-query -W "$name" > /dev/null 2>&1 || echo "$name"
  done)
  apt-mark unhold kubeadm kubelet kubectl > /dev/null 2>&1 || true
  [ -z "$installed" ] || apt-get purge -q -y --allow-change-held-packages -o DPkg::Lock::Timeout=300 \
    -o Dpkg::Use-Pty=0 $installed >&2
}
