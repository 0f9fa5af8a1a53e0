# Like install_updates.sh, but downloads the packages first.
# Parameters: held auto reboot_packages updates...
. ./maintenance/host_updates/fetch.sh
. ./maintenance/host_updates/install.sh
set -u
(shift 3; fetch_updates "$@") || exit
install_updates "$@"
