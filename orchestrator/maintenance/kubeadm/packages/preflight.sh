# Follows an `unpack.sh`, with its arguments: runs the preflight checks of the new kubeadm.
# That script defines `prepare_unpack` (sets `$dir`), `unpack` (puts kubeadm below `$dir/new`) and `installable`
# (prints what blocks the packages). `wanted`, from images.sh, lists kubeadm's images.
# $1 the minor version; $2 the package revision; $3 the version; $4 a repository key, if any
# $5 the checks whose errors are only warnings, if any
. ./at_exit.sh
. ./cluster/facts/frame.sh
. ./maintenance/kubeadm/packages/images.sh
. ./maintenance/kubeadm/packages/pinned_etcd.sh
set -u
prepare_unpack "$@"
unpack "$@" > "$dir/output" 2>&1 || { heading failed; body < "$dir/output"; exit 0; }
export KUBEADM_UPGRADE_DRYRUN_DIR="$dir/dry"
ignore=${5:+--ignore-preflight-errors=$5}
# `has_apply_phases MINOR`. Source: kubeadm 1.32 is the first whose `upgrade apply` has phases (kubernetes#126032).
has_apply_phases() { [ "${1#*.}" -ge 32 ]; }
# `check VERSION MINOR`
check() {
  case $1 in
    *-rc.*) allow_prerelease=--allow-release-candidate-upgrades ;;
    *-*) allow_prerelease=--allow-experimental-upgrades ;;
    *) allow_prerelease= ;;
  esac
  if [ ! -f /etc/kubernetes/manifests/kube-apiserver.yaml ]; then
    "$dir/new/usr/bin/kubeadm" upgrade node phase preflight $ignore
  elif has_apply_phases "$2"; then
    "$dir/new/usr/bin/kubeadm" upgrade apply phase preflight --dry-run --yes $ignore $allow_prerelease "$1"
  else
    without_leftovers "$dir/new/usr/bin/kubeadm" upgrade apply --dry-run --yes $ignore $allow_prerelease "$1"
  fi
}
# `without_leftovers COMMAND…` removes the directories that a dry run creates in /etc/kubernetes/tmp.
# Source: kubeadm 1.24 to 1.31, `GetKubeletDir` and `WriteKubeletConfigFiles`: no variable moves them elsewhere.
without_leftovers() (
  tmp=/etc/kubernetes/tmp
  ls -d "$tmp" "$tmp"/* > "$dir/existing" 2> /dev/null
  is_new() { [ -d "$1" ] && ! grep -qxF -e "$1" "$dir/existing"; }
  remove_leftovers() {
    for path in "$tmp"/kubeadm-upgrade-dryrun*; do if is_new "$path"; then rm -rf -- "$path"; fi; done
    for path in "$tmp"/kubeadm-kubelet-config* "$tmp"; do if is_new "$path"; then rmdir -- "$path" 2> /dev/null; fi; done
  }
  at_exit remove_leftovers
  "$@"
)
if [ -f /etc/kubernetes/manifests/kube-apiserver.yaml ]; then
  wanted "$dir/new/usr/bin/kubeadm" "$3" > "$dir/images" 2> "$dir/why"; rc=$?
  heading images "$rc"; without_unused_pause < "$dir/images" | body
  heading images-error; tail -n 3 "$dir/why" | body
  [ "$rc" != 0 ] || describe_pinned_etcd "$dir/new/usr/bin/kubeadm" "$3"
fi
check "$3" "$1" > "$dir/output" 2>&1; rc=$?
installable "$@" >> "$dir/output"
heading preflight "$rc"; grep -E '\[(ERROR|WARNING) ' "$dir/output" | body
heading end; tail -n 3 "$dir/output" | body
