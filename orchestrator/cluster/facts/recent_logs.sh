# Print the end of the last two logs of each control plane component: it may have been started again since it crashed.
. ./cluster/facts/pod_logs.sh
for name in etcd kube-apiserver kube-controller-manager kube-scheduler; do
  recent_logs "$name" 2 | while read -r file; do log_section "$name" "$file"; done
done
