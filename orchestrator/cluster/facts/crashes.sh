. ./cluster/facts/pod_logs.sh
crash_logs etcd kube-apiserver kube-controller-manager kube-scheduler
