# `install_packages HELD SOURCES PACKAGE…` installs packages with versions. HELD are held afterwards, by `hold_again`.
# SOURCES are the source files of Kubernetes.
# - Dependencies (cri-tools, kubernetes-cni) may be held, too: `--ignore-hold` lets apt change them. Source: apt-get(8).
#   Where a pin keeps them at an old version, they are named with the newest. Source: apt_preferences(5).
. ./at_exit.sh
. ./maintenance/packages/apt/update.sh
. ./maintenance/packages/apt/changes.sh
change() {
  apt-get install -y ${downgrade:-} --ignore-hold --allow-change-held-packages --no-remove "$@"
}
lacks() { change -qq --print-uris "$@" 2> /dev/null; }
install_packages() {
  held=$1 sources=$2; shift 2
  prepare_apt
  repair
  if ! missing=$(lacks "$@") || [ -n "$missing" ]; then
    for file in $sources; do update -o Dir::Etc::sourcelist="$file" -o Dir::Etc::sourceparts=- || exit; done
    # shellcheck disable=SC2046 # one argument for each package
    lacks "$@" > /dev/null ||
      set -- "$@" $(apt-cache madison cri-tools kubernetes-cni | awk '!known[$1]++ { print $1 "=" $3 }')
  fi
  change -q -o DPkg::Lock::Timeout=300 -o Dpkg::Use-Pty=0 -o Dpkg::Options::=--force-confold "$@" || exit
}
