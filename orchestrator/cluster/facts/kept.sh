# List kubeadm's backups of manifests and etcd data, then the kubeadm processes and detached commands that are running.
. ./cluster/facts/frame.sh
set -u
for dir in /etc/kubernetes/tmp/kubeadm-backup-manifests-*; do
  for file in "$dir"/*.yaml; do
    [ -f "$file" ] && { heading manifest "$file" "$dir"; body < "$file"; }
  done
done
# Source: kubeadm 1.38, `phases/upgrade/staticpods.go`: copies the files of etcd's data directory. Until 1.37: the
# directory itself.
for dir in /etc/kubernetes/tmp/kubeadm-backup-etcd-*; do
  for data in "$dir" "$dir"/*; do
    [ -d "$data/member" ] && heading data "$data" "$dir"
  done
done
for pid in $(pidof kubeadm); do heading work kubeadm "$pid"; done
read -r now < /proc/sys/kernel/random/boot_id
for file in /var/lib/orchestrator/*/*/started; do
  dir=${file%/started}
  if [ ! -f "$file" ] || [ -e "$dir/rc" ]; then continue; fi
  read -r pid began boot < "$file" || continue
  [ "$boot" = "$now" ] || continue
  # Fields 3 and 22 are the state (Z for a zombie) and the start time, which rules out a reused process ID.
  set -- $(cut -d" " -f3,22 "/proc/$pid/stat" 2> /dev/null)
  if [ "${2:-}" = "$began" ] && [ "$1" != Z ]; then heading work "${dir#/var/lib/orchestrator/}" "$pid"; fi
done
heading end
