# Put the new etcd manifest back if kubeadm has restored one whose etcd cannot read the data any more.
# If kubeadm times out waiting for a new etcd, it restores the old manifest, but not the data. The old etcd then exits.
# kubeadm either waits for it and finally restores old data, or takes the new etcd for it, and exits before the crash.
# Source: kubeadm 1.34, `performEtcdStaticPodUpgrade`. The wait and the early exit were both seen on a real cluster.
. ./cluster/facts/processes.sh
# A job runs in a new directory of its own, which the run removes, even after a kill.
etcd_manifest=/etc/kubernetes/manifests/etcd.yaml new_etcd_manifest=./new-etcd.yaml
etcd_watcher='' old_etcd=''

# Copy etcd's manifest once kubeadm has replaced it. In between, there is no manifest for a moment.
copy_new_etcd_manifest() {
  old=$(cat "$etcd_manifest")
  until new=$(cat "$etcd_manifest") && [ "$new" != "$old" ]; do sleep 2; done
  cp -p "$etcd_manifest" "$new_etcd_manifest" || { rm -f "$new_etcd_manifest"; return 1; }
}
old_etcd_is_back() { [ -f "$new_etcd_manifest" ] && ! cmp -s "$new_etcd_manifest" "$etcd_manifest"; }
recent_etcd_logs() {
  find /var/log/pods/kube-system_etcd-*/etcd -name '*.log' -newer "$new_etcd_manifest" -exec cat {} + 2> /dev/null
}
# Only the old etcd knows whether it can read the data. It can if the new one never started, or if a peer is still old.
# Source: etcd's `mustDetectDowngrade` and `bootstrapBackend`. Seen: 3.5 on the data of 3.6, and 3.6 on that of 3.7.
etcd_refuses_the_data() {
  recent_etcd_logs | grep -q -F -e 'lower than determined cluster version' -e 'Failed to validate schema'
}
keep_new_etcd_if_needed() {
  hidden=${etcd_manifest%/*}/.etcd.yaml.new  # the kubelet ignores it
  old_etcd_is_back && etcd_refuses_the_data && cp -p "$new_etcd_manifest" "$hidden" || return 1
  echo "@@kept-new-etcd"  # first, because the watcher can be stopped as soon as the manifest has changed
  mv "$hidden" "$etcd_manifest"
}

start_watching_etcd() {
  [ -f "$etcd_manifest" ] || return 0
  old_etcd=$(pids_of etcd)
  { copy_new_etcd_manifest && until keep_new_etcd_if_needed; do sleep 2; done; } 2> /dev/null & etcd_watcher=$!
}
# If kubeadm has restored the manifest of an etcd that has stopped, watch for two more minutes.
stop_watching_etcd() {
  [ -n "$etcd_watcher" ] || return 0
  kill "$etcd_watcher" 2> /dev/null; wait "$etcd_watcher" 2> /dev/null
  old_etcd_is_back && [ "$(pids_of etcd)" != "$old_etcd" ] || return 0
  for _ in $(seq 60); do
    if keep_new_etcd_if_needed; then return; fi
    sleep 2
  done
}
