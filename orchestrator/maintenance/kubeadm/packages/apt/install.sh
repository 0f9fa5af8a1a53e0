# `install_packages HELD SOURCES PACKAGE…` installs packages with versions. HELD are held afterwards, by `hold_again`.
# SOURCES are the source files of Kubernetes.
# - Dependencies (cri-tools, kubernetes-cni) may be held, too: `--ignore-hold` lets apt change them. Source: apt-get(8).
#   Where a pin keeps them at an old version, they are named with the newest. Source: apt_preferences(5).
# `repair` finishes an interrupted dpkg run.
. ./at_exit.sh
. ./maintenance/kubeadm/packages/apt/update.sh
. ./maintenance/kubeadm/packages/apt/changes.sh
apt_install() {
  apt-get install -y --allow-downgrades --ignore-hold --allow-change-held-packages --no-remove "$@"
}
# Print the URLs of the packages that are not in apt's cache. Fail if apt cannot resolve the packages.
pending_downloads() { apt_install -qq --print-uris "$@" 2> /dev/null; }
install_packages() {
  held=$1 sources=$2; shift 2
  prepare_apt
  repair
  if ! missing=$(pending_downloads "$@") || [ -n "$missing" ]; then
    for file in $sources; do update -o Dir::Etc::sourcelist="$file" -o Dir::Etc::sourceparts=- || exit; done
    # If apt still cannot resolve them, add the newest version of each dependency, which madison lists first.
    # shellcheck disable=SC2046 # one argument for each package
    pending_downloads "$@" > /dev/null ||
      set -- "$@" $(apt-cache madison cri-tools kubernetes-cni | awk '!known[$1]++ { print $1 "=" $3 }')
  fi
  apt_install -q -o DPkg::Lock::Timeout=300 -o Dpkg::Use-Pty=0 -o Dpkg::Options::=--force-confold "$@" || exit
}
