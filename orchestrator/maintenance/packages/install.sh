# Follows the `install.sh` of a source, which defines the function.
# Parameters: held sources packages...
set -u
install_packages "$@"
