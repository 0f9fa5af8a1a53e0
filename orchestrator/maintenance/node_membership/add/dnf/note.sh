# `noted COMMAND…` adds the packages that a command installs to those that an undo removes. `note_new` does so for a
# command that was interrupted. rpm has keys as packages of one name.
. ./maintenance/node_membership/add/places.sh
installed_rpms() { rpm -qa --qf '%{NAME} %{VERSION}\n' | sed 's/^gpg-pubkey /gpg-pubkey-/; s/ .*//' | sort -u; }
note_new() {
  [ -e "$added/rpms" ] || return 0
  installed_rpms | comm -13 "$added/rpms" - >> "$added/packages"
  sync_notes; rm -f -- "$added/rpms"
}
noted() {
  note_new
  installed_rpms > "$added/rpms.new"; sync_notes; mv -f -- "$added/rpms.new" "$added/rpms"; sync_notes
  "$@" && ended=0 || ended=$?
  note_new; return "$ended"
}
