# `settings VERSION PATCHES` writes what `kubeadm init` needs to regenerate this control plane node's objects, in the
# temporary directory `$dir`, which `make_settings_directory` creates.
. ./at_exit.sh
. ./cluster/facts/places.sh
. ./cluster/facts/layout.sh
make_settings_directory() {
  dir=$(mktemp -d /var/tmp/orchestrator.XXXXXX) || exit 1
  at_exit 'rm -rf -- "$dir"'
}
api() { kubectl --kubeconfig=/etc/kubernetes/admin.conf --request-timeout=20s -n kube-system "$@"; }
settings() {
  api get configmap kubeadm-config -o 'jsonpath={.data.ClusterConfiguration}' > "$dir/now.yaml" || return
  {
    sed "s/^kubernetesVersion:.*/kubernetesVersion: $1/" "$dir/now.yaml"
    printf '\n---\n'; sed -n '/^apiVersion:/p' "$dir/now.yaml"
    printf 'kind: InitConfiguration\nlocalAPIEndpoint:\n  advertiseAddress: "%s"\n  bindPort: %s\n' \
      "$(sed -n 's/.*--advertise-address=//p' $pods/kube-apiserver.yaml)" \
      "$(sed -n 's/.*--secure-port=//p' $pods/kube-apiserver.yaml)"
    printf 'patches:\n  directory: "%s"\n' "$2"
  } > "$dir/configuration.yaml"
}
