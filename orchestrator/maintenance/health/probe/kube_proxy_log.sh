# Print the end of the log of this host's kube-proxy pod.
. ./cluster/facts/frame.sh
. ./cluster/facts/pod_logs.sh
ask log log_tail kube-proxy
