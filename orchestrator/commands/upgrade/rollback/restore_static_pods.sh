# $1 copy of etcd's data, "" to keep the current data; $2 name of the plan; $3 … manifests, or a directory of them
# Nothing is deleted. Replaced manifests are moved into a directory of the plan, replaced data next to the data directory.
# - A file in the plan's `kept/` is used instead of the given manifest of that name: it has the current settings.
# - The kubelet reads every file of its directory that does not begin with a dot. So a manifest is copied to a name with a
#   dot, and renamed.
# - The data directory is that of the older manifest. A mount point cannot be renamed: then its content is moved.
# - The older etcd's restore tool restores the copy, with a revision above any that clients have seen: a watch from a
#   revision that does not exist yet gets no events. The data is replaced while etcd and the API server are stopped.
#   Source: etcd's documentation, "Disaster recovery", and `etcdutl snapshot restore --help`.
# With a copy of the data, the step sets OLDER_DATA_DIR, OLDER_IMAGE, OLDER_NAME and OLDER_PEER_URLS from etcd's older
# manifest. They are variables because a resumed run recognizes the command of an earlier release by its arguments.
# Parameters: data plan manifests...
. ./cluster/facts/paths.sh
. ./maintenance/kubeadm/components/require_etcd_data.sh
. ./maintenance/kubeadm/components/kubelet.sh
. ./maintenance/etcd/restore_tool.sh
. ./maintenance/kubeadm/components/stop.sh
. ./maintenance/etcd/bump_revision.sh
set -eu; umask 077
# From the included files: `$pods` is /etc/kubernetes/manifests, `$short_grace_s` is a few seconds, and
# `find_restore_tool_of` sets `$restore_tool`.
data=$1 plan=$2
shift 2
at_exit 'unmount_images; start_kubelet'
plan_dir="/etc/kubernetes/tmp/rollback-$plan"
to_install="$plan_dir/back"
mkdir -p "$to_install"

# 1. Collect the manifests to install.
collect() { cp -- "$1" "$plan_dir/.new"; mv -- "$plan_dir/.new" "$to_install/$(basename -- "$1")"; }
for given; do
  if [ -d "$given" ]; then for file in "$given"/*.yaml; do collect "$file"; done
  elif [ -f "$plan_dir/kept/${given##*/}" ]; then collect "$plan_dir/kept/${given##*/}"
  elif [ -f "$given" ]; then collect "$given"
  elif [ ! -f "$to_install/$(basename -- "$given")" ]; then echo "$given is missing" >&2; exit 7; fi
done
move_manifest_aside() { [ ! -f "$pods/$1.yaml" ] || mv -- "$pods/$1.yaml" "$plan_dir/$1.yaml"; }
restore_data_into() {
  find_restore_tool_of "$OLDER_IMAGE"
  require_restore_tool
  rm -rf -- "$1"
  restore_bumped "$restore_tool" "$data/member/snap/db" "$1" 1000000000 --skip-hash-check --name "$OLDER_NAME" \
    --initial-cluster "$OLDER_NAME=$OLDER_PEER_URLS" \
    --initial-advertise-peer-urls "$OLDER_PEER_URLS" >&2
}

# 2. Replace etcd's data. The files `data-restored` and `data-replaced` tell a repeated run what is already done.
if [ -n "$data" ] && [ ! -e "$plan_dir/data-replaced" ]; then
  [ -n "$OLDER_DATA_DIR" ] || { echo "$to_install/etcd.yaml does not specify etcd's data directory" >&2; exit 6; }
  live_dir=$(readlink -m -- "$OLDER_DATA_DIR")
  is_mount_point=; path_prefix=$live_dir.; if mountpoint -q "$live_dir"; then is_mount_point=yes; path_prefix=$live_dir/.; fi
  restored_dir=${path_prefix}new-$plan replaced_dir=${path_prefix}before-$plan
  if [ ! -e "$replaced_dir" ]; then
    require_etcd_data "$live_dir"
    # Earlier releases restored next to a symlink, not next to the directory behind it.
    [ -e "$restored_dir" ] || [ "$live_dir" = "$OLDER_DATA_DIR" ] || rm -f -- "$plan_dir/data-restored"
  fi
  [ -e "$plan_dir/data-restored" ] || { restore_data_into "$restored_dir"; sync -f -- "$restored_dir"; : > "$plan_dir/data-restored"; }
  systemctl stop kubelet
  move_manifest_aside kube-apiserver; move_manifest_aside etcd
  terminate pod "kube-apiserver etcd"
  await_stop pod "kube-apiserver etcd" "$short_grace_s"
  # Move the live data aside, and the restored data into its place. Each move is skipped if an earlier attempt made it.
  if [ -n "$is_mount_point" ]; then
    mkdir -p -- "$replaced_dir"
    [ ! -e "$live_dir/member" ] || [ -e "$replaced_dir/member" ] || mv -- "$live_dir/member" "$replaced_dir/member"
    [ -e "$live_dir/member" ] || mv -- "$restored_dir/member" "$live_dir/member"
    rm -rf -- "$restored_dir"
  else
    [ ! -d "$live_dir" ] || [ -e "$replaced_dir" ] || mv -- "$live_dir" "$replaced_dir"
    [ -d "$live_dir" ] || mv -- "$restored_dir" "$live_dir"
  fi
  : > "$plan_dir/data-replaced"
fi
# An API server that was only stopped for etcd's data gets its own manifest back.
server=kube-apiserver.yaml
if [ -e "$plan_dir/$server" ] && [ ! -e "$to_install/$server" ]; then collect "$plan_dir/$server"; fi

# 3. Stop the components whose manifests differ, and install the collected ones.
changed_components=
for file in "$to_install"/*.yaml; do
  name=$(basename -- "$file" .yaml)
  cmp -s -- "$file" "$pods/$name.yaml" || changed_components="$changed_components $name"
done
[ -n "$changed_components" ] || exit 0
systemctl stop kubelet
for name in $changed_components; do [ -e "$plan_dir/$name.yaml" ] || move_manifest_aside "$name"; done
# The API server needs etcd to shut down, and the others need the API server.
for name in kube-controller-manager kube-scheduler kube-apiserver etcd; do
  case "$changed_components " in *" $name "*) stop_component "$name" ;; esac
done
for name in $changed_components; do
  cp -- "$to_install/$name.yaml" "$pods/.$name.new"; chmod 600 "$pods/.$name.new"; sync -d -- "$pods/.$name.new"
  mv -- "$pods/.$name.new" "$pods/$name.yaml"
done
