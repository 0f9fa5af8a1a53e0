# As apt/uninstall.sh. rpm keeps a copy of each settings file that was changed.
. ./maintenance/node_membership/add/dnf/note.sh
. ./cluster/facts/patient.sh
uninstall_with_dnf() {
  note_new
  installed=$(sort -u "$added/packages" | while read -r name; do ! rpm -q --quiet "$name" || echo "$name"; done)
  [ -z "$installed" ] || patient rpm --erase $installed >&2
  case $installed in *containerd*) rm -f /etc/containerd/config.toml.rpmsave /etc/containerd/config.toml.rpmnew ;; esac
}
