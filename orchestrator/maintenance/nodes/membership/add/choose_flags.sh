# $1 the address of the API server; $2 the file with name servers that the cluster's kubelets read, or nothing;
# $3 $4 the two addresses of another node, if the cluster is dual-stack
# Print flags that the kubelet needs on this host, and not on others.
# Source: kubelet 1.37, `NodeAddress`: the node's address is that of its hostname, or else that of the default route. On
# machines with several networks, as Vagrant makes them, the other nodes may not reach that one.
. ./cluster/facts/frame.sh
set -u
is_local_address() { [ -n "$1" ] && ip -o address show | grep -q -F " $1/" && case $1 in 127.* | ::1) false ;; esac; }
source_for() { ip -o route get "$1" 2> /dev/null | sed -n 's/.* src \([^ ]*\).*/\1/p'; }
# `default_address` is what the kubelet would choose without `--node-ip`.
default_address='' hostname_ipv4='' hostname_ipv6=''
for service in files dns; do
  for address in $(getent -s "$service" ahosts "$(uname -n)" | cut -d ' ' -f 1 | sort -u); do
    is_local_address "$address" || continue
    default_address=$address
    case $address in fe80:*) ;; *:*) hostname_ipv6=$address ;; *) hostname_ipv4=$address ;; esac
  done
done
# This host's address in the IP family of `$1`: that of its hostname, or else the one that it uses to reach `$1`.
counterpart() {
  case $1 in *:*) hostname_ip=$hostname_ipv6 ;; *) hostname_ip=$hostname_ipv4 ;; esac
  echo "${hostname_ip:-$(source_for "$1")}" | grep -v -e '^fe80:' -e '^$'
}
# Source: "Dual-stack support with kubeadm": a kubelet reports both families only if `--node-ip` lists them.
if [ -n "${4:-}" ] && primary=$(counterpart "$3") && secondary=$(counterpart "$4"); then
  heading flag node-ip "$primary,$secondary"
elif [ -z "$default_address" ]; then
  server=$(getent ahosts "$1" | awk 'NR == 1 { print $1 }')
  address=$(source_for "$server")
  device=$(ip -4 route show default | sed -n '1s/.* dev \([^ ]*\).*/\1/p')
  [ -z "$device" ] || default_address=$(ip -o -4 address show dev "$device" scope global | sed -n '1s/.* inet \([^/]*\).*/\1/p')
  [ -z "$address" ] || [ "$default_address" = "$address" ] || heading flag node-ip "$address"
fi
# Source: kubeadm writes systemd-resolved's file into the settings of all kubelets if the first control plane has it. No
# pod starts where the file is missing.
[ -z "$2" ] || [ -e "$2" ] || heading flag resolv-conf /etc/resolv.conf
heading end
