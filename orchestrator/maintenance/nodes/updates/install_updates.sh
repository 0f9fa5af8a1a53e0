# $1 packages to hold afterwards; $2 packages that stay marked as installed automatically; $3 packages that require
# a reboot; $4 … packages with versions
# Parameters: held auto reboot_packages updates...
. ./maintenance/nodes/updates/install.sh
set -u
install_updates "$@"
