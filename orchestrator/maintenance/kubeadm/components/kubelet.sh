# Stop the kubelet before static pods are killed by hand, and start it when their manifests are moved away or replaced. A
# kubelet that starts runs what is in its directory, and nothing else. Pods keep running without a kubelet.
# Moving the manifests away is not enough: a kubelet that started while its API server was down (its host booted with a
# broken etcd) stops no static pod, and restarts those that exit, until it has the list of pods from the API. Nothing
# outside of the kubelet shows whether it has.
# Source: kubelet 1.36, `deletePod`: "skipping delete because sources aren't ready yet". Seen: etcd ran for two minutes
# without a manifest.
. ./at_exit.sh
stop_kubelet() { at_exit start_kubelet; systemctl stop kubelet; }
start_kubelet() { systemctl start kubelet; }
