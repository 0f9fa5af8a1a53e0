# Print each Kubernetes service with its state and version, and RKE2's static pods that are not running.
. ./cluster/facts/frame.sh
. ./cluster/facts/node_programs.sh
set -u
node_units | while read -r program unit state process _; do
  heading unit "$program" "$unit" "$state"
  case $program in kube*) [ "$process" = 0 ] || "/proc/$process/exe" --version 2> /dev/null | body ;; esac
done
# Source: RKE2, `pkg/executor/staticpod`: its manifests are in this directory.
# `find_rancher` succeeds on k3s and RKE2, and sets `rancher_data` to their data directory.
if find_rancher; then
  for name in etcd kube-apiserver kube-controller-manager kube-scheduler; do
    [ ! -f "$rancher_data/agent/pod-manifests/$name.yaml" ] || runs "$name" || heading stopped "$name"
  done
fi
