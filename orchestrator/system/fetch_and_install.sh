# Like install_updates.sh, but downloads the packages first.
. ./system/os_family.sh; . ./system/dnf_changes.sh; . ./programs/apt/update.sh
(shift 3
. ./system/fetch_updates.sh
) || exit
. ./system/install_updates.sh
