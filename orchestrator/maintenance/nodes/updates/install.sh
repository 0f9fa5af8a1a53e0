# `install_updates HELD AUTO REBOOT_PACKAGES NAME=VERSION…` installs updates. $1 to $3 list packages: those to hold again
# on exit, those that stay marked as automatically installed, and those that require a reboot.
# `repair` finishes an interrupted dpkg run.
. ./maintenance/nodes/updates/dnf_changes.sh
. ./at_exit.sh
. ./maintenance/kubeadm/packages/apt/update.sh
. ./maintenance/kubeadm/packages/apt/changes.sh
. ./maintenance/nodes/updates/os_family.sh
# Source: Debian Policy 9.12 for the two files. apt runs Pre-Invoke just before dpkg changes the first package.
MARK_REBOOT_REQUIRED='for name in $REBOOT_PACKAGES; do
  touch /run/reboot-required
  grep -qsxF "$name" /run/reboot-required.pkgs || echo "$name" >> /run/reboot-required.pkgs
done'
install_with_apt() {
  apt-get install -y -q --no-remove --fix-broken --allow-change-held-packages -o DPkg::Lock::Timeout=300 \
    -o DPkg::Pre-Invoke::="$MARK_REBOOT_REQUIRED" -o Dpkg::Use-Pty=0 -o Dpkg::Options::=--force-confold "$@"
}
# The repository may have replaced a version since the download. In that case, install the downloaded file.
downloaded_file() {
  version=$(echo "${1#*=}" | sed 's/:/%3a/g') name=${1%%=*}
  set -- "$1" /var/cache/apt/archives/"${name%:*}_${version}"_*.deb
  if [ -f "$2" ]; then echo "$2"; else echo "$1"; fi
}
install_updates() {
  held=$1 auto=$2; export REBOOT_PACKAGES="$3"; shift 3
  prepare_apt
  if [ "$(os_family)" = dnf ]; then
    eval "$MARK_REBOOT_REQUIRED"
    # An interrupted dnf can leave two versions of a package installed.
    for name in $(duplicate_packages); do case " $* " in *" $name="*) forget_duplicates "$name" || exit ;; esac; done
    upgrade_with_dnf "$@"; exit
  fi
  repair
  # If a simulation with these versions fails, use the downloaded files.
  install_with_apt -s "$@" > /dev/null 2>&1 || set -- $(for item; do downloaded_file "$item"; done)
  retry_while_locked install_with_apt "$@" || exit
  [ -z "$auto" ] || apt-mark auto $auto > /dev/null
}
