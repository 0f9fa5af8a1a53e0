# Report what a run needs on this host to stop and start its components, and to check its API server afterwards.
# $1 … the binaries to look for. Of the kubeconfig, only the client certificate leaves the host.
# `api_config` is the path of the host's kubeconfig, which own_api.sh sets.
# Runs after: cluster/facts/with_own_api.sh
. ./cluster/facts/frame.sh
. ./cluster/facts/own_api.sh
. ./maintenance/etcd/manifests.sh
. ./cluster/facts/processes.sh
set -u
for binary; do command -v "$binary" > /dev/null || heading missing "$binary"; done
ask kubelet systemctl show --property=LoadState,SubState kubelet
heading runtimes
for runtime in containerd crio dockerd; do [ -z "$(programs "$runtime")" ] || echo "$runtime"; done | body
if [ -f "$api_config" ]; then
  heading certificate "$api_config"
  kubeconfig_pem "$api_config" client-certificate 2> /dev/null | sed -n '/BEGIN CERTIFICATE/,/END CERTIFICATE/p' | body
else
  heading no-kubeconfig "${api_config:-/etc/kubernetes/admin.conf}"
fi
for flag in --tls-cert-file --etcd-certfile; do
  file=$(value_in_manifest_of kube-apiserver "$flag")
  [ -n "$file" ] || continue
  heading certificate "$file"
  sed -n '/BEGIN CERTIFICATE/,/END CERTIFICATE/p' "$file" 2> /dev/null | body
done
