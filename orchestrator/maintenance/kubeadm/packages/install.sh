# Appended to the `install.sh` in apt/, dnf/ or files/, which defines the function. `held` lists the packages to hold
# afterwards, and `sources` the files that configure the repository.
# Parameters: held sources packages...
set -u
install_packages "$@"
