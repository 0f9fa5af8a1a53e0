# $1 the plan's name. The arguments of a script follow.
# Parameters: plan
set -eu; umask 022
plan=$1; shift
. ./maintenance/machines/add/places.sh; . ./cluster/facts/processes.sh
# Source: kubeadm, `DetectCRISocket`: with several runtimes on a host, it has to be told which one.
socket=unix:///run/containerd/containerd.sock
# Save a file, or note that it does not exist, before it is changed for the first time.
save() {
  ! grep -qxF -e "$1" "$added/files" || return 0
  if [ -e "$1" ]; then mkdir -p -- "$added/before${1%/*}"; cp -a -- "$1" "$added/before$1"; fi
  echo "$1" >> "$added/files"; sync -d "$added/files"
}
# A minimal system may not have the package yet. Once it is installed, it picks up these files automatically.
trust_cas() {
  for program in update-ca-certificates update-ca-trust; do ! command -v "$program" > /dev/null || "$program" > /dev/null; done
}
# A copy keeps the SELinux label of the place where it was unpacked or saved. Source: cp(1), `--archive`.
relabel() { ! command -v restorecon > /dev/null || restorecon -- "$1"; }
