# $1 the repository of a minor version; $2 the version, such as 1.36.3
# kind's nodes have unpackaged binaries. Install packages, so that the upgrade works as it does on real nodes.
set -eu
key=/etc/apt/keyrings/rehearsal.asc
mkdir -p -m 755 /etc/apt/keyrings
/usr/lib/apt/apt-helper download-file "${1}Release.key" "$key"
chmod 644 "$key"
echo "deb [signed-by=$key] $1 /" > /etc/apt/sources.list.d/kubernetes.list
export DEBIAN_FRONTEND=noninteractive
apt-get update -q
apt-get install -y -q --no-install-recommends -o Dpkg::Options::=--force-confold \
  "kubeadm=$2-*" "kubelet=$2-*" "kubectl=$2-*"
apt-mark hold kubeadm kubelet kubectl
systemctl daemon-reload
systemctl restart kubelet
