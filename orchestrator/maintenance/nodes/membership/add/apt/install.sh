# On a host with apt, install the container runtime, and Kubernetes if there is a version. Then run a command.
# `$added` is the directory where the plan records its changes to this host. `sync_notes` flushes it to disk. `$cluster`
# has the settings that were copied from a control plane node. `put SOURCE TARGET` installs a file, and keeps the
# original for an undo. `repair` finishes an interrupted dpkg run.
# Parameters: plan version
. ./maintenance/kubeadm/packages/apt/update.sh
. ./maintenance/nodes/membership/add/machine.sh
. ./maintenance/nodes/updates/os_family.sh
. ./maintenance/kubeadm/packages/apt/install.sh
set -eu; umask 022
use_addition "$1"; shift
version=$1; shift
# `offers PACKAGE VERSION` succeeds if apt has such a version. VERSION may end with `*`.
offers() { apt-cache madison "$1" | cut -d '|' -f 2 | tr -d ' ' | grep -q -E "^${2%\*}"; }
# `use_cluster_source NAME` installs the cluster's apt sources of that name. The host keeps its trusted keys.
use_cluster_source() {
  for key in "$cluster"/keys/etc/apt/trusted.gpg "$cluster"/keys/etc/apt/trusted.gpg.d/*; do
    [ ! -e "${key#"$cluster/keys"}" ] || rm -f -- "$key"
  done
  put_all "$cluster/keys"
  for file in "$cluster/$1/$1".*; do [ ! -e "$file" ] || put "$file" "/etc/apt/sources.list.d/${file##*/}"; done
}
install_for_node() (
  export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1 APT_LISTBUGS_FRONTEND=none
  repair
  update || true  # the installation reports what is missing
  # The sources come from a control plane node, so replace its architecture with this host's.
  read -r id arch codename < "$cluster/system"
  sed -i -E "s#(arch=|^Architectures:.*)\b$arch\b#\1$(dpkg --print-architecture)#" "$cluster"/kubernetes/* \
    "$cluster"/containerd/* 2> /dev/null || true
  [ -z "$version" ] || offers kubeadm "$version" || { use_cluster_source kubernetes; update; }
  runtime=
  if ! command -v containerd > /dev/null; then
    runtime=$(cat "$cluster/runtime")
    if [ -n "$runtime" ] && ! offers "$runtime" '*'; then
      # Docker's repository, and copies of it, have a path for each distribution, and a suite for each release.
      host_release=$(. /etc/os-release; echo "$ID ${VERSION_CODENAME:-}")
      sed -i -E "s#/$id([/ ]|\$)#/${host_release% *}\1#g; s#\b${codename:-none}\b#${host_release#* }#g" "$cluster"/containerd/* ||
        true
      use_cluster_source containerd
      update || true
      offers "$runtime" '*' || { rm -f -- /etc/apt/sources.list.d/containerd.*; runtime=containerd; }
    fi
    runtime=${runtime:-containerd}
  fi
  # From here on, the arguments are the packages to install.
  set -- $runtime iptables
  if [ -n "$version" ]; then
    set -- $runtime "kubeadm=$version" "kubelet=$version" "kubectl=$version"
    for package in $(cat "$cluster/plugins"); do ! offers "$package" '*' || set -- "$package" "$@"; done
  fi
  # Source: apt-get(8), `--simulate`: `Inst NAME (NEW …)`, and `Inst NAME [OLD] (NEW …)` for what is there already.
  apt-get install --simulate --allow-change-held-packages "$@" > "$cluster/simulated" 2> /dev/null || true
  offered=$(sed -n 's/^Inst containerd[^ ]* (\([^ ]*\).*/\1/p' "$cluster/simulated")
  if [ -n "$offered" ] && dpkg --compare-versions "$offered" lt 1.6; then
    echo "apt offers containerd $offered, and Kubernetes needs 1.6 or later: add an apt source with a newer one" >&2; exit 6
  fi
  sed -n 's/^Inst \([^ ]*\) (.*/\1/p' "$cluster/simulated" >> "$added/packages"
  # `install_packages` first takes the packages to hold, and the source files to update: none.
  set -- "${version:+kubeadm kubelet kubectl}" "" "$@"
  sync_notes; set +e
  # From here on, packages are held again whatever happens.
  install_packages "$@"
)
if [ "$(os_family)" = apt ] && needs_packages "$version"; then install_for_node; fi
exec "$@"
