# `from_apt` succeeds if the host has a Kubernetes apt repository or package. `installed_by_apt` then prints the
# packages, and the repositories that `find_apt_sources` has left in `$known`.
. ./cluster/facts/frame.sh
. ./cluster/facts/apt/audit.sh
. ./cluster/facts/minors.sh
. ./cluster/facts/apt/sources.sh
from_apt() {
  command -v apt-get > /dev/null || return
  find_apt_sources
  case $known in @@source*) return 0 ;; esac
  dpkg-query -W -f='${Status}\n' kubeadm kubelet 2> /dev/null | grep -q -v -E '(not-installed|config-files)$'
}
installed_by_apt() {
  ask installed dpkg-query -W -f='${Package}\t${Version}\t${Status}\n' kubeadm kubelet kubectl cri-tools kubernetes-cni
  ask half-installed audit
  printf '%s\n' "$known"
}
