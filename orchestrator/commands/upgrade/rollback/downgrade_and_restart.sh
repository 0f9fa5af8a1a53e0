# Follows the `install.sh` of a source: installs packages, and restarts the kubelet without its checkpoints if it is one
# of them. A kubelet exits if a newer one, or one with another policy, has written them; without them, it starts afresh.
# Source: kubernetes#86689 and #135711; Kubernetes 1.37, "Pod-level resource managers", on kubelet downgrades.
# The checkpoints of device plugins and DRA stay, because they record what the kubelet still has to release.
# Parameters: held sources packages...
. ./cluster/facts/services_unit.sh
set -u
install_packages "$@"
case " $* " in *" kubelet="*) ;; *) exit 0 ;; esac
# `hold_again` comes with `install_packages`. Call it now instead of on exit.
trap - EXIT; hold_again
systemctl daemon-reload || exit
root=$(unit_env_and_args kubelet | sed -n -e '/^arg --root-dir$/{n;s/^arg //p;}' -e 's/^arg --root-dir=//p' | tail -n 1)
systemctl stop kubelet || exit
for name in cpu_manager_state memory_manager_state pod_status_manager_state allocated_pods_state actuated_pods_state; do
  file=${root:-/var/lib/kubelet}/$name
  [ ! -f "$file" ] || mv -f -- "$file" "$file.before-rollback"
done
systemctl restart kubelet
