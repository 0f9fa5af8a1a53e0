# Stop the kubelet before static pods are killed by hand, and start it when their manifests are moved away or replaced. A
# kubelet that starts runs what is in its directory, and nothing else. Pods keep running without a kubelet.
# Moving the manifests away is not enough: a kubelet that started while its API server was down (its host booted with a
# broken etcd) stops no static pod, and restarts those that exit, until it has the list of pods from the API. Nothing
# outside of the kubelet shows whether it has.
# Source: kubelet 1.36, `deletePod`: "skipping delete because sources aren't ready yet". Seen: etcd ran for two minutes
# without a manifest.
. ./at_exit.sh; . ./cluster/facts/processes.sh
halt() { at_exit awake; systemctl stop kubelet; }
awake() { systemctl start kubelet; }
end_by_hand() { for process in $(pids_of "$2"); do kill "-$1" "$process" 2> /dev/null || true; done; }
