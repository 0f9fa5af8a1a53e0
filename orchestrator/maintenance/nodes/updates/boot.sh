# Print the boot ID, and the state of each container runtime or Kubernetes unit that is not stopped.
. ./cluster/facts/frame.sh
. ./cluster/facts/node_programs.sh
set -u
ask boot cat /proc/sys/kernel/random/boot_id
for unit in containerd crio docker cri-docker kubelet $(node_units | cut -d ' ' -f 2); do
  state=$(systemctl is-active "$unit" 2> /dev/null)
  [ "$state" = inactive ] || [ -z "$state" ] || heading unit "$unit" "$state"
done
# Succeed if kube-proxy's metrics show that it has synced its rules at least once.
# Source: kube-proxy, `SetDefaults_KubeProxyConfiguration`: with an IPv6 `bindAddress`, its metrics are on ::1.
rules_written() {
  for address in 127.0.0.1 ::1; do
    timeout 5 bash -c 'exec 3<> "/dev/tcp/$1/10249" && printf "GET /metrics HTTP/1.0\r\n\r\n" >&3 && cat <&3' bash "$address"
  done | grep -q '^kubeproxy_sync_proxy_rules_last_timestamp_seconds[^ ]* [1-9]'
}
# A kube-proxy service is active before it has written its rules.
if rules_written 2> /dev/null; then
  heading unit kube-proxy active
elif [ "$(unit_of kube-proxy)" = kube-proxy ] && systemctl is-active -q kube-proxy; then
  heading unit kube-proxy starting
fi
