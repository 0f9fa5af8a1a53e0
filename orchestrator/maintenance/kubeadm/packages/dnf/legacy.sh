# dnf's part of ../legacy.sh. Source: Kubernetes documentation, "Installing kubeadm". `gpgkey` is a file instead of a URL,
# so that dnf imports only the key that the user has trusted.
. ./cluster/facts/dnf/sources.sh
. ./maintenance/kubeadm/packages/legacy.sh
in_sources() { in_dnf_sources "$@"; }
find_sources() { find_dnf_sources; }
# The new section goes into the file of the old one, and keeps its proxy.
find_destination() {
  destination=$(grep -l -i 'kubernetes-el[0-9]' /dev/null $files | sed 1q)
  destination=${destination:-/etc/yum.repos.d/kubernetes.repo} key_file=/etc/pki/rpm-gpg/RPM-GPG-KEY-kubernetes
}
legacy_proxy() ( how=legacy; setting proxy | sed -n '1s/^ *//p' )
new_entry() {
  printf '\n[kubernetes]\nname=Kubernetes\nbaseurl=%s/rpm/\nenabled=1\ngpgcheck=1\ngpgkey=file://%s\n' "$1" "$2"
  echo 'exclude=kubelet kubeadm kubectl cri-tools kubernetes-cni'
  legacy_proxy | sed 's/^/proxy=/'
}
# `download_key URL FILE`, through dnf's proxy. Its password stays out of curl's arguments.
download_key() {
  { legacy_proxy; sed -n 's/^proxy *= *//p' /etc/dnf/dnf.conf; } 2> /dev/null |
    sed -n -e '1s/^_none_$//' -e '1s/.*/proxy = "&"/p' | curl -q -fsSL -m 15 -K - -o "$2" "$1/rpm/repodata/repomd.xml.key"
}
