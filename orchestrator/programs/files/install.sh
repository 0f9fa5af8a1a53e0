# Like apt/install.sh. The binaries are already on the host: `steps/stage_files.py` sent them, or an upgrade kept them.
set -u
shift 2
. ./programs/files/switch.sh
again() { :; }
for wanted; do
  version=$(echo "${wanted#*=}" | sed 's/-\*$//; s/~/-/')
  switch_program "$(place_of "${wanted%%=*}")" "v$version" || exit
done
