# Like apt/install.sh. Excludes are only switched off for this command, and version locks follow the packages.
# Source: dnf(8), "Install Command": an exact version is installed whether it is newer or older.
# `despite_others` runs dnf without holds, and only needs the Kubernetes repositories to be reachable.
. ./at_exit.sh
. ./cluster/facts/dnf/sources.sh
. ./cluster/facts/dnf/locks.sh
hold_again() { relock kubeadm kubelet kubectl cri-tools kubernetes-cni; }
# The cache has what was prefetched. Without it, dnf may read the lists of all repositories while the node is drained.
change() (
  set -f
  cached=--cacheonly; ! is_dnf5 || cached=--setopt=cacheonly=metadata  # a key may have to be fetched
  after_rpm_lock despite_others -y "$cached" "$@" > /dev/null 2>&1 && exit
  output=$(after_rpm_lock despite_others -y --refresh "$@"); rc=$?
  echo "$output" | without_credentials; exit "$rc"
)
install_packages() {
  # The first two arguments are only for apt. The rest are packages, with optional versions as `NAME=VERSION`.
  shift 2
  find_dnf_sources
  at_exit hold_again
  umask 022
  forget_duplicates kubeadm kubelet kubectl cri-tools kubernetes-cni || exit
  change install $(rpm_names "$@") || exit
  # An installation that was interrupted may have replaced a binary while rpm's database still has the other version.
  for package; do
    case $package in kube*=*) ;; *) continue ;; esac
    # A 5 in the third column means that the file's digest differs.
    ! rpm --verify --nodeps --noscripts "${package%%=*}" | grep -q -E '^(..5|missing).*/bin/' ||
      change reinstall "${package%%=*}" || exit
    find "$(dnf_cache)/" -name "$(rpm -q "${package%%=*}").rpm" -delete
  done
}
