# Like install_updates.sh, but containerd keeps its configuration, and is restarted.
# dpkg and rpm replace a file that was never edited, and rpm also one that was deleted. Docker's file disables CRI.
# Source: dpkg(1), `--force-confold`; docker/containerd-packaging, `common/containerd.toml`.
# Parameters: held auto reboot_packages updates...
. ./maintenance/nodes/updates/install.sh
. ./maintenance/kubeadm/packages/containerd.sh
set -u
file=$containerd_config kept=$containerd_config.orchestrator-kept
# An interrupted attempt may have left a copy. A file with only a version means the same as none.
if [ ! -e "$kept" ]; then
  mkdir -p "${file%/*}" || exit
  if [ -e "$file" ]; then cp -p -- "$file" "$kept.new"; else echo 'version = 2' > "$kept.new"; fi &&
    sync -d "$kept.new" && mv -- "$kept.new" "$kept" || exit
fi
[ -e "$file" ] || cp -p -- "$kept" "$file" || exit
# Without any package, dnf would upgrade all of them.
if [ $# -gt 3 ]; then (install_updates "$@"); else (held=$1; hold_again); fi; rc=$?
if cmp -s "$kept" "$file"; then rm -- "$kept"; else mv -- "$kept" "$file"; fi || exit
[ "$rc" = 0 ] || exit "$rc"
systemctl daemon-reload
restart_containerd || exit
# A kubelet before 1.26 keeps the CRI version that it found at its start, and containerd 2.0 has removed v1alpha2.
case $(containerd --version) in *" v1."* | *" 1."*) ;; *) systemctl try-restart kubelet ;; esac
