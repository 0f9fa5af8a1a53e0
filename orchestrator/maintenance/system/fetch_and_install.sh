# Like install_updates.sh, but downloads the packages first.
# Parameters: held auto in_use updates...
. ./maintenance/system/fetch.sh
. ./maintenance/system/install.sh
set -u
(shift 3; fetch_updates "$@") || exit
install_updates "$@"
