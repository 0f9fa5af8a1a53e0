# Find the manifests of the control plane's static pods, even if somebody has moved them away to stop a component.
# `manifest_of NAME` prints the path, if there is a single one. `value_in_manifest_of NAME KEY` prints one of its values.
# `moved_manifests NAME` prints `SHA256 PATH` for each distinct manifest that is not in the kubelet's directory.
. ./cluster/facts/layout.sh
. ./cluster/facts/manifest_values.sh
# A script that contains this prefix also gets the values of manifests that were moved by hand.
moved_prefix=moved-by-hand/
# Only a kubeadm control plane node has this certificate. Elsewhere, a file with a manifest's name means nothing.
is_kubeadm_node() { [ -f "$pki/apiserver.crt" ]; }
moved_manifests() {
  is_kubeadm_node || return 0
  # The copy from an unfinished run takes precedence over an identical one made by the operator.
  sha256sum /etc/kubernetes/orchestrator-*/"$1.yaml" 2> /dev/null && return 0
  manifest_values "$moved_prefix$1" candidate | xargs -r sha256sum | sort | uniq -w 64
}
# `known_as NAME` prints the name under which manifest_values.sh has the component.
known_as() {
  if [ -z "$(manifest_value "$1" path)" ] && is_kubeadm_node; then echo "$moved_prefix$1"; else echo "$1"; fi
}
value_in_manifest_of() { manifest_value "$(known_as "$1")" "$2"; }
manifest_of() { value_in_manifest_of "$1" path; }
