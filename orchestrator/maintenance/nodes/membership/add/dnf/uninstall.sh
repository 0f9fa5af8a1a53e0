# Remove the packages that the plan has installed, and the copies that rpm keeps of containerd's configuration.
# `$added` is the directory where the plan records its changes to this host.
. ./maintenance/nodes/membership/add/dnf/note.sh
. ./cluster/facts/patient.sh
uninstall_with_dnf() {
  record_new_packages
  installed=$(sort -u "$added/packages" | while read -r name; do ! rpm -q --quiet "$name" || echo "$name"; done)
  [ -z "$installed" ] || retry_while_locked rpm --erase $installed >&2
  case $installed in *containerd*) rm -f /etc/containerd/config.toml.rpmsave /etc/containerd/config.toml.rpmnew ;; esac
}
