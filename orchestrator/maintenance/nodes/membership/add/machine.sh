# What the scripts that change a new machine share. `$cluster` has the files that collect_settings.sh has collected.
# `$added` is the directory where the plan records its changes to this host.
. ./maintenance/nodes/membership/add/paths.sh
. ./cluster/facts/processes.sh
. ./maintenance/kubeadm/components/temporary_path.sh
# Source: kubeadm, `DetectCRISocket`: with several runtimes on a host, it has to be told which one.
socket=unix:///run/containerd/containerd.sock
# Save a file, or note that it does not exist, before it is changed for the first time.
save() {
  ! grep -qxF -e "$1" "$added/files" || return 0
  if [ -e "$1" ]; then mkdir -p -- "$added/before${1%/*}"; cp -a -- "$1" "$added/before$1"; fi
  echo "$1" >> "$added/files"; sync -d "$added/files"
}
# Update the host's trust store.
# A minimal system may not have the package yet. Once it is installed, it picks up these files automatically.
trust_cas() {
  for program in update-ca-certificates update-ca-trust; do ! command -v "$program" > /dev/null || "$program" > /dev/null; done
}
# A copy keeps the SELinux label of the place where it was unpacked or saved. Source: cp(1), `--archive`.
relabel() { ! command -v restorecon > /dev/null || restorecon -- "$1"; }
# `put SOURCE TARGET` replaces a file atomically, and saves the original for an undo.
put() {
  save "$2"; mkdir -p -- "${2%/*}"
  temporary=$(temporary_path "$2")
  cp -a -- "$1" "$temporary"; mv -f -- "$temporary" "$2"; relabel "$2"
}
# `put_all DIRECTORY` does so for each file below the directory, at the same path below /.
put_all() { (cd "$1" && find . -type f) | while read -r file; do put "$1/$file" "${file#.}"; done; }
# `needs_packages VERSION` is true unless Kubernetes comes as binaries and the host has everything else.
needs_packages() { [ -n "$1" ] || ! command -v containerd > /dev/null || ! command -v iptables > /dev/null; }
