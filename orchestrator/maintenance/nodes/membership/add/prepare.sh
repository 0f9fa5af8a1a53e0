# Configure and start the container runtime, after the scripts below have prepared the host and installed packages.
# `version` is in the package manager's syntax, or empty if binaries follow. `release` is the version of those binaries.
# Source: Kubernetes' documentation, "Container Runtimes" and "Installing kubeadm".
# `$added` is the directory where the plan records its changes to this host. `sync_notes` flushes it to disk. `$cluster`
# has the settings that were copied from a control plane node. `$pods` has the static pod manifests. `put SOURCE TARGET`
# installs a file, and keeps the original for an undo.
# Parameters: plan version release?
# Runs after: maintenance/nodes/membership/add/prepare_host.sh
# Runs after: maintenance/nodes/membership/add/apt/install.sh
# Runs after: maintenance/nodes/membership/add/dnf/install.sh
. ./maintenance/nodes/membership/add/machine.sh
. ./maintenance/nodes/membership/add/files/prepare.sh
. ./maintenance/nodes/membership/add/use_containerd_config.sh
set -eu; umask 022
use_addition "$1"; shift
version=$1 release=${2:-}
if [ -z "$version" ]; then prepare_for_binaries "$release"; fi
# A containerd that is older than the settings ignores them (1.6), or does not start with them. A package may bring
# settings that switch CRI off, so a file is always written.
# Source: containerd, `docs/ops.md`; Kubernetes' documentation, "Container Runtimes"; seen with 1.6.20 and 1.7.24.
config_version() { sed -n 's/^version *= *\([0-9]*\).*/\1/p'; }
containerd_accepts() {
  supported=$(containerd config default | config_version) required=$(config_version < "$1")
  [ "${required:-1}" -le "${supported:-1}" ] && containerd --config "$1" config dump > /dev/null 2>&1
}
[ -e "$cluster/config.toml" ] && containerd_accepts "$cluster/config.toml" || mv -f -- "$cluster/plain.toml" "$cluster/config.toml"
put "$cluster/config.toml" /etc/containerd/config.toml
# After the packages, which may bring the directory. A run of an earlier release has not collected the links.
[ ! -e "$cluster/plugin-links" ] || while read -r link target; do
  if [ -e "$link" ] || [ -L "$link" ]; then continue; fi
  mkdir -p -- "$target"; ln -s -f -n -- "$target" "$cluster/link"; put "$cluster/link" "$link"
done < "$cluster/plugin-links"
mkdir -p "$pods"
systemctl daemon-reload
use_containerd_config
systemctl enable --quiet containerd kubelet
systemctl restart containerd
attempts=0
until ctr plugins ls 2> /dev/null | grep -q 'grpc\.v1 *cri .*ok'; do
  attempts=$((attempts + 1))
  [ "$attempts" -lt 120 ] || { echo "containerd's CRI plugin is not running: see journalctl -u containerd" >&2; exit 6; }
  sleep 0.5
done
rm -rf -- "$added/cluster" "$added/cluster.tar"
sync_host; : > "$added/prepared"; sync_notes
