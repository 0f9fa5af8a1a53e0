# $1 close connections while kubeadm runs: yes or no; $2 … kubeadm's command line
# Parameters: close command...
. ./cluster/facts/layout.sh
. ./cluster/facts/proxies.sh
. ./commands/upgrade/close_connections.sh
. ./commands/upgrade/new_etcd.sh
. ./maintenance/kubeadm/packages/images.sh
set -u
close=$1; shift
# `find_missing_images` lists the absent images in `$dir/missing`, and the indispensable ones in `$dir/needed`.
# In a subshell, because `stop_closing` must not run with traps.
lacks_only_unused_pause() (
  make_temp_dir
  find_missing_images kubeadm "$(kubeadm version -o short)" && [ -s "$dir/missing" ] && [ ! -s "$dir/needed" ]
)
# Source: kubeadm 1.34, `RunPullImagesCheck` and `phases/upgrade/health.go`: it pulls its own pause image, and runs a test
# Job with it. Both fail on a host without a registry.
if [ -f /etc/kubernetes/manifests/kube-apiserver.yaml ] && lacks_only_unused_pause 2> /dev/null; then
  set -- "$@" --ignore-preflight-errors=ImagePull,CreateJob
fi
# Close connections to an API server or etcd that is shutting down, so that its clients reconnect.
[ "$close" = no ] || start_closing
start_watching_etcd
with_proxies "$@"; rc=$?
stop_closing
stop_watching_etcd
exit "$rc"
