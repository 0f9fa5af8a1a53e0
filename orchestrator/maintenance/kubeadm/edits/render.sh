# Print what kubeadm would write for these targets: `control-plane`, `etcd`, `coredns` or `kube-proxy`.
# Standard input is a tar archive with `configuration.yaml`, and with the directory `patches` that it refers to.
# Source: kubeadm 1.34: `upgrade diff` knows no patches, but the phases of `init` use the same code as an upgrade.
# Parameters: targets...
. ./cluster/facts/frame.sh
. ./cluster/facts/layout.sh
. ./cluster/facts/proxies.sh
. ./cluster/facts/temp_dir.sh
set -u
make_temp_dir
chmod 700 "$dir" || exit 1  # flags and patches can contain secrets
cd "$dir" && mkdir patches written && tar -x -m -o -f - || exit 1
export KUBEADM_INIT_DRYRUN_DIR="$dir/written"
phase() { with_proxies kubeadm init phase "$@" --config=configuration.yaml > printed 2> errors; }
addon() {
  phase addon "$1" --print-manifest && return
  # Source: a run of kubeadm 1.31.4. It refuses that flag with --config. Its dry run prints each object, indented.
  grep -q 'can not mix' errors && phase addon "$1" --dry-run || return
  awk '/^\[dryrun\] Attached object/ { print "---" } sub(/^\t/, "")' printed > objects && mv objects printed
}
for target; do
  case $target in
    control-plane) phase control-plane all --dry-run ;;
    etcd) phase etcd local --dry-run ;;
    *) addon "$target" && { heading addon "$target"; body < printed; } ;;
  esac || { heading failed "$target"; body < errors; }
done
# kubeadm 1.31 creates a subdirectory for each phase. Source: a run of kubeadm 1.31.4.
for file in written/*.yaml written/tmp/*/*.yaml; do
  if [ -f "$file" ]; then heading manifest "$file"; body < "$file"; fi
done
