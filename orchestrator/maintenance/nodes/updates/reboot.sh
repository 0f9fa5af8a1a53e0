# Reboot the host, after stopping its control plane components: static pods, or else systemd services.
# The arguments go to `systemctl reboot`. If that fails, the stopped units are started again.
# `own_api` runs kubectl against this host's API server.
# Runs after: cluster/facts/with_own_api.sh
. ./cluster/facts/processes.sh
. ./cluster/facts/own_api.sh
. ./maintenance/kubeadm/components/stop.sh
. ./cluster/facts/node_programs.sh
# Release the leader Lease of kube-controller-manager, if this host holds it.
release_lease() {
  set -- --request-timeout=2s -n kube-system
  holder=$(own_api "$@" get lease kube-controller-manager -o 'jsonpath={.spec.holderIdentity}')
  case $holder in "$(hostname)"_*) ;; *) return ;; esac
  field='"path":"/spec/holderIdentity"'
  own_api "$@" patch lease kube-controller-manager --type=json \
    -p "[{\"op\":\"test\",$field,\"value\":\"$holder\"},{\"op\":\"remove\",$field}]" > /dev/null
}
# A lease that is not released leaves the cluster without a leader for 15 s. Also, systemd would wait up to 90 s for the
# API server to exit.
stopped=$(unit_of rke2)
stopped=${stopped:-kubelet}
if runs kube-apiserver; then
  systemctl stop "$stopped" # it would start them again
  # kube-vip needs the API server to release its Lease, and with BGP it only withdraws its route when it exits.
  terminate process "$(programs kube-vip)"
  stop_component kube-scheduler
  stop_component kube-controller-manager
  release_lease
  await_stop process "$(programs kube-vip)" "$short_grace_s"
  stop_component kube-apiserver
elif process=$(process_of kube-apiserver) && [ -n "$process" ]; then
  server=$(unit_of kube-apiserver) leaders="$(unit_of kube-scheduler) $(unit_of kube-controller-manager)"
  stopped="$server $leaders"
  systemctl stop $leaders
  release_lease
  port=$(secure_port "$process")
  terminate unit "$server"
  await_stop unit "$server" "$grace_s" "$port"
fi
systemctl reboot "$@" || systemctl start $stopped
