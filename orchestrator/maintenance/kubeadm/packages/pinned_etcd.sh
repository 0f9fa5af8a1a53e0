# `describe_pinned_etcd KUBEADM VERSION`, after `wanted` of images.sh: if `etcd.local.imageTag` is set, print the images
# that this kubeadm has by default, and the manifest that it would write for etcd.
# Source: kubeadm 1.34: the phases of `init` use the same code as an upgrade. Up to 1.31, they write into a subdirectory.
. ./cluster/facts/documents.sh
. ./cluster/facts/frame.sh
. ./maintenance/kubeadm/components/dry_run_phase.sh
# shellcheck disable=SC2154 # the caller sets `dir`
describe_pinned_etcd() {
  [ -n "$(document_fields "$dir/configuration.yaml" '{.etcd.local.imageTag}')" ] || return 0
  ask default-images "$1" config images list --kubernetes-version "$2"
  # Only the names of the flags matter. With an address and a socket, kubeadm does not look for the host's.
  { cat "$dir/configuration.yaml"
    printf '\n---\napiVersion: %s\nkind: InitConfiguration\n' "$(document_fields "$dir/configuration.yaml" '{.apiVersion}')"
    printf 'localAPIEndpoint: {advertiseAddress: 192.0.2.1}\n'
    printf 'nodeRegistration: {name: node, criSocket: "unix:///run/containerd/containerd.sock"}\n'
  } > "$dir/etcd-configuration.yaml"
  mkdir -m 700 "$dir/etcd"
  (export KUBEADM_INIT_DRYRUN_DIR="$dir/etcd"
    dry_run_phase "$1" etcd local --config "$dir/etcd-configuration.yaml") > /dev/null 2>&1
  ask etcd-manifest find "$dir/etcd" -name etcd.yaml -exec cat {} +
}
