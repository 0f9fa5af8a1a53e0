# $1 the installed version; $2 the directory of patches, if any
. ./cluster/facts/frame.sh
. ./cluster/facts/proxies.sh
. ./cluster/facts/data_of.sh
. ./cluster/facts/kubeadm_settings.sh
set -u
make_settings_directory
# Source: kubeadm 1.36, `upgrade diff` knows no patches; `init` writes what it would make, with them, into a directory.
patched() {
  settings "$1" "$2" || return
  mkdir "$dir/made"
  KUBEADM_INIT_DRYRUN_DIR="$dir/made" kubeadm init phase control-plane all --dry-run \
    --config "$dir/configuration.yaml" >&2 || return
  for name in kube-apiserver kube-controller-manager kube-scheduler; do
    diff -u --label "$pods/$name.yaml" --label "new manifest" "$pods/$name.yaml" "$dir/made/$name.yaml" ||
      [ $? = 1 ] || return
  done
}
# `upgrade diff` omits etcd, or compares its member list. Flags and the data directory are compared elsewhere.
edited_etcd() {
  [ -f $pods/etcd.yaml ] && settings "$1" "${2:-}" && mkdir -p "$dir/made" || return
  KUBEADM_INIT_DRYRUN_DIR="$dir/made" with_proxies kubeadm init phase etcd local --dry-run \
    --config "$dir/configuration.yaml" > /dev/null && [ -f "$dir/made/etcd.yaml" ] || return
  data=$(data_of "$dir/made/etcd.yaml")
  grep -v '^ *- --' "$dir/made/etcd.yaml" > "$dir/etcd.new"
  grep -v '^ *- --' $pods/etcd.yaml | sed -e "s#ath: $(data_of $pods/etcd.yaml)\$#ath: $data#" \
    -e "s#ath: $(sed -n 's/.*--data-dir=//p' $pods/etcd.yaml)\$#ath: $data#" > "$dir/etcd.now"
  diff -u --label "$pods/etcd.yaml without flags" --label "new manifest" "$dir/etcd.now" "$dir/etcd.new"
}
if [ -n "${2:-}" ]; then with_proxies patched "$1" "$2"; else with_proxies kubeadm upgrade diff "$1"; fi \
  > "$dir/said" 2> "$dir/why"; rc=$?
edited_etcd "$@" >> "$dir/said" 2> /dev/null
heading diff "$rc"; body < "$dir/said"
heading why; tail -n 3 "$dir/why" | body
