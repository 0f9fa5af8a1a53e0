# `record_installed COMMAND…` runs a command, and records the packages that it installs, so that an undo removes them.
# `record_new_packages` compares the packages with the list from before the command, also after an interruption.
# rpm lists all imported keys under the name gpg-pubkey, so these keep their version.
# `$added` is the directory where the plan records its changes to this host. `sync_notes` flushes it to disk.
. ./maintenance/nodes/membership/add/paths.sh
installed_rpms() { rpm -qa --qf '%{NAME} %{VERSION}\n' | sed 's/^gpg-pubkey /gpg-pubkey-/; s/ .*//' | sort -u; }
record_new_packages() {
  [ -e "$added/rpms" ] || return 0
  installed_rpms | comm -13 "$added/rpms" - >> "$added/packages"
  sync_notes; rm -f -- "$added/rpms"
}
record_installed() {
  record_new_packages
  installed_rpms > "$added/rpms.new"; sync_notes; mv -f -- "$added/rpms.new" "$added/rpms"; sync_notes
  "$@" && command_rc=0 || command_rc=$?
  record_new_packages; return "$command_rc"
}
