# Find the manifests of the control plane's static pods, even while they are out of the kubelet's directory.
# `manifest_of NAME` prints the path, if there is a single one. `image_in FILE` prints the image of a manifest.
# `moved_manifests NAME` prints `SHA256 PATH` for each distinct manifest in the places where people move it to stop a
# component. The kubelet runs a manifest as root, so a file that another user could have written does not count.
# Source: kubeadm labels its static pods with `component`, and keeps the manifests of earlier versions in
# /etc/kubernetes/tmp. The kubelet ignores files whose names start with a dot.
. ./cluster/facts/layout.sh
moved_manifests() {
  [ -f "$pki/apiserver.crt" ] || return 0
  # The copy from an unfinished run takes precedence over an identical one made by the operator.
  sha256sum /etc/kubernetes/orchestrator-*/"$1.yaml" 2> /dev/null && return 0
  find /etc/kubernetes /root /home/* /opt /tmp /var/tmp -maxdepth 2 -type f -user "$(id -u)" ! -perm /022 \
    '(' -name "$1.yaml*" -o -name ".$1.yaml*" ')' ! -path '/etc/kubernetes/tmp/*' \
    ! -path '/etc/kubernetes/etcd.yaml.*-restore-*' ! -path '*[[:space:]]*' \
    -exec grep -q -x "    component: $1" '{}' ';' -exec sha256sum '{}' ';' 2> /dev/null | sort | uniq -w 64
}
manifest_of() (
  for file in "/etc/kubernetes/manifests/$1.yaml" /etc/kubernetes/orchestrator-*/"$1.yaml"; do
    if [ -f "$file" ]; then echo "$file"; exit; fi
  done
  moved_manifests "$1" | awk '{ path = $2 } END { if (NR == 1) print path }'
)
image_in() { sed -n 's/^ *\(- \)\{0,1\}image: *//p' "$1" 2> /dev/null | sed 1q | tr -d "\"'"; }
