# Print the state of containerd and its pause image. Its other settings may contain passwords, and stay on the host.
. ./cluster/facts/frame.sh
. ./maintenance/kubeadm/packages/containerd.sh
set -u
settings=$(containerd_dump)
if cri_works; then heading cri; fi
heading running; ctr version 2> /dev/null | sed -n '/^Server:/,$s/^ *Version: *//p' | body
heading sandbox; echo "$settings" | first_setting 'sandbox(_image)?' | body
heading pulled; ctr --namespace k8s.io images ls -q 2> /dev/null | grep /pause: | body
heading flag; grep -s -o -e '--pod-infra-container-image=[^ "]*' /var/lib/kubelet/kubeadm-flags.env | cut -d = -f 2 | body
# The registries that have a mirror. Source: containerd, `docs/cri/registry.md` and `docs/hosts.md`.
heading mirrored
{
  echo "$settings" | sed -n -E "s/.*\.mirrors\.['\"]([^'\"]*)['\"]\]$/\1/p"
  for directory in $(echo "$settings" | first_setting config_path | tr : ' '); do ls "$directory" 2> /dev/null; done
} | body
