# After `make_sandbox MINOR`, `sandboxed REPOSITORIES ARGUMENT…` runs dnf with the repository of that minor, and a cache
# in the temporary directory `$dir`.
# REPOSITORIES is `only` for those of Kubernetes, or `all`. No key is imported: see `check_signature`.
# `make_sandbox MINOR URL KEY` first calls `simulate_move`.
# `$files` lists all of the host's repository files. `despite_others` runs dnf without holds, and only needs the
# Kubernetes repositories to be reachable.
. ./cluster/facts/dnf/sources.sh
. ./cluster/facts/temp_dir.sh
. ./maintenance/kubeadm/packages/dnf/legacy.sh
make_sandbox() {
  find_dnf_sources
  make_temp_dir
  simulate_move "${2:-}" "${3:-}"
  minor=$1
  mkdir "$dir/only" "$dir/all" "$dir/cache"
  for file in $files; do
    for mode in only all; do (umask 077; in_dnf_sources "$mode" "$1" "$file" > "$dir/$mode/${file##*/}"); done
  done
}
sandboxed() {
  repositories=$1; shift
  despite_others --setopt=reposdir="$dir/$repositories" --setopt=cachedir="$dir/cache" --setopt=system_cachedir="$dir/cache" \
    --setopt=logdir="$dir" --setopt=timeout=15 --setopt=retries=2 "$@"
}
# `check_signature FILE` passes if dnf would install the package: no signature is required, or the package is signed by
# a key that rpm has, or by one of `gpgkey`, which dnf would import.
# Source: rpmkeys(8): a package without a signature passes, with "digests OK".
check_signature() {
  wanted=$(setting '(pkg_)?gpgcheck' | grep . || sed -n -E 's/^(pkg_)?gpgcheck *=//p' /etc/dnf/dnf.conf)
  echo "$wanted" | grep -q -i -w -E '1|yes|true|on' || return 0
  signed() { rpmkeys --checksig "$@" 2> /dev/null | grep -q 'signatures OK$'; }
  signed "$1" && return
  for url in $(setting gpgkey "$minor"); do
    echo "url = \"$url\"" | curl -fsSL -m 30 -K - -o "$dir/key" && rpmkeys --dbpath "$dir/keys" --import "$dir/key"
  done 2>&1 | without_credentials
  signed --dbpath "$dir/keys" "$1" && return
  echo "${1##*/} is signed neither by a key that rpm has, nor by the gpgkey of its repository"; false
}
# `extract FILE` puts the files of a package below `$dir/new`. Small installations have no tar, or no cpio.
extract() (
  mkdir -p "$dir/new" && cd "$dir/new" || exit
  if command -v cpio > /dev/null; then rpm2cpio "$1" | cpio -id --quiet; else rpm2archive - < "$1" | tar -xz; fi
)
