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
. ./cluster/facts/places.sh
. ./maintenance/components/require_etcd_data.sh
. ./maintenance/components/kubelet.sh
. ./maintenance/etcd/restore_tool.sh
. ./maintenance/components/stop.sh
set -eu; umask 077
data=$1 mark=$2
shift 2
at_exit 'unmount_images; start_kubelet'
keep="/etc/kubernetes/tmp/rollback-$mark"
backup="$keep/back"
mkdir -p "$backup"
collect() { cp -- "$1" "$keep/.new"; mv -- "$keep/.new" "$backup/$(basename -- "$1")"; }
for given; do
  if [ -d "$given" ]; then for file in "$given"/*.yaml; do collect "$file"; done
  elif [ -f "$keep/kept/${given##*/}" ]; then collect "$keep/kept/${given##*/}"
  elif [ -f "$given" ]; then collect "$given"
  elif [ ! -f "$backup/$(basename -- "$given")" ]; then echo "$given is missing" >&2; exit 7; fi
done
aside() { [ ! -f "$pods/$1.yaml" ] || mv -- "$pods/$1.yaml" "$keep/$1.yaml"; }
restored() {
  find_restore_tool_of "$OLDER_IMAGE"
  require_restore_tool
  rm -rf -- "$1"
  "$restore_tool" snapshot restore "$data/member/snap/db" --data-dir "$1" --skip-hash-check \
    --bump-revision 1000000000 --mark-compacted --name "$OLDER_NAME" \
    --initial-cluster "$OLDER_NAME=$OLDER_PEER_URLS" \
    --initial-advertise-peer-urls "$OLDER_PEER_URLS" >&2
}
if [ -n "$data" ] && [ ! -e "$keep/data-replaced" ]; then
  [ -n "$OLDER_DATA_DIR" ] || { echo "$backup/etcd.yaml does not specify etcd's data directory" >&2; exit 6; }
  live=$(readlink -m -- "$OLDER_DATA_DIR")
  inside=; beside=$live.; if mountpoint -q "$live"; then inside=yes; beside=$live/.; fi
  new=${beside}new-$mark before=${beside}before-$mark
  if [ ! -e "$before" ]; then
    require_etcd_data "$live"
    # Earlier releases restored next to a symlink, not next to the directory behind it.
    [ -e "$new" ] || [ "$live" = "$OLDER_DATA_DIR" ] || rm -f -- "$keep/data-restored"
  fi
  [ -e "$keep/data-restored" ] || { restored "$new"; sync -f -- "$new"; : > "$keep/data-restored"; }
  systemctl stop kubelet
  aside kube-apiserver; aside etcd
  terminate pod "kube-apiserver etcd"
  await_stop pod "kube-apiserver etcd" "$short_grace_s"
  if [ -n "$inside" ]; then
    mkdir -p -- "$before"
    [ ! -e "$live/member" ] || [ -e "$before/member" ] || mv -- "$live/member" "$before/member"
    [ -e "$live/member" ] || mv -- "$new/member" "$live/member"
    rm -rf -- "$new"
  else
    [ ! -d "$live" ] || [ -e "$before" ] || mv -- "$live" "$before"
    [ -d "$live" ] || mv -- "$new" "$live"
  fi
  : > "$keep/data-replaced"
fi
# An API server that was only stopped for etcd's data gets its own manifest back.
server=kube-apiserver.yaml
if [ -e "$keep/$server" ] && [ ! -e "$backup/$server" ]; then collect "$keep/$server"; fi
differ=
for file in "$backup"/*.yaml; do
  name=$(basename -- "$file" .yaml)
  cmp -s -- "$file" "$pods/$name.yaml" || differ="$differ $name"
done
[ -n "$differ" ] || exit 0
systemctl stop kubelet
for name in $differ; do [ -e "$keep/$name.yaml" ] || aside "$name"; done
# The API server needs etcd to shut down, and the others need the API server.
for name in kube-controller-manager kube-scheduler kube-apiserver etcd; do
  case "$differ " in *" $name "*) stop_component "$name" ;; esac
done
for name in $differ; do
  cp -- "$backup/$name.yaml" "$pods/.$name.new"; chmod 600 "$pods/.$name.new"; sync -d -- "$pods/.$name.new"
  mv -- "$pods/.$name.new" "$pods/$name.yaml"
done
