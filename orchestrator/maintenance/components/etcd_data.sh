# Functions that move etcd's data, after `find_etcd_places`. With a new data directory, the old data stays in place, and
# the manifest gets the new path: in the three lines that kubeadm generates from its `dataDir`, and nowhere else.
# Source: kubeadm 1.36 and 1.37, `phases/etcd/local.go`, `GetEtcdPodSpec`.
. ./maintenance/components/etcd_places.sh
. ./maintenance/components/kubelet.sh
with_new_directory() {
  awk -v old="$data" -v new="$target" '
    { text = $0; sub(/^ *(- )?/, "", text); lead = substr($0, 1, length($0) - length(text)); key = "" }
    text == "--data-dir=" old { key = "--data-dir=" }
    text == "mountPath: " old || text == "path: " old { key = substr(text, 1, length(text) - length(old)) }
    key != "" { print lead key new; found++; next }
    { print }
    END { exit found != 3 }' "$1"
}
require_stopped() {
  for each in "$@"; do ! alive "$each" || { echo "$each is still running" >&2; exit 6; }; done
  for each in "$data" "$target"; do
    [ ! -e "$each/member/snap/db" ] || flock --nonblock "$each/member/snap/db" true ||
      { echo "a process has $each/member/snap/db open: see \`fuser $each/member/snap/db\`" >&2; exit 6; }
  done
}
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
  static_among etcd && return
  user=$(property "$(unit_of etcd)" User) group=$(property "$(unit_of etcd)" Group)
  number=$(id -u -- "${user:-root}" 2> /dev/null) || return 0
  [ "$number" = 0 ] || [ "$number" = "$(stat -c %u -- "$1")" ] || chown -R -- "$user:${group:-$(id -g -- "$user")}" "$1"
}
make_parent() (umask 022; mkdir -p -- "$(dirname -- "$data")")
move_entries() { entries "$1" | while read -r each; do mv -- "$each" "$2/"; done; }
