# Functions that move etcd's data. The caller sets `data` (etcd's data directory), `target` (a new directory for the
# restored data, or "") and `units` (the components that are systemd services).
# shellcheck disable=SC2154
. ./maintenance/kubeadm/components/etcd_paths.sh
. ./maintenance/kubeadm/components/kubelet.sh
. ./maintenance/kubeadm/components/require_etcd_data.sh
# `require_stopped NAME…` exits if one of these components runs, or if a process has locked etcd's database.
require_stopped() {
  for each in "$@"; do ! alive "$each" || { echo "$each is still running" >&2; exit 6; }; done
  for each in "$data" "$target"; do
    [ ! -e "$each/member/snap/db" ] || flock --nonblock "$each/member/snap/db" true ||
      { echo "a process has $each/member/snap/db open: see \`fuser $each/member/snap/db\`" >&2; exit 6; }
  done
}
# `entries DIRECTORY` lists its contents, without the hidden directories and the marker files that runs create there.
entries() {
  find "$1" -mindepth 1 -maxdepth 1 ! -name '.restore*-*' ! -name '.before-*' ! -name '.back-*' ! -name '.raw-*' \
    ! -name moved ! -name ready
}
# `hand_over DIRECTORY OLD` gives new data the owner, mode and label of the old directory, if there is one. A service's
# user always gets it: a manual restore may have left the old data owned by root. Its parents must allow access.
hand_over() {
  chmod 700 "$1"
  if [ -e "$2" ]; then
    chown -R --reference="$2" "$1"; chmod --reference="$2" "$1"; chcon -R --reference="$2" "$1" 2> /dev/null || true
  fi
  # The rest is only for a service: return if etcd is a static pod.
  static_among etcd && return
  user=$(property "$(unit_of etcd)" User) group=$(property "$(unit_of etcd)" Group)
  number=$(id -u -- "${user:-root}" 2> /dev/null) || return 0
  [ "$number" = 0 ] || [ "$number" = "$(stat -c %u -- "$1")" ] || chown -R -- "$user:${group:-$(id -g -- "$user")}" "$1"
}
# `member` is deleted last, so that a deletion that was interrupted passes the check again.
delete_etcd_data() {
  require_etcd_data "$1"
  [ ! -d "$1" ] || find "$1" -mindepth 1 -maxdepth 1 ! -name 'member*' -exec rm -rf -- '{}' +
  if [ "$1" = "$data" ] && is_mount_point; then rm -rf -- "$1"/member*; else rm -rf -- "$1"; fi
}
make_parent() (umask 022; mkdir -p -- "$(dirname -- "$data")")
move_entries() { entries "$1" | while read -r each; do mv -- "$each" "$2/"; done; }
