# Undo `kubeadm init` or `kubeadm join`, and remove what `kubeadm reset` leaves: kubeconfig files of this cluster, the
# configuration of the network plugin, and the network rules of kube-proxy. Rules and files of others stay.
# Source: Kubernetes' documentation, "kubeadm reset", the sections on cleaning up.
# With several container runtimes on the host, kubeadm has to be told which one the kubelet uses.
# Parameters: socket?
. ./cluster/facts/layout.sh
socket=${1:-}

# A kubeconfig for this cluster contains this cluster's CA, and no other.
ca=$(base64 -w 0 "$pki/ca.crt" 2> /dev/null || true)
for home in $(getent passwd | cut -d: -f6 | sort -u); do
  file=$home/.kube/config
  if [ -z "$ca" ] || [ ! -f "$file" ]; then continue; fi
  case $(cat "$file") in *certificate-authority*certificate-authority*) ;; *"$ca"*) rm -f -- "$file" ;; esac
done

kubeadm reset --force --cleanup-tmp-dir ${socket:+"--cri-socket=$socket"} || exit

rm -rf -- /etc/cni/net.d/* /var/lib/cni
# A bridge keeps the addresses of this node, and its pods would get no network if the host joined again. Other names than
# this default of the plugin `bridge` may be bridges of the host. Source: containernetworking/plugins, `bridge.go`.
[ ! -e /sys/class/net/cni0 ] || ip link delete cni0
for family in iptables ip6tables; do
  command -v "$family-save" > /dev/null || continue
  rules=$("$family-save") || continue
  printf "%s\n" "$rules" | grep -v -e KUBE- -e CNI- | "$family-restore" || exit
done
if command -v nft > /dev/null; then
  for family in ip ip6; do nft delete table "$family" kube-proxy 2> /dev/null || true; done
fi
if [ -e /sys/class/net/kube-ipvs0 ]; then
  ip link delete kube-ipvs0
  ! command -v ipvsadm > /dev/null || ipvsadm --clear
fi
