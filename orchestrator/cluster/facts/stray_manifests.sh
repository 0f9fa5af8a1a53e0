# `stray_manifests COMPONENT` prints the other files in the kubelet's directory that define this component's static pod.
# Source: kubelet 1.36, `pkg/kubelet/config/file.go`: the kubelet reads each file whose name does not begin with a dot,
# and no subdirectories. It runs one of two pods with the same name. The pod's name is indented by two spaces, the names
# of containers by more.
stray_manifests() (
  for file in /etc/kubernetes/manifests/*; do
    [ -f "$file" ] && [ "${file##*/}" != "$1.yaml" ] || continue
    ! grep -q -s -E '^(  "?|.*[{,] *")name"?: *"?'"$1"'"?([ ,}]|$)' "$file" || printf '%s\n' "$file"
  done
)
