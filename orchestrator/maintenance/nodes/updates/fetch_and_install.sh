# Like install_updates.sh, but downloads the packages first.
# Parameters: held auto reboot_packages updates...
. ./maintenance/nodes/updates/fetch.sh
. ./maintenance/nodes/updates/install.sh
set -u
(shift 3; fetch_updates "$@") || exit
install_updates "$@"
