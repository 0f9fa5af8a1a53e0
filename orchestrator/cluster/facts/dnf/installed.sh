# `from_dnf` succeeds if the host has a Kubernetes dnf repository or package. `installed_by_dnf` then prints the
# packages, and the repositories that `find_dnf_sources` has left in `$known`.
# Packages are described as dpkg describes them. One that rpm has in two versions is half installed.
. ./cluster/facts/frame.sh
. ./cluster/facts/minors.sh
. ./cluster/facts/dnf/dnf.sh
. ./cluster/facts/dnf/locks.sh
. ./cluster/facts/dnf/sources.sh
from_dnf() {
  command -v dnf > /dev/null && [ ! -e /run/ostree-booted ] || return
  find_dnf_sources
  case $known in @@source*) return 0 ;; esac
  rpm -q --quiet kubelet || rpm -q --quiet kubeadm
}
installed_by_dnf() (
  excluded="$(setting 'exclude(pkgs)?') $(sed -n 's/^exclude\(pkgs\)\? *=//p' /etc/dnf/dnf.conf 2> /dev/null | tr , ' ')"
  set -f
  for name in kubeadm kubelet kubectl cri-tools kubernetes-cni; do
    versions=$(rpm -q --qf '%{VERSION}-%{RELEASE}\n' "$name" 2> /dev/null) || continue
    wanted=install state=installed
    # shellcheck disable=SC2254 # patterns, as for dnf
    for pattern in $excluded; do case $name in $pattern) wanted=hold ;; esac; done
    if locked "$name"; then wanted=hold; fi
    [ "$(echo "$versions" | wc -l)" = 1 ] || state=half-installed
    heading installed; printf '%s\t%s\t%s ok %s\n' "$name" "$(echo "$versions" | sort -V | tail -n 1)" "$wanted" "$state" | body
  done
  printf '%s\n' "$known"
)
