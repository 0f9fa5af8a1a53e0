# Like install_updates.sh, but downloads the packages first.
. ./maintenance/system/os_family.sh; . ./maintenance/system/dnf_changes.sh; . ./maintenance/packages/apt/update.sh
# Parameters: held auto in_use updates...
(shift 3
. ./maintenance/system/fetch_updates.sh
) || exit
. ./maintenance/system/install_updates.sh
