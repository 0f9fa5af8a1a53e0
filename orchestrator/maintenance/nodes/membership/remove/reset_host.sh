# Undo `kubeadm init` or `kubeadm join`, and remove what `kubeadm reset` leaves: the configuration of the network plugin,
# and the network rules of kube-proxy. Rules and files of others stay. So do the kubeconfigs of users: they may contain
# other clusters, or be in a home directory that other hosts share.
# Source: Kubernetes' documentation, "kubeadm reset", the sections on cleaning up.
# With several container runtimes on the host, kubeadm has to be told which one the kubelet uses.
# Parameters: socket?
. ./cluster/facts/layout.sh
. ./maintenance/nodes/membership/cni.sh
socket=${1:-}

kubeadm reset --force --cleanup-tmp-dir ${socket:+"--cri-socket=$socket"} || exit
# These copies contain the same keys and kubeconfigs.
rm -rf /etc/kubernetes/upgrade-originals

has_other_networks=
for file in /etc/cni/net.d/*; do
  if is_other_network "$file"; then has_other_networks=yes; else rm -rf -- "$file"; fi
done
# All users of CNI plugins share the address leases in /var/lib/cni, and the chains that begin with `CNI-`.
chains=KUBE-
if [ -z "$has_other_networks" ]; then
  rm -rf -- /var/lib/cni
  chains='KUBE-|CNI-'
fi
# A bridge keeps the addresses of this node, and its pods would get no network if the host joined again. Other names than
# this default of the plugin `bridge` may be bridges of the host. Source: containernetworking/plugins, `bridge.go`.
[ ! -e /sys/class/net/cni0 ] || grep -r -q -s -w cni0 /etc/cni/net.d || ip link delete cni0
for family in iptables ip6tables; do
  command -v "$family-save" > /dev/null || continue
  rules=$("$family-save") || continue
  # Leave out these chains, their rules, and the jumps to them.
  printf "%s\n" "$rules" | grep -v -E "(^:|^-A | -[jg] )($chains)" | "$family-restore" || exit
done
if command -v nft > /dev/null; then
  for family in ip ip6; do nft delete table "$family" kube-proxy 2> /dev/null || true; done
fi
if [ -e /sys/class/net/kube-ipvs0 ]; then
  # Other virtual servers may be those of keepalived. Source: kube-proxy, `pkg/proxy/ipvs/README.md`: it binds the
  # addresses of Services to this interface. ipvsadm(8): `--save` prints `-A PROTOCOL ADDRESS:PORT …` for each server.
  if command -v ipvsadm > /dev/null; then
    addresses=$(ip -o address show dev kube-ipvs0)
    ipvsadm --save -n | while read -r action protocol server _; do
      [ "$action" = -A ] || continue
      address=${server%:*}; address=${address#\[}; address=${address%\]}
      case $addresses in *" $address/"*) ipvsadm -D "$protocol" "$server" ;; esac
    done
  fi
  ip link delete kube-ipvs0
fi
