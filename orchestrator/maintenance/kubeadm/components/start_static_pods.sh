# Start the components in `names`. A static pod's manifest moves from `$aside` back to `$pods`, the kubelet's directory.
# `units` lists those that are systemd services, which `release` starts. `static_among` is true if any is a static pod.
# A kubelet that has started the same static pod several times in ten minutes waits up to five minutes before the next
# start. If its log says so, it is restarted, which clears that; containers keep running. Source: kubelet 1.37,
# `doBackOff`, by the pod's UID, which is the hash of its manifest; seen after a dozen restores in a row.
# Parameters: plan data target units names...
. ./maintenance/kubeadm/components/etcd_data.sh
. ./maintenance/health/gates/kubelet_access.sh
. ./cluster/facts/pod_logs.sh
set -eu; umask 077
plan=$1 units=$4
shift 4
aside=$(aside_path "$plan")
for name in "$@"; do
  if ! static_among "$name"; then release "$name"
  elif [ ! -f "$pods/$name.yaml" ]; then mv -- "$aside/$name.yaml" "$pods/$name.yaml"; fi
done
! static_among "$@" || start_kubelet
# An old snapshot may lack the ClusterRoleBinding that lets the API server reach kubelets: `kubelet_access` creates it.
case " $* " in *" kube-controller-manager "*) kubelet_access ;; esac
# There are four polls a second: wait for three minutes, and look for a back-off every ten seconds.
polls=0 max_polls=720 restarted_kubelet=no
for name in "$@"; do
  until alive "$name"; do
    polls=$((polls + 1))
    if static_among "$name"; then
      if [ "$polls" -ge "$max_polls" ]; then
        log_line=$(last_log_line "$name")
        echo "$name did not start: ${log_line:-see journalctl -u kubelet}" >&2; exit 6
      fi
      if [ "$restarted_kubelet" = no ] && [ "$((polls % 40))" = 0 ] && backs_off "$name"; then
        restarted_kubelet=yes
        systemctl restart kubelet
      fi
    elif [ "$polls" -ge "$max_polls" ] || [ "$(property "$(unit_of "$name")" ActiveState)" = failed ]; then
      echo "$name did not start: see journalctl -u $(unit_of "$name")" >&2; exit 6
    fi
    sleep 0.25
  done
done
rmdir -- "$aside" 2> /dev/null || true
