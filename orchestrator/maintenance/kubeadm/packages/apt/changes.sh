# `prepare_apt` prepares a script that changes packages with apt. $held lists the packages to hold afterwards.
# - apt removes the hold of a held package that it installs (seen with dpkg 1.21). So packages are held again whatever
#   happens, even after a timeout.
# - needrestart would restart services, and apt-listbugs and apt-listchanges would wait for an answer.
. ./at_exit.sh
hold_again() { [ -z "$held" ] || apt-mark hold $held; }
prepare_apt() {
  at_exit hold_again
  umask 022  # users read the lists of apt
  export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1 APT_LISTBUGS_FRONTEND=none APT_LISTCHANGES_FRONTEND=none
}
