# Put the new etcd manifest back if kubeadm has restored one whose etcd cannot read the data any more.
# If kubeadm times out waiting for a new etcd, it moves the old manifest over the new one. The new etcd still runs,
# so it passes kubeadm's check of the old one, and kubeadm leaves the upgraded data in place. The old etcd then exits.
# Source: kubeadm 1.34, `performEtcdStaticPodUpgrade`; also seen on a real cluster.
. ./cluster/facts/processes.sh
# A job runs in a new directory of its own, which the run removes, even after a kill.
etcd_manifest=/etc/kubernetes/manifests/etcd.yaml new_etcd_manifest=$PWD/new-etcd.yaml
copying='' old_etcd=''

# Copy etcd's manifest once kubeadm has replaced it. In between, there is no manifest for a moment.
copy_new_etcd_manifest() {
  old=$(cat "$etcd_manifest")
  while sleep 2; do
    new=$(cat "$etcd_manifest") && [ "$new" != "$old" ] || continue
    cp -p "$etcd_manifest" "$new_etcd_manifest" || rm -f "$new_etcd_manifest"
    return
  done
}
watch_etcd_manifest() {
  [ -f "$etcd_manifest" ] || return 0
  old_etcd=$(pids_of etcd)
  copy_new_etcd_manifest > /dev/null 2>&1 & copying=$!
}

recent_etcd_logs() {
  find /var/log/pods/kube-system_etcd-*/etcd -name '*.log' -newer "$new_etcd_manifest" -exec cat {} + 2> /dev/null
}
# Source: etcd's `mustDetectDowngrade` and `bootstrapBackend`. Seen: 3.5 on the data of 3.6, and 3.6 on that of 3.7.
etcd_refuses_the_data() {
  recent_etcd_logs | grep -q -F -e 'lower than determined cluster version' -e 'Failed to validate schema'
}
# Only the old etcd knows whether it can read the data. It can if the new one never started, or if a peer is still old.
keep_new_etcd_if_needed() {
  [ -f "$new_etcd_manifest" ] && ! cmp -s "$new_etcd_manifest" "$etcd_manifest" || return 0
  [ "$(pids_of etcd)" != "$old_etcd" ] || return 0
  for _ in $(seq 60); do
    if etcd_refuses_the_data; then
      hidden=${etcd_manifest%/*}/.etcd.yaml.new  # the kubelet ignores it
      cp -p "$new_etcd_manifest" "$hidden" && mv "$hidden" "$etcd_manifest" && echo "@@kept-new-etcd"
      return
    fi
    sleep 2
  done
}
# `finish_etcd_manifest RC` takes kubeadm's exit code.
finish_etcd_manifest() {
  [ -n "$copying" ] || return 0
  kill "$copying" 2> /dev/null; wait "$copying" 2> /dev/null
  [ "$1" = 0 ] || keep_new_etcd_if_needed
}
