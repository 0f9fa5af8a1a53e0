# Like apt/install.sh. The binaries are already on the host: `maintenance/packages/staging_steps.py` sent them, or an upgrade kept them.
# Parameters: held sources packages...
set -u
shift 2
. ./maintenance/packages/files/switch.sh
again() { :; }
for wanted; do
  version=$(echo "${wanted#*=}" | sed 's/-\*$//; s/~/-/')
  switch_program "$(place_of "${wanted%%=*}")" "v$version" || exit
done
