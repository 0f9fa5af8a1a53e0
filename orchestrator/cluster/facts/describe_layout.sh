# The raw facts from which `layout.py` works out where things are. They can also be read while the kubelet is stopped,
# and while a run has moved the manifests aside.
. ./cluster/facts/frame.sh
. ./cluster/facts/manifest_values.sh
. ./cluster/facts/services_unit.sh
set -u
# `describe UNIT PATTERN` prints a service's flags that match the pattern. It sets `binary` and `flags` for later use.
describe() {
  pid=$(property "$1" MainPID)
  if [ "${pid:-0}" != 0 ] && binary=$(readlink "/proc/$pid/exe" 2> /dev/null); then
    binary=${binary% (deleted)} flags=$(process_env_and_args "$pid" 2> /dev/null | flags_of "$1")
  else
    binary=$(binary_of "$1") flags=$(unit_env_and_args "$1" | flags_of "$1")
  fi
  heading flags "$1"; printf '%s\n' "$flags" | grep -E "^($2)=" | body
}
describe containerd 'c|config'
describe kubelet 'config|kubeconfig|client-ca-file'
config=$(printf '%s\n' "$flags" | sed -n 's/^config=//p' | tail -n 1)
ask kubelet-config cat "${config:-/dev/null}"
ask kubelet-env-files property kubelet EnvironmentFiles
heading flags kube-apiserver; manifest_flags kube-apiserver | cut -c 3- | body
ask default-ca readlink -e /etc/kubernetes/pki/ca.crt
for name in kubectl kubeadm etcdctl etcdutl; do
  if binary_path=$(command -v "$name"); then
    heading on-path "$name"; echo "$binary_path" | body
  elif [ -n "$binary" ] && [ -x "${binary%/*}/$name" ]; then
    heading next-to-kubelet "$name"; echo "${binary%/*}/$name" | body
  fi
done
ask container sh -c 'cat /run/systemd/container || ls /.dockerenv /run/.containerenv'
exit 0
