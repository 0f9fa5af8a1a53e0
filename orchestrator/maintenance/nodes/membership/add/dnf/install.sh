# On a host with dnf, install the container runtime, and Kubernetes if there is a version. Then run a command.
# `$cluster` has the settings that were copied from a control plane node. `put SOURCE TARGET` installs a file, and keeps
# the original for an undo. `$known` has a line `@@source FILE …` for each file with a Kubernetes repository.
# `despite_others` runs dnf without holds, and only needs the Kubernetes repositories to be reachable. `in_dnf_sources
# MODE MINOR FILE…` finds the Kubernetes entries, and gives them that minor version, if any: `all` prints the whole
# file; `held` prints the file with an added `exclude=`.
# Parameters: plan version
. ./cluster/facts/dnf/sources.sh
. ./maintenance/nodes/membership/add/dnf/note.sh
. ./maintenance/nodes/membership/add/machine.sh
. ./maintenance/nodes/updates/os_family.sh
. ./maintenance/kubeadm/packages/dnf/install.sh
set -eu; umask 022
use_addition "$1"; shift
version=$1; shift
offers() { despite_others -y -q repoquery --available "$1" 2> /dev/null | grep -q "^${1%%-*}"; }
use_cluster_repository() {
  [ -e "$cluster/dnf/$1.repo" ] || return 0
  put_all "$cluster/dnf/keys"
  put "$cluster/dnf/$1.repo" "/etc/yum.repos.d/$1.repo"
}
# `rewrite COMMAND…` replaces each file with a repository of Kubernetes by what the command prints for it.
rewrite() {
  for repo_file in $(echo "$known" | sed -n 's/^@@source \([^ ]*\).*/\1/p'); do
    cp -p -- "$repo_file" "$cluster/repo"; "$@" "$repo_file" > "$cluster/repo"; put "$cluster/repo" "$repo_file"
  done
}
install_rpms() (set +e; install_packages "$@")
install_for_node() (
  find_dnf_sources
  set --
  if [ -n "$version" ]; then
    # The image of a machine may have the repository of an older minor version.
    [ -z "$(repository_ids)" ] || offers "kubeadm-$version" || rewrite in_dnf_sources all "$(echo "$version" | cut -d . -f 1,2)"
    if [ -z "$(repository_ids)" ] || ! offers "kubeadm-$version"; then use_cluster_repository kubernetes; find_dnf_sources; fi
    # Source: "Installing kubeadm": this line holds the packages.
    [ -n "$(setting 'exclude(pkgs)?')" ] || rewrite in_dnf_sources held ""
    set -- "kubeadm=$version" "kubelet=$version" "kubectl=$version"
    for package in $(cat "$cluster/plugins"); do ! offers "$package" || set -- "$@" "$package"; done
  elif ! command -v iptables > /dev/null; then
    set -- iptables
  fi
  if ! command -v containerd > /dev/null; then
    # RHEL and its rebuilds have none, Fedora and Amazon Linux their own.
    runtime=$(cat "$cluster/runtime")
    [ -z "$runtime" ] || offers "$runtime" || use_cluster_repository containerd
    # Take the first of these packages that is available.
    for runtime in $runtime containerd.io containerd ""; do [ -z "$runtime" ] || ! offers "$runtime" || break; done
    [ -n "$runtime" ] || { echo "no repository offers containerd: add one, such as Docker's docker-ce.repo" >&2; exit 6; }
    set -- "$@" "$runtime"
  fi
  # The two empty arguments only matter to apt's `install_packages`.
  record_installed install_rpms "" "" "$@"
)
if [ "$(os_family)" = dnf ] && needs_packages "$version"; then install_for_node; fi
exec "$@"
