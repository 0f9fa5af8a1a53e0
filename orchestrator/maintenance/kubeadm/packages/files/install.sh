# Like apt/install.sh. The binaries are already on the host: `maintenance/kubeadm/packages/staging_steps.py` sent them, or an
# upgrade kept them.
. ./maintenance/kubeadm/packages/files/kind.sh
. ./maintenance/kubeadm/packages/files/switch.sh
# Plain files have no holds and no repository, so `install_packages HELD SOURCES PACKAGE…` ignores the first two.
hold_again() { :; }
install_packages() {
  shift 2
  for wanted; do
    # `kubelet=1.38.0~rc.1-*` has the version `1.38.0-rc.1`.
    version=$(echo "${wanted#*=}" | sed 's/-\*$//; s/~/-/')
    case $wanted in kubeadm=*) update_kind_configuration "$(binary_path_of kubeadm)" "v$version" ;; esac
    switch_program "$(binary_path_of "${wanted%%=*}")" "v$version" || exit
  done
}
