# Make this host give up the API's virtual IP, and wait until another host accepts connections on it.
# `manager` is `keepalived` or `kube-vip`. keepalived stays stopped for at most `pause_s` seconds.
# Source: keepalived 2.3, `vrrp_restore_interface`: a master that stops advertises priority 0, so a backup takes over in
# under a second. If it were started again, it would take the address back, unless it has `nopreempt`.
# Source: kube-vip 1.2, `pkg/election`, `ReleaseOnCancel`: on SIGTERM it releases its Lease, through this host's API
# server. The kubelet starts it again, and it does not take a Lease that another node holds.
# Parameters: manager address port pause_s
. ./at_exit.sh
. ./maintenance/kubeadm/api_address/keepalived.sh
. ./maintenance/kubeadm/api_address/virtual_ip.sh
. ./maintenance/kubeadm/components/stop.sh
set -u
manager=$1 address=$2 port=$3 pause_s=$4
connects() { timeout 1 bash -c ': < "/dev/tcp/$1/$2"' bash "$address" "$port" 2> /dev/null; }
has_moved() {
  for _ in $(seq 15); do
    if ! holds_address "$address" && connects; then return 0; fi
    sleep 0.5
  done
  false
}

if [ "$manager" = keepalived ]; then
  # Both timers (from keepalived.sh) are systemd timers that start keepalived after the given number of seconds.
  # Until another host has the address, only the short timer limits the outage if this script is killed.
  set_timer "$short_timer" 40 || exit
  at_exit start_keepalived
  systemctl stop keepalived || exit
  has_moved || { echo "no other host took over $address; keepalived was started again" >&2; exit 6; }
  set_timer "$long_timer" "$pause_s" || exit
  # The handover has worked, so keepalived stays stopped when this script exits.
  at_exit :
  cancel_timer "$short_timer"
else
  # `programs` prints the PIDs of a binary.
  terminate process "$(programs kube-vip)"
  # It may win the next election, too. The step then repeats this, and the kubelet delays a second restart by 10 s.
  has_moved || holds_address "$address" || { echo "no other host took over $address" >&2; exit 6; }
fi
close_stale_connections "$address"
