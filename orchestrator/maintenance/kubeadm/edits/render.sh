# Print what kubeadm would write for these targets: `control-plane`, `etcd`, `coredns` or `kube-proxy`.
# Standard input is a tar archive with `configuration.yaml`, and with the directory `patches` that it refers to.
# Its file `patches-flag` has the flag for a kubeadm whose configuration cannot refer to them, or nothing.
# Source: kubeadm 1.34: `upgrade diff` knows no patches, but the phases of `init` use the same code as an upgrade.
# Parameters: targets...
. ./cluster/facts/frame.sh
. ./cluster/facts/layout.sh
. ./cluster/facts/proxies.sh
. ./cluster/facts/temp_dir.sh
. ./maintenance/kubeadm/components/dry_run_phase.sh
set -u
make_temp_dir
chmod 700 "$dir" || exit 1  # flags and patches can contain secrets
cd "$dir" && mkdir patches written && tar -x -m -o -f - || exit 1
export KUBEADM_INIT_DRYRUN_DIR="$dir/written"
patches_flag=$(cat patches-flag)
phase() { with_proxies dry_run_phase kubeadm "$@" --config=configuration.yaml > printed 2> errors; }
addon() {
  with_proxies kubeadm init phase addon "$1" --print-manifest --config=configuration.yaml > printed 2> errors && return
  # Source: runs of kubeadm 1.24 to 1.31. They lack that flag, or refuse it with --config. A dry run prints each object,
  # indented.
  grep -q -e 'can not mix' -e 'unknown flag' errors && phase addon "$1" || return
  awk '/^\[dryrun\] Attached object/ { print "---" } sub(/^\t/, "")' printed > objects && mv objects printed
}
for target; do
  case $target in
    control-plane) phase control-plane all $patches_flag ;;
    etcd) phase etcd local $patches_flag ;;
    *) addon "$target" && { heading addon "$target"; body < printed; } ;;
  esac || { heading failed "$target"; body < errors; }
done
# Up to 1.31, kubeadm creates a subdirectory for each phase. Source: runs of kubeadm 1.24 to 1.31.
for file in written/*.yaml written/tmp/*/*.yaml; do
  if [ -f "$file" ]; then heading manifest "$file"; body < "$file"; fi
done
